//! A cluster's configuration and runtime state. Endpoints and metrics are preserved across updates.

use super::{Failure, dns, host::Host};
use crate::{
    common::Common,
    stats::{ClusterStats, Scope, Value, Visitor},
    throttle::Throttle,
    tls::Cached,
};
use parking_lot::Mutex;
use proxy_core::{
    balance::{Balancer, Criteria, Member, Placement},
    eject::Observation,
    names::{Placed, place},
};
use proxy_plan::{self as plan, Address, Breakers, Discovery, Endpoints, Group, Str};
use rand::Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tokio::sync::SetOnce;

/// An endpoint, for the admin API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HostStatus {
    /// The cluster name.
    pub cluster: Str,
    /// The address and port, or the socket path.
    pub address: String,
    /// The host name that resolved to this address.
    pub hostname: Option<Str>,
    /// Whether health checks consider the endpoint healthy.
    pub healthy: bool,
    /// Whether outlier detection has ejected the endpoint.
    pub ejected: bool,
    /// The load balancing weight.
    pub weight: u32,
    /// The priority level.
    pub priority: u32,
    /// Requests and TCP connections in flight.
    pub active: u32,
    /// Total requests and TCP connections.
    pub requests: u64,
    /// Requests and connections that failed, including 5xx responses.
    pub errors: u64,
    /// Failed connection attempts.
    pub connect_failures: u64,
}

pub(crate) struct Cluster {
    pub(crate) plan: Box<plan::Cluster>,
    pub(crate) stats: Arc<ClusterStats>,
    pub(super) members: Arc<Mutex<Members>>,
    pub(super) tls: Cached<rustls::ClientConfig>,
    /// A generation number that changes with the TLS settings. Pooled connections from another generation are not reused.
    epoch: u64,
    /// A serial number that increases with each update of the cluster's configuration.
    pub(super) serial: u64,
    /// Set once a DNS lookup has produced an endpoint, or all lookups have finished.
    pub(super) resolved: Option<Box<SetOnce<()>>>,
    warnings: Throttle,
    /// Throttles the log lines for TCP connections that got no endpoint.
    pub(crate) failures: Throttle,
}

#[derive(Default)]
pub(super) struct Members {
    pub(super) balancer: Balancer<Arc<Host>>,
    /// The serial number of the latest cluster configuration that uses these endpoints.
    owner: u64,
    /// The keys of the endpoints that are being probed.
    pub(super) probed: BTreeSet<u64>,
    /// The endpoint groups received from the agent.
    groups: Option<Vec<Group>>,
    /// The addresses of the endpoints' host names. The balancer keeps only one name for each address.
    names: dns::Known,
    /// The endpoints in use in an original-destination cluster, by the address that the client dialed.
    dialed: BTreeMap<SocketAddr, Arc<Host>>,
}

impl Cluster {
    pub(crate) fn new(common: &Arc<Common>, plan: Box<plan::Cluster>, previous: Option<&Self>) -> Arc<Self> {
        let kind = |plan: &plan::Cluster| std::mem::discriminant(&plan.discovery);
        // Keep a DNS cluster's resolved addresses if an update changes its discovery type to `Catalog`. The agent sends that type
        // temporarily while it loads the endpoints.
        let awaits_names = |old: &Self| old.resolved.is_some() && plan.discovery == Discovery::Catalog;
        let alike = previous.filter(|old| kind(&old.plan) == kind(&plan) || awaits_names(old));
        let is_resolved = alike.and_then(|old| old.resolved.as_ref()).is_some_and(|done| done.initialized());
        let serial = common.next_id();
        let cluster = Arc::new(Self {
            serial,
            stats: previous.map(|old| old.stats.clone()).unwrap_or_default(),
            members: alike.map(|old| old.members.clone()).unwrap_or_default(),
            tls: Cached::default(),
            warnings: Throttle::default(),
            failures: Throttle::default(),
            epoch: previous.filter(|old| old.plan.tls == plan.tls).map_or(serial, |old| old.epoch),
            resolved: matches!(plan.discovery, Discovery::Dns { .. })
                .then(|| SetOnce::new_with(is_resolved.then_some(())).into()),
            plan,
        });
        cluster.members.lock().owner = serial;
        cluster.members.lock().balancer.invalidate();
        match &cluster.plan.discovery {
            Discovery::Static(address) => {
                let placement = Placement { healthy: true, weight: 1, priority: 0, share: None };
                cluster
                    .members
                    .lock()
                    .balancer
                    .replace([(Host::new(address.clone(), None), placement)], common.now());
            }
            Discovery::Dns { groups, .. } => {
                // Reuse the known addresses, so that health changes apply without waiting for DNS.
                let known = cluster.members.lock().names.clone();
                cluster.replace_endpoints(groups, common.now(), |host| dns::addresses(host, &known));
                common.spawn("dns", dns::follow(common.clone(), Arc::downgrade(&cluster), known));
            }
            _ => {}
        }
        cluster
    }

