//! Linearizable read points: many callers share one confirmation of leadership.

use crate::{
    batching::{self, Previous},
    shared::Shared,
    wire::{Request, Response},
};
use faults::Fault;
use openraft::{LinearizerOption, ServerState, async_runtime::watch::WatchReceiver};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use types::RequestError;

/// A caller that waits for a read point.
pub type Waiter = oneshot::Sender<Result<u64, RequestError>>;
/// Callers taken into one round.
const ROUND_MAX: usize = 4096;
/// After this long without a read, the next round does not wait for the clients of the last one.
const RETURN_TIMEOUT: Duration = Duration::from_millis(10);

impl Shared {
    /// The read point of a server that needs nobody's confirmation: the leader that is the only voter.
    ///
    /// Whatever was acknowledged was applied and published here before it was acknowledged; and having applied an entry
    /// of its own term, it has applied all that earlier terms left.
    pub(crate) fn read_point_now(&self) -> Option<u64> {
        let metrics = self.server_metrics.borrow_watched();
        let alone = metrics.state == ServerState::Leader && {
            let configs = metrics.membership_config.get_joint_config();
            configs.len() == 1 && configs[0].len() == 1 && configs[0].contains(&self.id)
        };
        let applied = *self.published.applied.borrow();
        (alone && self.published.applied_term.load(Ordering::Acquire) == metrics.vote.leader_id.term)
            .then_some(applied)
    }

    /// Whether this server leads and has applied an entry of its own term.
    pub(crate) fn has_taken_over(&self) -> bool {
        let metrics = self.server_metrics.borrow_watched();
        metrics.state == ServerState::Leader
            && self.published.applied_term.load(Ordering::Acquire) == metrics.vote.leader_id.term
    }

    /// An index that covers everything acknowledged before the call; confirmed with a quorum. Leader only.
    ///
    /// # Errors
    /// `NotLeader`, or `NoLeader` when no quorum answered in time.
    pub(crate) async fn confirm_leader(&self) -> Result<u64, RequestError> {
        if faults::on(Fault::ReadWithoutQuorum)
            && self.server_metrics.borrow_watched().state == ServerState::Leader
        {
            return Ok(*self.published.applied.borrow());
        }
        let option = LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(self.confirm_limit);
        match self.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(e) if e.forward_to_leader().is_some() => Err(RequestError::NotLeader),
            Err(e) if e.fatal().is_some() => Err(RequestError::ShuttingDown),
            Err(_) => Err(RequestError::NoLeader),
        }
    }

    /// The read point of the leader, which this server may not have applied yet.
    pub(crate) async fn round(&self) -> Result<u64, RequestError> {
        match self.confirm_leader().await {
            Err(RequestError::NotLeader) => {}
            other => return other,
        }
        let Some((id, peer)) = self.leader().filter(|(id, _)| *id != self.id) else {
            return Err(RequestError::NoLeader);
        };
        // Twice the time that the leader itself takes at most.
        let limit = self.confirm_limit * 2;
        match self.caller.call(id, &peer, Request::ReadPoint, limit).await {
            Ok(Response::ReadPoint(index)) => Ok(index),
            _ => Err(RequestError::NoLeader),
        }
    }

    /// Resolves once `index` is applied and published here.
    pub(crate) async fn wait_applied(&self, index: u64) -> bool {
        let mut applied = self.published.applied.subscribe();
        tokio::select! {
            biased;
            result = applied.wait_for(|at| *at >= index) => result.is_ok(),
            () = self.stop.wait() => false,
        }
    }
}

/// Serves read points until consensus ends.
pub(crate) async fn run(shared: Arc<Shared>, waiting: mpsc::Receiver<Waiter>) {
    let applied_read_point = || async {
        let index = shared.round().await?;
        match tokio::time::timeout(shared.read_limit, shared.wait_applied(index)).await {
            Ok(true) => Ok(index),
            Ok(false) => Err(RequestError::ShuttingDown),
            Err(_) => Err(RequestError::NoLeader),
        }
    };
    tokio::select! {
        biased;
        () = serve(waiting, applied_read_point) => {}
        () = shared.stop.wait() => {}
    }
}

/// Runs one round at a time. A read that arrives during a round waits for the next, since this one's confirmation may be older than it.
async fn serve<F>(mut waiting: mpsc::Receiver<Waiter>, round: impl Fn() -> F)
where
    F: Future<Output = Result<u64, RequestError>>,
{
    let (mut waiters, mut previous, mut ended) = (Vec::new(), Previous::default(), Instant::now());
    while waiting.recv_many(&mut waiters, ROUND_MAX).await > 0 {
        if ended.elapsed() < RETURN_TIMEOUT {
            batching::fill(&mut waiters, ROUND_MAX, &mut waiting, previous).await;
        }
        let result = round().await;
        (previous, ended) = (Previous { size: waiters.len(), overlaps: !waiting.is_empty() }, Instant::now());
        for waiter in waiters.drain(..) {
            // A caller that has gone needs no answer.
            let _ = waiter.send(result.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use tokio::{task::yield_now, time::sleep};

    const ROUND_TRIP: Duration = Duration::from_millis(200);

    /// Sends a burst of three reads, and after `pause` three more in consecutive turns. Returns the round that served each of those.
    async fn rounds_after(pause: Duration) -> Vec<u64> {
        let ((queue, waiting), count) = (mpsc::channel::<Waiter>(8), Cell::new(0));
        let round = || async {
            sleep(ROUND_TRIP).await;
            Ok(count.replace(count.get() + 1))
        };
        let read = move || {
            let (waiter, response) = oneshot::channel();
            queue.try_send(waiter).unwrap();
            response
        };
        let clients = async move {
            for response in [read(), read(), read()] {
                assert_eq!(response.await.unwrap().unwrap(), 0);
            }
            sleep(pause).await;
            let (mut responses, mut rounds) = (Vec::new(), Vec::new());
            for _ in 0..3 {
                responses.push(read());
                yield_now().await;
            }
            for response in responses {
                rounds.push(response.await.unwrap().unwrap());
            }
            rounds
        };
        tokio::join!(biased; clients, serve(waiting, round)).0
    }

    #[tokio::test(start_paused = true)]
    async fn returning_clients_share_the_next_round() {
        assert_eq!(rounds_after(RETURN_TIMEOUT / 2).await, [1, 1, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_after_a_pause_starts_a_round_that_later_reads_do_not_join() {
        assert_eq!(rounds_after(RETURN_TIMEOUT).await, [1, 2, 2]);
    }
}
