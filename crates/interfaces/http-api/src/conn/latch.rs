//! A future wrapper that makes the shutdown signal cheap to poll repeatedly.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
};

/// Polls the inner future only after a wakeup, and stays ready once it has completed.
///
/// A connection polls the shutdown signal on every request, and polling the signal directly takes locks that all connections share.
pub(super) struct Latch<'a, F> {
    /// `None` once the signal has completed.
    signal: Option<Pin<&'a mut F>>,
    relay: Option<Arc<Relay>>,
}

/// The waker given to a `Latch`'s inner future. It records each wakeup and forwards it to the polling task.
struct Relay {
    woken: AtomicBool,
    task: Waker,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<'a, F: Future<Output = ()>> Latch<'a, F> {
    pub(super) fn new(signal: Pin<&'a mut F>) -> Self {
        Self { signal: Some(signal), relay: None }
    }
}

impl<F: Future<Output = ()>> Future for Latch<'_, F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let Some(signal) = &mut this.signal else { return Poll::Ready(()) };
        let is_armed =
            |relay: &Relay| !relay.woken.load(Ordering::Acquire) && relay.task.will_wake(cx.waker());
        if this.relay.as_deref().is_some_and(is_armed) {
            return Poll::Pending;
        }
        let relay = Arc::new(Relay { woken: AtomicBool::new(false), task: cx.waker().clone() });
        let waker = Waker::from(this.relay.insert(relay).clone());
        ready!(signal.as_mut().poll(&mut Context::from_waker(&waker)));
        this.signal = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::Cell, future::poll_fn, pin::pin};

    #[test]
    fn the_signal_is_polled_only_for_a_wake_or_a_new_task() {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let polls = Cell::new(0);
        let signal = pin!(poll_fn(|cx| {
            polls.set(polls.get() + 1);
            Pin::new(&mut receiver).poll(cx).map(Result::unwrap)
        }));
        let mut latch = Latch::new(signal);
        let tasks = [(); 2].map(|()| Arc::new(Relay { woken: false.into(), task: Waker::noop().clone() }));
        let wakers = tasks.clone().map(Waker::from);
        let mut poll = |task: usize| {
            (Pin::new(&mut latch).poll(&mut Context::from_waker(&wakers[task])).is_ready(), polls.get())
        };
        assert_eq!([poll(0), poll(0), poll(1), poll(1)], [(false, 1), (false, 1), (false, 2), (false, 2)]);
        sender.send(()).unwrap();
        assert_eq!(tasks.map(|task| task.woken.load(Ordering::Acquire)), [false, true]);
        assert_eq!([poll(1), poll(1)], [(true, 3), (true, 3)]);
    }
}
