//! Dissemination: the gossip queues and packet assembly.

use super::{CONTENT_BYTES_MAX, Core};
use crate::{
    NodeId,
    codec::WireCodec,
    packet::{COORDINATE_BYTES, Item, Packet},
};
use foca::{Codec as _, Header, Member, Message, State};
use std::time::Duration;

const BROADCASTS_MAX: usize = 8_192;
/// The bytes available for the SWIM header, updates and broadcasts, after the packet's kind and digest.
pub(super) const SWIM_BYTES_MAX: usize = CONTENT_BYTES_MAX - 9;
/// Size of a gossip message's header between IPv6 members, including the update count.
const HEADER_BYTES_MAX: usize = 63;
/// With more suspects than this, a large pool retransmits suspicion confirmations less often.
const FEW_SUSPECTS: usize = 8;
/// Size of an update about an IPv4 member.
const UPDATE_BYTES: usize = 20;
/// Members per `Feed` response to an announcement. This many fit in a packet even with IPv6 addresses.
const FEED_MEMBERS: usize = 38;
/// Maximum number of consecutive suspected members to skip when looking for the next member in address order.
pub(super) const SUCCESSORS_MAX: usize = 8;

impl Core {
    /// Queues a membership update in place of any older one about the same address.
    pub(super) fn spread(&mut self, update: &Member<NodeId>) {
        let mut bytes = Vec::with_capacity(32);
        if WireCodec.encode_member(update, &mut bytes).is_ok() {
            let key = update.id().key().hashed(0, 0);
            self.joins.repeats.cancel(key);
            self.updates.push(key, &bytes);
            self.fresh = true;
        }
    }

