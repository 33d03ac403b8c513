//! Membership updates: alive, suspect and down.

use super::{Core, Leave};
use crate::{Evidence, NodeId, packet::Item, packet::Packet, roster::Record, suspicion::Suspicion};
use foca::{Identity as _, Incarnation, Member, State};
use rand::RngExt as _;
use std::time::Duration;
use types::member::MemberStatus;

/// With more suspects than this, suspicion confirmations are not gossiped: they would arrive too late, and double the traffic.
const CONFIRMED_SUSPECTS_MAX: usize = 256;
/// About this many members send final pings to a suspect before declaring it failed.
const FINAL_PING_SENDERS: usize = 64;
/// How many last-chance pings a member sends to a suspect, one probe timeout apart, before declaring it failed.
const FINAL_PINGS: u32 = 3;
/// About this many members tell a member of its failure, if it had no time to refute that to any of them.
const VERDICT_SENDERS: usize = 8;

impl Core {
    /// Applies `update` if it overrides the member's known state (SWIM, section 4.2). With `spread`, also gossips it.
    pub(super) fn update(&mut self, now: Duration, update: &Member<NodeId>, spread: bool) {
        let (id, incarnation, state) = (*update.id(), update.incarnation(), update.state());
        if id.key() == self.id().key() {
            self.reported_bump = self.reported_bump.max(id.bump());
            match state {
                State::Suspect if id == self.id() => self.suspected(now, incarnation),
                State::Down if id == self.id() => self.declared_dead(now),
                _ => {}
            }
            return;
        }
        if state == State::Suspect && self.suspicions.get(&id).is_some_and(|s| s.incarnation >= incarnation) {
            return;
        }
        let known = self.roster.node(&id.key()).map(|n| (n.id, n.active, n.incarnation));
        let is_new = match (known, state) {
            (None, State::Down) => !self.pruned.contains_key(&id),
            (None, _) => true,
            (Some((other, ..)), _) if other != id => id.win_addr_conflict(&other),
            (Some((_, false, _)), _) => false,
            (Some(_), State::Down) => true,
            (Some((.., held)), State::Suspect) => incarnation >= held,
            (Some((.., held)), State::Alive) => incarnation > held,
        };
        if state == State::Down {
            self.roster.corroborate(&id);
        }
        if !is_new {
            return;
        }
        let is_hearsay = state == State::Down
            && self.suspicions.get(&id).is_none_or(|s| now < s.start() + self.refutation_time());
        if let Some((old, was_active, _)) = known.filter(|(old, ..)| *old != id) {
            self.forget_run(&old);
            // Record the member's new identity, unless a failed member is rejoining. In that case `renamed` would emit a second failure
            // event, so the call to `up` below records the identity instead.
            if was_active || state == State::Down {
                self.roster.renamed(id, now);
            }
            self.want(id);
        }
        if state != State::Down {
            if !known.is_some_and(|(_, active, _)| active) {
                self.roster.up(id, now);
                self.want(id);
            }
            self.end_suspicion(&id);
        } else if known.is_none() {
            self.roster.gone(id, false, now);
        } else if self.roster.down(&id, now) {
            self.forget_run(&id);
            self.counters.members_failed += u64::from(self.roster.run(&id).is_some_and(|n| !n.left));
        }
        // The member is still unknown if the roster is full and refused its address.
        if self.roster.run(&id).is_none() {
            return;
        }
        self.roster.observe_incarnation(&id, incarnation);
        if is_hearsay {
            self.doubt_failure(id);
        }
        if state == State::Suspect {
            self.start_suspicion(now, id, incarnation);
        }
        if spread {
            self.spread(update);
        }
    }

    /// How long a suspicion must have lasted until a refutation would have reached this member.
    fn refutation_time(&self) -> Duration {
        self.timing.suspicion_bounds(self.members_alive()).1 / 2
    }

