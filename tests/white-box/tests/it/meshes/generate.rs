//! Makes a mesh from a seed. `web` calls `api`, whose router leads to local services, to other sites and through a terminating gateway.
//! Every part but `web` exists twice, so a healthy path remains after any one fault.

use rand::{RngExt as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fmt,
    net::{Ipv4Addr, SocketAddr},
};

pub const PROXY_PORT: u16 = 8443;
pub const APPLICATION_PORT: u16 = 8080;
pub const UPSTREAM_PORT: u16 = 5000;
/// It denies the paths that contain `secret`.
pub const AUTHORIZER: &str = "127.0.0.1:9191";
/// The addresses of `billing.test`, a service outside the mesh.
pub const BILLING: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 1, 9, 1), Ipv4Addr::new(127, 1, 9, 2)];
/// The path of a route to another site, with failover to `alt`.
pub const BACKED: &str = "/backed";
const PATHS: [&str; 6] = ["/", "/a", "/a/b", "/b/", "/admin", "/secret"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Site {
    Home,
    Datacenter,
    Peer,
    Partition,
}

impl Site {
    /// The site whose servers this one uses.
    pub fn cluster(self) -> Self {
        if self == Self::Partition { Self::Home } else { self }
    }

    pub fn datacenter(self) -> &'static str {
        ["dc1", "dc2", "west"][self.cluster() as usize]
    }

    pub fn partition(self) -> &'static str {
        if self == Self::Partition { "team" } else { "default" }
    }

    pub fn ip(self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 1, self as u8, host)
    }

    /// The load balancer in front of the site's mesh gateways.
    pub fn balancer(self) -> SocketAddr {
        (self.ip(100), PROXY_PORT).into()
    }

    pub fn target(self) -> Value {
        match self {
            Self::Home => json!({ "Service": "api" }),
            Self::Datacenter => json!({ "Service": "api", "Datacenter": "dc2" }),
            Self::Peer => json!({ "Service": "api", "Peer": "west" }),
            Self::Partition => json!({ "Service": "api", "Partition": "team" }),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Sidecar(&'static str),
    MeshGateway,
    TerminatingGateway,
}

/// The WAN address of mesh gateways.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Front {
    Own,
    /// One address for both.
    Balancer,
    /// One name with both addresses.
    Name,
}

/// A proxy on a node of its own. `name` is that of the node, and the service ID.
#[derive(Debug)]
pub struct Part {
    pub name: String,
    pub site: Site,
    pub role: Role,
    pub ip: Ipv4Addr,
}

#[derive(Clone, Debug)]
pub struct Probe {
    pub method: &'static str,
    pub path: String,
    /// Whether it has `x-canary: 1`.
    pub is_canary: bool,
}

/// The result of a request.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Outcome {
    /// A service at a site got it, with this path.
    Served(String, Site, String),
    Refused(u16),
    /// No answer, or a 5xx status.
    Failed,
}

pub type Outcomes = BTreeSet<Outcome>;

/// The entries that a change replaces.
#[derive(Clone)]
pub struct Version {
    pub routes: Vec<Value>,
    pub access: Vec<Value>,
}

impl Version {
    pub fn entries(&self) -> Vec<Value> {
        [&self.access[..], &self.routes].concat()
    }
}

pub struct Mesh {
    pub seed: u64,
    pub far: Vec<Site>,
    pub mode: &'static str,
    pub front: Front,
    pub parts: Vec<Part>,
    pub versions: [Version; 2],
    pub probes: Vec<Probe>,
}

impl fmt::Display for Mesh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} through {} gateways, {:?}", self.far, self.mode, self.front)
    }
}

struct Dice(ChaCha8Rng);

fn intentions(name: &str, mut source: Value) -> Value {
    source["Name"] = "web".into();
    json!({ "Kind": "service-intentions", "Name": name, "Sources": [source] })
}

