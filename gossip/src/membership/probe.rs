//! Failure detector probes and local health.

use super::{Core, Output};
use crate::{NodeId, packet::Packet, sink::Note};
use foca::{Codec as _, Header, Incarnation, Member, Message, State, Timer, TimerToken};
use std::time::Duration;

/// Maximum concurrent indirect probes on behalf of other members.
const RELAYS_MAX: usize = 256;
/// Minimum number of probe intervals between the extra probes that other members' suspicions trigger.
const SWEEP_INTERVALS: u32 = 4;

#[derive(Clone, Default, Debug)]
pub(super) struct Probe {
    pub(super) number: u8,
    /// The target and send time of the outstanding ping. Cleared when its round-trip time is measured.
    pub(super) sent: Option<(NodeId, Duration)>,
    /// The probed member, and its incarnation when the probe started.
    target: Option<(NodeId, Incarnation)>,
    /// No ack has arrived on any path.
    pending: bool,
    answered_directly: bool,
    /// Whether the probed member's host refused the TCP fallback connection.
    refused: bool,
    /// The number of acks for the current probe, whether direct, indirect or over TCP.
    acks: u8,
    answered_by_tcp: bool,
    ping_reqs: u32,
    nacks: u32,
    /// When to start indirect probes, and foca's timer for them.
    indirect: Option<(Duration, Timer<NodeId>)>,
    fails_at: Duration,
}

/// The schedule of probe rounds.
#[derive(Default, Debug)]
pub(super) struct Schedule {
    /// The token of foca's probe timer, which changes when the cycle restarts.
    token: Option<TimerToken>,
    armed: bool,
    next_round: Duration,
    /// Whether an extra probe of the next member in address order is due. Neighbours often fail together, so this detects them sooner.
    sweep: bool,
    next_sweep: Duration,
}

/// An indirect probe on behalf of another member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Relay {
    origin: NodeId,
    target: NodeId,
    pub(super) due: Duration,
}

impl Core {
    /// Replaces the member list of foca, the SWIM library, with `ids`. This controls which members foca probes.
    fn stage(&mut self, now: Duration, ids: &[NodeId]) {
        self.with_foca(now, |foca, sink| {
            foca.apply_many(ids.iter().copied().map(Member::alive), false, &mut *sink)?;
            let others = foca.iter_membership_state().map(|m| *m.id()).filter(|id| !ids.contains(id));
            for id in others.collect::<Vec<_>>() {
                foca.apply_many(std::iter::once(Member::down(id)), false, &mut *sink)?;
                foca.handle_timer(Timer::RemoveDown(id), &mut *sink)?;
            }
            Ok(())
        });
    }

    /// Starts or stops the probe cycle of foca, the SWIM library. foca probes only while it knows a peer, so it is told of one if the pool
    /// has any.
    pub(super) fn start_or_stop_probing(&mut self, now: Duration) {
        if (self.members_alive() > 1) != (self.foca.num_members() > 0) {
            let peer = self.random_peers(1, None);
            self.stage(now, &peer);
        }
    }

    pub(super) fn schedule(&mut self, now: Duration, timer: Timer<NodeId>, after: Duration) {
        let at = now + after * self.awareness.factor() + self.lag.slack();
        match timer {
            Timer::ProbeRandomMember(token) => {
                self.rounds.armed = true;
                self.probe.fails_at = at;
                if self.rounds.token.replace(token) != Some(token) {
                    self.probe = Probe::default();
                    // Jitter the first probe, to desynchronize members that started together.
                    self.rounds.next_round = now + self.jitter(after);
                } else if now >= self.rounds.next_round {
                    self.rounds.next_round = at;
                }
            }
            Timer::SendIndirectProbe { .. } => self.probe.indirect = Some((at, timer)),
            // Ignore other timers: this crate times suspicions, and foca's periodic tasks are disabled.
            _ => {}
        }
    }

