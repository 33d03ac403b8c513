//! One direction of a link with limited bandwidth and a tail-drop queue.

use std::time::{Duration, Instant};

/// The capacity of the queue: 60 full packets.
const QUEUE_BYTES: usize = 60 * 1500;

#[derive(Default)]
pub(super) struct Link {
    busy_until: Option<Instant>,
}

impl Link {
    /// Queues a packet at `rate` bits per second. Returns the time at which its transmission ends, or `None` if it is dropped.
    pub(super) fn send(&mut self, now: Instant, bytes: usize, rate: u64) -> Option<Instant> {
        let time = |bytes: usize| Duration::from_nanos(bytes as u64 * 8_000_000_000 / rate);
        let sent = self.busy_until.map_or(now, |busy| busy.max(now)) + time(bytes);
        if sent > now + time(QUEUE_BYTES) {
            return None;
        }
        self.busy_until = Some(sent);
        Some(sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_spaced_and_its_tail_is_dropped() {
        let (mut link, now) = (Link::default(), Instant::now());
        let after = |ms| Some(now + Duration::from_millis(ms));
        let burst: Vec<_> = (0..62).map(|_| link.send(now, 1500, 3_000_000)).collect();
        assert_eq!([burst[0], burst[1], burst[59], burst[60]], [after(4), after(8), after(240), None]);
        // Dropped packets use no bandwidth, and idle time earns no burst credit.
        assert_eq!(link.send(now + Duration::from_millis(4), 1500, 3_000_000), after(244));
        assert_eq!(link.send(now + Duration::from_secs(1), 1500, 3_000_000), after(1004));
    }
}