fn closed(prefix: &str) -> Value {
    json!({ "Permissions": [{ "Action": "deny", "HTTP": { "PathPrefix": prefix } }, { "Action": "allow", "HTTP": { "PathPrefix": "/" } }] })
}

fn defaults_of_alt(has_authorizer: bool) -> Value {
    let arguments =
        json!({ "Config": { "HttpService": { "Target": { "URI": AUTHORIZER, "Timeout": "10s" } } } });
    let list = Vec::from_iter(
        has_authorizer
            .then(|| json!({ "Name": "builtin/ext-authz", "Required": true, "Arguments": arguments })),
    );
    json!({ "Kind": "service-defaults", "Name": "alt", "Protocol": "http", "EnvoyExtensions": list })
}

impl Dice {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all.choose(&mut self.0).cloned().expect("a choice")
    }

    fn http(&mut self) -> Value {
        let mut http = match (self.0.random_range(0..5), self.pick(&PATHS)) {
            (0, path) => json!({ "PathExact": path }),
            (1, path) => json!({ "PathRegex": format!("{path}.*x") }),
            (_, path) => json!({ "PathPrefix": path }),
        };
        match self.0.random_range(0..6) {
            0 => http["Methods"] = json!(["PUT"]),
            1 => http["Header"] = json!([{ "Name": "x-canary", "Exact": "1" }]),
            2 => http["Header"] = json!([{ "Name": "x-canary", "Present": true, "Invert": true }]),
            _ => {}
        }
        http
    }

    fn route(&mut self, services: &[String]) -> Value {
        let (http, mut to) = (self.http(), json!({ "Service": self.pick(services) }));
        match self.0.random_range(0..9) {
            0 | 1 if http["PathRegex"].is_null() => to["PrefixRewrite"] = self.pick(&PATHS).into(),
            2..=4 => {
                let substitution = format!("{}\\1", self.pick(&PATHS[1..]));
                to["PathRegexRewrite"] = json!({ "Pattern": "^/[a-z]*(.*)$", "Substitution": substitution });
            }
            5 => {
                to["RequestHeaders"] =
                    self.pick(&[json!({ "Set": { "x-canary": "1" } }), json!({ "Remove": ["x-canary"] })]);
            }
            6 => to = json!({ "DirectResponse": { "Status": 404 } }),
            _ => {}
        }
        json!({ "Match": { "HTTP": http }, "Destination": to })
    }

    /// A router that begins with a route to each of `services`, and a splitter.
    fn routes(&mut self, services: &[String]) -> Vec<Value> {
        let direct = |name: &String| json!({ "Match": { "HTTP": { "PathExact": format!("/{name}") } }, "Destination": { "Service": name } });
        let others = Vec::from_iter((0..self.0.random_range(1..5)).map(|_| self.route(services)));
        let routes: Value = services.iter().map(direct).chain(others).collect();
        let leaves =
            Vec::from_iter(services.iter().filter(|name| !["mix", "backed"].contains(&name.as_str())));
        let splits: Value =
            leaves.sample(&mut self.0, 2).map(|name| json!({ "Weight": 50, "Service": name })).collect();
        vec![
            json!({ "Kind": "service-splitter", "Name": "mix", "Splits": splits }),
            json!({ "Kind": "service-router", "Name": "api", "Routes": routes }),
        ]
    }

    fn access(&mut self) -> Vec<Value> {
        let mut entries = vec![defaults_of_alt(self.0.random_bool(0.3))];
        for name in ["api", "alt", "billing"] {
            let source = match self.0.random_range(0..8) {
                0 | 1 => json!({ "Action": "allow" }),
                2 if name == "alt" => json!({ "Action": "deny" }),
                3..=5 => closed(self.pick(&PATHS[1..])),
                _ => {
                    let mut one = |action| json!({ "Action": action, "HTTP": self.http() });
                    json!({ "Permissions": [one("allow"), one("deny"), { "Action": "allow", "HTTP": { "PathPrefix": "/" } }] })
                }
            };
            entries.push(intentions(name, source));
        }
        entries
    }

    fn versions(&mut self, services: &[String]) -> [Version; 2] {
        let mut old = Version { routes: self.routes(services), access: self.access() };
        let mut new = old.clone();
        match self.0.random_range(0..4) {
            0 => new.routes = self.routes(services),
            1 => new.access = self.access(),
            2 => (new.routes, new.access) = (self.routes(services), self.access()),
            // An intention takes the place of the authorizer.
            _ => {
                let route = json!({ "Match": { "HTTP": { "PathPrefix": "/secret" } }, "Destination": { "Service": "alt" } });
                old.routes[1]["Routes"].as_array_mut().expect("routes").insert(0, route);
                new.routes.clone_from(&old.routes);
                (old.access[0], old.access[2]) =
                    (defaults_of_alt(true), intentions("alt", json!({ "Action": "allow" })));
                (new.access[0], new.access[2]) =
                    (defaults_of_alt(false), intentions("alt", closed("/secret")));
            }
        }
        [old, new]
    }
}

