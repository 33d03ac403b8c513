//! Handling of incoming datagrams.

use super::{CONTENT_BYTES_MAX, Core, Leave, joins::Via};
use crate::{
    NodeId,
    codec::SwimPacket,
    meta::Meta,
    packet::{Item, Packet},
};
use faults::Fault;
use foca::{Header, Member, Message, State};
use std::{net::SocketAddr, time::Duration};
use types::coordinate::Coordinate;

impl Core {
    /// Handles an incoming datagram.
    pub fn handle_datagram(&mut self, now: Duration, from: SocketAddr, datagram: &[u8]) {
        self.counters.packets_in += 1;
        self.counters.bytes_in += datagram.len() as u64;
        if self.leave == Leave::Done {
            return;
        }
        if datagram.len() > super::PACKET_BYTES_MAX {
            self.counters.dropped_malformed += 1;
            return;
        }
        let Some(content) = self.seal.open_packet(datagram, &mut self.counters) else { return };
        let packet = match Packet::decode(&content) {
            Ok(packet) => packet,
            Err(error) => {
                self.counters.dropped_malformed += 1;
                tracing::trace!(%from, %error, "packet dropped");
                return;
            }
        };
        (self.roster.clock, self.last_received) = (now, now);
        match packet {
            Packet::Swim { digest, bytes } => self.swim(now, from, digest, None, bytes),
            Packet::Placed { digest, coordinate, bytes } => {
                self.swim(now, from, digest, Some(&coordinate), bytes);
            }
            Packet::Ask { src, wanted } => self.send_records(src, &wanted),
            Packet::Tell { records } => self.incidentally(|core| {
                for record in records {
                    core.learn(record);
                }
            }),
            Packet::Poke { src, dst, incarnation } => {
                if dst == self.id() {
                    self.suspected(now, incarnation);
                    let incarnation = self.sink.incarnation;
                    self.send(src.addr(), &Packet::Alive { src: dst, dst: src, incarnation });
                }
            }
            Packet::Alive { src, dst, incarnation } => {
                if dst == self.id() && self.is_active(&src) {
                    if let Some(s) = self.suspicions.get_mut(&src) {
                        s.ping_deadline = None;
                    }
                    self.update(now, &Member::new(src, incarnation, State::Alive), true);
                }
            }
            Packet::Nack { dst, target, .. } => {
                if dst == self.id() {
                    self.nacked(target);
                }
            }
            Packet::Dead { dst } => {
                if dst == self.id() {
                    self.declared_dead(now);
                }
            }
        }
        self.finish(now);
    }

    fn swim(
        &mut self,
        now: Duration,
        from: SocketAddr,
        digest: u64,
        coordinate: Option<&Coordinate>,
        bytes: &[u8],
    ) {
        match SwimPacket::parse(bytes) {
            Ok(swim) => {
                if let (Some(coordinate), Message::Ack(number)) = (coordinate, &swim.header.message) {
                    self.observe(now, swim.header.src, *number, coordinate);
                }
                self.handle_swim(now, &swim);
                if swim.header.message == Message::Feed && swim.updates.is_empty() {
                    self.invited(now, swim.header.src, digest);
                }
                self.compare(now, swim.header.src, digest);
            }
            Err(error) => {
                self.counters.dropped_malformed += 1;
                tracing::trace!(%from, %error, "packet dropped");
            }
        }
    }

