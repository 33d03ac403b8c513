//! Measures how late this process's timers fire. On a CPU-starved host, probe acks are late too, and need a longer timeout.

use std::time::Duration;

/// Timer delays below this threshold are ignored.
const NOTICEABLE: Duration = Duration::from_millis(50);

/// Tracks local scheduling lag: the recent maximum of how late the probe timer fired.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Lag {
    /// The probe timer's deadline, and the time at which the deadline was set.
    timer: Option<(Duration, Duration)>,
    peak: Duration,
}

impl Lag {
    /// Records when the probe timer is next due, which may be in the past.
    pub(crate) fn expect(&mut self, now: Duration, deadline: Option<Duration>) {
        if self.timer.map(|(at, _)| at) != deadline {
            self.timer = deadline.map(|at| (at, now));
        }
    }

    /// Records that the timer for `deadline` fired. The measured delay is capped at `max`.
    pub(crate) fn fired(&mut self, now: Duration, deadline: Option<Duration>, max: Duration) {
        let timer = self.timer.take().filter(|(at, _)| Some(*at) == deadline);
        let delay = timer.map_or(Duration::ZERO, |(at, set)| now.saturating_sub(at.max(set)));
        let peak = delay.min(max).max(self.peak * 3 / 4);
        self.peak = if peak < NOTICEABLE { Duration::ZERO } else { peak };
    }

    /// Extra time to wait for an ack: the scheduling delay at both ends, plus a margin.
    pub(crate) fn slack(self) -> Duration {
        self.peak * 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_delay_after_the_deadline_was_set_counts_and_it_fades() {
        let (mut lag, ms) = (Lag::default(), Duration::from_millis);
        let mut slack = |set, deadline, fired| {
            lag.expect(ms(set), Some(ms(deadline)));
            lag.fired(ms(fired), Some(ms(deadline)), ms(2000));
            lag.slack().as_millis()
        };
        assert_eq!([slack(0, 1000, 1049), slack(5000, 0, 5000)], [0, 0]);
        assert_eq!([slack(0, 1000, 1080), slack(0, 1000, 1000), slack(0, 1000, 1000)], [240, 180, 0]);
        assert_eq!(slack(0, 1000, 60_000), 6000);
    }
}