    /// Handles a verdict that `id` had no time to refute to this member. If it is alive, it must learn of it soon, because nobody sends to
    /// a failed member.
    fn doubt_failure(&mut self, id: NodeId) {
        self.roster.set_evidence(&id, Evidence::Reported);
        if self.roster.run(&id).is_some_and(|node| !node.left)
            && self.rng.random_range(0..self.members_alive().max(1)) < VERDICT_SENDERS
        {
            self.send(id.addr(), &Packet::Dead { dst: id });
        }
    }

    pub(super) fn forget_run(&mut self, id: &NodeId) {
        self.forget_coordinate(id);
        self.end_suspicion(id);
        self.wants.remove(id);
    }

    fn start_suspicion(&mut self, now: Duration, id: NodeId, incarnation: Incarnation) {
        let members = self.members_alive();
        let mut suspicion = Suspicion::new(incarnation, now, &self.timing, members);
        // Ping the suspect with a probability such that about three members do so for each confirmation that is needed. If our ping times
        // out, we confirm the suspicion.
        if self.rng.random_range(0..members.max(1)) < 3 * (Suspicion::wanted(&self.timing, members) + 1) {
            suspicion.ping_deadline =
                Some(now + self.timing.probe_timeout * self.awareness.factor() + self.lag.slack());
            self.poke(id, incarnation);
        }
        // Some members also send last-chance pings before the suspicion expires. On a lossy link, the suspect may not have heard of the
        // suspicion, or we may have missed its refutation.
        if self.rng.random_range(0..members.max(1)) < FINAL_PING_SENDERS {
            suspicion.final_ping = Some(self.timing.probe_timeout * FINAL_PINGS);
        }
        self.next_suspicion_check = self.next_suspicion_check.min(suspicion.due());
        self.suspicions.insert(id, suspicion);
        self.plan_sweep(now);
    }

    /// Drops a suspicion, and its confirmations that are still queued.
    fn end_suspicion(&mut self, id: &NodeId) {
        if let Some(suspicion) = self.suspicions.remove(id) {
            for by in suspicion.suspectors() {
                self.broadcasts.cancel(Item::suspect_key(id, *by));
            }
            if self.suspicions.is_empty() {
                self.suspicions.shrink_to_fit();
            }
        }
    }

    pub(super) fn poke(&mut self, dst: NodeId, incarnation: Incarnation) {
        self.send(dst.addr(), &Packet::Poke { src: self.id(), dst, incarnation });
    }

    /// Records that `from` independently confirmed a suspicion. Gossips the confirmation if it shortens the suspicion timeout.
    pub(super) fn confirm(&mut self, target: NodeId, incarnation: Incarnation, from: NodeId) {
        let members = self.members_alive();
        let current = self.suspicions.get_mut(&target).filter(|s| s.incarnation == incarnation);
        let Some(suspicion) = current else { return };
        let is_new = suspicion.confirm(&from, &self.timing, members);
        self.next_suspicion_check = self.next_suspicion_check.min(suspicion.due());
        self.counters.suspicions_raised += u64::from(is_new && from == self.id());
        if is_new && self.suspicions.len() <= CONFIRMED_SUSPECTS_MAX {
            self.broadcast(&Item::Suspect { target, incarnation, from });
        }
    }

