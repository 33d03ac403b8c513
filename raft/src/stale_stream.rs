//! Ends a replication stream whose next entries have been purged.
//!
//! openraft looks for new instructions only when a stream has sent every entry or has failed. If a snapshot overtakes a stream and
//! the log is purged, the stream can read nothing, and the follower accepts each of its empty requests, so neither would ever happen.

use crate::type_config::C;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;

/// Passes `requests` through, and ends after the first that is empty although later entries are committed.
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
