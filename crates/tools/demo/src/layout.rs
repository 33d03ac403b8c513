//! What runs where. The addresses are those in the files of `configs/federation`: 127.0.DATACENTER.HOST.

use crate::ports::{Port, Protocol};
use std::net::{Ipv4Addr, SocketAddr};

pub(crate) const PRIMARY: u8 = 1;

pub(crate) const HTTP_PORT: u16 = 8500;
pub(crate) const DNS_PORT: u16 = 8600;
pub(crate) const ADMIN_PORT: u16 = 19000;
pub(crate) const APPLICATION_PORT: u16 = 19080;
const MESH_GATEWAY_PORT: u16 = 8443;
const SIDECAR_PORT: u16 = 21000;

/// Where the demo answers the web UI's Prometheus queries.
pub(crate) const METRICS: SocketAddr = Host::new(PRIMARY, 7).at(19090);
/// Where the demo takes requests to kill and start processes.
pub(crate) const CONTROL: SocketAddr = Host::new(PRIMARY, 7).at(19091);
/// The second address of the primary's client agent.
pub(crate) const LOCALHOST: Host = Host::new(0, 1);

/// A loopback address that stands for a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Host {
    pub(crate) datacenter: u8,
    number: u8,
}

impl Host {
    const fn new(datacenter: u8, number: u8) -> Self {
        Self { datacenter, number }
    }

    /// The host of a datacenter's client agent, with which its gateways and services are registered.
    pub(crate) const fn client_agent(datacenter: u8) -> Self {
        Self::new(datacenter, 8)
    }

    pub(crate) const fn ip(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, self.datacenter, self.number)
    }

    pub(crate) const fn at(self, port: u16) -> SocketAddr {
        SocketAddr::new(std::net::IpAddr::V4(self.ip()), port)
    }

    pub(crate) fn datacenter_name(self) -> String {
        format!("dc{}", self.datacenter)
    }
}

/// A service that the bookshop calls, and the port at which the caller's sidecar offers it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Upstream {
    pub(crate) path: &'static str,
    pub(crate) port: u16,
}

pub(crate) const TO_DETAILS: Upstream = Upstream { path: "/details", port: 19081 };
pub(crate) const TO_REVIEWS: Upstream = Upstream { path: "/reviews", port: 19082 };
pub(crate) const TO_RATINGS: Upstream = Upstream { path: "/ratings", port: 19083 };

/// An instance of one of the bookshop's services.
#[derive(Debug)]
pub(crate) struct Instance {
    pub(crate) id: &'static str,
    pub(crate) service: &'static str,
    pub(crate) version: &'static str,
    pub(crate) host: Host,
    pub(crate) upstreams: &'static [Upstream],
}

const fn instance(
    id: &'static str,
    service: &'static str,
    version: &'static str,
    host: Host,
    upstreams: &'static [Upstream],
) -> Instance {
    Instance { id, service, version, host, upstreams }
}

pub(crate) const SHOP_GATEWAY: Host = Host::new(1, 11);
pub(crate) const FRONTPAGE: Host = Host::new(1, 12);
pub(crate) const DETAILS: Host = Host::new(2, 11);

