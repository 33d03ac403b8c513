//! Round-trip time estimates and adaptive heartbeat timeouts for each member.

use crate::{ServerId, Timing};
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};

/// A member's smoothed round-trip time and its variation, as in TCP (RFC 6298).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct RoundTrip {
    mean: Duration,
    deviation: Duration,
    /// The number of consecutive timeouts.
    missed: u32,
}

impl RoundTrip {
    fn answered(known: Option<Self>, took: Duration) -> Self {
        let Some(known) = known else { return Self { mean: took, deviation: took / 2, missed: 0 } };
        Self {
            mean: (known.mean * 7 + took) / 8,
            deviation: (known.deviation * 3 + known.mean.abs_diff(took)) / 4,
            missed: 0,
        }
    }

    /// The heartbeat timeout: twice the longest expected round trip, and at least `least`.
    /// It doubles after each timeout, in case latency has risen.
    fn patience(self, least: Duration) -> Duration {
        ((self.mean + self.deviation * 4) * 2).max(least) * 2_u32.pow(self.missed.min(8))
    }
}

/// The round-trip times to all Raft members, measured by heartbeats.
pub struct RoundTrips {
    timing: Timing,
    known: Mutex<BTreeMap<ServerId, RoundTrip>>,
}

impl RoundTrips {
    /// Creates a tracker with no measurements.
    pub fn new(timing: Timing) -> Self {
        Self { timing, known: Mutex::default() }
    }

    /// Records a round trip.
    pub fn answered(&self, member: ServerId, took: Duration) {
        let mut known = self.known.lock();
        let next = RoundTrip::answered(known.get(&member).copied(), took);
        known.insert(member, next);
    }

    /// Records a timeout.
    pub fn missed(&self, member: ServerId) {
        if let Some(known) = self.known.lock().get_mut(&member) {
            known.missed = known.missed.saturating_add(1);
        }
    }

    /// Whether `member` has missed at most two heartbeats since it last responded.
    pub fn is_answering(&self, member: ServerId) -> bool {
        self.known.lock().get(&member).is_some_and(|known| known.missed <= 2)
    }

    /// The smoothed round-trip time, or zero before the first measurement.
    pub fn usual(&self, member: ServerId) -> Duration {
        self.known.lock().get(&member).map_or(Duration::ZERO, |known| known.mean)
    }

    /// The heartbeat timeout for `member`.
    /// It is at least one heartbeat interval, and at most the leader lease, after which a response is useless.
    pub fn patience(&self, member: ServerId) -> Duration {
        let known = self.known.lock().get(&member).copied();
        let longest = self.timing.election_max;
        known.map_or(longest, |known| known.patience(self.timing.heartbeat).min(longest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn after(samples: &[u32]) -> RoundTrips {
        let trips = RoundTrips::new(Timing::of_multiplier(1));
        samples.iter().for_each(|ms| trips.answered(ServerId(1), MS * *ms));
        trips
    }

    #[test]
    fn the_timeout_is_one_interval_unless_round_trips_are_longer() {
        assert_eq!(after(&[1; 20]).patience(ServerId(1)), MS * 50);
        for far in [50, 100] {
            let patience = after(&[far; 20]).patience(ServerId(1));
            assert!(patience >= MS * far * 2 && patience <= MS * 320, "{patience:?}");
        }
        assert_eq!(after(&[]).patience(ServerId(1)), MS * 320, "nothing is known yet");
    }

    #[test]
    fn the_timeout_adapts_to_increased_latency() {
        let trips = after(&[1; 20]);
        let mut tries = 0;
        while trips.patience(ServerId(1)) < MS * 100 {
            trips.missed(ServerId(1));
            tries += 1;
        }
        assert!(tries <= 2, "{tries}");
        for _ in 0..20 {
            trips.answered(ServerId(1), MS * 100);
        }
        assert!(trips.patience(ServerId(1)) > MS * 150);
    }

    #[test]
    fn nothing_overflows() {
        let trips = after(&[u32::MAX, 0, u32::MAX]);
        (0..100).for_each(|_| trips.missed(ServerId(1)));
        assert_eq!(trips.patience(ServerId(1)), MS * 320);
    }
}