    pub(super) fn probe_deadline(&self) -> Option<Duration> {
        self.rounds.armed.then_some(match (self.probe.pending, &self.probe.indirect) {
            (true, Some((at, _))) => *at,
            (true, None) => self.probe.fails_at,
            (false, _) if self.rounds.sweep => Duration::ZERO,
            (false, _) => self.rounds.next_round,
        })
    }

    /// Starts indirect probes of an unresponsive target, or ends the current probe and starts the next.
    pub(super) fn probe_step(&mut self, now: Duration) {
        let pending = self.probe.target.filter(|_| self.probe.pending).map(|(id, _)| id);
        if let Some((_, timer)) = self.probe.indirect.take() {
            if let Some(id) = pending.filter(|id| self.is_active(id)) {
                let mut view = self.random_peers(self.timing.indirect_checks.max(1), Some(id));
                view.push(id);
                self.stage(now, &view);
                self.output(Output::Ping { id, number: self.probe.number });
                // Give the indirect and TCP probes their full time to be acknowledged, even if this process was stalled.
                let wait = self.timing.probe_interval.saturating_sub(self.timing.probe_timeout);
                self.probe.fails_at = self.probe.fails_at.max(now + wait + self.lag.slack());
            } else if pending.is_some() {
                // The target is already known to be down. Stop the probe by replacing the target with a random peer in foca's member list.
                self.probe.pending = false;
                let view = self.random_peers(1, None);
                self.stage(now, &view);
            }
            // Pass the expired probe timer to foca, which needs the event even if the probe was acknowledged.
            self.with_foca(now, |foca, sink| foca.handle_timer(timer, sink));
            if pending.is_some() {
                return;
            }
        }
        let extra = now < self.rounds.next_round;
        let target = self.successor(pending).filter(|_| extra).or_else(|| self.round_target(now));
        self.stage(now, target.as_slice());
        if let Some(token) = self.rounds.token {
            self.rounds.armed = false;
            self.with_foca(now, |foca, sink| foca.handle_timer(Timer::ProbeRandomMember(token), sink));
        }
        self.rounds.sweep &= !extra;
    }

    fn round_target(&self, now: Duration) -> Option<NodeId> {
        let round = (self.wall_origin + now).as_millis() / self.timing.probe_interval.as_millis().max(1);
        self.roster.ring().probe_target(&self.id().key(), round as u64).map(|node| node.id)
    }

    /// Schedules an extra probe after a new suspicion, unless local health is degraded.
    pub(super) fn plan_sweep(&mut self, now: Duration) {
        if now >= self.rounds.next_sweep && self.awareness.score() == 0 && self.lag.slack().is_zero() {
            self.rounds.sweep = true;
            self.rounds.next_sweep = now + self.timing.probe_interval * SWEEP_INTERVALS;
        }
    }

    pub(super) fn note(&mut self, now: Duration, note: Note) {
        match note {
            Note::Rejoined => self.rejoined(now),
            Note::PingSent(number, to) => {
                self.check_udp(now);
                let target = self.roster.run(&to).map(|node| (to, node.incarnation));
                self.probe =
                    Probe { number, sent: Some((to, now)), target, pending: true, ..Probe::default() };
            }
            Note::AckReceived { number, target, direct } => {
                if self.is_probing(target, number) {
                    self.probe.pending = false;
                    self.probe.acks = self.probe.acks.saturating_add(1);
                    if direct && !std::mem::replace(&mut self.probe.answered_directly, true) {
                        self.awareness.better();
                    }
                }
            }
            Note::PingReqSent => self.probe.ping_reqs += 1,
            Note::ProbeFailed => self.probe_failed(now),
            Note::PingReqReceived { origin, target } => {
                if self.relays.len() < RELAYS_MAX {
                    let due = now + self.timing.probe_timeout.mul_f64(0.8);
                    self.relays.push(Relay { origin, target, due });
                }
            }
            Note::IndirectAckReceived { origin, target } => {
                self.relays.retain(|r| r.origin != origin || r.target != target);
            }
        }
    }

