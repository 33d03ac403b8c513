//! A hyper timer for connection timeouts that are extended on every request.

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

type Alarm = Pin<Box<tokio::time::Sleep>>;

/// A per-connection timer whose deadline is cheap to extend.
///
/// hyper creates a new sleep for each request. Here they all share one Tokio timer, which is reset only when its old deadline fires.
#[derive(Clone, Default, Debug)]
pub(crate) struct PatientTimer(Arc<Mutex<Option<Alarm>>>);

impl PatientTimer {
    /// Frees the Tokio timer while the connection waits in a blocking query, to save memory when thousands of them wait.
    pub(crate) fn rest(&self) {
        *self.0.lock() = None;
    }
}

struct LazySleep {
    until: Instant,
    /// The Tokio timer, set to fire at or before `until`. It is `None` only during drop.
    alarm: Option<Alarm>,
    owner: PatientTimer,
}

impl LazySleep {
    fn move_to(&mut self, until: Instant) {
        self.until = until;
        if let Some(alarm) = self.alarm.as_mut().filter(|alarm| alarm.deadline() > until.into()) {
            alarm.as_mut().reset(until.into());
        }
    }
}

impl Drop for LazySleep {
    fn drop(&mut self) {
        *self.owner.0.lock() = self.alarm.take();
    }
}

impl Future for LazySleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let until = self.until.into();
        let Some(alarm) = &mut self.alarm else { return Poll::Ready(()) };
        loop {
            ready!(alarm.as_mut().poll(cx));
            if alarm.deadline() >= until {
                return Poll::Ready(());
            }
            alarm.as_mut().reset(until);
        }
    }
}

impl Sleep for LazySleep {}

impl Timer for PatientTimer {
    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let reused = self.0.lock().take();
        let alarm = reused.unwrap_or_else(|| Box::pin(tokio::time::sleep_until(deadline.into())));
        let mut limit = LazySleep { until: deadline, alarm: Some(alarm), owner: self.clone() };
        limit.move_to(deadline);
        Box::pin(limit)
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, new_deadline: Instant) {
        match sleep.as_mut().downcast_mut_pin::<LazySleep>() {
            Some(limit) => limit.get_mut().move_to(new_deadline),
            None => *sleep = self.sleep_until(new_deadline),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reset_sleep_fires_at_its_latest_deadline() {
        let (start, second) = (tokio::time::Instant::now(), Duration::from_secs(1));
        let at = |n: u32| (start + second * n).into_std();
        let timer = PatientTimer::default();
        let mut limit = timer.sleep_until(at(5));
        timer.reset(&mut limit, at(9));
        timer.reset(&mut limit, at(20));
        limit.as_mut().await;
        assert_eq!(start.elapsed().as_secs(), 20);
        timer.reset(&mut limit, at(60));
        timer.reset(&mut limit, at(30));
        limit.as_mut().await;
        assert_eq!(start.elapsed().as_secs(), 30);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sleep_fires_on_time_regardless_of_the_previous_one() {
        let (start, second) = (tokio::time::Instant::now(), Duration::from_secs(1));
        let at = |n: u32| (start + second * n).into_std();
        let timer = PatientTimer::default();
        let mut ended = Vec::new();
        for (until, then) in [(5, 5), (60, 60), (10, 60), (70, 70), (200, 200)] {
            let mut limit = timer.sleep_until(at(until));
            // Replace the sleep with a new one, as hyper does after each request. In some cases the new deadline is earlier.
            let asleep = futures_util::poll!(&mut limit).is_pending();
            drop(limit);
            timer.sleep_until(at(then)).await;
            ended.push((asleep, start.elapsed().as_secs()));
            if until == 70 {
                timer.rest();
            }
        }
        assert_eq!(ended, [(true, 5), (true, 60), (false, 60), (true, 70), (true, 200)]);
    }
}
