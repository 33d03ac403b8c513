//! What the doctor remembers between examinations.

use authority::CertificateAuthority;
use diagnosis::{Finding, Observation, Tracker};
use parking_lot::Mutex;
use rpc::Datacenters;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};
use tokio::time::Instant;
use types::{Str, Tenancy};

/// The counters whose growth shows a problem.
#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) gossip: gossip::Counters,
    pub(super) refused: u64,
}

pub(crate) struct Doctor {
    pub(super) started: Instant,
    pub(super) authority: Option<Arc<CertificateAuthority>>,
    pub(super) datacenters: Arc<Datacenters>,
    pub(super) dns: dns_server::DnsServer,
    pub(super) tracker: Mutex<Tracker>,
    /// The counters at the start of the last periods.
    pub(super) counters: Mutex<VecDeque<Counters>>,
    pub(super) host: Mutex<Vec<Finding>>,
    /// The registered proxies that have been connected.
    pub(super) proxies: Mutex<BTreeSet<(Tenancy, Str)>>,
    /// Concurrent examinations share one observation.
    pub(super) observed: tokio::sync::Mutex<Option<(Instant, Observation)>>,
}

impl Doctor {
    pub(crate) fn new(
        authority: Option<Arc<CertificateAuthority>>,
        datacenters: Arc<Datacenters>,
        dns: dns_server::DnsServer,
    ) -> Self {
        Self {
            started: Instant::now(),
            authority,
            datacenters,
            dns,
            tracker: Mutex::default(),
            counters: Mutex::default(),
            host: Mutex::default(),
            proxies: Mutex::default(),
            observed: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn uptime_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }
}