impl Mesh {
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice(ChaCha8Rng::seed_from_u64(seed));
        let count = dice.pick(&[1, 1, 2]);
        let far = Vec::from_iter(
            [Site::Datacenter, Site::Peer, Site::Partition].sample(&mut dice.0, count).copied(),
        );
        let mut parts = Vec::new();
        for site in [Site::Home].iter().chain(&far).copied() {
            let mut roles = vec![Role::Sidecar("api"), Role::MeshGateway];
            roles.extend(
                [Role::Sidecar("alt"), Role::TerminatingGateway].into_iter().filter(|_| site == Site::Home),
            );
            let caller = (site == Site::Home).then_some(Role::Sidecar("web"));
            for (role, host) in
                caller.into_iter().chain(roles.into_iter().flat_map(|role| [role; 2])).zip(1..)
            {
                let name = format!("{}-{}-{host}", service_of(role), site as u8);
                parts.push(Part { name, site, role, ip: site.ip(host) });
            }
        }
        let local = ["api", "alt", "billing", "mix", "backed"].map(String::from);
        let services =
            Vec::from_iter(local.into_iter().chain(far.iter().map(|site| format!("far-{}", *site as u8))));
        let mut probes = Vec::from_iter(services.iter().map(|name| Probe {
            method: "PUT",
            path: format!("/{name}"),
            is_canary: false,
        }));
        for path in PATHS {
            for end in ["", dice.pick(&["x", "/x", "/../admin"])] {
                let (method, is_canary) = (dice.pick(&["GET", "PUT"]), dice.0.random_bool(0.25));
                probes.push(Probe { method, path: format!("{path}{end}"), is_canary });
            }
        }
        let (mode, front) =
            (dice.pick(&["local", "remote"]), dice.pick(&[Front::Own, Front::Balancer, Front::Name]));
        Self { seed, versions: dice.versions(&services), far, mode, front, parts, probes }
    }

    /// The sites that have servers.
    pub fn clusters(&self) -> BTreeSet<Site> {
        self.parts.iter().map(|part| part.site.cluster()).collect()
    }

    pub fn gateways(&self, site: Site) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(move |part| part.site == site && part.role == Role::MeshGateway)
    }

    /// The host names, with their addresses.
    pub fn hosts(&self) -> Vec<(String, Ipv4Addr)> {
        let gateways = self.parts.iter().filter(|part| part.role == Role::MeshGateway);
        let gateways = gateways.map(|part| (format!("gateways-{}.test", part.site as u8), part.ip));
        gateways.chain(BILLING.map(|ip| ("billing.test".to_owned(), ip))).collect()
    }

    /// The body for `/v1/catalog/register` of a part, whose check has `status`.
    pub fn registration(&self, Part { name, site, role, ip }: &Part, status: &str) -> Value {
        let mut service = match role {
            Role::Sidecar(service) => {
                let upstream = json!({ "DestinationName": "api", "LocalBindAddress": ip, "LocalBindPort": UPSTREAM_PORT });
                let proxy = json!({
                    "DestinationServiceName": service, "LocalServiceAddress": ip, "LocalServicePort": APPLICATION_PORT,
                    "Upstreams": Vec::from_iter((*service == "web").then_some(upstream)),
                });
                json!({ "Kind": "connect-proxy", "Service": format!("{service}-sidecar-proxy"), "Proxy": proxy })
            }
            Role::MeshGateway => {
                let wan = match self.front {
                    Front::Own => ip.to_string(),
                    Front::Balancer => site.balancer().ip().to_string(),
                    Front::Name => format!("gateways-{}.test", *site as u8),
                };
                json!({ "Kind": "mesh-gateway", "Service": "mesh", "TaggedAddresses": { "wan": { "Address": wan, "Port": PROXY_PORT } } })
            }
            Role::TerminatingGateway => json!({ "Kind": "terminating-gateway", "Service": "egress" }),
        };
        (service["ID"], service["Address"], service["Port"]) = (json!(name), json!(ip), json!(PROXY_PORT));
        service["Partition"] = site.partition().into();
        let check = json!({ "CheckID": "alive", "Name": "alive", "ServiceID": name, "Status": status });
        json!({ "Node": name, "Address": ip, "Partition": site.partition(), "Service": service, "Check": check })
    }

    /// All registrations, each with its site.
    pub fn registrations(&self) -> Vec<(Site, Value)> {
        let billing = json!({ "Node": "outside", "Address": "billing.test", "Service": { "Service": "billing", "Port": APPLICATION_PORT } });
        let proxies = self.parts.iter().map(|part| (part.site, self.registration(part, "passing")));
        let applications = self.parts.iter().filter_map(|part| {
            let Role::Sidecar(name) = part.role else { return None };
            let (partition, service) =
                (part.site.partition(), json!({ "Service": name, "Port": APPLICATION_PORT }));
            Some((
                part.site,
                json!({ "Node": part.name, "Address": part.ip, "Partition": partition, "Service": service }),
            ))
        });
        proxies.chain(applications).chain([(Site::Home, billing)]).collect()
    }

    /// The entries that never change, each with its site. The second datacenter replicates those of the home site.
    pub fn fixed_entries(&self) -> Vec<(Site, Value)> {
        let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" }, "MeshGateway": { "Mode": self.mode } });
        let resolver = |name: &str, key: &str, value: Value| json!({ "Kind": "service-resolver", "Name": name, key: value });
        let mut entries = Vec::new();
        for (site, consumer) in
            [(Site::Peer, json!({ "Peer": "east" })), (Site::Partition, json!({ "Partition": "default" }))]
        {
            let exports = json!({ "Kind": "exported-services", "Name": site.partition(), "Services": [{ "Name": "api", "Consumers": [consumer] }] });
            let mut source = consumer;
            source["Action"] = "allow".into();
            for mut entry in [defaults.clone(), exports, intentions("api", source)]
                .into_iter()
                .filter(|_| self.far.contains(&site))
            {
                entry["Partition"] = site.partition().into();
                entries.push((site, entry));
            }
        }
        let mut home = vec![
            defaults,
            json!({ "Kind": "terminating-gateway", "Name": "egress", "Services": [{ "Name": "billing" }] }),
        ];
        home.push(resolver(
            "backed",
            "Failover",
            json!({ "*": { "Targets": [self.far[0].target(), { "Service": "alt" }] } }),
        ));
        home.extend(
            self.far.iter().map(|site| resolver(&format!("far-{}", *site as u8), "Redirect", site.target())),
        );
        entries.into_iter().chain(home.into_iter().map(|entry| (Site::Home, entry))).collect()
    }
}

fn service_of(role: Role) -> &'static str {
    match role {
        Role::Sidecar(service) => service,
        Role::MeshGateway => "mesh",
        Role::TerminatingGateway => "egress",
    }
}
