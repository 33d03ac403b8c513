//! What the doctor remembers between examinations.

use authority::CertificateAuthority;
use diagnosis::{Finding, Observation, Tracker, pods};
use parking_lot::Mutex;
use rpc::Datacenters;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use types::{Str, Tenancy};

/// The counters whose growth shows a problem.
#[derive(Clone, Copy, Default)]
pub(super) struct Counters {
    pub(super) gossip: gossip::Counters,
    pub(super) refused: u64,
}

/// The result of a part of an examination.
#[derive(Clone, Default)]
pub(super) struct Found {
    pub(super) findings: Vec<Finding>,
    /// What could not be examined, and why.
    pub(super) unknown: Vec<(String, String)>,
}

pub(crate) struct Doctor {
    pub(super) started: Instant,
    pub(super) authority: Option<Arc<CertificateAuthority>>,
    pub(super) datacenters: Arc<Datacenters>,
    pub(super) dns: dns_server::DnsServer,
    pub(super) tracker: Mutex<Tracker>,
    /// The counters at the start of the last periods.
    pub(super) counters: Mutex<VecDeque<Counters>>,
    pub(super) host: Mutex<Found>,
    /// What anybody may know while no server can check a token, as of the last period.
    pub(super) public: Mutex<Vec<Finding>>,
    /// The registered proxies that have been connected.
    pub(super) proxies: Mutex<BTreeSet<(Tenancy, Str)>>,
    /// What the controllers of Kubernetes releases have reported.
    audits: Mutex<pods::Audits>,
    /// Asks the task that makes observations for a new one.
    pub(super) wanted: Arc<Notify>,
    /// The last observation, which concurrent examinations share.
    pub(super) observed: watch::Sender<Option<(Instant, Observation)>>,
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
            public: Mutex::default(),
            proxies: Mutex::default(),
            audits: Mutex::default(),
            wanted: Arc::default(),
            observed: watch::Sender::default(),
        }
    }

    /// Returns false if there is no room for the audit.
    pub(crate) fn note_pods(&self, partition: &str, audit: pods::Audit) -> bool {
        self.audits.lock().insert(partition, audit, self.uptime_ms())
    }

    pub(super) fn audits(&self) -> Vec<pods::Held> {
        self.audits.lock().current(self.uptime_ms())
    }

    fn uptime_ms(&self) -> u64 {
        self.started.elapsed().as_millis().try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn uptime_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }
}
