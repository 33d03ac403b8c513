//! Gossip pool metrics.

use gossip_driver::GossipHandle;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use telemetry::{Counter, Gauge, Metrics, Sample};

/// Queue depths are sampled once per this many counter readings.
const QUEUES_EVERY: u32 = 10;

/// Reads one counter.
type Reading = fn(&gossip::Counters) -> u64;

/// Converts a pool's cumulative counters into metric increments.
pub struct PoolMeter {
    counters: [(Counter, Reading); 9],
    seen: Mutex<[u64; 9]>,
    health: Gauge,
    events: Sample,
    intents: Sample,
    readings: AtomicU32,
}

impl PoolMeter {
    pub fn new(metrics: &Metrics, network: &str) -> Self {
        let labels = [("network", network)];
        let counter = |name: &str| metrics.counter(name, &labels);
        Self {
            counters: [
                (counter("memberlist.udp.sent"), |c| c.bytes_out),
                (counter("memberlist.udp.received"), |c| c.bytes_in),
                (counter("memberlist.udp.replayed"), |c| c.dropped_replayed),
                (counter("memberlist.msg.suspect"), |c| c.suspicions_raised),
                (counter("memberlist.msg.dead"), |c| c.members_failed),
                (counter("memberlist.tcp.connect"), |c| c.syncs),
                (counter("memberlist.cluster.refused"), |c| c.clusters_refused),
                (counter("memberlist.probe.tcp_only"), |c| c.probes_tcp_only),
                (counter("serf.events"), |c| c.user_events),
            ],
            seen: Mutex::default(),
            health: metrics.gauge("memberlist.health.score", &labels),
            events: metrics.sample("serf.queue.Event", &labels),
            intents: metrics.sample("serf.queue.Intent", &labels),
            readings: AtomicU32::new(0),
        }
    }

    /// Records the counters of `pool`, summed with the counters of the `partitions` pools. Call once per second.
    pub fn read(&self, pool: &GossipHandle, partitions: &[GossipHandle]) {
        let all: Vec<_> = partitions.iter().chain([pool]).map(GossipHandle::counters).collect();
        let now: [u64; 9] = self.counters.each_ref().map(|(_, of)| all.iter().map(of).sum());
        let before = std::mem::replace(&mut *self.seen.lock(), now);
        for (((counter, _), now), before) in self.counters.iter().zip(now).zip(before) {
            let new = now.saturating_sub(before);
            if new > 0 {
                counter.add(new as f64);
            }
        }
        if self.readings.fetch_add(1, Ordering::Relaxed).is_multiple_of(QUEUES_EVERY) {
            for (name, value) in pool.stats() {
                let Ok(value) = value.parse::<f64>() else { continue };
                match name {
                    "health_score" => self.health.set(value),
                    "event_queue" => self.events.record(value),
                    "intent_queue" => self.intents.record(value),
                    _ => {}
                }
            }
        }
    }
}