    /// Queues a broadcast. It fits into a packet, because records and events are bounded.
    pub(super) fn broadcast(&mut self, item: &Item<'_>) {
        if self.broadcasts.len() >= BROADCASTS_MAX {
            self.counters.dropped_full += 1;
            return;
        }
        let bytes = item.encode();
        // Retransmit suspicion confirmations less often during a mass failure, where they dominate the traffic. They need not reach every
        // member, because the final "down" update does.
        let is_one_of_many = matches!(item, Item::Suspect { .. }) && self.suspicions.len() > FEW_SUSPECTS;
        let sends_max =
            if is_one_of_many && self.is_large(0) { self.timing.few_transmissions() } else { u8::MAX };
        let framed = [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat();
        self.broadcasts.push_limited(item.key(), &framed, sends_max);
        self.fresh = true;
    }

    /// When the next gossip round is due. After an idle interval, it is due immediately.
    pub(super) fn gossip_deadline(&self) -> Option<Duration> {
        (self.has_backlog() && self.members_alive() > 1).then_some(self.next_gossip)
    }

    fn has_backlog(&self) -> bool {
        !self.updates.is_empty() || !self.broadcasts.is_empty()
    }

    pub(super) fn gossip(&mut self, now: Duration) {
        self.next_gossip = now + self.timing.gossip_interval;
        let mut peers = self.random_peers(self.timing.gossip_nodes.max(1), None);
        // Also send new updates to the next member in address order, because random fanout alone occasionally misses a member.
        if std::mem::take(&mut self.fresh)
            && let Some(successor) = self.successor(None).filter(|id| !peers.contains(id))
        {
            if peers.len() > 1 {
                peers.pop();
            }
            peers.insert(0, successor);
        }
        for peer in peers {
            // When many membership updates are queued, they fill the packet, so send the other broadcasts in a separate one.
            if self.updates.len() * UPDATE_BYTES > CONTENT_BYTES_MAX / 2 && !self.broadcasts.is_empty() {
                self.send_message(peer, Message::Broadcast);
            }
            if self.has_backlog() {
                self.send_message(peer, Message::Gossip);
            }
        }
    }

    /// Up to `count` random live members other than this one and `except`.
    pub(super) fn random_peers(&mut self, count: usize, except: Option<NodeId>) -> Vec<NodeId> {
        let own = self.id();
        let ids = self.roster.ring().sample(&mut self.rng, count.saturating_add(2)).map(|node| node.id);
        ids.filter(|id| *id != own && Some(*id) != except).take(count).collect()
    }

    /// The next member in the ring that is neither suspected nor `except`.
    pub(super) fn successor(&self, except: Option<NodeId>) -> Option<NodeId> {
        let own = self.id().key();
        let mut ids = self.roster.ring().after(&own).take(SUCCESSORS_MAX).map(|node| node.id);
        ids.find(|id| Some(*id) != except && !self.suspicions.contains_key(id))
    }

    pub(super) fn send_message(&mut self, dst: NodeId, message: Message<NodeId>) {
        self.send_swim(&Header { src: self.id(), src_incarnation: self.sink.incarnation, dst, message });
    }

    /// Sends a SWIM message, piggybacking the queued updates and broadcasts that its message type allows.
    pub(super) fn send_swim(&mut self, header: &Header<NodeId>) {
        let mut bytes = Vec::with_capacity(SWIM_BYTES_MAX);
        if WireCodec.encode_header(header, &mut bytes).is_err() {
            return;
        }
        if !matches!(header.message, Message::Announce | Message::TurnUndead) {
            let transmissions = self.timing.transmissions(self.members_alive());
            if header.message != Message::Broadcast {
                let count_at = bytes.len();
                bytes.extend([0; 2]);
                let count = match header.message {
                    Message::Feed => self.feed(header.dst, &mut bytes),
                    _ => {
                        self.updates.fill(&mut bytes, SWIM_BYTES_MAX, transmissions)
                            + self.repeat_joins(&mut bytes)
                    }
                };
                bytes[count_at..count_at + 2].copy_from_slice(&count.to_be_bytes());
            }
            self.broadcasts.fill(&mut bytes, SWIM_BYTES_MAX, transmissions);
        }
        let (digest, bytes) = (self.roster.digest(), &bytes[..]);
        // Piggyback the coordinate if it fits. Updates take priority.
        let with_coordinate =
            matches!(header.message, Message::Ack(_)) && bytes.len() + COORDINATE_BYTES <= SWIM_BYTES_MAX;
        let packet = match self.coordinate().filter(|_| with_coordinate) {
            Some(&coordinate) => Packet::Placed { digest, coordinate, bytes },
            None => Packet::Swim { digest, bytes },
        };
        self.send(header.dst.addr(), &packet);
    }

    /// Fills the remaining space in the packet `out` with recently relayed join announcements, and returns how many were added.
    fn repeat_joins(&mut self, out: &mut Vec<u8>) -> u16 {
        if !self.broadcasts.is_empty() {
            return 0;
        }
        self.joins.repeats.fill(out, SWIM_BYTES_MAX - COORDINATE_BYTES, self.timing.few_transmissions())
    }

    /// Gossips exactly these encoded updates to `dst`.
    pub(super) fn send_updates(&mut self, dst: NodeId, updates: &[Vec<u8>]) {
        let Some(longest) = updates.iter().map(Vec::len).max() else { return };
        for part in updates.chunks((SWIM_BYTES_MAX - HEADER_BYTES_MAX) / longest) {
            self.send_packed(dst, Message::Gossip, part);
        }
    }

    /// Sends one message that contains only `updates`, with nothing piggybacked from the queues. `updates` must fit in one packet.
    pub(super) fn send_packed(&mut self, dst: NodeId, message: Message<NodeId>, updates: &[Vec<u8>]) {
        let header = Header { src: self.id(), src_incarnation: self.sink.incarnation, dst, message };
        let mut bytes = Vec::with_capacity(SWIM_BYTES_MAX);
        if WireCodec.encode_header(&header, &mut bytes).is_ok() {
            bytes.extend((updates.len() as u16).to_be_bytes());
            bytes.extend(updates.iter().flatten());
            self.send(dst.addr(), &Packet::Swim { digest: self.roster.digest(), bytes: &bytes });
        }
    }

    /// Appends a sample of live members in response to an announcement, and returns how many.
    fn feed(&mut self, to: NodeId, out: &mut Vec<u8>) -> u16 {
        let mut count = 0;
        for id in self.random_peers(FEED_MEMBERS, Some(to)) {
            let incarnation = self.roster.run(&id).map_or(0, |node| node.incarnation);
            let state = if self.suspicions.contains_key(&id) { State::Suspect } else { State::Alive };
            count +=
                u16::from(WireCodec.encode_member(&Member::new(id, incarnation, state), &mut *out).is_ok());
        }
        count
    }
}
