//! Ends a replication stream whose next entries have been purged.
//!
//! openraft replans replication only when a stream has sent every entry or has failed. If the entries that a stream needs are purged after
//! a snapshot, the stream sends empty requests, which the follower accepts. The stream would then never finish or fail.

use crate::type_config::C;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;

/// Passes `requests` through. Ends the stream after a request that has no entries although later entries are committed.
pub fn end_when_stale(
    requests: impl Stream<Item = AppendEntriesRequest<C>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<C>> {
    stream::unfold(Some(requests), |requests| async move {
        let mut requests = requests?;
        let request = requests.next().await?;
        let is_stale = request.entries.is_empty() && request.leader_commit > request.prev_log_id;
        Some((request, (!is_stale).then_some(requests)))
    })
}
