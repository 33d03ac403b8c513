//! Piggybacks the commit index on the next entries during a burst of writes.
//!
//! After every commit, openraft sends each follower a request that carries only the new commit index. Only one request per follower can be
//! in flight, so this extra round trip delays the next write. The next write's request carries the commit index anyway.

use crate::type_config::C;
use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// During a burst of writes, an `AppendEntries` request that carries only the commit index is delayed this long, in case a request with
/// entries can replace it.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// Drops commit-only requests that are superseded within [`COMMIT_DELAY`].
///
/// The next request has the same vote and previous entry, and no lower commit index, so its response also covers the dropped one. The
/// first request of a stream never waits, so heartbeats, and thus linearizable reads, are not delayed.
pub fn coalesce(
    requests: impl Stream<Item = AppendEntriesRequest<C>> + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<C>> {
    stream::unfold((requests.fuse(), false), |(mut requests, busy)| async move {
        let idle_since = Instant::now();
        let mut request = requests.next().await?;
        let arrived = Instant::now();
        while busy
            && request.entries.is_empty()
            && let Ok(Some(next)) = timeout_at(arrived + COMMIT_DELAY, requests.next()).await
        {
            request = next;
        }
        let busy = !request.entries.is_empty() && arrived - idle_since <= COMMIT_DELAY;
        Some((request, (requests, busy)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ServerId,
        type_config::{Entry, LogId, Payload, Vote, index},
    };

    /// Feeds the requests in `script` through `coalesce` for 100 ms, and returns those that come out. Each request is `(time in ms, entry
    /// count, commit index)`.
    async fn sent(script: &[(u64, usize, u64)]) -> Vec<(u64, usize, u64)> {
        let start = Instant::now();
        let at = |ms| tokio::time::sleep_until(start + Duration::from_millis(ms));
        let requests = stream::iter(script).then(|&(ms, entries, commit)| async move {
            at(ms).await;
            let log_id = LogId::new_term_index(1, commit);
            AppendEntriesRequest {
                vote: Vote::new_committed(1, ServerId(1)),
                prev_log_id: None,
                entries: vec![Entry { log_id, payload: Payload::Blank }; entries],
                leader_commit: Some(log_id),
            }
        });
        coalesce(Box::pin(requests.chain(stream::pending()).take_until(at(100))))
            .map(|r| (start.elapsed().as_millis() as u64, r.entries.len(), index(r.leader_commit.as_ref())))
            .collect()
            .await
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_and_the_commits_of_isolated_writes_do_not_wait() {
        let script = [(0, 0, 1), (10, 1, 1), (11, 0, 2), (20, 1, 2), (21, 0, 3)];
        assert_eq!(sent(&script).await, script);
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_burst_only_the_last_commit_is_sent_alone() {
        let script = [(0, 1, 1), (1, 0, 2), (1, 2, 2), (2, 0, 3), (3, 0, 4), (4, 0, 5)];
        assert_eq!(sent(&script).await, [(0, 1, 1), (1, 2, 2), (3, 0, 4), (4, 0, 5)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_request_is_sent_when_the_stream_ends() {
        let script = [(99, 0, 1), (99, 1, 1), (99, 0, 2)];
        assert_eq!(sent(&script).await.last(), Some(&(100, 0, 2)));
    }
}
