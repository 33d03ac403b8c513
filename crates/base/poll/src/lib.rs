//! Exponential backoff, and index tracking for repeated blocking queries.
//!
//! The caller reports each response's index and latency to a [`Poller`], which provides the next query's index and the delay before
//! it. `rpc::Follower` runs this loop for the agent's own reads; HTTP clients have their own loops. This crate has no I/O, clock or
//! source of randomness.

mod backoff;

pub use backoff::Backoff;
use std::time::Duration;

/// A query that returns an unchanged result in less than this time is assumed not to have blocked.
const BLOCKED_MIN: Duration = Duration::from_secs(5);
/// Number of queries allowed in a burst before `Pace::gap` applies.
const BURST: u32 = 5;

/// Timeout, backoff and rate limit of a blocking query loop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// Maximum time that one query blocks.
    pub wait: Duration,
    /// Initial backoff after a failure. It doubles with each consecutive failure up to `pause_max`, with jitter.
    pub pause: Duration,
    /// Maximum backoff.
    pub pause_max: Duration,
    /// Minimum interval between queries while the result changes rapidly. A short initial burst is exempt.
    pub gap: Duration,
}

/// The outcome of one response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// Whether the result may differ from the previous one. It is `false` only if the response's index is unchanged.
    pub changed: bool,
    /// Delay before the next query.
    pub pause: Duration,
}

/// The state of one blocking query loop. It is kept small, because an agent may run thousands.
#[derive(Clone, Debug)]
pub struct Poller {
    pace: Pace,
    after: u64,
    failures: u32,
    /// Number of consecutive responses that had no index, or that returned an unchanged result without blocking.
    idle: u32,
    /// Accumulated rate limit delay that has not been applied yet.
    delay_debt: Duration,
    rng_state: u64,
}

impl Poller {
    /// Creates a poller. `seed` drives the jitter, so that clients that lost the same server do not retry together.
    pub fn new(pace: Pace, seed: u64) -> Self {
        Self { pace, after: 0, failures: 0, idle: 0, delay_debt: Duration::ZERO, rng_state: seed }
    }

    /// Resumes from the index of an earlier response.
    #[must_use]
    pub fn resume(self, index: u64) -> Self {
        Self { after: index, ..self }
    }

    /// Returns the index for the next query. With 0, the query returns immediately.
    pub fn after(&self) -> u64 {
        self.after
    }

    /// Sets the maximum blocking time of later queries.
    pub fn set_wait(&mut self, wait: Duration) {
        self.pace.wait = wait;
    }

    /// Records a response's index (0 if it has none) and latency.
    ///
    /// An index lower than the previous one comes from a restored snapshot or a lagging server. It counts as a change, and the next query
    /// blocks on the lower index, so no update is missed. A response without an index always counts as a change. Such a query cannot block,
    /// so it is repeated with backoff.
    pub fn answered(&mut self, index: u64, latency: Duration) -> Step {
        let changed = index == 0 || index != self.after;
        let blocked = latency >= BLOCKED_MIN.min(self.pace.wait / 2);
        self.failures = 0;
        self.idle = if index != 0 && (changed || blocked) { 0 } else { self.idle.saturating_add(1) };
        self.after = index;
        self.delay_debt = (self.delay_debt + self.pace.gap).saturating_sub(latency);
        let gap = self.delay_debt.saturating_sub(self.pace.gap * BURST);
        let pause = match self.idle {
            0 => gap,
            idle => self.backoff(idle).max(gap),
        };
        self.delay_debt = self.delay_debt.saturating_sub(pause);
        Step { changed, pause }
    }

    /// Records a failure of the query or of processing its response, and returns the backoff. Resets the index, because the next
    /// server may have a different state.
    pub fn failed(&mut self) -> Duration {
        self.restart();
        self.failures = self.failures.saturating_add(1);
        self.backoff(self.failures)
    }

    /// Resets the index, so that the next query returns immediately and counts as a change.
    pub fn restart(&mut self) {
        self.after = 0;
    }

    /// Returns the `n`th backoff, jittered to between 75 % and 100 %.
    fn backoff(&mut self, n: u32) -> Duration {
        let full = Backoff::new(self.pace.pause, self.pace.pause_max).nth(n - 1);
        // SplitMix64: good enough for jitter, with only eight bytes of state.
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.rng_state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let jitter = u32::try_from((z ^ (z >> 31)) >> 54).unwrap_or(0);
        full - full / 4096 * jitter
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const NOW: Duration = Duration::ZERO;
    const PACE: Pace =
        Pace { wait: Duration::from_secs(60), pause: S, pause_max: Duration::from_secs(30), gap: S };

    /// Feeds `(index, latency)` pairs to the poller. Returns for each whether it is a change and whether a delay follows.
    fn feed(poller: &mut Poller, responses: &[(u64, Duration)]) -> Vec<(bool, bool)> {
        let mut each = |&(index, latency)| poller.answered(index, latency);
        responses.iter().map(&mut each).map(|step| (step.changed, step.pause > Duration::ZERO)).collect()
    }

    #[test]
    fn only_a_different_index_is_a_change() {
        let mut poller = Poller::new(PACE, 1);
        assert_eq!(poller.after(), 0);
        let responses = [(7, NOW), (7, S * 60), (9, S * 9), (3, S * 9), (3, S * 60)];
        let undelayed = |changed| (changed, false);
        assert_eq!(feed(&mut poller, &responses), [true, false, true, true, false].map(undelayed));
        assert_eq!(poller.after(), 3, "blocks on the restored index");
    }

    #[test]
    fn failures_reset_the_index_and_back_off_with_jitter() {
        let (mut one, mut two) = (Poller::new(PACE, 1), Poller::new(PACE, 2));
        one.answered(7, S);
        let pauses: Vec<Duration> = (0..8).map(|_| one.failed()).collect();
        for (pause, full) in pauses.iter().zip([1, 2, 4, 8, 16, 30, 30, 30]) {
            assert!(*pause <= S * full && *pause >= S * full * 3 / 4 - S / 100, "{pause:?} of {full} s");
        }
        assert_ne!(pauses[7], (0..8).map(|_| two.failed()).next_back().unwrap());
        assert_eq!(one.after(), 0);
        assert!(one.answered(7, S).changed, "after a failure, the same index counts as a change");
        assert!(one.failed() <= S, "a response resets the backoff");
    }

    #[test]
    fn queries_that_do_not_block_back_off() {
        let mut poller = Poller::new(PACE, 1);
        let pauses: Vec<u64> = (0..7).map(|_| poller.answered(0, NOW).pause.as_secs()).collect();
        assert!(pauses[..6].is_sorted() && pauses[6] >= 22, "no index: {pauses:?}");
        let mut poller = Poller::new(PACE, 1);
        assert_eq!(feed(&mut poller, &[(4, NOW), (4, NOW), (4, NOW)])[1..], [(false, true); 2]);
        assert_eq!(feed(&mut poller, &[(5, S * 9)]), [(true, false)]);
    }

    #[test]
    fn rapid_changes_are_rate_limited_after_a_burst() {
        let mut poller = Poller::new(PACE, 1);
        let pauses: Vec<Duration> = (1..20).map(|index| poller.answered(index, S / 10).pause).collect();
        assert!(pauses[..5].iter().all(Duration::is_zero), "{pauses:?}");
        assert_eq!(pauses[18], S - S / 10);
        assert!(size_of::<Poller>() <= 128);
    }
}