    /// Checks whether the previous probe was acked over TCP only. Any late UDP ack has arrived by now.
    fn check_udp(&mut self, now: Duration) {
        let Some((target, _)) = self.probe.target.filter(|_| self.probe.acks > 0) else { return };
        let tcp_only = self.probe.answered_by_tcp && self.probe.acks == 1;
        self.counters.probes_tcp_only += u64::from(tcp_only);
        self.counters.probes_udp += u64::from(!tcp_only);
        if self.udp.record(now, target, tcp_only) {
            self.output(Output::UdpBlocked(target.addr()));
        }
    }

    fn is_probing(&self, id: NodeId, number: u8) -> bool {
        number == self.probe.number && self.probe.target.is_some_and(|(target, _)| target == id)
    }

    fn probe_failed(&mut self, now: Duration) {
        let Some((id, incarnation)) = self.probe.target.filter(|_| self.probe.pending) else { return };
        self.counters.probes_failed += 1;
        // Degrade local health for each missing nack. A member that relays an indirect probe sends a nack if the target is silent, so
        // missing nacks suggest a local fault. Skip this after a refused TCP connection, which proves that our network works.
        if !self.probe.refused {
            let Probe { ping_reqs, nacks, .. } = self.probe;
            self.awareness.worse(if ping_reqs > 0 { ping_reqs.saturating_sub(nacks) } else { 1 });
        }
        if !self.is_active(&id) {
            return;
        }
        self.update(now, &Member::new(id, incarnation, State::Suspect), true);
        let members = self.members_alive();
        if let Some(suspicion) = self.suspicions.get_mut(&id).filter(|s| s.incarnation == incarnation) {
            if self.probe.refused {
                suspicion.refuse(&self.timing, members);
            }
            self.confirm(id, incarnation, self.id());
            self.poke(id, incarnation);
            self.rounds.sweep |= self.awareness.score() == 0;
        }
    }

    /// Handles a nack: a relay is reachable, but got no ack from `target` either.
    pub(super) fn nacked(&mut self, target: NodeId) {
        self.probe.nacks += u32::from(self.is_probing(target, self.probe.number));
    }

    /// Sends nacks for indirect probes that have timed out.
    pub(super) fn send_nacks(&mut self, now: Duration) {
        let src = self.id();
        let due = self.relays.partition_point(|relay| relay.due <= now);
        for Relay { origin, target, .. } in self.relays.drain(..due).collect::<Vec<_>>() {
            self.send(origin.addr(), &Packet::Nack { src, dst: origin, target });
        }
    }

    /// Builds the TCP fallback ping for `id`.
    pub fn ping_request(&self, id: NodeId) -> Vec<u8> {
        crate::sync::StreamMessage::Ping { dst: id }.encode()
    }

    /// Records that the host of `id` refused the TCP connection for [`Output::Ping`], so the process is probably dead rather than slow.
    ///
    /// A firewall may also refuse connections,
    /// so the indirect probes still get a moment to succeed, and the member can refute the suspicion.
    pub fn ping_refused(&mut self, now: Duration, id: NodeId, number: u8) {
        if self.is_probing(id, number) {
            self.probe.refused = true;
            let wait = self.timing.probe_timeout / 4 * self.awareness.factor();
            self.probe.fails_at = self.probe.fails_at.min(now + wait);
        }
    }

    /// Handles a TCP ack for probe `number`, which counts like a UDP ack.
    pub(super) fn pong(&mut self, now: Duration, id: NodeId, incarnation: Incarnation, number: u8) {
        if number != self.probe.number || !self.is_active(&id) {
            return;
        }
        self.probe.answered_by_tcp = true;
        self.update(now, &Member::new(id, incarnation, State::Alive), true);
        let header =
            Header { src: id, src_incarnation: incarnation, dst: self.id(), message: Message::Ack(number) };
        let mut bytes = Vec::new();
        if crate::codec::WireCodec.encode_header(&header, &mut bytes).is_ok() {
            self.with_foca(now, |foca, sink| foca.handle_data(&bytes, sink));
        }
    }
}
