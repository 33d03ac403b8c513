//! The state that makes requests costly. All of it is apart from the data of the ordinary callers.

use super::request::Request;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rand::{SeedableRng, distr::Alphanumeric, distr::SampleString, rngs::SmallRng};
use serde_json::{Map, Value, json};

/// The name of the large service, the node with many services, the prefix of the keys, and every other object of the flood.
pub(super) const NAME: &str = "flood";
/// The ID of the proxy that has the large service among its upstreams.
pub(super) const PROXY: &str = "flood-proxy";
/// The limit on the operations of a transaction.
pub(super) const OPERATIONS_MAX: usize = 128;

/// A part of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Data {
    /// 10 MB in 100 keys, and 10,000 small keys.
    Keys,
    /// A service of 1,000 instances with 20,000 checks, and a node with 2,000 services and checks.
    Catalog,
    /// 10,000 intentions, the defaults of 100 services, and a proxy with 100 upstreams.
    Mesh,
    /// 200 services on the flooded agent, with all the metadata that they may have.
    Local,
    /// 1,000 tokens and 100 policies.
    Acl,
    /// 2,000 sessions.
    Sessions,
}

impl Data {
    /// The data that the route at `path` reads.
    pub(super) fn behind(path: &str) -> &'static [Self] {
        let mut segments = path.split('/').skip(2);
        match (segments.next().unwrap_or_default(), segments.next().unwrap_or_default()) {
            ("kv" | "kv-history" | "txn" | "snapshot", _) | ("changes", "kv" | "keys") => &[Self::Keys],
            ("catalog" | "health" | "changes" | "query" | "coordinate", _) | ("operator", "usage") => {
                &[Self::Catalog]
            }
            ("agent", "connect") => &[Self::Mesh, Self::Catalog],
            ("config" | "config-check" | "config-plan" | "config-txn" | "connect" | "discovery-chain", _) => {
                &[Self::Mesh]
            }
            ("agent", "service" | "services" | "check" | "checks" | "health") => &[Self::Local],
            ("acl", _) => &[Self::Acl],
            ("session", _) => &[Self::Sessions],
            _ => &[],
        }
    }

    /// The few writes after which requests are valid, in order.
    pub(super) fn essentials(self) -> Vec<Request> {
        match self {
            Self::Keys => {
                let history = json!({ "MaxVersions": 100 });
                vec![Request::put("/v1/kv-history/prefix/flood/changing", &history), self.change(0)]
            }
            Self::Catalog => vec![instance(0, 0), Request::put("/v1/catalog/register", &wide_node(2000, 0))],
            Self::Mesh => {
                let defaults =
                    json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
                let entries = [defaults, router(NAME, 100, 0), intentions(NAME, 100, 0)];
                entries.iter().map(|entry| Request::put("/v1/config", entry)).chain([proxy()]).collect()
            }
            Self::Local => vec![local_service(NAME)],
            Self::Acl | Self::Sessions => vec![self.change(0)],
        }
    }

    /// The writes of the rest, in any order.
    pub(super) fn bulk(self) -> Vec<Request> {
        match self {
            Self::Keys => {
                // Random text is costly to compress.
                let value = Alphanumeric.sample_string(&mut SmallRng::seed_from_u64(0), 100_000);
                let large = (0..100).map(|n| Request::new("PUT", format!("/v1/kv/{NAME}/large/{n}"), &value));
                let small =
                    (0..80).map(|n| Request::put("/v1/txn", &sets(&format!("small/{n}"), &value[..100])));
                large.chain(small).collect()
            }
            Self::Catalog => {
                let service = |n: usize| {
                    let service =
                        json!({ "ID": format!("s{n}"), "Service": format!("s{n}"), "Tags": tags(10, n) });
                    json!({ "Service": { "Verb": "set", "Node": NAME, "Service": service } })
                };
                let batch = |first: usize| (first..first + 125).map(service).collect();
                let services = (0..2000).step_by(125).map(|first| Request::put("/v1/txn", &batch(first)));

                (1..1000).map(|n| instance(n, 0)).chain(services).collect()
            }
            Self::Mesh => {
                let defaults = |name| json!({ "Kind": "service-defaults", "Name": name, "Protocol": "http", "Meta": metadata(64, 512) });
                let entries = (0..100)
                    .map(|n| format!("s{n}"))
                    .flat_map(|name| [intentions(&name, 100, 0), defaults(name)]);
                entries.map(|entry| Request::put("/v1/config", &entry)).collect()
            }
            Self::Local => (0..200).map(|n| local_service(&format!("{NAME}-{n}"))).collect(),
            Self::Acl => {
                let policy = |n| json!({ "Name": format!("p{n}"), "Rules": rules(200, n) });
                let policies = (0..100).map(|n| Request::put("/v1/acl/policy", &policy(n)));
                policies.chain((0..1000).map(|n| self.change(n))).collect()
            }
            Self::Sessions => (0..2000).map(|n| self.change(n)).collect(),
        }
    }

    /// A small write that changes the listings of this data, and so wakes their blocking queries.
    pub(super) fn change(self, round: usize) -> Request {
        match self {
            Self::Keys => Request::new("PUT", format!("/v1/kv/{NAME}/changing"), &round.to_string()),
            Self::Catalog => instance(0, round),
            Self::Mesh => Request::put("/v1/config", &intentions(NAME, 100, round)),
            Self::Local => Request::new("PUT", format!("/v1/agent/check/pass/{NAME}?note={round}"), ""),
            Self::Acl => {
                let identities: Value = (0..20).map(|n| json!({ "ServiceName": format!("s{n}") })).collect();
                let token = json!({ "Description": text(1000, round), "ServiceIdentities": identities });
                Request::put("/v1/acl/token", &token)
            }
            Self::Sessions => Request::put("/v1/session/create", &json!({ "Name": text(1000, round) })),
        }
    }
}