    /// Whether a newer version of the cluster has taken over the shared endpoints. If so, this version must not overwrite them.
    pub(super) fn is_replaced(&self) -> bool {
        self.members.lock().owner != self.serial
    }

    /// Marks the cluster's first DNS lookup as complete, waking the connections that wait for it.
    pub(super) fn set_resolved(&self) {
        if let Some(resolved) = &self.resolved {
            let _again = resolved.set(());
        }
    }

    pub(crate) fn set_endpoints(&self, groups: Vec<Group>, now: Duration) {
        if self.plan.discovery == Discovery::Catalog {
            self.replace_endpoints(&groups, now, |host| vec![host.clone()]);
            self.members.lock().groups = Some(groups);
        }
    }

    /// Replaces the endpoints with those in `groups`. `addresses` returns the IP addresses of an endpoint's host.
    pub(super) fn replace_endpoints(
        &self,
        groups: &[Group],
        now: Duration,
        addresses: impl Fn(&Str) -> Vec<Str>,
    ) {
        let (mut hosts, mut names) = (Vec::new(), dns::Known::new());
        for Placed { host, address, port, placement } in place(&self.plan.discovery, groups, &addresses) {
            let hostname = (address != *host).then(|| host.clone());
            if let Some(name) = &hostname {
                names.entry(name.clone()).or_insert_with(|| addresses(name));
            }
            hosts.push((Host::new(Address::Tcp(address, port), hostname), placement));
        }
        let mut members = self.members.lock();
        members.names = names;
        members.balancer.replace(hosts, now);
    }

    pub(crate) fn endpoints(&self) -> Option<Endpoints> {
        Some(Endpoints { cluster: self.plan.name.clone(), groups: self.members.lock().groups.clone()? })
    }

    pub(crate) fn breakers(&self) -> Breakers {
        self.plan.breakers.unwrap_or_default()
    }

    /// Whether a client may select this cluster by SNI. The cluster must have its own endpoints and originate no TLS. Its name must also
    /// contain a dot, which excludes internal clusters such as the trace collector's.
    pub(crate) fn passes_through(&self) -> bool {
        self.plan.name.contains('.')
            && self.plan.tls.is_none()
            && matches!(self.plan.discovery, Discovery::Catalog | Discovery::Dns { .. })
    }

    /// The generations of the TLS settings and secrets that a new connection would use, for detecting stale pooled connections.
    pub(super) fn epoch(&self, common: &Common) -> (u64, u64) {
        (self.epoch, if self.plan.tls.is_some() { common.secrets.generation() } else { 0 })
    }

    pub(super) fn has_available(&self, now: Duration) -> bool {
        self.members.lock().balancer.has_available(now)
    }

