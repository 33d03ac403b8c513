//! Timers and periodic tasks.

use super::{Core, Leave, Output};
use crate::{
    NodeId,
    packet::{Packet, WANTED_MAX},
};
use faults::Fault;
use foca::Message;
use poll::Backoff;
use rand::RngExt as _;
use std::{collections::BTreeMap, time::Duration};

const REAP_EVERY: Duration = Duration::from_secs(1);
/// Maximum requests for a member's missing name and tags. After that, the next push/pull supplies them.
const TRIES_MAX: u32 = 12;
/// If more member records than this are missing, first request them in bulk from one peer, instead of asking each member for its own.
const SINGLE_REQUESTS_MAX: usize = 4;
const BULK_TRIES: u32 = 4;

impl Core {
    /// When to call [`Self::handle_timers`] next, which may be in the past. An idle member wakes only to probe.
    pub fn next_deadline(&self) -> Option<Duration> {
        let deadlines = [
            self.probe_deadline(),
            self.relays.first().map(|relay| relay.due),
            self.gossip_deadline(),
            self.joins.deadline(),
            self.tick_deadline(),
            self.reap_deadline(),
            Some(self.next_sync.min(self.next_reconnect)),
        ];
        deadlines.into_iter().flatten().min().filter(|_| self.leave != Leave::Done)
    }

    /// Runs all due timers. Call it at [`Self::next_deadline`]. A late call is harmless.
    pub fn handle_timers(&mut self, now: Duration) {
        if self.leave == Leave::Done {
            return;
        }
        self.roster.clock = now;
        let due = |deadline: Option<Duration>| deadline.is_some_and(|at| at <= now);
        if due(self.probe_deadline()) {
            self.lag.fired(now, self.probe_deadline(), self.timing.probe_interval * 2);
            self.probe_step(now);
        }
        self.send_nacks(now);
        if due(self.tick_deadline()) {
            let late =
                now.saturating_sub(self.next_tick.max(self.next_suspicion_check)) > self.timing.probe_timeout;
            self.next_tick = now + self.timing.gossip_interval;
            self.check_suspicions(now, late);
            self.request_records(now);
            self.leave_step(now);
        }
        if self.leave != Leave::Done {
            if due(self.gossip_deadline()) {
                self.gossip(now);
            }
            if due(self.reap_deadline()) {
                self.next_reap = now + REAP_EVERY;
                self.roster.reap(now, self.reconnect_timeout, self.tombstone_timeout);
            }
            if self.next_sync <= now {
                self.sync_due(now);
            }
            if self.next_reconnect <= now {
                self.reconnect_due(now);
            }
        }
        self.finish(now);
    }

    fn tick_deadline(&self) -> Option<Duration> {
        if !self.wants.is_empty() || self.is_leaving() {
            return Some(self.next_tick);
        }
        (!self.suspicions.is_empty()).then_some(self.next_tick.max(self.next_suspicion_check))
    }

    fn reap_deadline(&self) -> Option<Duration> {
        let at = self.roster.reap_deadline(self.reconnect_timeout, self.tombstone_timeout)?;
        Some(at.max(self.next_reap))
    }

    fn sync_due(&mut self, now: Duration) {
        let every = self.timing.push_pull_every(self.members_alive());
        // The first push/pull was scheduled before the pool's size was known. Reschedule it at a random point in the interval for that
        // size, so that members that started together do not all sync at once.
        if std::mem::take(&mut self.first_sync) && every > self.timing.push_pull_interval {
            self.next_sync = now + self.jitter(every);
            return;
        }
        self.next_sync = now + every.mul_f64(0.75) + self.jitter(every / 2);
        if let Some(peer) = self.random_peers(1, None).pop().filter(|_| !self.is_leaving()) {
            self.output(Output::Sync { to: peer.addr() });
        }
    }

    fn reconnect_due(&mut self, now: Duration) {
        let every = self.timing.reconnect_interval;
        self.next_reconnect = now + every.mul_f64(0.75) + self.jitter(every / 2);
        let retention = self.reconnect_timeout;
        self.pruned.retain(|_, at| now.saturating_sub(*at) < retention);
        if self.is_leaving() || self.roster.gone_count() == 0 {
            return;
        }
        // Skip members that left, because their addresses may have been reused.
        let contacts_left = faults::on(Fault::ForeignClusterAccepted);
        let failed: Vec<NodeId> =
            self.roster.nodes().filter(|n| !n.active && (!n.left || contacts_left)).map(|n| n.id).collect();
        if failed.is_empty() {
            return;
        }
        let alone = self.members_alive() == 1;
        if !alone {
            // Send an `Announce` to a random failed member, in case it is back. It answers even if it has restarted with a new identity.
            let chosen = failed[self.rng.random_range(0..failed.len())];
            self.send_message(chosen, Message::Announce);
        }
        // Scale the reconnect probability with the fraction of failed members, so that large and small partitions heal equally fast.
        let share = failed.len() as f64 / (self.members_alive() + failed.len()) as f64;
        if alone || self.rng.random_range(0.0..1.0) < (share * 4.0).max(0.1) {
            let chosen = failed[self.rng.random_range(0..failed.len())];
            self.output(Output::Sync { to: chosen.addr() });
        }
    }

    /// Requests missing member records. Attempts alternate between the peer that mentioned a member and that member itself.
    pub(super) fn request_records(&mut self, now: Duration) {
        let own = self.id();
        let mut requests: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        let mut done = Vec::new();
        let is_bulk = self.wants.len() > SINGLE_REQUESTS_MAX && self.is_large(0);
        let bulk_peer = is_bulk.then(|| self.random_peers(1, None).pop()).flatten();
        // Wait longer for a bulk request: its response is many packets, and a delay indicates overload.
        let timeout = self.timing.gossip_interval * if is_bulk { 3 } else { 1 } + self.lag.slack();
        for (id, want) in &mut self.wants {
            if want.next > now {
                continue;
            }
            if want.tries >= TRIES_MAX || !self.roster.wants(id) {
                done.push(*id);
                continue;
            }
            let target = match want.informant {
                Some(informant) if want.tries % 2 == 0 && informant != own => informant,
                _ => bulk_peer.filter(|_| want.tries < BULK_TRIES).unwrap_or(*id),
            };
            want.next = now + Backoff::new(timeout, self.timing.gossip_interval * 32).nth(want.tries.min(5));
            want.tries += 1;
            requests.entry(target).or_default().push(*id);
        }
        for id in done {
            self.wants.remove(&id);
        }
        for (target, wanted) in requests {
            for part in wanted.chunks(WANTED_MAX) {
                self.send(target.addr(), &Packet::Ask { src: own, wanted: part.to_vec() });
            }
        }
    }
}
