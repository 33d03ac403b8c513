//! The agent's identity and role.

use std::net::{IpAddr, SocketAddr};
use types::{DatacenterName, NodeName, Str, Tenancy};

/// The identity and role of this agent.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its node name.
    pub node_name: NodeName,
    /// Its node ID.
    pub node_id: Str,
    /// Its datacenter.
    pub datacenter: DatacenterName,
    /// The primary datacenter.
    pub primary_datacenter: DatacenterName,
    /// Its admin partition.
    pub tenancy: Tenancy,
    /// Whether ACLs are enabled.
    pub acls_enabled: bool,
    /// `None` on a client agent.
    pub server: Option<ServerSettings>,
}

/// Additional settings that a server advertises.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Whether it forms a cluster alone.
    pub bootstrap: bool,
    /// The number of servers that form the cluster; 0 if it only joins one.
    pub bootstrap_expect: u32,
    /// Whether it never votes.
    pub read_replica: bool,
    /// Whether it denies connections that match no intention.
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