    fn handle_swim(&mut self, now: Duration, swim: &SwimPacket<'_>) {
        let Header { src, src_incarnation, dst, ref message } = swim.header;
        let own = self.id();
        let announces = *message == Message::Announce;
        let ours =
            dst == own || (announces && (dst.same_member(&own) || faults::on(Fault::ForeignClusterAccepted)));
        if !ours || src.addr() == own.addr() || self.roster.run(&src).is_some_and(|n| n.excluded) {
            return;
        }
        // An unknown member is announcing itself. It may belong to another cluster, so start a push/pull, which compares cluster IDs.
        if announces && !self.roster.knows(&src) {
            if self.leave == Leave::No {
                self.output(super::Output::Sync { to: src.addr() });
            }
            return;
        }
        self.informant = Some(src);
        self.incidentally(|core| {
            core.receive_update(now, &Member::new(src, src_incarnation, State::Alive), Via::Incidental);
        });
        let trusted = self.is_active(&src);
        if trusted {
            for update in &swim.updates {
                self.receive_update(now, update, Via::Gossip);
            }
            for item in &swim.items {
                match Item::decode(item) {
                    Ok(item) => self.handle_item(now, &item),
                    Err(_) => self.counters.dropped_malformed += 1,
                }
            }
        }
        match message {
            Message::TurnUndead if self.id() == own => self.declared_dead(now),
            Message::TurnUndead | Message::Gossip | Message::Broadcast | Message::Feed => {}
            _ if trusted => self.with_foca(now, |foca, sink| foca.handle_data(swim.head, sink)),
            _ => {}
        }
        // The sender is marked dead, so its message is stale. Notify it, so that it rejoins with a new identity.
        if !trusted && self.roster.node(&src.key()).is_some() {
            self.send_message(src, Message::TurnUndead);
        }
        self.informant = None;
        self.supersede_reported_identity(now);
    }

    fn handle_item(&mut self, now: Duration, item: &Item<'_>) {
        match *item {
            Item::User { ltime, ref name, payload } => {
                if self.receive_event(ltime, name.clone(), payload) {
                    self.broadcast(item);
                }
            }
            Item::Meta(record) => {
                if self.learn(record) {
                    self.announce_early(record);
                    self.broadcast(item);
                }
            }
            Item::Suspect { target, incarnation, from } => {
                let current = self.suspicions.get(&target).is_some_and(|s| s.incarnation >= incarnation);
                if !current && self.is_active(&target) {
                    self.update(now, &Member::new(target, incarnation, State::Suspect), true);
                }
                self.confirm(target, incarnation, from);
            }
            Item::ForceLeave { target, version, prune } => {
                if target == self.id() {
                    // Refute the force-leave by publishing a newer record.
                    if self.leave == Leave::No && version >= self.meta.version {
                        // Publishing cannot fail, because the same tags were within the size limit before.
                        let _ = self.publish(self.tags.clone(), false);
                    }
                } else if self.force(now, &target, version, prune) {
                    self.broadcast(item);
                }
            }
        }
    }

    /// Applies an encoded member record, and returns whether it was new.
    pub(super) fn learn(&mut self, record: &[u8]) -> bool {
        self.decode_new(record).is_some_and(|meta| self.learn_decoded(meta))
    }

    /// Decodes a member record. Returns `None` if it is malformed or the roster already holds it.
    pub(super) fn decode_new(&mut self, record: &[u8]) -> Option<Meta> {
        if self.roster.holds(record) {
            return None;
        }
        let meta =
            self.shared_records.as_ref().map_or_else(|| Meta::decode(record), |all| all.decode(record)).ok();
        self.counters.dropped_malformed += u64::from(meta.is_none());
        meta
    }

    pub(super) fn learn_decoded(&mut self, meta: Meta) -> bool {
        if meta.id.addr() == self.id().addr() {
            self.reported_bump = self.reported_bump.max(meta.id.bump());
            return false;
        }
        let id = meta.id;
        let is_new = self.admits(&meta) && self.roster.learn(meta);
        if is_new {
            self.wants.remove(&id);
        }
        is_new
    }

    fn send_records(&mut self, src: NodeId, wanted: &[NodeId]) {
        let mut batches: Vec<Vec<Vec<u8>>> = vec![Vec::new()];
        let mut room = CONTENT_BYTES_MAX - 1;
        for id in wanted {
            let Some(meta) = self.roster.run(id).and_then(|n| n.meta.as_ref()).filter(|m| m.id == *id) else {
                continue;
            };
            let record = meta.encoded().to_vec();
            if record.len() + 2 > room {
                batches.push(Vec::new());
                room = CONTENT_BYTES_MAX - 1;
            }
            room -= record.len() + 2;
            if let Some(batch) = batches.last_mut() {
                batch.push(record);
            }
        }
        for batch in batches.iter().filter(|b| !b.is_empty()) {
            let records = batch.iter().map(Vec::as_slice).collect();
            self.send(src.addr(), &Packet::Tell { records });
        }
    }
}
