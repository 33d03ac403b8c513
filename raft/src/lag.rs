//! Measures how far, in time, a follower's state lags behind the leader's commit index.
//!
//! The time since the last leader contact does not show this, because heartbeats still reach a follower that cannot keep up.

use std::time::Duration;
use tokio::time::Instant;

/// A follower that lags by this much is late. One whose syncs take 2 s lags by less.
const LATE_AFTER: Duration = Duration::from_secs(5);
/// It stays late until it lags by less than this, so that it has little left to apply when it answers reads again.
const LATE_UNTIL: Duration = Duration::from_secs(1);
/// After a longer silence, the messages that arrive for this long may have waited in the network, so their commit index may be old.
/// Heartbeats are at most 140 ms apart, so a follower that only hears messages between such silences never counts as current.
const BACKLOG: Duration = Duration::from_secs(1);

/// A follower's observations of the leader's commit index.
#[derive(Default)]
pub(crate) struct Lag {
    /// The highest commit index received from a leader.
    commit: u64,
    /// The last time at which all committed entries were applied locally. `None` if that has not happened since startup.
    current_at: Option<Instant>,
    /// A commit index that is not applied yet, and when it was learned.
    awaited: Option<(u64, Instant)>,
    /// The last message from a leader. A server that has just started has no backlog.
    heard: Option<Instant>,
    backlog_until: Option<Instant>,
    is_late: bool,
}

impl Lag {
    /// Creates the tracker for a server whose state was last current at `at`.
    pub(crate) fn current_at(at: Option<Instant>) -> Self {
        Self { current_at: at, heard: at, ..Self::default() }
    }

    /// Records a commit index from the leader. `is_latest` says whether the leader knew of no higher one when it sent it.
    pub(crate) fn note(&mut self, commit: u64, is_latest: bool, applied: u64, now: Instant) {
        self.commit = self.commit.max(commit);
        if let Some((_, at)) = self.awaited.take_if(|(index, _)| *index <= applied) {
            self.current_at = Some(at);
        }
        if self.heard.replace(now).is_some_and(|last| now - last > BACKLOG) {
            self.backlog_until = Some(now + BACKLOG);
        }
        if is_latest && self.backlog_until.is_none_or(|end| now >= end) {
            if self.commit <= applied {
                self.current_at = Some(now);
            } else {
                self.awaited.get_or_insert((self.commit, now));
            }
        }
        self.is_late &= self.behind(applied, || now) >= LATE_UNTIL;
    }

    /// Whether a follower that is `behind` by so much is late. One whose disk `refuses_data` will fall further behind, so it is late sooner.
    pub(crate) fn is_late(&mut self, behind: Duration, refuses_data: impl FnOnce() -> bool) -> bool {
        self.is_late = behind >= LATE_UNTIL && (self.is_late || behind >= LATE_AFTER || refuses_data());
        self.is_late
    }

    /// An upper bound on how long the oldest committed entry after index `applied` has been waiting to be applied. Zero if there is none.
    pub(crate) fn behind(&self, applied: u64, now: impl FnOnce() -> Instant) -> Duration {
        if self.commit <= applied {
            return Duration::ZERO;
        }
        let reached = self.awaited.filter(|(index, _)| *index <= applied).map(|(_, at)| at);
        reached.or(self.current_at).map_or(Duration::MAX, |at| now() - at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn the_bound_is_between_the_real_lag_and_twice_that() {
        for delay in [1, 3, 20] {
            let (start, mut lag) = (Instant::now(), Lag::default());
            // One commit a second, each applied `delay` seconds later.
            for second in 0..100_u64 {
                let (applied, now) = (second.saturating_sub(delay), start + Duration::from_secs(second));
                lag.note(second, true, applied, now);
                let behind = lag.behind(applied, || now).as_secs();
                assert!((second - applied..=2 * delay).contains(&behind), "{behind} s for {delay} s");
            }
            assert_eq!(lag.behind(99, Instant::now), Duration::ZERO);
        }
    }

    #[test]
    fn a_follower_stays_late_until_it_has_nearly_caught_up() {
        let mut lag = Lag::default();
        let verdicts = [4, 5, 4, 1, 0, 4].map(|seconds| lag.is_late(Duration::from_secs(seconds), || false));
        assert_eq!(verdicts, [false, true, true, true, false, false]);
        // Nobody may ask while it is current.
        assert!(lag.is_late(LATE_AFTER, || false));
        lag.note(9, true, 9, Instant::now());
        assert!(!lag.is_late(LATE_UNTIL, || false));
    }

    #[test]
    fn a_follower_stays_late_after_its_disk_has_recovered() {
        let mut lag = Lag::default();
        let steps = [(0, true), (1, true), (3, false), (0, false), (3, false)];
        let verdicts = steps.map(|(seconds, refuses_data)| lag.is_late(SECOND * seconds, || refuses_data));
        assert_eq!(verdicts, [false, true, true, false, false]);
    }

    #[test]
    fn a_commit_index_that_may_be_old_does_not_make_a_follower_current() {
        // The silence, for how long the old index then arrives, whether it is the leader's latest, and the lag once a higher one does.
        for (silence, repeated, is_latest, seconds) in
            [(1, 0, true, 0), (4, 0, true, 4), (4, 1, true, 0), (1, 3, false, 4)]
        {
            let start = Instant::now();
            let (mut lag, end) = (Lag::default(), start + SECOND * (silence + repeated));
            lag.note(9, true, 9, start);
            for second in [silence].into_iter().chain(silence..=silence + repeated) {
                lag.note(9, is_latest, 9, start + SECOND * second);
            }
            lag.note(12, true, 9, end);
            assert_eq!(lag.behind(9, || end), SECOND * seconds, "{silence} {repeated} {is_latest}");
        }
    }

    #[test]
    fn the_age_of_a_state_from_before_the_start_is_unknown() {
        let (now, mut lag) = (Instant::now(), Lag::default());
        lag.note(9, true, 5, now);
        assert_eq!(lag.behind(8, || now), Duration::MAX);
        lag.note(12, true, 8, now + Duration::from_secs(1));
        assert_eq!(lag.behind(9, || now + Duration::from_secs(2)), Duration::from_secs(2));
    }
}
