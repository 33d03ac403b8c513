//! Metrics that are polled periodically.

use crate::{base::Base, below_minimum::Reported, metering::PoolMeter, server::Server};
use catalog::Usage;
use membership::GossipPools;
use parking_lot::Mutex;
use platform::signal::{Signal, Signals};
use raft::{DiskProblem, RaftStatus, Role, ServerId};
use rpc::{Datacenters, Service, report::UpgradeStatus};
use std::{
    collections::HashMap,
    io::Write as _,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use telemetry::{Counter, Gauge, Metrics, Sample, metrics::HostMetrics};
use tokio::time::{Instant, MissedTickBehavior};
use types::member::{Member, MemberStatus};

/// Minimum interval between catalog usage counts.
const USAGE_INTERVAL: Duration = Duration::from_secs(5);
const PERIOD: Duration = Duration::from_secs(1);
/// Sampling interval of host metrics.
const HOST_PERIOD: Duration = Duration::from_secs(10);

/// Cached gauge handles and the components that they sample.
pub(crate) struct Gauges {
    base: Arc<Base>,
    gossip: GossipPools,
    service: Arc<Service>,
    streams: rpc::Streams,
    /// The number of streams, and their bytes.
    followed: [Gauge; 2],
    members: Gauge,
    costly: Gauge,
    held: Gauge,
    /// Counter of refused requests, and the total at the previous sample.
    shed: (Counter, AtomicU64),
    server: Option<ServerGauges>,
}

struct ServerGauges {
    parts: Server,
    datacenters: Arc<Datacenters>,
    metrics: Metrics,
    datacenter: String,
    /// Each gauge pair reports one value under both its current and its legacy metric name.
    servers: [Gauge; 2],
    clients: [Gauge; 2],
    applied: Gauge,
    commit: Gauge,
    last: Gauge,
    voters: Gauge,
    leads: Gauge,
    disk_problems: [(DiskProblem, Gauge); 5],
    disk_sync: Gauge,
    retained: Gauge,
    blocking: Gauge,
    healthy: Gauge,
    tolerance: Gauge,
    upgrading: Gauge,
    ttl_sessions: Gauge,
    /// Cross-datacenter request counter, and the total at the previous sample.
    cross_dc: (Counter, AtomicU64),
    /// Counter of cluster ID mismatches, and the total at the previous sample.
    refused: (Counter, AtomicU64),
    contact: Sample,
    usage: Mutex<(Usage, Option<Instant>)>,
    below_minimum: Mutex<Reported>,
    /// Each follower's match index at the previous sample, and its counter of replicated entries.
    followers: Mutex<HashMap<ServerId, (u64, Counter)>>,
}

fn bool_value(value: bool) -> f64 {
    f64::from(u8::from(value))
}

impl Gauges {
    pub(crate) fn new(
        base: &Arc<Base>,
        gossip: &GossipPools,
        server: Option<&Server>,
        datacenters: &Arc<Datacenters>,
        requests: &crate::requests::Requests,
    ) -> Self {
        let (metrics, datacenter) = (&base.metrics, &*base.config.load().node.datacenter.clone());
        metrics.gauge("version", &[("version", types::API_LEVEL), ("pre_release", "")]).set(1.0);
        let gauge = |name: &str| metrics.gauge(name, &[]);
        let labels = [("datacenter", datacenter)];
        let server = server.map(|server| ServerGauges {
            parts: server.clone(),
            datacenters: datacenters.clone(),
            metrics: metrics.clone(),
            datacenter: datacenter.to_owned(),
            servers: ["members.servers", "consul.members.servers"].map(|name| metrics.gauge(name, &labels)),
            clients: ["members.clients", "consul.members.clients"].map(|name| metrics.gauge(name, &labels)),
            applied: gauge("raft.applied_index"),
            commit: gauge("raft.commit_index"),
            last: gauge("raft.last_index"),
            voters: gauge("raft.peers"),
            disk_problems: DiskProblem::ALL
                .map(|p| (p, metrics.gauge("raft.disk.problem", &[("problem", p.as_str())]))),
            disk_sync: gauge("raft.disk.sync_time"),
            retained: gauge("raft.log.retained"),
            leads: gauge("server.isLeader"),
            blocking: gauge("rpc.queries_blocking"),
            healthy: gauge("autopilot.healthy"),
            tolerance: gauge("autopilot.failure_tolerance"),
            upgrading: gauge("autopilot.upgrading"),
            ttl_sessions: gauge("session_ttl.active"),
            cross_dc: (metrics.counter("rpc.cross-dc", &[]), AtomicU64::new(0)),
            refused: (metrics.counter("raft.cluster.refused", &[]), AtomicU64::new(0)),
            contact: metrics.sample("raft.leader.lastContact", &[]),
            usage: Mutex::default(),
            below_minimum: Mutex::default(),
            followers: Mutex::default(),
        });
        Self {
            members: gauge("serf.member.count"),
            costly: gauge("overload.costly"),
            held: gauge("overload.held"),
            shed: (metrics.counter("overload.refused", &[]), AtomicU64::new(0)),
            server,
            base: base.clone(),
            gossip: gossip.clone(),
            service: requests.service.clone(),
            streams: requests.streams.clone(),
            followed: ["client.streams", "client.streams.held"].map(gauge),
        }
    }

    /// Updates the gauges that can be read without waiting.
    pub(crate) fn sample(&self) {
        let members = self.gossip.members.all();
        self.members.set(members.len() as f64);
        let followed = self.streams.levels();
        self.followed[0].set(followed.streams as f64);
        self.followed[1].set(followed.bytes as f64);
        let load = self.service.governor().levels();
        self.costly.set(load.costly as f64);
        self.held.set(load.held_bytes as f64);
        let refused = load.refused.saturating_sub(self.shed.1.fetch_max(load.refused, Ordering::Relaxed));
        if refused > 0 {
            self.shed.0.add(refused as f64);
        }
        let Some(gauges) = &self.server else { return };
        let server = &gauges.parts;
        let alive = |server: bool| {
            let of_kind = |member: &&Member| member.server().is_some() == server;
            members.iter().filter(|m| m.status == MemberStatus::Alive).filter(of_kind).count() as f64
        };
        gauges.servers.iter().for_each(|gauge| gauge.set(alive(true)));
        gauges.clients.iter().for_each(|gauge| gauge.set(alive(false)));
        let status = server.consensus.raft().status_now();
        gauges.applied.set(status.applied as f64);
        gauges.commit.set(status.commit as f64);
        gauges.last.set(status.last_log as f64);
        gauges.voters.set(status.membership.voters().count() as f64);
        gauges.retained.set(server.consensus.raft().retained_bytes() as f64);
        gauges.leads.set(bool_value(status.is_leader()));
        let disk = *server.consensus.raft().disk().borrow();
        gauges
            .disk_problems
            .iter()
            .for_each(|(problem, gauge)| gauge.set(bool_value(disk.problem == Some(*problem))));
        gauges.disk_sync.set(disk.sync.as_secs_f64() * 1000.0);
        if let Some(space) = disk.space {
            gauges.metrics.gauge("raft.disk.free", &[]).set(space.free as f64);
            gauges.metrics.gauge("raft.disk.reserved", &[]).set(disk.reserved as f64);
        }
        gauges.blocking.set(server.hub.watchers() as f64);
        let requests = gauges.datacenters.asked();
        let before = gauges.cross_dc.1.swap(requests, Ordering::Relaxed);
        (before..requests).for_each(|_| gauges.cross_dc.0.incr());
        let refused = server.consensus.raft().cluster_refusals();
        (gauges.refused.1.fetch_max(refused, Ordering::Relaxed)..refused)
            .for_each(|_| gauges.refused.0.incr());
        gauges.replication();
        gauges.count(status.is_leader());
    }

    /// Updates the leader's replication and autopilot metrics. Called every second.
    async fn sample_leader(&self) {
        let Some(gauges) = &self.server else { return };
        let status = gauges.parts.consensus.raft().status_now();
        if !status.is_leader() {
            gauges.followers.lock().clear();
            gauges.healthy.set(f64::NAN);
            gauges.tolerance.set(f64::NAN);
            gauges.upgrading.set(f64::NAN);
            return;
        }
        gauges.sample_followers(&status);
        // No RPC is sent for the autopilot report, because this server is the leader.
        if let Ok(report) = self.service.autopilot(None, self.service.server_token()).await {
            gauges.healthy.set(bool_value(report.healthy));
            gauges.tolerance.set(report.failure_tolerance as f64);
            let status = report.upgrade.map(|upgrade| upgrade.status);
            gauges.upgrading.set(bool_value(!matches!(
                status,
                None | Some(UpgradeStatus::Idle | UpgradeStatus::Disabled)
            )));
        }
    }
}

impl ServerGauges {
    fn replication(&self) {
        self.metrics
            .gauge("leader.replication.held", &[])
            .set(bool_value(self.parts.replication.hold().is_some()));
        for (kind, replication) in self.parts.replication.all() {
            let own = [kind.as_str()];
            // Praetor replicates ACL policies, roles and tokens together. Report that status under each of Consul's three metric names.
            let names = if own == ["acl"] { &["acl-policies", "acl-roles", "acl-tokens"][..] } else { &own };
            for name in names {
                let gauge =
                    |what: &str| self.metrics.gauge(&format!("leader.replication.{name}.{what}"), &[]);
                gauge("status").set(bool_value(replication.is_healthy()));
                gauge("index").set(replication.index as f64);
                // Seconds since the last successful response from the primary datacenter.
                if let Some(at) = replication.succeeded {
                    gauge("lag").set(at.elapsed().as_secs_f64());
                }
            }
        }
    }

    /// Records each follower's last contact time and the number of entries replicated to it.
    fn sample_followers(&self, status: &RaftStatus) {
        let mut followers = self.followers.lock();
        followers.retain(|id, _| status.progress.iter().any(|p| p.id == *id));
        for p in status.progress.iter() {
            if let Some(at) = p.last_contact {
                self.contact.record_duration(at.elapsed());
            }
            let (before, replicated) = followers.entry(p.id).or_insert_with(|| {
                let id = p.id.to_string();
                let labels = [("peer_id", id.as_str())];
                (p.matched, self.metrics.counter("raft.replication.appendEntries.logs", &labels))
            });
            if p.matched > *before {
                replicated.add((p.matched - *before) as f64);
                *before = p.matched;
            }
        }
    }

    /// Updates the state usage gauges.
    fn count(&self, leads: bool) {
        let mut usage = self.usage.lock();
        if usage.1.is_none_or(|at| at.elapsed() >= USAGE_INTERVAL) {
            let new = self.parts.hub.load().usage(&usage.0);
            let known = &usage.0.restricted_entries;
            for (kind, tenancy, name) in new.restricted_entries.iter().filter(|e| !known.contains(e)) {
                tracing::warn!(%kind, ?tenancy, %name, "a config entry was replicated in a restricted form, because this datacenter ran an older release; it applies until replication replaces it");
            }
            let labels = [("datacenter", self.datacenter.as_str())];
            self.metrics
                .gauge("state.config_entries_restricted", &labels)
                .set(new.restricted_entries.len() as f64);
            *usage = (new, Some(Instant::now()));
            self.report_usage(&usage.0);
            self.below_minimum.lock().update(self.parts.hub.load().below_minimum(None), leads, &self.metrics);
        }
        self.ttl_sessions.set(if leads { usage.0.ttl_sessions as f64 } else { 0.0 });
    }

    fn report_usage(&self, usage: &Usage) {
        let labels = [("datacenter", self.datacenter.as_str())];
        for (names, value) in [
            (["state.nodes", "consul.state.nodes"], usage.nodes),
            (["state.services", "consul.state.services"], usage.services),
            (["state.service_instances", "consul.state.service_instances"], usage.instances),
            (["state.kv_entries", "consul.state.kv_entries"], usage.keys),
        ] {
            names.iter().for_each(|name| self.metrics.gauge(name, &labels).set(value as f64));
        }
        self.metrics.gauge("state.kv_history_bytes", &labels).set(usage.history_bytes as f64);
        for (names, kinds) in [
            (["state.connect_instances", "consul.state.connect_instances"], &usage.connect),
            (["state.config_entries", "consul.state.config_entries"], &usage.entries),
        ] {
            for (kind, n) in kinds {
                let labels = [labels[0], ("kind", *kind)];
                names.iter().for_each(|name| self.metrics.gauge(name, &labels).set(*n as f64));
            }
        }
    }
}

/// Samples gauges and gossip pools every second, and counts Raft role changes, until shutdown.
pub(crate) fn start(gauges: &Arc<Gauges>) {
    let Base { metrics, tasks, config, .. } = &*gauges.base;
    if let Some(server) = &gauges.server {
        let (mut status, metrics) = (server.parts.consensus.raft().status(), metrics.clone());
        let shutdown = tasks.shutdown().clone();
        tasks.spawn("metrics of roles", async move {
            let mut last = None;
            loop {
                let role = status.borrow_and_update().role;
                if last.replace(role) != Some(role)
                    && let Some(name) = role_counter(role)
                {
                    metrics.counter(name, &[]).incr();
                }
                let Some(Ok(())) = shutdown.race(status.changed()).await else { return };
            }
        });
    }
    let config = config.load();
    if config.telemetry.enable_host_metrics {
        let disk = config.data_dir.as_deref().map_or_else(|| PathBuf::from("/"), PathBuf::from);
        let mut host = HostMetrics::new(metrics, disk);
        tasks.spawn_cancellable("metrics of the host", async move {
            loop {
                host.refresh();
                tokio::time::sleep(HOST_PERIOD).await;
            }
        });
    }
    let lan = PoolMeter::new(metrics, "lan");
    let wan = gauges.gossip.wan.as_ref().map(|_| PoolMeter::new(metrics, "wan"));
    let gauges = gauges.clone();
    let shutdown = tasks.shutdown().clone();
    tasks.spawn("metrics of parts", async move {
        let mut ticks = tokio::time::interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while shutdown.race(ticks.tick()).await.is_some() {
            lan.read(&gauges.gossip.members.pool(), &gauges.gossip.members.partition_pools());
            if let Some((meter, pool)) = wan.as_ref().zip(gauges.gossip.wan.as_ref()) {
                meter.read(pool, &[]);
            }
            gauges.sample();
            gauges.sample_leader().await;
        }
    });
}

/// Dumps the metrics to stderr on each SIGUSR1, until shutdown.
pub(crate) fn dump_on_signal(gauges: &Arc<Gauges>) -> std::io::Result<()> {
    let mut signals = Signals::new(&[Signal::User1])?;
    let (gauges, shutdown) = (gauges.clone(), gauges.base.tasks.shutdown().clone());
    let tasks = gauges.base.tasks.clone();
    tasks.spawn("metrics on demand", async move {
        while shutdown.race(signals.next()).await.is_some() {
            gauges.sample();
            // If stderr is closed, there is nowhere to report the error.
            let _ = std::io::stderr().write_all(gauges.base.metrics.dump().as_bytes());
        }
    });
    Ok(())
}

fn role_counter(role: Role) -> Option<&'static str> {
    match role {
        Role::Leader => Some("raft.state.leader"),
        Role::Candidate => Some("raft.state.candidate"),
        Role::Follower => Some("raft.state.follower"),
        Role::Learner | Role::Stopped => None,
    }
}
