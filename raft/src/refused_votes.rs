//! Logging of votes that are refused because this server's log is incomplete.

use crate::ServerId;
use runtime::LogThrottle;
use std::time::Duration;
use tokio::time::Instant;

/// After refusing votes for this long without leader contact, assume that the other voters cannot form a quorum.
const STUCK_AFTER: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct RefusedVotes {
    throttle: LogThrottle,
    /// When this server first refused a vote after its last contact with a leader.
    since: Option<Instant>,
}

impl RefusedVotes {
    /// Logs a refused vote request. Suggests a cluster recovery, which can lose writes, only when elections keep failing.
    pub(crate) fn log(&mut self, candidate: ServerId, last_contact: Option<Instant>) {
        let is_stuck = self.is_stuck(last_contact, Instant::now());
        if !self.throttle.allows() {
            return;
        }
        let advice = if is_stuck {
            "; if the other voters cannot form a majority again, run `praetor operator recover` there without naming this server"
        } else {
            ""
        };
        tracing::warn!(
            %candidate,
            "refused a vote, because this server's log is empty or incomplete until a leader fills it{advice}"
        );
    }

    fn is_stuck(&mut self, last_contact: Option<Instant>, now: Instant) -> bool {
        self.since.take_if(|since| last_contact > Some(*since));
        now - *self.since.get_or_insert(now) >= STUCK_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_elections_that_keep_failing_count_as_stuck() {
        let (start, mut refused) = (Instant::now(), RefusedVotes::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (heard, now, expected) in [
            (None, 100, false),
            (None, 129, false),
            (None, 130, true),
            (Some(131), 500, false),
            (Some(131), 530, true),
        ] {
            assert_eq!(refused.is_stuck(heard.map(at), at(now)), expected, "at {now} s");
        }
    }
}
