//! The kinds of findings. This table is the source of `docs/how-to/troubleshooting.md`.

use serde::{Deserialize, Serialize};

/// How urgent a finding is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Needs no action, or not yet.
    Notice,
    /// Needs action, although the datacenter works.
    Warning,
    /// Something does not work.
    Critical,
}

impl Severity {
    /// Its name in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

pub(crate) struct Described {
    pub(crate) name: &'static str,
    pub(crate) severity: Severity,
    /// A finding is only a notice until it has lasted this many seconds, so that restarts raise no alarm.
    pub(crate) patience_s: u64,
    pub(crate) summary: &'static str,
    pub(crate) affects: &'static str,
    pub(crate) next_step: &'static str,
}

macro_rules! kinds {
    ($($kind:ident $name:literal $severity:ident $patience:literal $summary:literal $affects:literal $next:literal;)*) => {
        /// What a finding is about. Causes come before their possible effects.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        #[serde(from = "String", into = "&'static str")]
        pub enum Kind { $(#[doc = $summary] $kind,)* }

        impl Kind {
            pub(crate) const ALL: &[Self] = &[$(Self::$kind,)*];

            pub(crate) fn described(self) -> Described {
                match self {
                    $(Self::$kind => Described {
                        name: $name,
                        severity: Severity::$severity,
                        patience_s: $patience,
                        summary: $summary,
                        affects: $affects,
                        next_step: $next,
                    },)*
                }
            }
        }
    };
}

kinds! {
    DescriptorsExhausted "descriptors-exhausted" Critical 0
        "An agent has no file descriptors left."
        "It accepts and opens no connection, and writes no new file."
        "Raise `LimitNOFILE`, or find the client that leaks connections with `praetor operator top`.";
    DiskFailing "disk-failing" Critical 0
        "The disk of a data directory is full, unwritable or hung."
        "A client agent refuses registrations. Writes fail once most servers have this problem."
        "Free space or repair the disk. The agent recovers without a restart.";
    ClockSkew "clock-skew" Warning 0
        "A clock differs from those of the other agents by more than 10 s."
        "Certificates and tokens may count as expired, or as not yet valid."
        "Repair the host's time synchronization. You can step the clock while the agent runs.";
    CertificateExpired "certificate-expired" Critical 0
        "A TLS certificate of an agent has expired."
        "Other agents and clients refuse new connections with it."
        "Replace the file. The agent reloads it within seconds.";
    ServerStopped "server-stopped" Critical 0
        "A server has stopped applying the Raft log."
        "It still votes, but cannot lead and forwards all reads."
        "Upgrade it to the release of the other servers.";
    NotJoined "not-joined" Critical 15
        "An agent has not joined its datacenter."
        "It answers no queries, and its services are not in the catalog."
        "Check `retry_join`, `datacenter`, the gossip key, and that TCP and UDP reach the gossip port.";
    DuplicateAddress "duplicate-address" Warning 60
        "A failed agent has the address of a live one."
        "If both run, the failed one gets no gossip, and its services count as critical."
        "Correct `advertise_addr` or `bind_addr`. If the host was replaced, run `praetor force-leave -prune NAME`.";
    ServerDown "server-down" Warning 60
        "A server is down."
        "The datacenter tolerates fewer failures. This is critical while it has no leader."
        "Start it, or read its log. If it is gone for good, add another and run `praetor force-leave NAME`.";
    ServerUnreachable "server-unreachable" Warning 30
        "Connections to the server port fail, although the server runs."
        "Requests and Raft replication cannot take that path. This is critical while there is no leader."
        "For a TLS error, compare the CAs, names and key usages of both certificates. Otherwise check the firewall in that direction, and the MTU.";
    UdpBlocked "udp-blocked" Warning 15
        "An agent gossips only over TCP."
        "Failures and user events reach it late or not at all."
        "Allow UDP on the gossip port in both directions.";
    GossipUnreachable "gossip-unreachable" Warning 30
        "Connections to the gossip port of a server fail, although it runs."
        "Agents cannot join through it, and may list it as failed. A leader that is cut off from gossip marks nobody as failed."
        "Open the gossip port for TCP and UDP in that direction, and compare the keys with `praetor keyring -list`.";
    BootstrapWaiting "bootstrap-waiting" Critical 15
        "The servers have not formed a cluster."
        "There is no leader, so only gossip works."
        "Start as many servers as `bootstrap_expect` says, with the same value on each, and let them join each other.";
    NoLeader "no-leader" Critical 15
        "A datacenter has no leader."
        "Writes and all but stale reads fail. DNS answers from old data."
        "Bring back a majority of the voters. If they are lost for good, use `praetor operator recover`.";
    MemoryHigh "memory-high" Warning 15
        "An agent uses more than 85 % of its memory limit."
        "It refuses large requests, and the system may kill it."
        "Raise the limit, or find what has grown with `praetor operator usage` and `praetor operator top`.";
    DescriptorsLow "descriptors-low" Warning 0
        "An agent is running out of file descriptors."
        "Without descriptors it accepts no connection and writes no file."
        "Raise `LimitNOFILE`, or find the client that leaks connections with `praetor operator top`.";
    DiskSlow "disk-slow" Warning 15
        "The disk of a server is slow."
        "Writes wait for it if it is needed for the quorum."
        "Give the data directory a faster disk, or one of its own.";
    DiskFilling "disk-filling" Warning 0
        "The disk of a data directory is nearly full."
        "Writes will be refused when it is full."
        "Free space or enlarge the disk.";
    GatewayDown "gateway-down" Warning 30
        "A mesh gateway is unhealthy."
        "This is critical if it was the last one: nothing then crosses gateways to or from its datacenter."
        "Start the gateway, or read the output of its failing check.";
    DatacenterUnreachable "datacenter-unreachable" Critical 30
        "A federated datacenter does not answer."
        "Queries for it fail. If it is the primary, so do writes of config entries and global ACL objects."
        "Check that its servers or gateways listen at their advertised WAN addresses, and ask an agent there. `praetor operator federation` shows each path.";
    ReplicationTokenMissing "replication-token-missing" Critical 10
        "The leader of a secondary datacenter has no replication token."
        "Neither ACLs nor config entries are replicated, and the mesh gets no CA."
        "Set one on each server with `praetor acl set-agent-token replication`.";
    ReplicationHeld "replication-held" Critical 0
        "The primary datacenter is another cluster than before."
        "This secondary keeps what the primary lacks, so deletions are not replicated."
        "Restore the primary's backup, or accept the new primary as `praetor operator federation` describes.";
    BridgeFailing "bridge-failing" Critical 30
        "No migration bridge keeps this datacenter and Consul current."
        "Each keeps the last health of the other's hosts. Changed keys, intentions and revoked tokens do not arrive."
        "Start `praetor migrate bridge`, or read its log. After the migration, remove `acl.tokens.migration_bridge`.";
    ReplicationFailing "replication-failing" Warning 30
        "Replication from the primary datacenter fails."
        "New and revoked tokens, intentions or keys do not reach this datacenter."
        "For a denial, give the servers a replication token with the missing permission.";
    CaFailing "ca-failing" Critical 30
        "The certificate authority of the mesh does not work."
        "New proxies get no certificate, and running ones fail when theirs expires."
        "In a secondary, repair replication first. Otherwise correct the settings that `praetor connect ca get-config` shows.";
    DuplicateNodeId "duplicate-node-id" Warning 0
        "Two agents have the same node ID."
        "The second one syncs nothing, so its services and their health are missing."
        "Stop the copy, remove `node-id` from its data directory, and start it again.";
    AgentTokenDenied "agent-token-denied" Warning 10
        "ACLs deny the token of an agent."
        "The catalog may have outdated services and health for its node."
        "Create a token with its node identity, and set it with `praetor acl set-agent-token agent`.";
    ServiceTokenDenied "service-token-denied" Warning 10
        "ACLs deny the registration of a service."
        "The instance is missing from the catalog, or outdated there."
        "Register it again with a token that has `service:write`.";
    DnsTokenDenied "dns-token-denied" Warning 0
        "ACLs hide instances from DNS queries."
        "Existing names get NXDOMAIN or an error."
        "Create a token with the templated policy `builtin/dns`, and set it with `praetor acl set-agent-token dns`.";
    RecursorFailing "recursor-failing" Warning 10
        "A DNS recursor of an agent keeps failing."
        "Names outside the cluster's domain resolve slowly or not at all."
        "Check the server in `recursors`, and that it does not forward these names back to the agent.";
    Overloaded "overloaded" Warning 15
        "An agent refuses requests, because of their load or a limit."
        "The heaviest callers get status 429 or 503."
        "Find the caller with `praetor operator top`, and stop it. Its error names the limit, such as `http_max_conns_per_client`.";
    ServerLagging "server-lagging" Warning 60
        "A server runs, but does not follow the leader."
        "The datacenter tolerates fewer failures, and the server's stale reads may be old."
        "Read its log, and compare the servers with `praetor operator autopilot state`.";
    TooFewServers "too-few-servers" Warning 60
        "A datacenter has fewer voters than it needs."
        "With two voters, the failure of either stops all writes."
        "Start the missing server, or add one.";
    SyncFailing "sync-failing" Warning 30
        "An agent cannot sync its services to the catalog."
        "Queries return outdated instances and health for its node."
        "Remove the cause in the error. For a connection error, check the server port and the agent's TLS files.";
    GossipKeyMismatch "gossip-key-mismatch" Warning 15
        "An agent receives gossip that it cannot decrypt."
        "Either it or the sender is cut off from the pool."
        "Compare the keys with `praetor keyring -list`, and the `encrypt` settings of new agents.";
    ForeignCluster "foreign-cluster" Warning 15
        "An agent refuses members of another cluster."
        "Those cannot join. The clusters stay apart."
        "Correct the `retry_join` of the agent that its log names.";
    NodeFailed "node-failed" Warning 60
        "A client agent has failed."
        "Its services count as critical, and its sessions have ended."
        "Start it, or if it runs, ask it with `praetor doctor`. If it is gone for good, run `praetor force-leave -prune NAME`.";
    PeeringFailing "peering-failing" Warning 30
        "The stream to a cluster peer fails."
        "Imported services keep their last known instances and health."
        "`praetor peering read -name NAME` shows the remedy. Run `praetor doctor` in the peer too.";
    ProxyRejected "proxy-rejected" Warning 10
        "A part of a proxy's configuration is not in effect."
        "The proxy refuses that traffic, or keeps an older version of the part."
        "Correct the registration or config entry in the error. `praetor connect status` on its agent lists all parts.";
    ProxyStale "proxy-stale" Warning 30
        "A proxy does not follow its configuration."
        "It misses new instances, intentions and certificates."
        "Read the proxy's log. If its token was deleted or has expired, restart it with another.";
    PodStale "pod-stale" Warning 0
        "The proxy of a Kubernetes pod does not follow its configuration."
        "It keeps serving, but misses changes of intentions, instances and certificates."
        "Apply the remedy in the evidence. `praetor k8s status` lists all such pods.";
    PodProblem "pod-problem" Warning 0
        "A Kubernetes pod is outside the mesh or out of date."
        "Its calls may fail or bypass the mesh, now or after the next change of its release."
        "Apply the remedy in the evidence. `praetor k8s status` lists all such pods.";
    BelowMinimum "below-minimum" Critical 0
        "A service is below its minimum of healthy instances."
        "DNS and prepared queries return instances with failing checks."
        "Repair the service, or the check that fails on all its instances.";
    TlsFilesUnusable "tls-files-unusable" Warning 10
        "The TLS files of an agent have changed, and cannot be loaded."
        "It keeps the earlier certificates, and would not start again."
        "Correct the file in the error.";
    CertificateExpiring "certificate-expiring" Warning 0
        "A TLS certificate of an agent expires soon."
        "Afterwards, other agents and clients refuse new connections with it."
        "Replace the file. The agent reloads it within seconds.";
    CaExpiring "ca-expiring" Warning 0
        "A CA certificate of the mesh expires soon."
        "Afterwards, all connections in the mesh fail."
        "Rotate the CA with `praetor connect ca set-config`.";
    ConfigProblem "config-problem" Warning 0
        "A config entry has a problem."
        "Calls may fail, or not go where the entry says."
        "Correct the entry. `praetor config check` lists all problems.";
    NodeAwaited "node-awaited" Warning 0
        "The agent of a node in the catalog has not joined, as after a restore."
        "The node keeps its last health and its locks until `unknown_node_grace_period` ends, even if it fails."
        "Start its agent. `praetor migrate status` lists these nodes. Deregister one that is gone for good.";
    UncheckedNodes "unchecked-nodes" Warning 0
        "Nobody runs the checks of an external node."
        "Their status never changes, so failed instances stay in DNS."
        "`praetor operator external-checks` shows the checkers, and what a node needs to get one.";
    BackupOld "backup-old" Warning 0
        "No snapshot was saved for two days."
        "If the servers' disks are lost, so are all later writes."
        "Run `praetor snapshot agent`, or read its log.";
    Other "other" Warning 0
        "An agent of a newer release reports a problem."
        "This release does not know what it affects."
        "Run `praetor doctor` against that agent.";
    MixedVersions "mixed-versions" Notice 0
        "The agents of a datacenter run different releases."
        "Writes in a newer storage format are refused until all servers understand it."
        "Finish the upgrade. `praetor operator format` shows whether a rollback is possible.";
}

impl From<String> for Kind {
    fn from(name: String) -> Self {
        Self::ALL.iter().copied().find(|kind| kind.described().name == name).unwrap_or(Self::Other)
    }
}

impl From<Kind> for &'static str {
    fn from(kind: Kind) -> Self {
        kind.described().name
    }
}