    pub(super) fn choose(
        &self,
        criteria: Criteria<'_>,
        now: Duration,
        rng: &mut dyn Rng,
    ) -> Option<Arc<Host>> {
        self.members.lock().balancer.choose(&self.plan, criteria, now, rng).cloned()
    }

    pub(super) fn last_resort(&self, avoid: &[u64]) -> Option<Arc<Host>> {
        self.members.lock().balancer.last_resort(&self.plan, avoid).cloned()
    }

    /// Returns the endpoint for the original destination `at`, creating it on first use.
    pub(super) fn dialed(&self, at: SocketAddr) -> Arc<Host> {
        let new = || Host::new(Address::Tcp(at.ip().to_string().into(), at.port()), None);
        self.members.lock().dialed.entry(at).or_insert_with(new).clone()
    }

    /// Records the outcome of a request or connection to `host` for outlier detection.
    pub(super) fn observe(&self, common: &Common, host: &Host, observation: Observation, rng: &mut dyn Rng) {
        if !matches!(observation, Observation::Status(..500)) {
            host.errors.increment();
        }
        let Some(plan) = &self.plan.ejection else { return };
        if !host.streaks.lock().record(plan, observation, rng) {
            return;
        }
        match self.members.lock().balancer.eject(host.key, plan, observation, common.now()) {
            true => self.stats.ejections.increment(),
            false => self.stats.ejection_overflows.increment(),
        }
    }

    /// Reports a connect failure to outlier detection when no request is waiting for the connection any more. This is needed because
    /// clients often give up before the connect timeout.
    pub(super) fn observe_abandoned(&self, common: &Common, host: &Host, failure: &Failure) {
        if matches!(failure, Failure::Connect(_)) {
            self.observe(common, host, Observation::ConnectFailure, &mut common.rng());
        }
    }

    pub(super) fn log_connect_failure(&self, common: &Common, why: &dyn Display) {
        if self.warnings.admits(common.now()) {
            tracing::warn!(cluster = %self.plan.name, "cannot connect to an endpoint: {why}");
        }
    }

    /// Closes the pooled connections that are past their limits.
    pub(crate) fn sweep(&self, common: &Common) {
        let hosts: Vec<_> = {
            let mut members = self.members.lock();
            members.dialed.retain(|_, host| Arc::strong_count(host) > 1 || host.load.connections.get() > 0);
            let all =
                members.balancer.members().iter().map(|member| &member.host).chain(members.dialed.values());
            all.filter(|host| host.load.connections.get() > 0).cloned().collect()
        };
        hosts.iter().for_each(|host| host.pool.lock().sweep(self, common));
    }

    pub(crate) fn hosts(&self, now: Duration) -> Vec<HostStatus> {
        let status = |member @ Member { host, placement, .. }: &Member<Arc<Host>>| HostStatus {
            cluster: self.plan.name.clone(),
            address: host.name.to_string(),
            hostname: host.hostname.clone(),
            healthy: placement.healthy,
            ejected: member.is_ejected(now),
            weight: placement.weight,
            priority: placement.priority,
            active: host.load.active.get().try_into().unwrap_or(u32::MAX),
            requests: host.load.total.get(),
            errors: host.errors.get(),
            connect_failures: host.connect_failures.get(),
        };
        self.members.lock().balancer.members().iter().map(status).collect()
    }

    pub(crate) fn visit_stats(&self, now: Duration, each: &mut Visitor<'_>) {
        let scope = Scope::Cluster(&self.plan.name);
        self.stats.visit(scope, each);
        let count = |holds: &dyn Fn(&Member<Arc<Host>>) -> bool| {
            Value::Gauge(
                self.members.lock().balancer.members().iter().filter(|member| holds(member)).count() as u64
            )
        };
        each(scope, "membership_total", count(&|_| true));
        each(
            scope,
            "membership_healthy",
            count(&|member| member.placement.healthy && !member.is_ejected(now)),
        );
        each(scope, "outlier_detection.ejections_active", count(&|member| member.is_ejected(now)));
    }
}
