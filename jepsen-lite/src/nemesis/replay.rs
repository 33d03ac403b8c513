//! Resends old gossip packets, and checks that servers reject them.

use super::pause;
use crate::{client::Client, cluster::Cluster};
use anyhow::{Context, Result};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

/// Once this many gossip packets have been replayed, at least one server must have reported rejecting a replay.
const REPEATED_MIN: u64 = 20;

pub(super) struct Replay<'a> {
    cluster: &'a Cluster,
    rejected: AtomicBool,
}

impl<'a> Replay<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, rejected: AtomicBool::new(false) }
    }

    /// Replays recorded packets, and returns their number.
    pub(super) fn resend(&self) -> Result<u64> {
        let packets = self.cluster.net.as_ref().context("no switch")?.switch.repeat(400);
        self.is_rejected();
        Ok(packets)
    }

    /// Whether any server has so far reported rejecting a replayed gossip packet.
    fn is_rejected(&self) -> bool {
        let rejected = self.rejected.load(Ordering::Relaxed)
            || self.cluster.servers.iter().any(|server| {
                let mut client = Client::new(server.http(), Duration::from_secs(2));
                let Ok((Some(metrics), _)) = client.send("GET", "/v1/agent/metrics", "").read() else {
                    return false;
                };
                metrics["Counters"].as_array().into_iter().flatten().any(|counter| {
                    counter["Name"].as_str().is_some_and(|name| name.ends_with("memberlist.udp.replayed"))
                        && counter["Sum"].as_f64() >= Some(1.0)
                })
            });
        self.rejected.store(rejected, Ordering::Relaxed);
        rejected
    }

    /// Returns a violation if no server rejected the replayed packets.
    pub(super) fn finding(&self, stop: &dyn Fn() -> bool) -> Option<String> {
        let repeated = self.cluster.net.as_ref()?.switch.repeated();
        // Poll for up to 15 s, because the metrics endpoint reports only the last complete 10 s interval.
        let begin = Instant::now();
        while !self.is_rejected() && begin.elapsed() < Duration::from_secs(15) && !stop() {
            pause(Duration::from_secs(1), stop);
        }
        // An interrupted wait is too short to prove a violation.
        (repeated >= REPEATED_MIN && !self.is_rejected() && !stop()).then(|| {
            format!("{repeated} gossip packets were replayed, and no server rejected one as a replay")
        })
    }
}
