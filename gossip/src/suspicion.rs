//! How long a suspicion lasts (Lifeguard, section "Dynamic suspicion timeouts").

use crate::{NodeId, Timing};
use foca::Incarnation;
use std::time::Duration;

/// Why the local member lists another one as failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// Only the local member has seen the failure.
    Own,
    /// Another member has declared the failure, possibly during a partition that has healed.
    Reported,
    /// The member did not refute a suspicion that the local member shared with others.
    Shared,
}

#[derive(Clone, Debug)]
pub(crate) struct Suspicion {
    pub(crate) incarnation: Incarnation,
    start: Duration,
    deadline: Duration,
    /// The hashed names of the members that independently suspect the member in question. The list stops growing once the timeout is at its
    /// minimum.
    from: Vec<u32>,
    /// The suspect's host refused our TCP connection.
    refused: bool,
    /// A push/pull has shown that another member lists the suspect as failed. Such a member gossips no confirmation.
    pub(crate) is_failed_elsewhere: bool,
    /// The deadline was already extended for local scheduling delay.
    was_extended: bool,
    /// The deadline for the suspect's response to our ping, after which we confirm the suspicion.
    pub(crate) ping_deadline: Option<Duration>,
    /// How long before the suspicion's deadline to send the next last-chance ping to the suspect.
    pub(crate) final_ping: Option<Duration>,
}

impl Suspicion {
    pub(crate) fn new(incarnation: Incarnation, now: Duration, timing: &Timing, members: usize) -> Self {
        let mut new = Self {
            incarnation,
            start: now,
            deadline: now,
            from: Vec::new(),
            refused: false,
            is_failed_elsewhere: false,
            was_extended: false,
            ping_deadline: None,
            final_ping: None,
        };
        new.reschedule(timing, members);
        new
    }

    /// The number of confirmations that minimizes the timeout in a pool of `members`.
    pub(crate) fn wanted(timing: &Timing, members: usize) -> usize {
        (timing.suspicion_mult.saturating_sub(1) as usize).min(members.saturating_sub(2))
    }

    /// Adds a confirmation. Returns whether it counts towards shortening the timeout, and so should be gossiped.
    pub(crate) fn confirm(&mut self, by: &NodeId, timing: &Timing, members: usize) -> bool {
        // `from` also holds the member that first raised the suspicion, which does not count as a confirmation.
        if self.from.len() > Self::wanted(timing, members) || self.from.contains(&by.short()) {
            return false;
        }
        self.from.push(by.short());
        self.reschedule(timing, members);
        true
    }

    /// Records that the suspect's host refused a connection.
    pub(crate) fn refuse(&mut self, timing: &Timing, members: usize) {
        self.refused = true;
        self.reschedule(timing, members);
    }

    pub(crate) fn suspectors(&self) -> &[u32] {
        &self.from
    }

    /// Whether `member` is the only accuser, with no other evidence for the suspicion.
    pub(crate) fn has_sole_accuser(&self, member: &NodeId) -> bool {
        !self.refused && !self.has_accuser_besides(member)
    }

    /// Another member's earlier verdict counts only beside an accusation, because it may stem from a partition that has healed.
    pub(crate) fn has_accuser_besides(&self, member: &NodeId) -> bool {
        self.from.iter().any(|by| self.is_failed_elsewhere || *by != member.short())
    }

    pub(crate) fn start(&self) -> Duration {
        self.start
    }

    /// Postpones the deadline. A later confirmation recomputes it.
    pub(crate) fn postpone(&mut self, until: Duration) {
        (self.deadline, self.final_ping) = (until, None);
    }

    /// Extends the deadline by `grace`, at most once, and not if the suspect's host refused a connection. Returns whether it did.
    pub(crate) fn extend_once(&mut self, now: Duration, grace: Duration) -> bool {
        let extends = !grace.is_zero() && !self.refused && !self.was_extended;
        if extends {
            self.was_extended = true;
            self.postpone(now + grace);
        }
        extends
    }

    /// Returns whether a last-chance ping to the suspect is due. If so, schedules the next one `apart` later.
    pub(crate) fn take_final_ping(&mut self, now: Duration, apart: Duration) -> bool {
        let left = self.deadline.saturating_sub(now);
        let Some(before) = self.final_ping.take_if(|before| left <= *before) else { return false };
        let mut later = std::iter::successors(Some(before), |b| b.checked_sub(apart).filter(|next| next < b));
        self.final_ping = later.find(|b| *b < left).filter(|b| !b.is_zero());
        true
    }

    /// When the suspect is declared failed.
    pub(crate) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// The earliest of the suspicion deadline, the next final ping and the pending ping's timeout.
    pub(crate) fn due(&self) -> Duration {
        let end = self.deadline.saturating_sub(self.final_ping.unwrap_or_default());
        self.ping_deadline.map_or(end, |at| at.min(end))
    }

    fn reschedule(&mut self, timing: &Timing, members: usize) {
        let (max, min) = timing.suspicion_bounds(members);
        let wanted = Self::wanted(timing, members);
        let confirmations = self.from.len().saturating_sub(1).min(wanted);
        let share =
            if wanted == 0 { 0.0 } else { ((confirmations + 1) as f64).ln() / ((wanted + 1) as f64).ln() };
        let margin = if self.refused { Duration::ZERO } else { timing.silence_margin(members) };
        let shortened = max.saturating_sub((max - min).mul_f64(share.clamp(0.0, 1.0)));
        self.was_extended = false;
        self.deadline = self.start + (shortened + margin).min(max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Str;

    fn id(n: u16) -> NodeId {
        NodeId::new(([127, 0, 0, 1], 1000 + n).into(), &Str::from(format!("n{n}")), 1)
    }

    #[test]
    fn independent_confirmations_shorten_it_and_repeats_do_not() {
        let t = Timing::lan();
        let mut s = Suspicion::new(0, Duration::from_secs(10), &t, 1000);
        let margin = t.silence_margin(1000);
        assert_eq!(margin.as_secs_f64().round(), 1.0);
        assert!(s.confirm(&id(1), &t, 1000));
        assert_eq!(s.deadline(), Duration::from_secs(22));
        assert!(!s.confirm(&id(1), &t, 1000));
        let mut last = s.deadline();
        for n in 2..=4 {
            assert!(s.confirm(&id(n), &t, 1000));
            assert!(s.deadline() < last);
            last = s.deadline();
        }
        assert_eq!(last, Duration::from_secs(13) + margin);
        s.refuse(&t, 1000);
        assert_eq!(s.deadline(), Duration::from_secs(13));
        assert!(!s.confirm(&id(5), &t, 1000), "enough is enough");
    }

    #[test]
    fn two_members_have_nobody_to_confirm() {
        let t = Timing::lan();
        let mut s = Suspicion::new(0, Duration::ZERO, &t, 2);
        s.confirm(&id(1), &t, 2);
        assert_eq!(s.deadline(), Duration::from_secs(4));
    }
}
