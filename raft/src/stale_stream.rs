//! Ends a replication stream whose next entries have been purged from the log.
//!
//! openraft sends a snapshot only after the stream ends or fails. Left alone, the stream would run forever, because it sends empty requests
//! that the follower accepts.

use crate::type_config::C;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;

/// Forwards `requests`, and ends the stream once its entries have been purged. The sign of that is an empty request although later entries
/// are committed.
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
