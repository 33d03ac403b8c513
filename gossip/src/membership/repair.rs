//! Detects persistent differences between membership views, which indicate missed gossip, and repairs them with an early push/pull.

use super::{Core, Leave, Output};
use crate::NodeId;
use poll::Backoff;
use std::time::Duration;

/// Above this many suspects, anti-entropy repair is skipped, because the membership is about to change anyway.
const SETTLED_SUSPECTS_MAX: usize = 16;

/// Tracks whether other members' digests of the member list differ from ours, to decide when to repair. It is reset when our list changes.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Repair {
    digest: u64,
    since: Duration,
    /// When another member's digest last differed from ours.
    differed: Option<Duration>,
    next: Duration,
    tries: u32,
}

impl Core {
    /// Compares the digest of our member list with the `digest` that `src` sent, to detect that the two lists have diverged.
    pub(super) fn compare(&mut self, now: Duration, src: NodeId, digest: u64) {
        let ours = self.roster.digest();
        if ours != self.repair.digest {
            self.repair = Repair { digest: ours, since: now, ..Repair::default() };
        }
        if digest == ours {
            return;
        }
        // Updates take time to propagate, so compare only once the view is stable.
        let members = self.members_alive();
        let moment =
            self.timing.exchange_pause(members).max(self.timing.join_pause(members) * 2) + self.lag.slack();
        // In a large pool, repair only if the digests differ repeatedly. Batched joins make them differ briefly.
        if self.is_large(0) && self.repair.differed.replace(now).is_none_or(|at| now > at + moment * 2) {
            self.repair.since = now;
        }
        let settled =
            now.saturating_sub(self.repair.since) >= moment && self.suspicions.len() <= SETTLED_SUSPECTS_MAX;
        if settled && now >= self.repair.next && self.leave == Leave::No && self.is_active(&src) {
            let wait = Backoff::new(moment, moment * 64).nth(self.repair.tries);
            self.repair.tries += 1;
            self.repair.next = now + wait / 2 + self.jitter(wait);
            self.output(Output::Sync { to: src.addr() });
        }
    }

    /// Runs `learn`, which may add members, without postponing anti-entropy repair.
    ///
    /// A repair normally waits until the member list is stable. In a large pool, a member that discovers missed joins one by one would
    /// never reach that point.
    pub(super) fn incidentally(&mut self, learn: impl FnOnce(&mut Self)) {
        let is_current = self.repair.digest == self.roster.digest();
        learn(self);
        if is_current && self.is_large(0) {
            self.repair.digest = self.roster.digest();
        }
    }
}
