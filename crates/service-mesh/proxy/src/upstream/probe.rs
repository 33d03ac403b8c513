//! Detects an endpoint whose host has vanished, and takes it out of rotation long before the catalog does.
//!
//! Outlier detection would need five timeouts, and would restore the endpoint after a fixed time. A probe is a bare TCP connection, which a
//! live host's kernel answers even if the application is busy. An endpoint is probed only after it has left packets unanswered.

use super::{Cluster, cluster::Members, host::Host};
use crate::{common::Common, network, stats::ClusterStats};
use parking_lot::Mutex;
use proxy_core::eject;
use proxy_plan::{Address, defaults::CONNECT_TIMEOUT};
use std::{
    collections::BTreeSet,
    io::ErrorKind,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// A connection attempt that takes this long triggers a probe.
pub(super) const SLOW_CONNECT: Duration = Duration::from_secs(1);
/// The probe timeout, long enough for at least three SYNs.
const TIMEOUT: Duration = Duration::from_millis(3500);
const PAUSE: Duration = Duration::from_secs(1);

impl Cluster {
    pub(crate) fn probe_among(&self, common: &Arc<Common>, addresses: &BTreeSet<SocketAddr>) {
        let is_listed = |host: &&Arc<Host>| {
            host.load.connections.get() > 0 && host.name.parse().is_ok_and(|at| addresses.contains(&at))
        };
        let hosts: Vec<_> = self
            .members
            .lock()
            .balancer
            .members()
            .iter()
            .map(|member| &member.host)
            .filter(is_listed)
            .cloned()
            .collect();
        for host in hosts {
            self.probe(common, &host);
        }
    }

    /// Probes an endpoint until it responds. Does nothing if a probe is already running or outlier detection is off.
    pub(super) fn probe(&self, common: &Arc<Common>, host: &Host) {
        if !self.plan.ejection.as_ref().is_some_and(eject::is_enforced)
            || !self.members.lock().probed.insert(host.key)
        {
            return;
        }
        let probe = Probe {
            common: common.clone(),
            members: Arc::downgrade(&self.members),
            stats: self.stats.clone(),
            address: host.address.clone(),
            key: host.key,
            // A connect timeout above the default indicates a slow link, so use it as the probe timeout.
            timeout: self.plan.connect_timeout.filter(|limit| *limit > CONNECT_TIMEOUT).unwrap_or(TIMEOUT),
        };
        common.spawn("probe", probe.run());
    }
}

struct Probe {
    common: Arc<Common>,
    members: Weak<Mutex<Members>>,
    stats: Arc<ClusterStats>,
    address: Address,
    key: u64,
    timeout: Duration,
}

impl Probe {
    async fn run(self) {
        let mut is_first = true;
        while self.record(self.is_silent().await) {
            if std::mem::take(&mut is_first) {
                self.stats.ejections.increment();
                tracing::warn!(endpoint = %self.address, "an endpoint is unreachable, and is ejected until it answers");
            }
            sleep(PAUSE).await;
        }
    }

    /// Whether the host fails to respond. A refused connection counts as a response, and local errors are ignored.
    async fn is_silent(&self) -> bool {
        match timeout(self.timeout, network::connect(&self.common, &self.address, None)).await {
            Ok(Ok(_)) => false,
            Ok(Err(error)) => {
                matches!(
                    error.kind(),
                    ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable
                )
            }
            Err(_elapsed) => true,
        }
    }

    /// Records the result of probing an endpoint, and returns whether to probe it again.
    fn record(&self, is_silent: bool) -> bool {
        let Some(members) = self.members.upgrade() else { return false };
        let mut members = members.lock();
        let is_ejected = members.balancer.set_silent(self.key, is_silent);
        if !is_ejected {
            members.probed.remove(&self.key);
        }
        is_ejected
    }
}
