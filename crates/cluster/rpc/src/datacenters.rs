//! The servers and reachability of other datacenters.
//!
//! Each datacenter has a circuit breaker, so that its outage does not affect the others. The breaker opens after three consecutive requests
//! that no server answered. Requests then fail immediately, until a probe succeeds.

use crate::ServerList;
use parking_lot::{Mutex, RwLock};
use runtime::RngSeed;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;
use types::{DatacenterName, Str};

/// Consecutive failures after which requests to a datacenter fail fast.
const FAILURES_MAX: u32 = 3;
/// The newest sample has a weight of `1 / SMOOTHING` in the average round-trip time.
const SMOOTHING: u32 = 4;

/// The reachability of a datacenter. Callers pass the current time.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Reach {
    /// The number of consecutive failed requests.
    pub failures: u32,
    /// Average round trip.
    pub round_trip: Option<Duration>,
    /// Time of the last response.
    pub answered: Option<Instant>,
    /// The most recent error.
    pub last_error: Str,
}

impl Reach {
    /// Whether requests may be sent to the datacenter.
    pub fn is_reachable(&self) -> bool {
        self.failures < FAILURES_MAX
    }

    /// Records a response. `took` is set only for probes, because the duration of other requests includes processing time.
    pub fn succeeded(&mut self, now: Instant, took: Option<Duration>) {
        self.failures = 0;
        self.answered = Some(now);
        if let Some(took) = took {
            let average = self.round_trip.map(|average| (average * (SMOOTHING - 1) + took) / SMOOTHING);
            self.round_trip = Some(average.unwrap_or(took));
        }
    }

    /// Records that no server responded. Returns whether this failure tripped the circuit breaker.
    pub fn failed(&mut self, error: Str) -> bool {
        self.failures = self.failures.saturating_add(1);
        self.last_error = error;
        self.failures == FAILURES_MAX
    }
}

/// A remote datacenter.
pub struct Remote {
    /// The datacenter's name.
    pub name: DatacenterName,
    /// The datacenter's live servers.
    pub servers: ServerList,
    reach: Mutex<Reach>,
}

impl Remote {
    /// Returns the current reachability.
    pub fn reach(&self) -> Reach {
        self.reach.lock().clone()
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.reach.lock().is_reachable()
    }

    pub(crate) fn succeeded(&self, took: Option<Duration>) {
        let was_reachable = {
            let mut reach = self.reach.lock();
            let was_reachable = reach.is_reachable();
            reach.succeeded(Instant::now(), took);
            was_reachable
        };
        if !was_reachable {
            tracing::info!(datacenter = %self.name, "datacenter is reachable again");
        }
    }

    pub(crate) fn failed(&self, error: Str) {
        if self.reach.lock().failed(error.clone()) {
            tracing::warn!(datacenter = %self.name, %error, "datacenter is unreachable, rejecting requests for it until it recovers");
        }
    }
}

/// The remote datacenters in the WAN pool. Empty on client agents, which rely on their servers to forward requests.
pub struct Datacenters {
    own: DatacenterName,
    seed: RngSeed,
    remotes: RwLock<BTreeMap<DatacenterName, Arc<Remote>>>,
    asked: AtomicU64,
}

impl Datacenters {
    /// Returns the local datacenter's name.
    pub fn own(&self) -> &DatacenterName {
        &self.own
    }

    /// Creates a set with no remote datacenters.
    pub fn new(own: DatacenterName, seed: RngSeed) -> Self {
        Self { own, seed, remotes: RwLock::default(), asked: AtomicU64::new(0) }
    }

    /// Replaces each datacenter's live servers from gossip. A datacenter without live servers stays known but unreachable.
    pub fn set(&self, known: &BTreeMap<DatacenterName, Vec<SocketAddr>>) {
        let mut remotes = self.remotes.write();
        remotes.retain(|name, _| known.contains_key(name));
        for (name, alive) in known.iter().filter(|(name, _)| **name != self.own) {
            let remote = remotes.entry(name.clone()).or_insert_with(|| {
                Arc::new(Remote {
                    name: name.clone(),
                    servers: ServerList::new(self.seed),
                    reach: Mutex::default(),
                })
            });
            remote.servers.set(alive);
        }
    }

    /// The datacenter called `name`; `None` when it is not known.
    pub fn get(&self, name: &str) -> Option<Arc<Remote>> {
        self.remotes.read().get(types::names::fold(name).as_str()).cloned()
    }

    /// Looks up the datacenter `name` and, if it is known, increments the counter of cross-datacenter requests.
    pub(crate) fn for_request(&self, name: &str) -> Option<Arc<Remote>> {
        let remote = self.get(name);
        self.asked.fetch_add(u64::from(remote.is_some()), Relaxed);
        remote
    }

    /// Returns the number of cross-datacenter requests, for metrics.
    pub fn asked(&self) -> u64 {
        self.asked.load(Relaxed)
    }

    /// Returns all remote datacenters.
    pub fn remotes(&self) -> Vec<Arc<Remote>> {
        self.remotes.read().values().cloned().collect()
    }

    /// Returns all datacenter names, sorted by round-trip time. The local datacenter is first; datacenters that never responded are last.
    pub fn by_distance(&self) -> Vec<DatacenterName> {
        let mut others: Vec<_> = self
            .remotes()
            .iter()
            .map(|r| (r.reach().round_trip.unwrap_or(Duration::MAX), r.name.clone()))
            .collect();
        others.sort();
        std::iter::once(self.own.clone()).chain(others.into_iter().map(|(_, name)| name)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_failures_close_a_datacenter_and_one_answer_opens_it() {
        let mut reach = Reach::default();
        assert!(!reach.failed("a".into()) && !reach.failed("b".into()) && reach.is_reachable());
        assert!(reach.failed("c".into()) && !reach.is_reachable());
        assert!(!reach.failed("d".into()), "the breaker trips only once");
        reach.succeeded(Instant::now(), Some(Duration::from_millis(8)));
        reach.succeeded(Instant::now(), None);
        assert!(reach.is_reachable());
        reach.succeeded(Instant::now(), Some(Duration::from_millis(4)));
        assert_eq!(reach.round_trip, Some(Duration::from_millis(7)));
    }

    #[test]
    fn the_nearest_comes_first_after_the_own_one() {
        let all = Datacenters::new("dc1".into(), RngSeed::fixed(1));
        let at = |n| vec![SocketAddr::from(([10, 0, 0, n], 8300))];
        let known = BTreeMap::from([
            ("dc1".into(), at(1)),
            ("dc2".into(), at(2)),
            ("dc3".into(), at(3)),
            ("dc4".into(), vec![]),
        ]);
        all.set(&known);
        all.get("dc2").unwrap().succeeded(Some(Duration::from_millis(9)));
        all.get("DC3").unwrap().succeeded(Some(Duration::from_millis(2)));
        assert_eq!(all.by_distance(), ["dc1", "dc3", "dc2", "dc4"].map(DatacenterName::from));
        assert!(all.get("dc1").is_none() && all.get("dc5").is_none());
        all.set(&BTreeMap::from([("dc2".into(), at(2))]));
        assert!(all.get("dc3").is_none());
        assert!(all.get("dc2").unwrap().reach().round_trip.is_some(), "what is known of it stays");
    }
}