/// Text of `bytes` bytes that differs for each `version`.
pub(super) fn text(bytes: usize, version: usize) -> String {
    let number = version.to_string();
    "x".repeat(bytes.saturating_sub(number.len())) + &number
}

pub(super) fn tags(count: usize, version: usize) -> Value {
    (0..count).map(|n| format!("tag-{version}-{n}")).collect()
}

pub(super) fn checks(count: usize, output: &str, service: &str) -> Value {
    let check = |n| {
        let id = format!("c{n}");
        json!({ "CheckID": id, "Name": id, "Status": "passing", "Output": output, "ServiceID": service })
    };
    (0..count).map(check).collect()
}

/// A transaction that sets as many keys as it may.
pub(super) fn sets(prefix: &str, value: &str) -> Value {
    let value = STANDARD.encode(value);
    let set = |n| json!({ "KV": { "Verb": "set", "Key": format!("{NAME}/{prefix}/{n}"), "Value": value } });
    (0..OPERATIONS_MAX).map(set).collect()
}

pub(super) fn intentions(destination: &str, sources: usize, version: usize) -> Value {
    let source = |n| json!({ "Name": format!("caller-{version}-{n}"), "Action": "allow" });
    json!({ "Kind": "service-intentions", "Name": destination, "Sources": (0..sources).map(source).collect::<Value>() })
}

/// A router whose regular expressions have a size of about 2,000 each.
pub(super) fn router(name: &str, routes: usize, version: usize) -> Value {
    let route = |n| {
        let matcher = json!({ "HTTP": { "PathRegex": format!("/{version}/{n}/[\\w-]{{1,300}}") } });
        json!({ "Match": matcher, "Destination": { "Service": format!("s{n}") } })
    };
    json!({ "Kind": "service-router", "Name": name, "Routes": (0..routes).map(route).collect::<Value>() })
}

pub(super) fn rules(count: usize, version: usize) -> String {
    (0..count).map(|n| format!("key_prefix \"{NAME}/{version}/{n}\" {{ policy = \"read\" }}\n")).collect()
}

fn metadata(pairs: usize, bytes: usize) -> Map<String, Value> {
    (0..pairs).map(|n| (format!("key-{n}"), text(bytes, n).into())).collect()
}

fn instance(n: usize, version: usize) -> Request {
    let service = json!({
        "ID": NAME, "Service": NAME, "Port": 1 + version % 1000, "Tags": tags(10, version), "Connect": { "Native": true }
    });
    let registration = json!({
        "Node": format!("host-{n}"), "Address": format!("127.1.{}.{}", n / 250, 1 + n % 250), "NodeMeta": metadata(4, 200),
        "Service": service, "Checks": checks(20, &text(120, version), NAME)
    });
    Request::put("/v1/catalog/register", &registration)
}

/// The node with many services, and `count` checks that apply to them all.
pub(super) fn wide_node(count: usize, version: usize) -> Value {
    json!({ "Node": NAME, "Address": "127.1.9.1", "Checks": checks(count, &text(500, version), "") })
}

fn local_service(id: &str) -> Request {
    let check = json!({ "CheckID": id, "TTL": "1h", "Status": "passing", "Notes": text(4000, 0) });
    let service = json!({ "ID": id, "Name": NAME, "Meta": metadata(64, 512), "Check": check });
    Request::put("/v1/agent/service/register", &service)
}

fn proxy() -> Request {
    let names = (1..100).map(|n| format!("s{n}")).chain([NAME.to_owned()]);
    let upstream = |(port, name)| json!({ "DestinationName": name, "LocalBindPort": port });
    let upstreams: Value = (10_000..).zip(names).map(upstream).collect();
    let settings = json!({ "DestinationServiceName": "s0", "LocalServicePort": 1, "Upstreams": upstreams });
    let service = json!({ "Kind": "connect-proxy", "Name": PROXY, "Port": 2, "Proxy": settings });
    Request::put("/v1/agent/service/register", &service)
}