    /// Runs the suspicion timers. Confirms a suspicion if our ping to the suspect timed out, and declares the suspect failed if the
    /// suspicion has expired.
    pub(super) fn check_suspicions(&mut self, now: Duration, late: bool) {
        if self.next_suspicion_check > now {
            return;
        }
        let due = self.suspicions.iter().filter(|(_, s)| s.due() <= now);
        let mut due: Vec<_> = due.map(|(id, s)| (*id, s.incarnation, s.deadline() <= now)).collect();
        // Sort, because hash map order would make simulations nondeterministic.
        due.sort_unstable();
        // After a stall of this process, a refutation may be waiting in the socket, so defer declaring failures by one tick.
        self.failures_deferred = late && !due.is_empty() && !self.failures_deferred;
        if self.failures_deferred {
            return;
        }
        for (id, incarnation, expired) in due {
            let grace = self.lag.slack() * 2;
            if expired && self.suspicions.get_mut(&id).is_some_and(|s| s.extend_once(now, grace)) {
                continue;
            }
            if expired && self.is_likely_local_fault(now, &id) {
                if let Some(suspicion) = self.suspicions.get_mut(&id) {
                    suspicion.postpone(now + self.timing.probe_timeout);
                }
                self.poke(id, incarnation);
            } else if expired {
                // The suspicion has timed out, so declare the member dead. An overdue last-chance ping is skipped, because waiting for its
                // ack would exceed the configured timeout.
                // A member that was cut off must not return with verdicts that nobody else has confirmed.
                let is_confirmed = !self.is_unconfirmed(&id);
                // A refused connection is not enough here, because this member's own firewall can cause it.
                let is_shared = self.suspicions.len() > CONFIRMED_SUSPECTS_MAX
                    || self.suspicions.get(&id).is_some_and(|s| s.has_accuser_besides(&self.id()));
                self.update(now, &Member::new(id, incarnation, State::Down), is_confirmed);
                self.roster.set_evidence(&id, if is_shared { Evidence::Shared } else { Evidence::Own });
                self.send_message(id, foca::Message::TurnUndead);
            } else if let Some(suspicion) = self.suspicions.get_mut(&id) {
                let silent = suspicion.ping_deadline.take_if(|at| *at <= now).is_some();
                if suspicion.take_final_ping(now, self.timing.probe_timeout) {
                    self.poke(id, incarnation);
                }
                if silent {
                    self.confirm(id, incarnation, self.id());
                }
            }
        }
        self.next_suspicion_check =
            self.suspicions.values().map(Suspicion::due).min().unwrap_or(Duration::MAX);
    }

    /// Whether our suspicion of `id` is probably a false alarm caused by this member: we still receive packets, yet no other member has
    /// confirmed the suspicion. In that case the suspicion timeout is extended by Lifeguard's local health factor.
    fn is_likely_local_fault(&self, now: Duration, id: &NodeId) -> bool {
        let longest = self.timing.suspicion_bounds(self.members_alive()).0 * self.awareness.factor();
        self.is_unconfirmed(id)
            && self
                .suspicions
                .get(id)
                .is_some_and(|s| self.last_received > s.start() && now < s.start() + longest)
    }

    /// Whether only this member suspects `id`, although confirmations would have been gossiped.
    fn is_unconfirmed(&self, id: &NodeId) -> bool {
        self.suspicions.len() <= CONFIRMED_SUSPECTS_MAX
            && self.suspicions.get(id).is_some_and(|s| s.has_sole_accuser(&self.id()))
    }

    /// Why the member `name` is listed as failed. Returns `None` if it is not.
    pub fn failure_evidence(&self, name: &str) -> Option<Evidence> {
        let record = self.roster.by_name(name).filter(|r| r.status == MemberStatus::Failed)?;
        // Without a node, another member has taken the address, so this one cannot be alive there.
        Some(self.roster.run(&record.id()).map_or(Evidence::Shared, |node| node.evidence))
    }

    /// Tells the member `name` that it is listed as failed. If it is alive, it rejoins and answers with its new identity.
    pub fn challenge_failure(&mut self, name: &str) {
        if let Some(id) =
            self.roster.by_name(name).filter(|r| r.status == MemberStatus::Failed).map(Record::id)
        {
            self.send(id.addr(), &Packet::Dead { dst: id });
            self.send_message(id, foca::Message::Announce);
        }
    }

    /// Handles a suspicion of this member. foca refutes the suspicion unless it names an outdated incarnation.
    pub(super) fn suspected(&mut self, now: Duration, incarnation: Incarnation) {
        let (own, before) = (self.id(), self.sink.incarnation);
        self.apply_self_update(now, Member::new(own, incarnation, State::Suspect));
        if self.id() == own && self.sink.incarnation > before {
            self.counters.suspicions_refuted += 1;
            // A false suspicion suggests that this member is slow, so degrade its local health.
            self.awareness.worse(1);
            self.spread(&Member::new(own, self.sink.incarnation, State::Alive));
        }
    }

