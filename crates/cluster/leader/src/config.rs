//! Configuration of the leader's duties.

use std::{collections::BTreeMap, time::Duration};
use types::{DatacenterName, SecretToken, Str, command::AutopilotConfig};

/// Settings of the leader's duties. No `Debug`: `ca_config` may hold secrets.
#[derive(Clone)]
pub struct LeaderConfig {
    /// The local datacenter.
    pub datacenter: DatacenterName,
    /// The local node name. This server never removes itself.
    pub node_name: Str,
    /// Interval between full reconciliations of members and catalog.
    pub reconcile_interval: Duration,
    /// Minimum time for which a node stays in the catalog when no gossip member matches it.
    pub unknown_node_grace_period: Duration,
    /// Interval between autopilot passes.
    pub autopilot_interval: Duration,
    /// Age at which tombstones are removed.
    pub tombstone_ttl: Duration,
    /// The initial number of servers: `bootstrap_expect`, or 1 with `bootstrap`.
    /// Up to this many servers become voters without waiting for the stabilization time.
    pub bootstrap_expect: u32,
    /// Autopilot's settings, stored if the cluster has none yet.
    pub autopilot: AutopilotConfig,
    /// Whether this datacenter creates the root CA: it is the primary and `connect.enabled` is set.
    pub makes_root: bool,
    /// The name of the CA provider (`connect.ca_provider`).
    pub ca_provider: Str,
    /// `connect.ca_config.cluster_id`, the UUID of the trust domain. Generated if `None`.
    pub ca_cluster_id: Option<Str>,
    /// `connect.ca_config` as a JSON object, merged over the defaults.
    pub ca_config: Option<types::Opaque>,
    /// Bootstrap config entries, ready to store. Each is created unless its kind and name already exist.
    pub config_entries: Vec<types::entry::ConfigEntry>,
    /// Token of the leader's own writes.
    pub token: SecretToken,
    /// Whether ACLs are enabled.
    pub access: bool,
    /// Secret of the initial management token (`acl.tokens.initial_management`); empty if unset and in secondary datacenters.
    pub initial_management: SecretToken,
    /// Secrets of the agent tokens created with the initial management token, by node (`acl.tokens.initial_nodes`).
    pub initial_nodes: BTreeMap<Str, SecretToken>,
}

impl LeaderConfig {
    /// Defaults for a datacenter and a node.
    pub fn new(datacenter: DatacenterName, node_name: impl AsRef<str>) -> Self {
        Self {
            datacenter,
            node_name: Str::new(node_name),
            reconcile_interval: Duration::from_secs(60),
            unknown_node_grace_period: Duration::ZERO,
            autopilot_interval: Duration::from_secs(2),
            tombstone_ttl: Duration::from_secs(15 * 60),
            bootstrap_expect: 0,
            autopilot: AutopilotConfig::default(),
            makes_root: true,
            ca_provider: Str::default(),
            ca_cluster_id: None,
            ca_config: None,
            config_entries: Vec::new(),
            token: SecretToken::default(),
            access: false,
            initial_management: SecretToken::default(),
            initial_nodes: BTreeMap::new(),
        }
    }
}
