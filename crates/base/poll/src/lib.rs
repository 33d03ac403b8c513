//! What to ask next, and when, to keep an answer current: "tell me when this is newer than what I have", again and again.
//!
//! Pure: who asks tells a [`Poller`] what came back and how long it took, and hears after which index to ask next and how long to
//! pause before. `rpc::Follower` is the loop over the agent's own reads; those who ask over HTTP have their own. It refuses to know
//! questions, answers, clocks and sources of randomness.

use std::time::Duration;

/// An answer that brings nothing and took less than this was not held back.
const HELD_BACK: Duration = Duration::from_secs(5);
/// Questions that may follow each other without a gap.
const BURST: u32 = 5;

/// How patient somebody is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pace {
    /// How long one question may wait for news.
    pub wait: Duration,
    /// Pause after a failure. Each one that follows doubles it, up to `pause_max`; a part of it is left to chance.
    pub pause: Duration,
    /// Longest pause.
    pub pause_max: Duration,
    /// Time between two questions while news come faster than anybody wants them. The first few are asked without.
    pub gap: Duration,
}

/// What an answer was worth.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// It may differ from the one before. `false` only when the wait ran out.
    pub changed: bool,
    /// How long to pause before the next question.
    pub pause: Duration,
}

/// How far somebody is who keeps an answer current. Small enough for thousands.
#[derive(Clone, Debug)]
pub struct Poller {
    pace: Pace,
    after: u64,
    failures: u32,
    /// Answers in a row that were not held back although they brought nothing.
    idle: u32,
    /// Gaps that were not kept yet.
    owed: Duration,
    chance: u64,
}

impl Poller {
    /// At the start. The `seed` spreads the pauses of many who lost the same server.
    pub fn new(pace: Pace, seed: u64) -> Self {
        Self { pace, after: 0, failures: 0, idle: 0, owed: Duration::ZERO, chance: seed }
    }

    /// Goes on after an answer that is known already.
    #[must_use]
    pub fn resume(self, index: u64) -> Self {
        Self { after: index, ..self }
    }

    /// The index after which to ask; 0 = to be answered at once.
    pub fn after(&self) -> u64 {
        self.after
    }

    /// How long questions may wait for news from now on.
    pub fn set_wait(&mut self, wait: Duration) {
        self.pace.wait = wait;
    }

    /// Takes an answer: its index, 0 if it has none, and the time from the question to it.
    ///
    /// An index that fell belongs to a state that was restored, or to a server that is behind. Both are news, and what comes
    /// after this very answer is asked for next, so nothing is missed. An answer without an index cannot be waited for: it is news
    /// each time, and asked for ever more rarely.
    pub fn answered(&mut self, index: u64, took: Duration) -> Step {
        let changed = index == 0 || index != self.after;
        let held_back = took >= HELD_BACK.min(self.pace.wait / 2);
        self.failures = 0;
        self.idle = if index != 0 && (changed || held_back) { 0 } else { self.idle.saturating_add(1) };
        self.after = index;
        self.owed = (self.owed + self.pace.gap).saturating_sub(took);
        let gap = self.owed.saturating_sub(self.pace.gap * BURST);
        let pause = match self.idle {
            0 => gap,
            idle => self.pause_after(idle).max(gap),
        };
        self.owed = self.owed.saturating_sub(pause);
        Step { changed, pause }
    }

    /// Counts a failure: of the question, or of what was made of its answer. How long to pause; then everything is asked anew,
    /// because nobody knows what the next server has.
    pub fn failed(&mut self) -> Duration {
        self.restart();
        self.failures = self.failures.saturating_add(1);
        self.pause_after(self.failures)
    }

    /// Forgets what was seen: the next question is answered at once, and its answer is news.
    pub fn restart(&mut self) {
        self.after = 0;
    }

    /// Between three quarters and all of the pause that belongs to the `n`th time.
    fn pause_after(&mut self, n: u32) -> Duration {
        let full = self.pace.pause.saturating_mul(1 << (n - 1).min(20)).min(self.pace.pause_max);
        // SplitMix64, which is enough to spread pauses and takes eight bytes.
        self.chance = self.chance.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.chance;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let part = u32::try_from((z ^ (z >> 31)) >> 54).unwrap_or(0);
        full - full / 4096 * part
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const NOW: Duration = Duration::ZERO;
    const PACE: Pace =
        Pace { wait: Duration::from_secs(60), pause: S, pause_max: Duration::from_secs(30), gap: S };

    /// What a course says of answers that took so long.
    fn heard(poller: &mut Poller, answers: &[(u64, Duration)]) -> Vec<(bool, bool)> {
        let mut each = |&(index, took)| poller.answered(index, took);
        answers.iter().map(&mut each).map(|h| (h.changed, h.pause > Duration::ZERO)).collect()
    }

    #[test]
    fn changes_and_restored_states_are_news_and_a_wait_that_ran_out_is_none() {
        let mut poller = Poller::new(PACE, 1);
        assert_eq!(poller.after(), 0);
        let answers = [(7, NOW), (7, S * 60), (9, S * 9), (3, S * 9), (3, S * 60)];
        let quiet = |changed| (changed, false);
        assert_eq!(heard(&mut poller, &answers), [true, false, true, true, false].map(quiet));
        assert_eq!(poller.after(), 3, "what comes after the restored state");
    }

    #[test]
    fn failures_ask_anew_after_longer_and_longer_pauses_that_differ() {
        let (mut one, mut two) = (Poller::new(PACE, 1), Poller::new(PACE, 2));
        one.answered(7, S);
        let pauses: Vec<Duration> = (0..8).map(|_| one.failed()).collect();
        for (pause, full) in pauses.iter().zip([1, 2, 4, 8, 16, 30, 30, 30]) {
            assert!(*pause <= S * full && *pause >= S * full * 3 / 4 - S / 100, "{pause:?} of {full} s");
        }
        assert_ne!(pauses[7], (0..8).map(|_| two.failed()).next_back().unwrap());
        assert_eq!(one.after(), 0);
        assert!(one.answered(7, S).changed, "the same index, but who knows of what");
        assert!(one.failed() <= S, "an answer ends the row");
    }

    #[test]
    fn what_is_not_held_back_is_asked_for_rarely() {
        let mut poller = Poller::new(PACE, 1);
        let pauses: Vec<u64> = (0..7).map(|_| poller.answered(0, NOW).pause.as_secs()).collect();
        assert!(pauses[..6].is_sorted() && pauses[6] >= 22, "no index: {pauses:?}");
        let mut poller = Poller::new(PACE, 1);
        assert_eq!(heard(&mut poller, &[(4, NOW), (4, NOW), (4, NOW)])[1..], [(false, true); 2]);
        assert_eq!(heard(&mut poller, &[(5, S * 9)]), [(true, false)]);
    }

    #[test]
    fn fast_news_are_followed_at_once_and_then_at_the_pace() {
        let mut poller = Poller::new(PACE, 1);
        let pauses: Vec<Duration> = (1..20).map(|index| poller.answered(index, S / 10).pause).collect();
        assert!(pauses[..5].iter().all(Duration::is_zero), "{pauses:?}");
        assert_eq!(pauses[18], S - S / 10);
        assert!(size_of::<Poller>() <= 128);
    }
}