    /// Called when the pool has declared the local member dead. It responds by rejoining with a new identity.
    pub(super) fn declared_dead(&mut self, now: Duration) {
        self.apply_self_update(now, Member::down(self.id()));
    }

    fn apply_self_update(&mut self, now: Duration, update: Member<NodeId>) {
        // Refute a report about this member, unless its graceful leave has already been broadcast.
        if matches!(self.leave, Leave::No | Leave::Announcing { .. }) {
            self.with_foca(now, |foca, sink| foca.apply_many(std::iter::once(update), false, sink));
        }
    }

    /// Raises this member's generation counter above the highest one that other members have reported for our address. This is needed after
    /// a clock rollback or data loss.
    pub(super) fn supersede_reported_identity(&mut self, now: Duration) {
        let own = self.id();
        if self.reported_bump > own.bump()
            && let Some(next) = own.after(self.reported_bump)
        {
            self.with_foca(now, |foca, sink| {
                foca.change_identity(next, &mut *sink)?;
                // Applying an empty batch makes foca restart its probe cycle.
                foca.apply_many(std::iter::empty(), false, sink)
            });
            self.rejoined(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Output, meta::Meta};

    fn id(n: u16) -> NodeId {
        NodeId::new(([10, 0, 0, 2], 1 + n).into(), &types::Str::from(format!("m{n}")), 1)
    }

    fn suspecting(count: usize) -> Core {
        let mut core = crate::hostile_tests::core(1);
        for n in 0..count as u16 {
            core.update(Duration::ZERO, &Member::new(id(n), 0, State::Suspect), false);
        }
        core.outputs.clear();
        core
    }

    #[test]
    fn confirmations_are_passed_on_until_the_refutation_but_not_in_a_mass_failure() {
        for (suspects, queued) in [(CONFIRMED_SUSPECTS_MAX, 1), (CONFIRMED_SUSPECTS_MAX + 1, 0)] {
            let mut core = suspecting(suspects);
            core.confirm(id(0), 0, id(1));
            assert_eq!(core.backlog(), (queued, 0));
            core.update(Duration::ZERO, &Member::new(id(0), 1, State::Alive), true);
            assert_eq!(core.backlog(), (0, 1));
        }
    }

    #[test]
    fn a_suspect_is_asked_again_before_it_is_declared_failed() {
        let mut core = suspecting(1);
        core.check_suspicions(Duration::from_secs(2), false);
        assert_eq!(core.poll_output(), None);
        for ms in [2500, 3000, 3500] {
            core.check_suspicions(Duration::from_millis(ms), false);
            assert!(matches!(core.poll_output(), Some(Output::Send { to, .. }) if to == id(0).addr()));
        }
        assert!(core.is_active(&id(0)));
        core.check_suspicions(Duration::from_secs(4), false);
        assert!(!core.is_active(&id(0)));
    }

    #[test]
    fn only_a_confirmed_failure_is_gossiped() {
        for is_confirmed in [false, true] {
            let mut core = suspecting(1);
            core.confirm(id(0), 0, if is_confirmed { id(1) } else { core.id() });
            core.check_suspicions(Duration::from_secs(60), false);
            assert!(!core.is_active(&id(0)));
            assert_eq!(core.backlog(), (0, is_confirmed.into()));
        }
    }

    fn packets_to_first(core: &mut Core) -> usize {
        let outputs = std::iter::from_fn(|| core.poll_output());
        outputs.filter(|o| matches!(o, Output::Send { to, .. } if *to == id(0).addr())).count()
    }

    fn failed_after(evidence: impl Fn(&mut Core)) -> Core {
        // A pool of two takes no confirmations.
        let mut core = suspecting(2);
        core.roster.learn(Meta::new(id(0), 1, false, "m0".into(), &[].into()).unwrap());
        core.confirm(id(0), 0, core.id());
        evidence(&mut core);
        core.check_suspicions(Duration::from_secs(60), false);
        core.outputs.clear();
        core
    }

    #[test]
    fn only_another_member_confirms_a_failure() {
        let shared = failed_after(|core| core.confirm(id(0), 0, id(1)));
        assert_eq!(shared.failure_evidence("m0"), Some(Evidence::Shared));
        let refused = |core: &mut Core| core.suspicions.get_mut(&id(0)).unwrap().refuse(&core.timing, 2);
        for mut core in [failed_after(|_| ()), failed_after(refused)] {
            assert_eq!(core.failure_evidence("m0"), Some(Evidence::Own));
            core.update(Duration::from_secs(61), &Member::new(id(0), 0, State::Down), true);
            assert_eq!(core.failure_evidence("m0"), Some(Evidence::Reported));
        }
    }

    #[test]
    fn a_state_exchange_only_reports_a_failure() {
        let (core, now) = (failed_after(|_| ()), Duration::from_secs(61));
        let request = core.sync_request(now, false);
        // A peer that has seen the failure too, and one that has not known the member.
        for mut peer in [failed_after(|_| ()), suspecting(0)] {
            peer.handle_request(now, &request).unwrap();
            assert_eq!(peer.failure_evidence("m0"), Some(Evidence::Reported));
        }
    }

    #[test]
    fn a_member_is_told_of_a_verdict_that_it_had_no_time_to_refute() {
        for (ms, is_refuted, evidence) in [
            (999, false, Evidence::Reported),
            (1000, false, Evidence::Shared),
            (1000, true, Evidence::Reported),
        ] {
            let (mut core, now) = (suspecting(2), Duration::from_millis(ms));
            core.roster.learn(Meta::new(id(0), 1, false, "m0".into(), &[].into()).unwrap());
            if is_refuted {
                core.update(now, &Member::new(id(0), 1, State::Alive), true);
            }
            // Gossip repeats a verdict.
            for _ in 0..2 {
                core.update(now, &Member::new(id(0), 0, State::Down), true);
            }
            assert_eq!(core.failure_evidence("m0"), Some(evidence), "{ms} {is_refuted}");
            assert_eq!(packets_to_first(&mut core), usize::from(evidence == Evidence::Reported));
        }
    }

    #[test]
    fn the_verdict_of_a_peer_confirms_only_an_own_accusation() {
        for accuses in [false, true] {
            let mut core = suspecting(2);
            core.suspicions.get_mut(&id(0)).unwrap().is_failed_elsewhere = true;
            if accuses {
                core.confirm(id(0), 0, core.id());
            }
            assert_eq!(core.is_unconfirmed(&id(0)), !accuses);
        }
    }

    #[test]
    fn the_failure_of_a_new_identity_is_judged_anew() {
        for states in [&[State::Alive, State::Down][..], &[State::Down]] {
            let mut core = failed_after(|_| ());
            for state in states {
                core.update(Duration::from_secs(61), &Member::new(id(0).with_bump(2), 0, *state), true);
                assert_eq!(
                    core.failure_evidence("m0"),
                    (*state == State::Down).then_some(Evidence::Reported)
                );
            }
        }
    }

    #[test]
    fn only_a_failed_member_is_challenged() {
        let packets = |core: &mut Core| {
            core.outputs.clear();
            core.challenge_failure("m0");
            packets_to_first(core)
        };
        let mut core = failed_after(|_| ());
        assert_eq!(packets(&mut core), 2);
        core.update(Duration::from_secs(61), &Member::new(id(0).with_bump(2), 0, State::Alive), true);
        assert_eq!(packets(&mut core), 0);
    }

    #[test]
    fn a_member_in_poor_health_waits_longer_only_if_it_hears_the_pool_and_nobody_agrees() {
        for (health, hears, confirmed, seconds) in
            [(2, true, false, 12), (0, true, false, 4), (2, false, false, 4), (2, true, true, 4)]
        {
            let mut core = suspecting(1);
            core.awareness.worse(health);
            core.last_received = Duration::from_secs(hears.into());
            core.confirm(id(0), 0, if confirmed { id(1) } else { core.id() });
            let failed_at = (1..60).find(|s| {
                core.check_suspicions(Duration::from_secs(*s), false);
                !core.is_active(&id(0))
            });
            assert_eq!(failed_at, Some(seconds), "{health} {hears} {confirmed}");
        }
    }
}