pub(crate) static INSTANCES: [Instance; 6] = [
    instance("frontpage", "frontpage", "v1", FRONTPAGE, &[TO_DETAILS, TO_REVIEWS]),
    instance("reviews-v1", "reviews", "v1", Host::new(1, 13), &[]),
    instance("reviews-v2", "reviews", "v2", Host::new(1, 14), &[TO_RATINGS]),
    instance("reviews-v3", "reviews", "v3", Host::new(1, 15), &[TO_RATINGS]),
    instance("ratings", "ratings", "v1", Host::new(1, 16), &[]),
    instance("details", "details", "v1", DETAILS, &[TO_REVIEWS]),
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Server,
    Client,
    MeshGateway,
    ApiGateway,
    Sidecar(&'static Instance),
    Application(&'static Instance),
}

/// A child process of the demo. Its directory has its name.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) host: Host,
}

/// All processes. The datacenters are those of `run.sh`.
pub(crate) fn processes() -> Vec<Process> {
    let mut all = Vec::new();
    let mut add = |name: String, kind, host| all.push(Process { name, kind, host });
    for (dc, servers, gateways) in [(1, 3, 2), (2, 1, 1), (3, 1, 1)] {
        for n in 1..=servers {
            add(format!("dc{dc}-s{n}"), Kind::Server, Host::new(dc, n));
        }
        add(format!("dc{dc}-c1"), Kind::Client, Host::client_agent(dc));
        for n in 1..=gateways {
            add(format!("dc{dc}-g{n}"), Kind::MeshGateway, Host::new(dc, 8 + n));
        }
    }
    add("gateway".to_owned(), Kind::ApiGateway, SHOP_GATEWAY);
    for instance in &INSTANCES {
        add(instance.id.to_owned(), Kind::Application(instance), instance.host);
        add(format!("{}-sidecar", instance.id), Kind::Sidecar(instance), instance.host);
    }
    all
}

/// Every port on which the demo or one of its processes listens.
pub(crate) fn ports() -> Vec<Port> {
    let port = |protocol, address, user: &str| Port { protocol, address, user: user.to_owned() };
    let mut all = vec![
        port(Protocol::Tcp, LOCALHOST.at(HTTP_PORT), "the web UI"),
        port(Protocol::Tcp, LOCALHOST.at(DNS_PORT), "DNS"),
        port(Protocol::Udp, LOCALHOST.at(DNS_PORT), "DNS"),
        port(Protocol::Tcp, METRICS, "the web UI's metrics"),
        port(Protocol::Tcp, CONTROL, "`demo kill` and `demo start`"),
    ];
    for process in processes() {
        let (tcp, udp) = process.port_numbers();
        for (protocol, numbers) in [(Protocol::Tcp, tcp), (Protocol::Udp, udp)] {
            all.extend(numbers.into_iter().map(|n| port(protocol, process.host.at(n), &process.name)));
        }
    }
    all
}

impl Process {
    pub(crate) fn is_in_primary(&self) -> bool {
        self.host.datacenter == PRIMARY
    }

    pub(crate) fn is_primary_server(&self) -> bool {
        matches!(self.kind, Kind::Server) && self.is_in_primary()
    }

    pub(crate) fn is_agent(&self) -> bool {
        matches!(self.kind, Kind::Server | Kind::Client)
    }

    /// An agent's node name.
    pub(crate) fn node(&self) -> &str {
        self.name.split_once('-').map_or(&self.name, |(_, node)| node)
    }

    /// The service that a proxy represents.
    pub(crate) fn proxied_service(&self) -> Option<&'static str> {
        match self.kind {
            Kind::MeshGateway => Some("mesh-gateway"),
            Kind::ApiGateway => Some("gateway"),
            Kind::Sidecar(instance) => Some(instance.service),
            Kind::Server | Kind::Client | Kind::Application(_) => None,
        }
    }

    /// The proxies that are registered with this agent.
    pub(crate) fn proxies(&self) -> Vec<Self> {
        let is_own = |other: &Self| Host::client_agent(other.host.datacenter) == self.host;
        processes().into_iter().filter(|other| other.proxied_service().is_some() && is_own(other)).collect()
    }

    /// The files of `configs/federation` that an agent loads.
    pub(crate) fn config_files(&self) -> Vec<String> {
        let role: &[&str] = match (self.kind, self.is_in_primary()) {
            (Kind::Server, true) => &["server.hcl"],
            (Kind::Server, false) => &["server.hcl", "secondary.hcl"],
            (_, true) => &["client.hcl", "ui.hcl"],
            (_, false) => &["client.hcl"],
        };
        let mut files = vec![format!("nodes/{}.hcl", self.name), "acl.hcl".to_owned()];
        files.extend(role.iter().map(|file| (*file).to_owned()));
        files.extend(self.proxies().iter().map(|proxy| match proxy.kind {
            Kind::MeshGateway => format!("gateways/{}.hcl", proxy.name),
            Kind::Sidecar(instance) => format!("bookshop/services/{}.hcl", instance.id),
            _ => format!("bookshop/services/{}.hcl", proxy.name),
        }));
        files
    }

    /// The arguments of `praetor`, in the process's directory.
    pub(crate) fn arguments(&self) -> String {
        let proxy = |selector: String| {
            let agent = Host::client_agent(self.host.datacenter).at(HTTP_PORT);
            let admin = self.host.at(ADMIN_PORT);
            format!("connect proxy {selector} -http-addr {agent} -token-file token -admin-bind {admin}")
        };
        match self.kind {
            Kind::Server | Kind::Client => "agent -config-dir config".to_owned(),
            Kind::MeshGateway | Kind::ApiGateway => proxy(format!("-proxy-id {}", self.name)),
            Kind::Sidecar(instance) => proxy(format!("-sidecar-for {}", instance.id)),
            Kind::Application(instance) => format!("demo serve {}", instance.id),
        }
    }

    /// The TCP and the UDP ports on the process's host.
    fn port_numbers(&self) -> (Vec<u16>, Vec<u16>) {
        match self.kind {
            Kind::Server => (vec![8300, 8301, 8302, HTTP_PORT, 8503, DNS_PORT], vec![8301, 8302, DNS_PORT]),
            Kind::Client => (vec![8301, HTTP_PORT, DNS_PORT], vec![8301, DNS_PORT]),
            Kind::MeshGateway => (vec![MESH_GATEWAY_PORT, ADMIN_PORT], Vec::new()),
            Kind::ApiGateway => (vec![APPLICATION_PORT, ADMIN_PORT], Vec::new()),
            Kind::Sidecar(instance) => {
                let upstreams = instance.upstreams.iter().map(|upstream| upstream.port);
                (upstreams.chain([SIDECAR_PORT, ADMIN_PORT]).collect(), Vec::new())
            }
            Kind::Application(_) => (vec![APPLICATION_PORT], Vec::new()),
        }
    }
}
