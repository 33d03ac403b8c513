//! Briefly delays a batch of writes or reads, so that the clients of the previous batch can add their next requests to it.
//!
//! Otherwise busy clients would split into two groups that take turns, which doubles the number of batches.

use std::time::Duration;
use tokio::{sync::mpsc, time::Instant};

/// A batch stops waiting once this many consecutive yields to the async scheduler bring no new request.
/// Yielding lets responses be sent and the clients' next requests be read.
const GATHER_TURNS: usize = 4;
/// Maximum time spent yielding to collect more requests for a batch, so that a busy async runtime does not delay the batch.
const GATHER_WAIT: Duration = Duration::from_millis(1);
/// Added to `GATHER_WAIT` per request in the previous batch: roughly the time for one response and the client's next request.
const GATHER_WAIT_EACH: Duration = Duration::from_micros(40);
/// The longest that a batch waits for more requests. Without it, a steady trickle of requests would keep extending the wait.
const GATHER_WAIT_MAX: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Default)]
pub(crate) struct Previous {
    pub size: usize,
    /// Whether the next batch began before this one completed. If so, this batch's clients cannot have sent their next requests yet.
    pub overlaps: bool,
}

/// Moves queued requests into a nonempty batch, up to `max`. Waits briefly for more only if some clients of the previous batch have not yet
/// sent their next request.
pub(crate) async fn fill<T>(
    batch: &mut Vec<T>,
    max: usize,
    queue: &mut mpsc::Receiver<T>,
    previous: Previous,
) {
    let returning = if previous.overlaps { previous.size } else { previous.size.saturating_sub(batch.len()) };
    let room = max - batch.len();
    if returning > 0 {
        gather(queue, returning.min(room.saturating_sub(queue.len()))).await;
    }
    batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
}

/// Waits for the `returning` clients of the previous batch to send their next requests, and stops early if requests stop arriving. On an
/// idle runtime, this returns within microseconds.
async fn gather<T>(queue: &mpsc::Receiver<T>, returning: usize) {
    let deadline = Instant::now() + (GATHER_WAIT + GATHER_WAIT_EACH * returning as u32).min(GATHER_WAIT_MAX);
    let (mut queued, mut idle_turns) = (queue.len(), 0);
    let expected = queued + returning;
    while queued < expected && idle_turns < GATHER_TURNS && Instant::now() < deadline {
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut queued, queue.len());
        idle_turns = if queued > before { 0 } else { idle_turns + 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills a batch while one more request arrives each time the task yields, and returns the batch's final size.
    async fn filled(size: usize, overlaps: bool) -> usize {
        let ((sender, mut queue), mut batch) = (mpsc::channel(100), vec![()]);
        let arrivals = async {
            while sender.try_send(()).is_ok() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = fill(&mut batch, 10, &mut queue, Previous { size, overlaps }) => {}
            () = arrivals => {}
        }
        batch.len()
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_waits_only_for_the_clients_that_it_lacks() {
        for (size, overlaps, expected) in
            [(1, false, 1), (1, true, 2), (5, false, 5), (5, true, 6), (50, true, 10)]
        {
            assert_eq!(filled(size, overlaps).await, expected, "after {size}, overlapping: {overlaps}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_that_trickle_in_delay_a_batch_for_a_bounded_time() {
        const STEP: Duration = Duration::from_micros(100);
        for (returning, expected) in [(5, STEP * 5), (50, STEP * 30), (1000, GATHER_WAIT_MAX)] {
            let ((sender, queue), begun) = (mpsc::channel(1000), Instant::now());
            let trickle = async {
                while sender.try_send(()).is_ok() {
                    tokio::time::advance(STEP).await;
                }
            };
            tokio::select! {
                biased;
                () = gather(&queue, returning) => {}
                () = trickle => {}
            }
            assert_eq!(begun.elapsed(), expected, "{returning} returning");
        }
    }
}
