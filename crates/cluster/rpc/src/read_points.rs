//! Lets the concurrent linearizable reads of a follower share one read point from the leader.

use futures_util::{
    FutureExt as _,
    future::{Shared, WeakShared},
};
use parking_lot::Mutex;
use runtime::BoxFuture;
use std::sync::Arc;
use types::RequestError;

type Call = BoxFuture<'static, Result<u64, RequestError>>;

/// One call is in flight, and the reads that arrive meanwhile share the next. Any of them drives it, so a stalled one holds up no other.
#[derive(Default)]
pub(crate) struct ReadPoints(Arc<Mutex<Calls>>);

#[derive(Default)]
struct Calls {
    latest: Option<WeakShared<Call>>,
    /// Whether that has been sent. Its read point could then miss a write that a new read must see.
    is_sent: bool,
}

impl ReadPoints {
    /// The result of a call that is sent after this one. If none is about to be, `ask` makes it.
    pub(crate) fn next(&self, ask: impl FnOnce() -> Call) -> Shared<Call> {
        let mut calls = self.0.lock();
        let in_flight = match calls.latest.as_ref().and_then(WeakShared::upgrade) {
            Some(next) if !calls.is_sent => return next,
            in_flight => in_flight,
        };
        let (shared, ask) = (self.0.clone(), ask());
        let call: Call = Box::pin(async move {
            if let Some(in_flight) = in_flight {
                let _of_earlier_reads = in_flight.await;
            }
            // Reads arrive in batches, so those that are ready to run join first.
            tokio::task::yield_now().await;
            shared.lock().is_sent = true;
            ask.await
        });
        let call = call.shared();
        *calls = Calls { latest: call.downgrade(), is_sent: false };
        call
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::{Instant, sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn reads_share_only_a_call_that_has_not_been_sent() {
        let (points, begun) = (ReadPoints::default(), Instant::now());
        let next = |point| {
            points.next(|| async move { sleep(Duration::from_secs(1)).map(|()| Ok(point)).await }.boxed())
        };
        let (first, second) = (next(1), next(2));
        assert!(timeout(Duration::from_millis(1), second).await.is_err());
        let (_third, fourth) = (next(3), next(4));
        assert_eq!((fourth.await, begun.elapsed().as_secs()), (Ok(3), 2), "although nobody polls the others");
        assert_eq!((first.await, next(5).await), (Ok(1), Ok(5)));
    }
}
