//! Deduplication and expiry of user events.
//!
//! Each event has a Lamport time. Recent events are kept to detect duplicates, and are included in push/pull for members that missed
//! them. A joining member adopts the pool's clock and ignores earlier events.

use bytes::Bytes;
use std::collections::BTreeMap;
use types::Str;

/// Maximum combined size of an event's name and payload.
pub const USER_EVENT_BYTES_MAX: usize = 768;
/// User events more than this many Lamport ticks old are no longer retained, and are ignored if they arrive.
const TIMES_MAX: u64 = 512;
const EVENTS_MAX: usize = 1024;
/// Larger Lamport times are invalid, because the clock could overflow.
const CLOCK_MAX: u64 = 1 << 62;

/// The name or payload of a user event exceeds its limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the name and content of an event have more than {} bytes", USER_EVENT_BYTES_MAX)]
pub struct EventTooLarge;

/// An opaque message that is broadcast to all members of the pool.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserEvent {
    /// The Lamport time at which the event was fired.
    pub ltime: u64,
    /// The event's name.
    pub name: Str,
    /// The event's payload.
    pub payload: Bytes,
}

/// A member's Lamport clock and recent events.
#[derive(Debug)]
pub(crate) struct UserEvents {
    /// The Lamport time of the next event that this member fires.
    clock: u64,
    /// The oldest accepted Lamport time; earlier events are ignored.
    oldest: u64,
    recent: BTreeMap<u64, Vec<(Str, Bytes)>>,
    count: usize,
}

impl Default for UserEvents {
    fn default() -> Self {
        Self { clock: 1, oldest: 0, recent: BTreeMap::new(), count: 0 }
    }
}

impl UserEvents {
    /// The Lamport time of the next event.
    pub(crate) fn clock(&self) -> u64 {
        self.clock
    }

    /// Creates a local event with the next Lamport time.
    pub(crate) fn fire(&mut self, name: Str, payload: Bytes) -> UserEvent {
        UserEvent { ltime: self.clock, name, payload }
    }

    /// Advances the clock to a peer's. When `joining`, all earlier events are ignored.
    pub(crate) fn witness(&mut self, clock: u64, joining: bool) {
        if clock < CLOCK_MAX {
            self.clock = self.clock.max(clock);
            if joining {
                self.oldest = self.oldest.max(clock);
            }
        }
    }

    /// Records an event, and returns whether it is new.
    pub(crate) fn take(&mut self, event: &UserEvent) -> bool {
        let UserEvent { ltime, name, payload } = event;
        if *ltime >= CLOCK_MAX || name.len() + payload.len() > USER_EVENT_BYTES_MAX {
            return false;
        }
        self.clock = self.clock.max(ltime + 1);
        if *ltime < self.oldest || ltime + TIMES_MAX < self.clock {
            return false;
        }
        let same_time = self.recent.entry(*ltime).or_default();
        if same_time.iter().any(|(n, p)| n == name && p == payload) {
            return false;
        }
        same_time.push((name.clone(), payload.clone()));
        self.count += 1;
        let too_old = self.clock.saturating_sub(TIMES_MAX);
        while let Some((time, _)) = self.recent.first_key_value()
            && (*time < too_old || self.count > EVENTS_MAX)
        {
            self.oldest = self.oldest.max(time + 1);
            self.count -= self.recent.pop_first().map_or(0, |(_, events)| events.len());
        }
        true
    }

    /// The recent events to include in push/pull, oldest first.
    pub(crate) fn recent(&self) -> impl Iterator<Item = (u64, &Str, &Bytes)> {
        self.recent.iter().flat_map(|(ltime, events)| events.iter().map(|(n, p)| (*ltime, n, p)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(ltime: u64, name: &str) -> UserEvent {
        UserEvent { ltime, name: name.into(), payload: Bytes::from_static(b"x") }
    }

    #[test]
    fn each_event_is_delivered_once() {
        let mut events = UserEvents::default();
        let own = events.fire("a".into(), Bytes::new());
        assert_eq!(own.ltime, 1);
        assert!(events.take(&own) && !events.take(&own));
        assert!(events.take(&event(1, "a")) && events.take(&event(1, "b")) && !events.take(&event(1, "b")));
        assert!(events.take(&event(900, "late")) && events.clock() == 901);
        assert!(!events.take(&event(300, "too old")) && events.take(&event(400, "old")));
        assert_eq!(events.recent().count(), 2, "what fell out of the window is forgotten");
    }

    #[test]
    fn a_joining_member_ignores_earlier_events() {
        let mut events = UserEvents::default();
        events.witness(50, true);
        assert!(!events.take(&event(49, "old")) && events.take(&event(50, "new")));
        let mut other = UserEvents::default();
        other.witness(50, false);
        assert!(other.take(&event(49, "missed")));
    }

    #[test]
    fn floods_and_absurd_clocks_are_bounded() {
        let mut events = UserEvents::default();
        assert!(!events.take(&event(u64::MAX, "a")) && !events.take(&event(CLOCK_MAX, "a")));
        events.witness(u64::MAX, true);
        assert_eq!(events.clock(), 1);
        let big = UserEvent { payload: vec![0; USER_EVENT_BYTES_MAX].into(), ..event(1, "a") };
        assert!(!events.take(&big));
        for i in 0..10_000 {
            events.take(&event(7, &format!("{i}")));
            assert!(events.recent().count() <= EVENTS_MAX);
        }
        assert!(!events.take(&event(7, "9")), "forgotten times are closed");
        assert!(events.take(&event(8, "next")));
    }
}
