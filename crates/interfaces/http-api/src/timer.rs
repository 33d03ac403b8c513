//! Time limits of connections, which move with each request.

use hyper::rt::{Sleep, Timer};
use parking_lot::Mutex;
use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

/// What the runtime wakes a connection by.
type Alarm = Pin<Box<tokio::time::Sleep>>;

/// Makes the limits of one connection, which cost nothing to put off: one that moves is merely noted, and the runtime's timers,
/// which all connections share, are asked again when the old time has come. Hyper makes a limit for each request; they use one
/// alarm after the other.
#[derive(Clone, Default, Debug)]
pub(crate) struct PatientTimer(Arc<Mutex<Option<Alarm>>>);

impl PatientTimer {
    /// Gives up the alarm, for a request that is answered much later: many of those wait at a time.
    pub(crate) fn rest(&self) {
        *self.0.lock() = None;
    }
}

struct Limit {
    until: Instant,
    /// Ends at `until` or before; there until this is dropped.
    alarm: Option<Alarm>,
    of: PatientTimer,
}

impl Limit {
    fn move_to(&mut self, until: Instant) {
        self.until = until;
        if let Some(alarm) = self.alarm.as_mut().filter(|alarm| alarm.deadline() > until.into()) {
            alarm.as_mut().reset(until.into());
        }
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        *self.of.0.lock() = self.alarm.take();
    }
}

impl Future for Limit {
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

impl Sleep for Limit {}

impl Timer for PatientTimer {
    fn now(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let kept = self.0.lock().take();
        let alarm = kept.unwrap_or_else(|| Box::pin(tokio::time::sleep_until(deadline.into())));
        let mut limit = Limit { until: deadline, alarm: Some(alarm), of: self.clone() };
        limit.move_to(deadline);
        Box::pin(limit)
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, new_deadline: Instant) {
        match sleep.as_mut().downcast_mut_pin::<Limit>() {
            Some(limit) => limit.get_mut().move_to(new_deadline),
            None => *sleep = self.sleep_until(new_deadline),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_limit_that_moves_ends_at_its_last_time() {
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
    async fn a_limit_ends_in_time_whatever_the_one_before_it_was() {
        let (start, second) = (tokio::time::Instant::now(), Duration::from_secs(1));
        let at = |n: u32| (start + second * n).into_std();
        let timer = PatientTimer::default();
        let mut ended = Vec::new();
        for (until, then) in [(5, 5), (60, 60), (10, 60), (70, 70), (200, 200)] {
            let mut limit = timer.sleep_until(at(until));
            // As after each request: another one, sometimes an earlier.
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
