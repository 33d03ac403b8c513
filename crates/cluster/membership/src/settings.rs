//! The agent's identity and role.

use std::net::{IpAddr, SocketAddr};
use types::{DatacenterName, NodeName, Str, Tenancy};

/// The identity and role of this agent.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The agent's node name.
    pub node_name: NodeName,
    /// The agent's node ID.
    pub node_id: Str,
    /// The agent's datacenter.
    pub datacenter: DatacenterName,
    /// The primary datacenter.
    pub primary_datacenter: DatacenterName,
    /// The agent's admin partition.
    pub tenancy: Tenancy,
    /// Whether ACLs are enabled.
    pub acls_enabled: bool,
    /// The server-only settings; `None` on a client agent.
    pub server: Option<ServerSettings>,
}

/// Additional settings that a server advertises.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Whether the server bootstraps a cluster by itself.
    pub bootstrap: bool,
    /// The number of servers that bootstrap the cluster; 0 if this server only joins an existing cluster.
    pub bootstrap_expect: u32,
    /// Whether the server is a permanent non-voter.
    pub read_replica: bool,
    /// Whether the server denies connections that match no intention.
    pub denies_by_default: bool,
    /// The advertised server port.
    pub rpc_port: u16,
    /// The plaintext gRPC port.
    pub grpc_port: Option<u16>,
    /// The TLS gRPC port.
    pub grpc_tls_port: Option<u16>,
    /// The advertised WAN address, if it differs from the LAN address.
    pub wan_ip: Option<IpAddr>,
    /// The advertised address in the WAN pool.
    pub wan_gossip: Option<SocketAddr>,
    /// Whether WAN gossip goes through mesh gateways.
    pub wan_through_gateways: bool,
}
