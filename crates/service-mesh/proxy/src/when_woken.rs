//! Polls a future only after its own waker has fired. A task normally polls all its futures on every wakeup, which is wasteful for a
//! channel that is rarely ready, because polling it takes a lock.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{AcqRel, Acquire, Release},
        },
    },
    task::{Context, Poll, Wake, Waker},
};

struct Flag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Release);
        self.task.wake_by_ref();
    }
}

/// Polls `future` only after its own waker was called.
pub(crate) fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut flag: Option<Arc<Flag>> = None;
    poll_fn(move |cx| {
        flag.take_if(|flag| !flag.task.will_wake(cx.waker()));
        let flag =
            flag.get_or_insert_with(|| Arc::new(Flag { is_woken: true.into(), task: cx.waker().clone() }));
        if !(flag.is_woken.load(Acquire) && flag.is_woken.swap(false, AcqRel)) {
            return Poll::Pending;
        }
        future.as_mut().poll(&mut Context::from_waker(&flag.clone().into()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{cell::RefCell, pin::pin};

    #[test]
    fn it_is_polled_once_for_each_wake_and_for_a_new_task() {
        let tasks = [(); 2].map(|()| Arc::new(Flag { is_woken: false.into(), task: Waker::noop().clone() }));
        let wakers = tasks.clone().map(Waker::from);
        let seen = RefCell::new(Vec::new());
        let inner = pin!(poll_fn(|cx| {
            seen.borrow_mut().push(cx.waker().clone());
            Poll::<()>::Pending
        }));
        let mut outer = pin!(when_woken(inner));
        let mut polls = |task: usize| {
            assert!(outer.as_mut().poll(&mut Context::from_waker(&wakers[task])).is_pending());
            seen.borrow().len()
        };
        assert_eq!([0, 0, 1, 1].map(&mut polls), [1, 1, 2, 2]);
        seen.borrow()[1].wake_by_ref();
        assert_eq!(tasks.map(|task| task.is_woken.load(Acquire)), [false, true]);
        assert_eq!([1, 1].map(polls), [3, 3]);
    }
}
