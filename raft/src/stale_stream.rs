//! Ends a replication stream whose next entries have been purged from the log.
//!
//! openraft switches to a snapshot only after the stream finishes or fails. Without its entries, the stream sends empty requests that the
//! follower accepts, so it would do neither.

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
