//! Tracks how long each server has been healthy.

use crate::{
    autopilot::{GossipServer, MembershipView},
    membership::ServerId,
    upgrade::{TOLERANT, Version},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use types::member::MemberStatus;

/// Delay before re-adding a running server that an operator removed, so that the operator's next read shows the removal.
const READMIT_AFTER_MS: u64 = 1000;

#[derive(Clone, Copy, Debug)]
struct HealthRecord {
    healthy: bool,
    since: u64,
}

/// When each server's health last changed, and when it appeared in, failed in or disappeared from gossip. Times are monotonic milliseconds.
#[derive(Clone, Default, Debug)]
pub struct Stability {
    health_records: BTreeMap<ServerId, HealthRecord>,
    listed_since: BTreeMap<ServerId, u64>,
    failed_since: BTreeMap<ServerId, u64>,
    absent_since: BTreeMap<ServerId, u64>,
    removed_at: BTreeMap<ServerId, u64>,
    /// The version that each server had when it was last seen as a non-voter.
    nonvoter_versions: BTreeMap<ServerId, Version>,
    /// For each non-voter, whether its promotion would fill a vacancy (as after a restart) instead of replacing another voter.
    fills_vacancy: BTreeMap<ServerId, bool>,
    /// Servers that were demoted while they were lost, and have not voted since.
    displaced: BTreeSet<ServerId>,
}

/// Whether a server of the configuration is alive and keeps up with the log.
pub(crate) fn is_healthy(
    view: &MembershipView<'_>,
    gossip: &BTreeMap<ServerId, GossipServer>,
    id: ServerId,
) -> bool {
    let alive = gossip.get(&id).is_some_and(|g| g.status == MemberStatus::Alive);
    let caught_up = view.health.get(&id).is_some_and(|h| {
        h.last_contact <= Duration::from_nanos(view.config.last_contact_threshold_ns)
            && h.lag <= view.config.max_trailing_logs
            && !h.is_detached
    });
    alive && caught_up
}

impl Stability {
    pub(crate) fn observe(
        &mut self,
        view: &MembershipView<'_>,
        gossip: &BTreeMap<ServerId, GossipServer>,
        now_ms: u64,
    ) {
        let configured: BTreeSet<ServerId> = view.servers.iter().map(|s| s.id).collect();
        // Autopilot never removes a healthy server, so a healthy server that left the configuration was removed by an operator.
        let removed = self.health_records.extract_if(.., |id, _| !configured.contains(id));
        self.removed_at.extend(removed.filter(|(_, last)| last.healthy).map(|(id, _)| (id, now_ms)));
        self.removed_at.retain(|_, at| now_ms < *at + READMIT_AFTER_MS);
        self.absent_since.retain(|id, _| configured.contains(id) && !gossip.contains_key(id));
        let has_failed = |id: &ServerId| gossip.get(id).is_some_and(|g| g.status == MemberStatus::Failed);
        self.failed_since.retain(|id, _| configured.contains(id) && has_failed(id));
        self.nonvoter_versions.retain(|id, _| configured.contains(id));
        self.observe_nonvoters(view, gossip);
        self.listed_since.retain(|id, _| gossip.contains_key(id));
        for &id in gossip.keys() {
            self.listed_since.entry(id).or_insert(now_ms);
        }
        for &id in &configured {
            let now = HealthRecord { healthy: is_healthy(view, gossip, id), since: now_ms };
            let known = self.health_records.entry(id).or_insert(now);
            if known.healthy != now.healthy {
                *known = now;
            }
            if !gossip.contains_key(&id) {
                self.absent_since.entry(id).or_insert(now_ms);
            }
            if has_failed(&id) {
                self.failed_since.entry(id).or_insert(now_ms);
            }
        }
    }

    fn observe_nonvoters(&mut self, view: &MembershipView<'_>, gossip: &BTreeMap<ServerId, GossipServer>) {
        self.fills_vacancy.retain(|id, _| gossip.contains_key(id));
        let voters: BTreeSet<_> = view.servers.iter().filter(|s| s.voter).map(|s| s.id).collect();
        self.displaced.retain(|id| gossip.contains_key(id) && !voters.contains(id));
        let waiting = gossip.iter().filter(|(id, seen)| {
            seen.status == MemberStatus::Alive && !seen.read_replica && !voters.contains(id)
        });
        let lacks_one_voter =
            voters.len() > TOLERANT && voters.len().is_multiple_of(2) && waiting.count() == 1;
        for (&id, seen) in gossip {
            match (seen.status, view.servers.iter().find(|server| server.id == id)) {
                // A new leader cannot know whether a departed server was a voter, so assume that it was. The server's return then demotes
                // no other voter.
                (MemberStatus::Left, _) | (MemberStatus::Failed, None) => {
                    self.fills_vacancy.entry(id).or_insert(true);
                }
                (_, Some(server)) if server.voter => {
                    self.fills_vacancy.remove(&id);
                }
                (_, Some(_)) => {
                    if !*self
                        .fills_vacancy
                        .entry(id)
                        .or_insert(lacks_one_voter || self.displaced.contains(&id))
                    {
                        self.nonvoter_versions.insert(id, seen.version);
                    }
                }
                (_, None) => {}
            }
        }
    }

    /// Records that autopilot is withholding the promotion of the stable server `id`. The server then no longer counts as filling a voter
    /// vacancy.
    pub(crate) fn mark_held_back(&mut self, id: ServerId) {
        self.fills_vacancy.insert(id, false);
    }

    /// Records that the lost voter `id` is demoted in favor of another server.
    pub(crate) fn mark_displaced(&mut self, id: ServerId) {
        self.displaced.insert(id);
    }

    pub(crate) fn was_displaced(&self, id: ServerId) -> bool {
        self.displaced.contains(&id)
    }

    pub(crate) fn was_nonvoter(&self, id: ServerId, version: Version) -> bool {
        self.nonvoter_versions.get(&id) == Some(&version)
    }

    pub(crate) fn was_just_removed(&self, id: ServerId) -> bool {
        self.removed_at.contains_key(&id)
    }

    pub(crate) fn healthy_since(&self, id: ServerId) -> Option<u64> {
        self.health_records.get(&id).filter(|s| s.healthy).map(|s| s.since)
    }

    pub(crate) fn healthy_for(&self, id: ServerId, now_ms: u64) -> Option<Duration> {
        self.healthy_since(id).map(|since| Duration::from_millis(now_ms.saturating_sub(since)))
    }

    pub(crate) fn listed_for(&self, id: ServerId, now_ms: u64) -> Option<Duration> {
        self.listed_since.get(&id).map(|since| Duration::from_millis(now_ms.saturating_sub(*since)))
    }

    pub(crate) fn failed_for(&self, id: ServerId, now_ms: u64) -> Option<Duration> {
        self.failed_since.get(&id).map(|since| Duration::from_millis(now_ms.saturating_sub(*since)))
    }

    pub(crate) fn absent_for(&self, id: ServerId, now_ms: u64) -> Option<Duration> {
        self.absent_since.get(&id).map(|since| Duration::from_millis(now_ms.saturating_sub(*since)))
    }

    /// Returns how long the server has been continuously healthy (or unhealthy, if `healthy` is false).
    /// Zero if the last pass did not see it so.
    pub(crate) fn unchanged_for(&self, id: ServerId, healthy: bool, now_ms: u64) -> Duration {
        let same = self.health_records.get(&id).filter(|s| s.healthy == healthy);
        same.map_or(Duration::ZERO, |s| Duration::from_millis(now_ms.saturating_sub(s.since)))
    }
}

/// Autopilot's state between passes, shared with the health report.
#[derive(Debug)]
pub struct Memory {
    stability: Mutex<Stability>,
    started: Instant,
}

impl Default for Memory {
    fn default() -> Self {
        Self { stability: Mutex::default(), started: Instant::now() }
    }
}

impl Memory {
    /// Resets the state at the start of a term.
    pub(crate) fn clear(&self) {
        *self.stability.lock() = Stability::default();
    }

    /// Calls `act` with the state and the current monotonic time in milliseconds.
    pub fn with<T>(&self, act: impl FnOnce(&mut Stability, u64) -> T) -> T {
        let now_ms = self.started.elapsed().as_millis() as u64;
        act(&mut self.stability.lock(), now_ms)
    }
}
