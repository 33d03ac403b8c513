//! Pipelines the chunks of a restore, so that several chunks share one log sync and round trip.
//!
//! Servers accept a chunk only directly after its predecessor, and a rejection leaves the accepted chunks in place. Concurrent requests can
//! be reordered on the way to the leader, so rejected chunks are resent with go-back-N.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream::FuturesOrdered};
use std::{collections::VecDeque, pin::pin, time::Duration};
use tokio::time::Instant;
use types::RequestError;

/// Maximum number of chunks in flight. It bounds how many chunks an unrelated write may have to wait behind.
const IN_FLIGHT_MAX: usize = 8;
/// The target time to commit all chunks in flight. If they would take longer, fewer are sent at once, so that no chunk times out on a slow
/// link.
const LATENCY_TARGET: Duration = Duration::from_secs(5);

/// Calls `send` with each chunk and its number until all are accepted, and returns their count.
pub(super) async fn submit<F: Future<Output = Result<(), RequestError>>>(
    chunks: impl Stream<Item = Bytes>,
    send: impl Fn(u32, Bytes) -> F,
) -> Result<u32, RequestError> {
    let mut chunks = pin!(chunks.fuse());
    // The first element of each queue is chunk number `accepted`.
    let (mut unacknowledged, mut in_flight) = (VecDeque::<Bytes>::new(), FuturesOrdered::new());
    let (mut accepted, mut window) = (0u32, IN_FLIGHT_MAX);
    // Send the first chunk alone, because applying it discards all chunks staged so far.
    let mut paced = 1;
    loop {
        let limit = window.min(paced);
        for (at, data) in (accepted..).zip(&unacknowledged).take(limit).skip(in_flight.len()) {
            // Send the shorter last chunk only after the others. The connection favours short messages, so it would overtake them.
            if !in_flight.is_empty() && data.len() < unacknowledged[0].len() {
                break;
            }
            let (sent, ahead) = (send(at, data.clone()), in_flight.len());
            in_flight.push_back(async move {
                let begun = Instant::now();
                let result = sent.await;
                (result, begun.elapsed().div_f64((ahead + 1) as f64))
            });
        }
        let (result, per_chunk) = tokio::select! {
            biased;
            Some(done) = in_flight.next() => done,
            Some(chunk) = chunks.next(), if unacknowledged.len() < limit => {
                unacknowledged.push_back(chunk);
                continue;
            }
            else => return Ok(accepted),
        };
        paced = (LATENCY_TARGET.div_duration_f64(per_chunk) as usize).clamp(1, IN_FLIGHT_MAX);
        match (result, unacknowledged.pop_front()) {
            (Err(RequestError::Refused(why)), Some(data)) if accepted > 0 && window > 1 => {
                // The chunk may have overtaken its predecessor. Resend it alone; a second rejection is final.
                while in_flight.next().await.is_some() {}
                match send(accepted, data).await {
                    Err(RequestError::Refused(_)) => return Err(RequestError::Refused(why)),
                    result => result?,
                }
                window /= 2;
            }
            (result, _) => result?,
        }
        accepted += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        cell::{Cell, RefCell},
        time::Duration,
    };

    const CHUNKS: u8 = 40;

    /// A mock leader that accepts chunks only in order, like the state machine.
    #[derive(Default)]
    struct Leader {
        staged: RefCell<Vec<u8>>,
        requests: Cell<u32>,
        open: Cell<usize>,
        open_max: Cell<usize>,
    }

    impl Leader {
        /// Submits all chunks. `path` simulates the network: it returns each request's delay in milliseconds, or an error.
        async fn restore(
            &self,
            path: impl Fn(u32) -> Result<u32, RequestError>,
        ) -> Result<u32, RequestError> {
            let chunks = futures_util::stream::iter((0..CHUNKS).map(|n| Bytes::from(vec![n])));
            let path = &path;
            submit(chunks, |at, data| async move {
                self.requests.set(self.requests.get() + 1);
                self.open.set(self.open.get() + 1);
                self.open_max.set(self.open_max.get().max(self.open.get()));
                tokio::time::sleep(Duration::from_millis(path(at)?.into())).await;
                self.open.set(self.open.get() - 1);
                let mut staged = self.staged.borrow_mut();
                if at == 0 {
                    staged.clear();
                }
                if staged.len() != at as usize {
                    return Err(RequestError::Refused("interrupted".into()));
                }
                staged.push(data[0]);
                Ok(())
            })
            .await
        }

        fn has_all(&self) -> bool {
            self.staged.borrow().iter().copied().eq(0..CHUNKS)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_that_arrive_in_order_are_sent_once_and_fill_the_window() {
        let leader = Leader::default();
        assert_eq!(leader.restore(|at| Ok(10 + at)).await.unwrap(), u32::from(CHUNKS));
        assert!(leader.has_all());
        assert_eq!((leader.requests.get(), leader.open_max.get()), (u32::from(CHUNKS), IN_FLIGHT_MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn fewer_chunks_are_in_flight_over_a_slow_link() {
        let leader = Leader::default();
        let shared_link = |_| Ok(2000 * leader.open.get() as u32);
        assert_eq!(leader.restore(shared_link).await.unwrap(), u32::from(CHUNKS));
        assert_eq!(leader.open_max.get(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn reordered_chunks_are_sent_again_a_bounded_number_of_times() {
        for step in 1..23 {
            let leader = Leader::default();
            assert_eq!(leader.restore(|at| Ok(1 + at * step % 23)).await.unwrap(), u32::from(CHUNKS));
            assert!(leader.has_all(), "step {step}");
            assert!(leader.requests.get() < u32::from(CHUNKS) + 2 * IN_FLIGHT_MAX as u32, "step {step}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_that_a_new_leader_aborted_fails() {
        let leader = Leader::default();
        let abort = |at| {
            if at == 20 {
                leader.staged.borrow_mut().clear();
            }
            Ok(10 + at)
        };
        assert!(matches!(leader.restore(abort).await, Err(RequestError::Refused(_))));
        assert!(leader.staged.borrow().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_chunk_with_an_unknown_outcome_is_not_sent_again() {
        let (leader, attempts) = (Leader::default(), Cell::new(0));
        let lose = |at| {
            attempts.set(attempts.get() + u32::from(at == 20));
            if at == 20 { Err(RequestError::Unknown) } else { Ok(10 + at) }
        };
        assert!(matches!(leader.restore(lose).await, Err(RequestError::Unknown)));
        assert_eq!(attempts.get(), 1);
    }
}
