//! The fields of Consul's responses that the take-over relies on. One that is missing is an error, not an empty value.

use serde::Deserialize;

/// `/v1/agent/self`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Agent {
    pub(crate) config: Config,
    pub(crate) debug_config: DebugConfig,
    stats: Stats,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Config {
    pub(crate) datacenter: String,
    pub(crate) primary_datacenter: String,
    pub(crate) node_name: String,
    #[serde(rename = "NodeID")]
    pub(crate) node_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DebugConfig {
    /// Consul before 1.15 has no such limit.
    pub(crate) request_limits_write_rate: Option<serde_json::Value>,
    #[serde(rename = "HTTPMaxConnsPerClient")]
    pub(crate) connections_max: i64,
}

#[derive(Deserialize)]
struct Stats {
    consul: ServerStats,
}

#[derive(Deserialize)]
struct ServerStats {
    /// A client agent lacks it.
    leader: Option<String>,
}

impl Agent {
    pub(crate) fn is_leader(&self) -> bool {
        self.stats.consul.leader.as_deref() == Some("true")
    }
}

/// `/v1/operator/raft/configuration`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Raft {
    pub(crate) servers: Vec<Peer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Peer {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) node: String,
}

/// A member of the LAN gossip pool.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) status: u8,
    pub(crate) tags: Tags,
}

#[derive(Deserialize)]
pub(crate) struct Tags {
    pub(crate) role: String,
}

impl Member {
    pub(crate) const ALIVE: u8 = 1;
    pub(crate) const LEAVING: u8 = 2;
    pub(crate) const FAILED: u8 = 4;
}

/// An instance in the catalog.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Instance {
    pub(crate) node: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Check {
    pub(crate) node: String,
    pub(crate) status: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Session {
    pub(crate) name: String,
    pub(crate) node: String,
}

/// `/v1/catalog/node-services`, for a node that has at least the service `consul`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServices {
    pub(crate) services: Vec<Service>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Service {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "Service")]
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) kind: String,
}
