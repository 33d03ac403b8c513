//! The agents' names, addresses and HCL files.

use super::sandbox::TMPFS;
use std::net::{Ipv4Addr, SocketAddr};

/// The initial management token.
pub const MANAGEMENT_TOKEN: &str = "f1ee7000-0000-4000-8000-000000000001";
/// The ACL token that agents use to answer DNS queries.
pub const DNS_TOKEN: &str = "f1ee7000-0000-4000-8000-000000000002";
/// The target of all TCP checks.
pub const CHECK_TARGET: &str = "127.0.0.1:9000";
/// The port of the mesh gateways.
pub const GATEWAY_PORT: u16 = 8443;
/// The servers of the primary datacenter.
pub const SERVERS: [Node; 3] = [Node::Server(0), Node::Server(1), Node::Server(2)];
/// The client agent that serves DNS and hosts the mesh gateway in the primary datacenter. The benchmark never kills it.
pub const ENTRY: Node = Node::Client(0);
/// Number of services per client.
const SERVICES: usize = 10;
/// Number of clients that run the same services.
const INSTANCES: usize = 20;

/// Identifies one agent of the fleet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Node {
    /// A server of `dc1`.
    Server(usize),
    /// A client of `dc1`.
    Client(usize),
    /// The server of `dc2`.
    Secondary,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Server(i) => write!(f, "server-{i}"),
            Self::Client(i) => write!(f, "client-{i}"),
            Self::Secondary => f.write_str("secondary"),
        }
    }
}

impl Node {
    /// Parses a node name or a WAN member name.
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.split('.').next()?;
        match name.split_once('-') {
            Some(("server", i)) => i.parse().ok().map(Self::Server),
            Some(("client", i)) => i.parse().ok().map(Self::Client),
            _ => (name == "secondary").then_some(Self::Secondary),
        }
    }

    /// Whether this is a client agent.
    pub fn is_client(self) -> bool {
        matches!(self, Self::Client(_))
    }

    /// The agent's datacenter.
    pub fn datacenter(self) -> &'static str {
        if self == Self::Secondary { "dc2" } else { "dc1" }
    }

    /// The address of all the agent's listeners.
    pub fn ip(self) -> Ipv4Addr {
        match self {
            Self::Server(i) => Ipv4Addr::new(127, 1, 0, i as u8 + 1),
            Self::Client(i) => Ipv4Addr::new(127, 1, (i / 250) as u8 + 1, (i % 250) as u8 + 1),
            Self::Secondary => Ipv4Addr::new(127, 2, 0, 1),
        }
    }

    /// The agent's HTTP address.
    pub fn http(self) -> SocketAddr {
        (self.ip(), 8500).into()
    }

    /// The agent's DNS address.
    pub fn dns(self) -> SocketAddr {
        (self.ip(), 8600).into()
    }

    /// The agent token. A client's token covers only its own node and services.
    pub fn token(self) -> String {
        match self {
            Self::Client(i) => format!("f1ee7000-0000-4000-8001-{i:012}"),
            _ => MANAGEMENT_TOKEN.to_owned(),
        }
    }

    /// The services in the agent's configuration. The first has a TCP check, the others TTL checks.
    pub fn services(self) -> Vec<String> {
        let Self::Client(i) = self else { return vec![] };
        (0..SERVICES).map(|k| format!("app-{}-{k}", i / INSTANCES)).collect()
    }

    /// The data directory, relative to the working directory.
    pub fn data_dir(self) -> String {
        if self.is_client() { format!("{TMPFS}/{self}") } else { self.to_string() }
    }

    /// Renders the agent's configuration file.
    pub fn hcl(self, gossip_key: &str) -> String {
        let (datacenter, ip, data_dir, token) = (self.datacenter(), self.ip(), self.data_dir(), self.token());
        let join = format!("retry_join = {:?}", SERVERS.map(|server| server.ip().to_string()));
        let federated =
            "server = true\nconnect { enabled = true  enable_mesh_gateway_wan_federation = true }";
        let (certificate, tokens, role) = match self {
            Self::Server(i) => (
                format!("dc1-server-consul-{i}"),
                "initial_management",
                format!("{federated}\nbootstrap_expect = 3\n{join}"),
            ),
            Self::Client(_) => (
                "dc1-client-consul-0".to_owned(),
                "config_file_service_registration",
                join + &self.services_hcl(),
            ),
            Self::Secondary => (
                "dc2-server-consul-0".to_owned(),
                "replication",
                format!(
                    "{federated}\nbootstrap_expect = 1\nprimary_gateways = [\"{}:{GATEWAY_PORT}\"]",
                    ENTRY.ip()
                ),
            ),
        };
        format!(
            r#"node_name = "{self}"
datacenter = "{datacenter}"
primary_datacenter = "dc1"
data_dir = "{data_dir}"
bind_addr = "{ip}"
client_addr = "{ip}"
encrypt = "{gossip_key}"
tls {{
  defaults {{
    ca_file = "consul-agent-ca.pem"
    cert_file = "{certificate}.pem"
    key_file = "{certificate}-key.pem"
    verify_incoming = true
    verify_outgoing = true
  }}
  internal_rpc {{ verify_server_hostname = true }}
}}
acl {{
  enabled = true
  default_policy = "deny"
  enable_token_replication = true
  tokens {{ agent = "{token}"  {tokens} = "{token}"  dns = "{DNS_TOKEN}" }}
}}
{role}
"#
        )
    }

    /// Renders the node's service definitions. Each is tagged with the node's name, so that DNS can select one instance.
    fn services_hcl(self) -> String {
        let mut hcl = String::new();
        for (k, name) in self.services().iter().enumerate() {
            let check = if k == 0 {
                format!(r#"tcp = "{CHECK_TARGET}"  interval = "10s""#)
            } else {
                r#"ttl = "1h""#.into()
            };
            hcl += &format!(
                "\nservices {{ name = \"{name}\"  port = {}  tags = [\"{self}\"]  check {{ {check}  status = \"passing\" }} }}",
                8000 + k
            );
        }
        hcl
    }
}
