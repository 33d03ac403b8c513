//! The metrics that an agent may emit. This table is the source of Prometheus help texts and of `docs/reference/metrics.md`.

/// The type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A value that goes up and down.
    Gauge,
    /// A cumulative count.
    Counter,
    /// A distribution. Durations are in milliseconds.
    Sample,
}

/// Which agents emit a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum On {
    /// Servers and client agents.
    Every,
    /// Servers only.
    Servers,
    /// Client agents only.
    Clients,
}

/// The description of one metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Described {
    /// Name without prefix and host name.
    pub name: &'static str,
    /// Metric type.
    pub kind: Kind,
    /// Unit of measurement.
    pub unit: &'static str,
    /// Label names.
    pub labels: &'static [&'static str],
    /// Which agents emit it.
    pub on: On,
    /// One-line description.
    pub meaning: &'static str,
}

impl Described {
    /// Whether this entry describes the metric `name` of this kind, and allows the given labels.
    pub(super) fn is(&self, name: &str, kind: Kind, labels: &[(&str, &str)]) -> bool {
        self.name == name && self.kind == kind && labels.iter().all(|(label, _)| self.labels.contains(label))
    }
}

type Labels = &'static [&'static str];

const fn gauge(
    name: &'static str,
    unit: &'static str,
    labels: Labels,
    on: On,
    meaning: &'static str,
) -> Described {
    Described { name, kind: Kind::Gauge, unit, labels, on, meaning }
}
const fn counter(
    name: &'static str,
    unit: &'static str,
    labels: Labels,
    on: On,
    meaning: &'static str,
) -> Described {
    Described { name, kind: Kind::Counter, unit, labels, on, meaning }
}
const fn sample(
    name: &'static str,
    unit: &'static str,
    labels: Labels,
    on: On,
    meaning: &'static str,
) -> Described {
    Described { name, kind: Kind::Sample, unit, labels, on, meaning }
}
const fn timer(name: &'static str, labels: Labels, on: On, meaning: &'static str) -> Described {
    sample(name, "ms", labels, on, meaning)
}

use On::{Clients, Every, Servers};

const NONE: Labels = &[];
const DC: Labels = &["datacenter"];
const DC_KIND: Labels = &["datacenter", "kind"];
const NETWORK: Labels = &["network"];
const PEER: Labels = &["peer_name", "peer_id", "partition"];

