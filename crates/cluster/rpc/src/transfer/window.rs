//! Delay-based flow control. The window grows while fragments see no queueing delay. Otherwise it shrinks to what the link can deliver
//! within the delay target.

use std::time::Duration;

/// The queueing delay that fragments may cause on a link with low latency.
const DELAY_TARGET: Duration = Duration::from_millis(50);
/// The minimum send window in bytes, which takes 65 ms to transmit at 1 Mbit/s.
const MIN: usize = 8 << 10;
const INITIAL: usize = 16 << 10;
/// Maximum window after an idle period, during which the link's capacity may have changed.
const AFTER_PAUSE: usize = 64 << 10;
/// The assumed peak bandwidth, in bytes per second. The send window is limited to this rate times the base RTT, within the bounds of
/// [`CEILING`]. A larger window would only lengthen the queue if the link suddenly slowed down.
const FULL_RATE: f64 = 125e6;
const CEILING: (usize, usize) = (512 << 10, 4 << 20);
const FRAGMENT_BYTES: (usize, usize) = (4 << 10, 64 << 10);

pub(super) struct Window {
    size: usize,
    /// The round-trip time without self-induced queueing delay.
    base_rtt: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { size: INITIAL, base_rtt: Duration::MAX }
    }
}

/// The measurements from one acknowledgement.
pub(super) struct Sample {
    /// The number of acknowledged bytes.
    pub bytes: usize,
    /// The round-trip time of the last acknowledged fragment.
    pub rtt: Duration,
    /// The window size when the fragment was sent.
    pub window: usize,
    /// The bytes in flight when the fragment was sent, including its own.
    pub in_flight: usize,
}

impl Window {
    /// Returns the send window: how many bytes may be in flight without acknowledgement.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    pub(super) fn fragment_bytes(&self) -> usize {
        (self.size / 4).clamp(FRAGMENT_BYTES.0, FRAGMENT_BYTES.1)
    }

    pub(super) fn resume_after_pause(&mut self) {
        self.size = self.size.min(AFTER_PAUSE);
    }

    pub(super) fn update(&mut self, sample: &Sample) {
        // If the window is already at its minimum, reset the base RTT to the measured RTT. Any remaining delay comes from other traffic or
        // a longer route, and backing off further would starve this connection.
        self.base_rtt = if sample.window == MIN { sample.rtt } else { self.base_rtt.min(sample.rtt) };
        // Allow half an RTT of queueing delay, because doubling the window causes that much even before the link is saturated.
        let allowed = self.base_rtt + DELAY_TARGET.max(self.base_rtt / 2);
        if sample.rtt > allowed {
            let drained = sample.window as f64 * allowed.div_duration_f64(sample.rtt);
            self.size = self.size.min(drained as usize).max(MIN);
        } else if 2 * sample.in_flight >= sample.window {
            let ceiling = ((self.base_rtt.as_secs_f64() * FULL_RATE) as usize).clamp(CEILING.0, CEILING.1);
            self.size = (self.size + sample.bytes).min(ceiling);
        }
    }
}
