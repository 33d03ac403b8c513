//! User events and coordinates.

use super::{Core, Output};
use crate::{
    NodeId,
    identity::AddrKey,
    packet::Item,
    sync::SyncEvent,
    user::{EventTooLarge, USER_EVENT_BYTES_MAX, UserEvent},
};
use bytes::Bytes;
use std::{net::SocketAddr, time::Duration};
use types::{Str, coordinate::Coordinate};

impl Core {
    /// Broadcasts a user event to all members, including this one, and returns its Lamport time.
    ///
    /// # Errors
    /// The event is too large. Nothing was sent.
    pub fn fire_event(&mut self, name: Str, payload: Bytes) -> Result<u64, EventTooLarge> {
        if name.len() > usize::from(u8::MAX) || name.len() + payload.len() > USER_EVENT_BYTES_MAX {
            return Err(EventTooLarge);
        }
        let event = self.user.fire(name, payload);
        let ltime = event.ltime;
        self.broadcast(&Item::User { ltime, name: event.name.clone(), payload: &event.payload });
        self.deliver_event(event);
        Ok(ltime)
    }

    /// Lamport time of the next user event.
    pub fn event_time(&self) -> u64 {
        self.user.clock()
    }

    /// Handles a gossiped user event, and returns whether it was new.
    pub(super) fn receive_event(&mut self, ltime: u64, name: Str, payload: &[u8]) -> bool {
        self.deliver_event(UserEvent { ltime, name, payload: Bytes::copy_from_slice(payload) })
    }

    fn deliver_event(&mut self, event: UserEvent) -> bool {
        let is_new = self.user.take(&event);
        if is_new {
            self.counters.user_events += 1;
            self.output(Output::User(event));
        }
        is_new
    }

    /// Merges a peer's Lamport clock and recent user events. When `joining`, events older than that clock are ignored.
    pub(super) fn catch_up(&mut self, clock: u64, events: &[SyncEvent<'_>], joining: bool) {
        self.user.witness(clock, joining);
        for e in events {
            self.receive_event(e.ltime, e.name.clone(), e.payload);
        }
    }

    /// Updates the local coordinate from a direct probe's ack, which carries the peer's coordinate.
    pub(super) fn observe(&mut self, now: Duration, src: NodeId, number: u8, coordinate: &Coordinate) {
        let Some((_, sent)) = self.probe.sent.filter(|(to, _)| *to == src && number == self.probe.number)
        else {
            return;
        };
        // Count each probe's round trip once, even if its ack is duplicated.
        self.probe.sent = None;
        if let Some(vivaldi) = &mut self.vivaldi {
            vivaldi.observe(src, coordinate, now.saturating_sub(sent), &mut self.rng);
        }
    }

    pub(super) fn forget_coordinate(&mut self, id: &NodeId) {
        if let Some(vivaldi) = &mut self.vivaldi {
            vivaldi.forget(id);
        }
    }

    /// This member's coordinate, or `None` if coordinates are disabled.
    pub fn coordinate(&self) -> Option<&Coordinate> {
        self.vivaldi.as_ref().map(|v| v.own())
    }

    /// The coordinate in the last ack from `addr`, or the local coordinate for our own address.
    pub fn coordinate_of(&self, addr: SocketAddr) -> Option<&Coordinate> {
        let vivaldi = self.vivaldi.as_ref()?;
        if addr == self.id().addr() {
            return Some(vivaldi.own());
        }
        let id = self.roster.node(&AddrKey::of(addr))?.id;
        vivaldi.of(&id)
    }

    /// How often the coordinate became invalid and was reset.
    pub fn coordinate_resets(&self) -> u64 {
        self.vivaldi.as_ref().map_or(0, |v| v.resets)
    }
}