/// All metrics, sorted by name.
#[rustfmt::skip]
pub const TABLE: &[Described] = &[
    timer("acl.ResolveToken", NONE, Servers, "Time to resolve a token's permissions on a cache miss."),
    timer("acl.authmethod.delete", NONE, Servers, "Time for the leader to commit the deletion of an auth method."),
    timer("acl.authmethod.upsert", NONE, Servers, "Time for the leader to commit the creation or update of an auth method."),
    timer("acl.bindingrule.delete", NONE, Servers, "Time for the leader to commit the deletion of a binding rule."),
    timer("acl.bindingrule.upsert", NONE, Servers, "Time for the leader to commit the creation or update of a binding rule."),
    counter("acl.blocked.check.deregistration", "requests", NONE, Every, "Check deregistrations by this agent that ACLs denied."),
    counter("acl.blocked.check.registration", "requests", NONE, Every, "Check registrations by this agent that ACLs denied."),
    counter("acl.blocked.node.registration", "requests", NONE, Every, "Updates of this agent's node in the catalog that ACLs denied."),
    counter("acl.blocked.service.deregistration", "requests", NONE, Every, "Service deregistrations by this agent that ACLs denied."),
    counter("acl.blocked.service.registration", "requests", NONE, Every, "Service registrations by this agent that ACLs denied."),
    timer("acl.login", NONE, Servers, "Time for the leader to commit the token created by a login."),
    timer("acl.logout", NONE, Servers, "Time for the leader to commit the deletion of a token on logout."),
    timer("acl.policy.delete", NONE, Servers, "Time for the leader to commit the deletion of an ACL policy."),
    timer("acl.policy.upsert", NONE, Servers, "Time for the leader to commit the creation or update of an ACL policy."),
    timer("acl.role.delete", NONE, Servers, "Time for the leader to commit the deletion of an ACL role."),
    timer("acl.role.upsert", NONE, Servers, "Time for the leader to commit the creation or update of an ACL role."),
    counter("acl.token.cache_hit", "requests", NONE, Servers, "Requests whose token permissions were cached."),
    counter("acl.token.cache_miss", "requests", NONE, Servers, "Requests whose token permissions had to be resolved."),
    timer("acl.token.delete", NONE, Servers, "Time for the leader to commit the deletion of an ACL token."),
    timer("acl.token.upsert", NONE, Servers, "Time for the leader to commit the creation, cloning or update of an ACL token."),
    gauge("agent.tls.cert.expiry", "seconds", NONE, Every, "Time until the earliest expiry among the agent's TLS certificates and the CAs above those in its files."),
    counter("api.client_limit.exceeded", "refusals", NONE, Every, "Connections and HTTP/2 streams refused by limits.http_max_conns_per_client."),
    timer("api.http", &["method", "path"], Every, "HTTP API request latency by method and endpoint, including the wait time of blocking queries."),
    counter("api.http2.requests", "requests", NONE, Every, "HTTP API requests that arrived over HTTP/2."),
    counter("auto_join.failures", "lookups", NONE, Every, "Cloud queries and commands of a join list that failed or timed out."),
    counter("auto_join.lookups", "lookups", NONE, Every, "Cloud queries and commands of a join list that were started."),
    gauge("autopilot.failure_tolerance", "servers", NONE, Servers, "Voting servers that can fail without loss of quorum; NaN except on the leader."),
    gauge("autopilot.healthy", "0 or 1", NONE, Servers, "1 if all servers are healthy; NaN except on the leader."),
    gauge("autopilot.upgrading", "0 or 1", NONE, Servers, "1 while an automated upgrade waits or runs; NaN except on the leader."),
    timer("catalog.deregister", NONE, Servers, "Time for the leader to commit a node, service or check deregistration."),
    timer("catalog.register", NONE, Servers, "Time for the leader to commit the registration of a node with its services and checks."),
    counter("client.rpc", "requests", NONE, Clients, "RPC requests sent by this client agent to servers."),
    counter("client.rpc.exceeded", "requests", NONE, Clients, "RPC requests that this client agent rejected because of limits.rpc_rate."),
    counter("client.rpc.failed", "requests", NONE, Clients, "RPC requests from this client agent that got no response from any server."),
    gauge("client.streams", "streams", NONE, Every, "Services and key prefixes that this agent follows, once for each token."),
    gauge("client.streams.held", "bytes", NONE, Every, "Estimated memory of the services and key prefixes that this agent follows."),
    timer("config_entry.apply", NONE, Servers, "Time for the leader to commit a configuration entry change."),
    gauge("consul.members.clients", "agents", DC, Servers, "Legacy name of members.clients."),
    gauge("consul.members.servers", "agents", DC, Servers, "Legacy name of members.servers."),
    gauge("consul.state.config_entries", "entries", DC_KIND, Servers, "Legacy name of state.config_entries."),
    gauge("consul.state.connect_instances", "instances", DC_KIND, Servers, "Legacy name of state.connect_instances."),
    gauge("consul.state.kv_entries", "keys", DC, Servers, "Legacy name of state.kv_entries."),
    gauge("consul.state.nodes", "nodes", DC, Servers, "Legacy name of state.nodes."),
    gauge("consul.state.service_instances", "instances", DC, Servers, "Legacy name of state.service_instances."),
    gauge("consul.state.services", "services", DC, Servers, "Legacy name of state.services."),
    timer("dns.domain_query", &["node"], Every, "DNS query latency, averaged over queries that arrive in one batch."),
    counter("dns.merged", "queries", NONE, Every, "DNS queries that got the result of an identical lookup in flight."),
    timer("dns.ptr_query", &["node"], Every, "Reverse (PTR) DNS query latency, averaged over queries that arrive in one batch."),
    counter("dns.recursor.failures", "queries", NONE, Every, "Queries to a recursor that timed out, failed or got an error code."),
    counter("dns.refused", "queries", &["class"], Every, "DNS lookups refused because too many were waiting in their class: local, remote or recursors."),
    gauge("doctor.findings", "findings", &["kind", "severity"], Every, "Current findings of `praetor doctor`: on the leader those of its datacenter, and elsewhere those of the agent itself."),
    gauge("external_checks.assigned", "checks", NONE, Every, "Checks of external nodes that this agent runs."),
    counter("external_checks.probes", "probes", NONE, Every, "Probes of external nodes that this agent has completed."),
    counter("external_checks.skipped", "probes", NONE, Every, "Probes that failed because the target is outside the allowed networks, or the agent is overloaded."),
    timer("federation_state.apply", NONE, Servers, "Time for the leader to commit a federation state change (a datacenter's mesh gateways)."),
    timer("fsm.autopilot", NONE, Servers, "Time for this server to apply an autopilot configuration change."),
    timer("fsm.ca", NONE, Servers, "Time for this server to apply a mesh CA root or configuration change."),
    timer("fsm.coordinate.batch-update", NONE, Servers, "Time for this server to apply a batch of network coordinates."),
    timer("fsm.deregister", NONE, Servers, "Time for this server to apply a node, service or check deregistration."),
    timer("fsm.kvs", &["op"], Servers, "Time for this server to apply a KV write, by operation."),
    timer("fsm.prepared-query", &["op"], Servers, "Time for this server to apply a prepared query change, by operation."),
    timer("fsm.register", NONE, Servers, "Time for this server to apply a catalog registration."),
    timer("fsm.session", &["op"], Servers, "Time for this server to apply the creation or destruction of a session, by operation."),
    timer("fsm.tombstone", &["op"], Servers, "Time for this server to apply the removal of old tombstones."),
    timer("fsm.txn", NONE, Servers, "Time for this server to apply a transaction."),
    gauge("host.cpu.idle", "percent", &["cpu"], Every, "CPU idle time. All host metrics require enable_host_metrics."),
    gauge("host.cpu.iowait", "percent", &["cpu"], Every, "CPU time spent waiting for disk I/O."),
    gauge("host.cpu.system", "percent", &["cpu"], Every, "CPU time spent in the kernel."),
    gauge("host.cpu.total", "percent", &["cpu"], Every, "CPU utilization (all non-idle time)."),
    gauge("host.cpu.user", "percent", &["cpu"], Every, "CPU time spent in user space."),
    gauge("host.disk.available", "bytes", &["path"], Every, "Space available to unprivileged users on the data directory's filesystem."),
    gauge("host.disk.inodes_percent", "percent", &["path"], Every, "Inode usage of the data directory's filesystem."),
    gauge("host.disk.size", "bytes", &["path"], Every, "Size of the data directory's filesystem."),
    gauge("host.disk.used", "bytes", &["path"], Every, "Space used on the data directory's filesystem."),
    gauge("host.disk.used_percent", "percent", &["path"], Every, "Space used on the data directory's filesystem, relative to its usable size."),
    gauge("host.memory.available", "bytes", NONE, Every, "Host memory available to processes."),
    gauge("host.memory.total", "bytes", NONE, Every, "Total host memory."),
    gauge("host.memory.used", "bytes", NONE, Every, "Host memory in use (total minus available)."),
    gauge("host.memory.used_percent", "percent", NONE, Every, "Host memory in use, relative to the total."),
    gauge("host.uptime", "seconds", NONE, Every, "Time since the host booted."),
    timer("kvs.apply", NONE, Servers, "Time for the leader to commit a KV write."),
    counter("leader.gossip_isolated", "times", NONE, Servers, "Times that this server, as the leader, was cut off from gossip and marked nobody as failed."),
    timer("leader.reapTombstones", NONE, Servers, "Time for the leader to commit the removal of old tombstones."),
    gauge("leader.replication.acl-policies.index", "index", NONE, Servers, "Index in the primary datacenter up to which ACL policies are replicated."),
    gauge("leader.replication.acl-policies.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for ACL policies, with or without changes."),
    gauge("leader.replication.acl-policies.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate ACLs succeeded."),
    gauge("leader.replication.acl-roles.index", "index", NONE, Servers, "Index in the primary datacenter up to which ACL roles are replicated."),
    gauge("leader.replication.acl-roles.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for ACL roles, with or without changes."),
    gauge("leader.replication.acl-roles.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate ACLs succeeded."),
    gauge("leader.replication.acl-tokens.index", "index", NONE, Servers, "Index in the primary datacenter up to which ACL tokens are replicated."),
    gauge("leader.replication.acl-tokens.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for ACL tokens, with or without changes."),
    gauge("leader.replication.acl-tokens.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate ACLs succeeded."),
    gauge("leader.replication.config-entries.index", "index", NONE, Servers, "Index in the primary datacenter up to which configuration entries are replicated."),
    gauge("leader.replication.config-entries.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for configuration entries, with or without changes."),
    gauge("leader.replication.config-entries.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate configuration entries succeeded."),
    gauge("leader.replication.federation-state.index", "index", NONE, Servers, "Index in the primary datacenter up to which federation states (mesh gateways) are replicated."),
    gauge("leader.replication.federation-state.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for federation states (mesh gateways), with or without changes."),
    gauge("leader.replication.federation-state.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate federation states (mesh gateways) succeeded."),
    gauge("leader.replication.held", "0 or 1", NONE, Servers, "1 while replication holds its deletions, because the primary datacenter is another cluster than before."),
    gauge("leader.replication.kv.index", "index", NONE, Servers, "Index in the primary datacenter up to which all chosen KV prefixes are replicated."),
    gauge("leader.replication.kv.lag", "seconds", NONE, Servers, "Time since the least current KV prefix was confirmed to equal the primary's. Up to 12 while nothing changes."),
    gauge("leader.replication.kv.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate each KV prefix succeeded."),
    gauge("leader.replication.namespaces.index", "index", NONE, Servers, "Index in the primary datacenter up to which partitions and namespaces are replicated."),
    gauge("leader.replication.namespaces.lag", "seconds", NONE, Servers, "Time since the primary datacenter last responded to a replication query for partitions and namespaces, with or without changes."),
    gauge("leader.replication.namespaces.status", "0 or 1", NONE, Servers, "1 if the last attempt to replicate partitions and namespaces succeeded."),
    gauge("leaf-certs.cert_expiry", "seconds", &["datacenter", "partition", "namespace", "service", "kind"], Every, "Time until a service's leaf certificate in this agent's cache expires. The kind is mesh-gateway or empty."),
    gauge("leaf-certs.cert_renewal_failure", "0 or 1", &["datacenter", "partition", "namespace", "service", "kind", "reason"], Every, "1 while the last background renewal of a service's leaf certificate has failed, and 0 afterwards. The reason is rate_limited or error."),
    gauge("leaf-certs.consecutive_rate_limit_errors", "renewals", &["datacenter", "partition", "namespace", "service", "kind"], Every, "Background renewals of a service's leaf certificate that the CA's rate limit has refused in a row."),
    counter("leaf-certs.renewal_failed", "renewals", NONE, Every, "Background renewals of leaf certificates that failed, except for the CA's rate limit."),
    counter("leaf-certs.renewal_failed_rate_limited", "renewals", NONE, Every, "Background renewals of leaf certificates that the CA's rate limit refused."),
    counter("leaf-certs.renewal_success", "renewals", NONE, Every, "Leaf certificates renewed in the background."),
    counter("memberlist.cluster.refused", "refusals", NETWORK, Every, "Joins, synchronizations and members refused because they belong to another cluster."),
    gauge("memberlist.health.score", "0 to 8", NETWORK, Every, "Gossip health of this agent. 0 is healthy; a higher score means it is falling behind and lengthens its timeouts."),
    counter("memberlist.msg.dead", "members", NETWORK, Every, "Members that this agent marked as failed."),
    counter("memberlist.msg.suspect", "suspicions", NETWORK, Every, "Suspicions of member failure that this agent raised or confirmed."),
    counter("memberlist.probe.tcp_only", "probes", NETWORK, Every, "Probes that were answered over TCP but not over UDP."),
    counter("memberlist.tcp.connect", "exchanges", NETWORK, Every, "Full membership synchronizations (push/pull)."),
    counter("memberlist.udp.received", "bytes", NETWORK, Every, "Bytes received in gossip packets."),
    counter("memberlist.udp.replayed", "packets", NETWORK, Every, "Gossip packets dropped as replays."),
    counter("memberlist.udp.sent", "bytes", NETWORK, Every, "Bytes sent in gossip packets."),
    gauge("members.clients", "agents", DC, Servers, "Live client agents."),
    gauge("members.servers", "agents", DC, Servers, "Live servers."),
    gauge("mesh.active-root-ca.expiry", "seconds", NONE, Servers, "Time until the mesh's root CA certificate expires; reported by the leader."),
    gauge("mesh.active-signing-ca.expiry", "seconds", NONE, Servers, "Time until the mesh's signing CA certificate expires; reported by the leader."),
    counter("metrics.series_refused", "series", NONE, Every, "Series dropped because the cardinality limit was reached."),
    gauge("overload.costly", "requests", NONE, Every, "Costly requests that are running or waiting for their turn."),
    gauge("overload.held", "bytes", NONE, Every, "Memory of large requests and responses in flight."),
    counter("overload.refused", "requests", NONE, Every, "Requests that were shed, or refused by any limit."),
    counter("peering.calls_refused", "calls", NONE, Servers, "Peering calls that this server refused before authentication."),
    gauge("peering.exported_services", "services", PEER, Servers, "Services exported to a peer; reported by the leader."),
    gauge("peering.healthy", "0 or 1", PEER, Servers, "1 if the stream to a peer is open and no resource is refused; reported by the leader, except while a peering is pending."),
    gauge("peering.heartbeat_age", "seconds", PEER, Servers, "Time since a peer's last heartbeat; reported by the leader."),
    counter("peering.import_writes", "writes", PEER, Servers, "Raft writes made for what a peer sent."),
    gauge("peering.imported_instances", "instances", PEER, Servers, "Service instances imported from a peer; reported by the leader."),
    gauge("peering.imported_services", "services", PEER, Servers, "Services that a peer exports to this cluster; reported by the leader."),
    counter("peering.resources_refused", "resources", PEER, Servers, "Resources from a peer that were refused, wholly or in part."),
    timer("prepared-query.apply", NONE, Servers, "Time for the leader to commit a prepared query change."),
    gauge("raft.applied_index", "index", NONE, Servers, "Index of the last Raft log entry applied by this server."),
    counter("raft.apply", "commands", NONE, Servers, "Writes committed by this server as leader."),
    counter("raft.cluster.refused", "refusals", NONE, Servers, "Raft requests and new servers refused, by this server or its peer, because they belong to another cluster."),
    gauge("raft.commitNumLogs", "entries", NONE, Servers, "Raft log entries in the last batch applied by this server."),
    timer("raft.commitTime", NONE, Servers, "Time from proposing a write to applying it on the leader."),
    gauge("raft.commit_index", "index", NONE, Servers, "Highest Raft log index that this server knows is committed."),
    gauge("raft.disk.free", "bytes", NONE, Servers, "Free space on the disk of the Raft log. Absent if the file system reports no size."),
    gauge("raft.disk.problem", "0 or 1", &["problem"], Servers, "1 for the worst problem of that disk: `slow`, `nearly-full`, `full`, `unwritable` or `hung`."),
    gauge("raft.disk.reserved", "bytes", NONE, Servers, "The free space below which that disk counts as full."),
    gauge("raft.disk.sync_time", "ms", NONE, Servers, "Smoothed time to write and sync the Raft log, or the age of the current write if that is longer."),
    timer("raft.fsm.apply", NONE, Servers, "Time for this server to apply a Raft command of any type."),
    gauge("raft.last_index", "index", NONE, Servers, "Index of the last entry in this server's Raft log."),
    timer("raft.leader.lastContact", NONE, Servers, "Time since a follower last responded to this leader, sampled every second."),
    gauge("raft.log.retained", "bytes", NONE, Servers, "Bytes of the Raft log that this leader keeps only for followers that are catching up."),
    gauge("raft.peers", "servers", NONE, Servers, "Voting servers."),
    counter("raft.replication.appendEntries.logs", "entries", &["peer_id"], Servers, "Log entries replicated from this leader to a follower."),
    timer("raft.replication.appendEntries.rpc", &["peer_id"], Servers, "Round-trip time to replicate log entries from this leader to a follower."),
    timer("raft.replication.heartbeat", &["peer_id"], Servers, "Round-trip time of a heartbeat from this leader to a follower."),
    counter("raft.state.candidate", "elections", NONE, Servers, "Elections started by this server."),
    counter("raft.state.follower", "changes", NONE, Servers, "Transitions of this server to follower."),
    counter("raft.state.leader", "changes", NONE, Servers, "Transitions of this server to leader."),
    counter("raft.verify_leader", "confirmations", NONE, Servers, "Reads for which this server verified leadership with a quorum."),
    counter("rpc.accept_conn", "connections", NONE, Servers, "Connections accepted on the server RPC port."),
    timer("rpc.consistentRead", NONE, Servers, "Time to confirm that a read is linearizable (sees all previously acknowledged writes)."),
    counter("rpc.cross-dc", "requests", NONE, Servers, "Requests forwarded by this server to other datacenters."),
    gauge("rpc.queries_blocking", "queries", NONE, Servers, "Blocking queries currently waiting on this server."),
    counter("rpc.query", "requests", NONE, Servers, "Read requests received by this server from other agents or its own HTTP API."),
    counter("rpc.query_changes", "queries", &["result"], Servers, "Change queries that this server answered: delta, initial, or the reason why the client had to list again."),
    counter("rpc.raft_handoff", "connections", NONE, Servers, "Raft connections accepted from other servers."),
    counter("rpc.rate_limit.client_exceeded", "requests", &["limit_type", "op", "mode"], Servers, "Requests above a rate of a control-plane-request-limit entry."),
    counter("rpc.rate_limit.exceeded", "requests", NONE, Servers, "Requests that this server rejected because of limits.request_limits."),
    counter("rpc.request", "requests", NONE, Servers, "RPC requests received from other agents."),
    counter("rpc.request_error", "requests", NONE, Servers, "RPC requests from other agents that returned an error."),
    gauge("runtime.alloc_bytes", "bytes", NONE, Every, "Resident memory (RSS)."),
    gauge("runtime.num_goroutines", "tasks", NONE, Every, "Live asynchronous tasks."),
    gauge("runtime.num_threads", "threads", NONE, Every, "Operating system threads."),
    gauge("runtime.sys_bytes", "bytes", NONE, Every, "Virtual memory size, which is much larger than resident memory."),
    gauge("runtime.total_gc_pause_ns", "ns", NONE, Every, "Always 0, because there is no garbage collector. Provided for existing alerts."),
    counter("serf.events", "events", NETWORK, Every, "User events received by this agent, excluding duplicates."),
    gauge("serf.member.count", "agents", NONE, Every, "Members of the LAN gossip pool, in any state."),
    counter("serf.member.failed", "members", NONE, Every, "Members that failed."),
    counter("serf.member.flap", "members", NONE, Every, "Members that recovered within a minute of failing."),
    counter("serf.member.join", "members", NONE, Every, "Members that joined or rejoined."),
    counter("serf.member.left", "members", NONE, Every, "Members that left."),
    counter("serf.member.update", "members", NONE, Every, "Members that changed their tags or address."),
    sample("serf.queue.Event", "messages", NETWORK, Every, "User events and similar messages queued for broadcast, sampled every 10 seconds."),
    sample("serf.queue.Intent", "messages", NETWORK, Every, "Membership updates queued for broadcast, sampled every 10 seconds."),
    gauge("server.isLeader", "0 or 1", NONE, Servers, "1 if this server is the leader."),
    timer("session.apply", NONE, Servers, "Time for the leader to commit the creation or destruction of a session."),
    timer("session.renew", NONE, Servers, "Time to renew a session."),
    gauge("session_ttl.active", "sessions", NONE, Servers, "Sessions with a TTL tracked by the leader; 0 on other servers."),
    timer("session_ttl.invalidate", NONE, Servers, "Time for the leader to commit the invalidation of expired sessions."),
    gauge("state.config_entries", "entries", DC_KIND, Servers, "Configuration entries, by kind."),
    gauge("state.config_entries_restricted", "entries", &["datacenter"], Servers, "Configuration entries that were replicated in a restricted form while this datacenter ran an older release."),
    gauge("state.connect_instances", "instances", DC_KIND, Servers, "Mesh service instances, by kind."),
    gauge("state.kv_entries", "keys", DC, Servers, "Keys in the KV store."),
    gauge("state.kv_history_bytes", "bytes", DC, Servers, "Size of the KV history of all prefixes, as MaxBytes counts it."),
    gauge("state.nodes", "nodes", DC, Servers, "Nodes in the catalog."),
    gauge("state.service_instances", "instances", DC, Servers, "Service instances in the catalog."),
    gauge("state.services", "services", DC, Servers, "Distinct service names in the catalog."),
    gauge("state.services_below_minimum", "services", NONE, Servers, "Services of which lookups return failing instances, because they are below min_health_percent."),
    timer("txn.apply", NONE, Servers, "Time for the leader to commit a transaction."),
    gauge("version", "1", &["version", "pre_release"], Every, "Always 1. The version label is the agent's Consul API level."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_unique_sorted_and_described() {
        for pair in TABLE.windows(2) {
            assert!(pair[0].name < pair[1].name, "{} before {}", pair[0].name, pair[1].name);
        }
        for d in TABLE {
            assert!(d.meaning.ends_with('.') && !d.meaning.contains(['|', '\n']), "{}", d.name);
        }
    }
}
