//! Extensions that users add to proxies (`EnvoyExtensions` of service-defaults and proxy-defaults).
//!
//! They change finished resources, one after another. One that cannot is left out, and what it would have changed stays as it was; if it is
//! `Required`, the resource is refused instead.

mod authorizer;
mod built_in;
mod filters;

pub(crate) use filters::Neighbourhood;

use crate::{
    function,
    input::Version,
    kind::Kind,
    settings::{Settings, duration_ns},
    write::json::{managers, some},
};
use entries::proxy::route_policy::FAULT_EXTENSION;
use filters::Filter;
use proxy_plan::Fault;
use serde_json::{Value as Json, json};
use types::{
    API_LEVEL,
    record::{EnvoyExtension, ServiceKind},
};

const OTEL_LOG: &str = "builtin/otel-access-logging";

/// All of a proxy, in order.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Extensions {
    list: Vec<Extension>,
    /// Clusters of services that they ask.
    clusters: Vec<(String, Json)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Extension {
    name: String,
    required: bool,
    /// The side that its arguments name; inbound if they name none.
    side: Side,
    /// What it does, or why it cannot.
    does: Result<Change, String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Change {
    /// Looks at requests or connections on their way.
    Filter(Filter),
    /// Calls an authorizer, which may be a mesh service. With a plan, the built-in proxy can do so too.
    Authorize(Filter, Option<Box<authorizer::Planned>>, Option<filters::TargetService>),
    /// Injects a fault into every request.
    Fault(Side, Fault),
    /// Tells of requests and connections.
    Log { side: Side, log: Json },
    /// Sets single fields.
    Override(Vec<Patch>),
    /// Is for other proxies than this one.
    Nothing,
}

/// Which way connections go, as the application sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Inbound,
    Outbound,
}

/// One field of some resources.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Patch {
    kind: Kind,
    side: Option<Side>,
    /// Upstreams, all if there are none.
    services: Vec<String>,
    path: Vec<String>,
    /// `None` takes the field away.
    value: Option<Json>,
}

impl Side {
    fn read(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "inbound" => Ok(Self::Inbound),
            "outbound" => Ok(Self::Outbound),
            _ => Err(format!("{text:?} is neither \"inbound\" nor \"outbound\"")),
        }
    }

    /// The side of a resource; `None` for those that serve neither.
    pub(crate) fn of(kind: Kind, name: &str) -> Option<Self> {
        let inbound = match kind {
            Kind::Listener | Kind::Route => name.starts_with("public_listener"),
            Kind::Cluster | Kind::Endpoints => {
                name == "local_app"
                    || name.strip_prefix("local_app_").is_some_and(|port| port.parse::<u16>().is_ok())
            }
            Kind::Secret => return None,
        };
        match inbound {
            true => Some(Self::Inbound),
            false if name.starts_with("exposed_") || name.starts_with("jwks_") => None,
            false if filters::is_own(name) => None,
            false => Some(Self::Outbound),
        }
    }
}

/// The upstream that a resource belongs to.
fn upstream(kind: Kind, name: &str) -> &str {
    match kind {
        Kind::Listener | Kind::Route => name.split([':', '?']).next().unwrap_or_default(),
        _ => {
            // `[mark~][subset.]service.namespace.datacenter.internal.…`
            let labels: Vec<&str> = name.rsplit('~').next().unwrap_or_default().split('.').collect();
            let end = labels.iter().position(|label| *label == "internal");
            // `service.namespace.peer.external.…`
            let end = end.or_else(|| labels.iter().rposition(|label| *label == "external")).unwrap_or(0);
            end.checked_sub(3).and_then(|at| labels.get(at)).copied().unwrap_or_default()
        }
    }
}

fn named_side(extension: &EnvoyExtension) -> Side {
    let given = Settings::new(extension.arguments.as_ref());
    let outbound =
        ["ListenerType", "Listener"].iter().any(|key| Side::read(given.text(key)) == Ok(Side::Outbound));
    if outbound { Side::Outbound } else { Side::Inbound }
}

impl Extensions {
    /// Those of a proxy of this `version`, as far as they are for it.
    pub(crate) fn new(list: &[EnvoyExtension], version: Option<Version>, near: &Neighbourhood<'_>) -> Self {
        let mut clusters = Vec::new();
        let each = list.iter().filter(|e| fits(e, version)).map(|e| Extension {
            name: e.name.to_string(),
            required: e.required,
            side: named_side(e),
            does: read(e, version, near, &mut clusters),
        });
        Self { list: each.collect(), clusters }
    }

    /// Clusters of services that they ask.
    pub(crate) fn clusters(&self) -> &[(String, Json)] {
        &self.clusters
    }

    /// The authorizers that are mesh services.
    pub(crate) fn authorizer_services(&self) -> Vec<filters::TargetService> {
        let service = |extension: &Extension| match &extension.does {
            Ok(Change::Authorize(_, _, service)) => service.clone(),
            _ => None,
        };
        self.list.iter().filter_map(service).collect()
    }

    /// A resource as a message, with everything that extensions do to it, and why some do nothing.
    pub(crate) fn encode(
        &self,
        kind: Kind,
        name: &str,
        value: &Json,
    ) -> (Result<Vec<u8>, String>, Vec<String>) {
        let encode = |value: &Json| envoy::encode(kind.message(), value).map_err(|e| e.to_string());
        let (mut done, mut left_out) = (None::<(Json, Vec<u8>)>, Vec::new());
        for extension in &self.list {
            let before = done.as_ref().map_or(value, |(value, _)| value);
            let changed = match &extension.does {
                Ok(change) => change.apply(kind, name, before),
                Err(why) if kind == Kind::Listener => Err(why.clone()),
                Err(_) => Ok(None),
            };
            let encoded = changed.and_then(|changed| {
                let Some(after) = changed else { return Ok(None) };
                match envoy::validate(kind.message(), &after) {
                    // An extension is not dropped for a fault that was there before it.
                    Err(why) if envoy::validate(kind.message(), before).is_ok() => Err(why.to_string()),
                    _ => encode(&after).map(|bytes| Some((after, bytes))),
                }
            });
            match encoded {
                Ok(Some(next)) => done = Some(next),
                Ok(None) => {}
                Err(why) if extension.required => {
                    return (Err(format!("{} is required: {why}", extension.name)), left_out);
                }
                Err(why) => left_out.push(format!("{} is left out: {why}", extension.name)),
            }
        }
        (done.map_or_else(|| encode(value), |(_, bytes)| Ok(bytes)), left_out)
    }
}

/// Whether an extension is for this release, and for a proxy of this version.
pub(crate) fn fits(extension: &EnvoyExtension, version: Option<Version>) -> bool {
    satisfies(&extension.consul_version, numbers(API_LEVEL))
        && version.is_none_or(|v| satisfies(&extension.envoy_version, v))
}

fn read(
    extension: &EnvoyExtension,
    version: Option<Version>,
    near: &Neighbourhood<'_>,
    clusters: &mut Vec<(String, Json)>,
) -> Result<Change, String> {
    let (given, required) = (&Settings::new(extension.arguments.as_ref()), extension.required);
    let wanted = match given.text("ProxyType") {
        "" => ServiceKind::ConnectProxy.as_str(),
        given => given,
    };
    let for_others = wanted != near.proxy;
    match extension.name.as_str() {
        _ if for_others => Ok(Change::Nothing),
        // Is for those who call the service.
        function::NAME => Ok(Change::Nothing),
        FAULT_EXTENSION => filters::fault(extension),
        "builtin/lua" => filters::lua(given),
        "builtin/ext-authz" => authorizer::read(given, required, near, clusters),
        "builtin/wasm" => filters::wasm(given, required, version, near, clusters),
        OTEL_LOG => filters::otel_log(given, version, near, clusters),
        "builtin/property-override" => {
            let patches = given.list("Patches").iter().map(patch).collect::<Result<Vec<_>, _>>()?;
            if patches.is_empty() {
                Err("Patches is missing".to_owned())
            } else {
                Ok(Change::Override(patches))
            }
        }
        _ => Err("this extension is not built yet".to_owned()),
    }
}

fn patch(value: &Json) -> Result<Patch, String> {
    let given = Settings::of(Some(value.clone()));
    let resources = given.inner("ResourceFilter").ok_or("Patches: ResourceFilter is missing")?;
    let kind = match resources.text("ResourceType") {
        "cluster" => Kind::Cluster,
        "cluster-load-assignment" => Kind::Endpoints,
        "listener" => Kind::Listener,
        "route" => Kind::Route,
        other => return Err(format!("Patches: ResourceType {other:?} is not known")),
    };
    let side = match resources.text("TrafficDirection") {
        "" => None,
        text => Some(Side::read(text).map_err(|e| format!("Patches: TrafficDirection: {e}"))?),
    };
    let name = |service: &Json| Settings::of(Some(service.clone())).text("Name").to_owned();
    let path: Vec<String> =
        given.text("Path").split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect();
    if path.is_empty() {
        return Err("Patches: Path is missing; write it as /outlier_detection/interval".to_owned());
    }
    let value = match given.text("Op") {
        "add" => Some(given.get("Value").cloned().ok_or("Patches: Value is missing")?),
        "remove" => None,
        other => return Err(format!("Patches: Op {other:?} is neither \"add\" nor \"remove\"")),
    };
    Ok(Patch { kind, side, services: resources.list("Services").iter().map(name).collect(), path, value })
}

impl Change {
    /// The changed resource; `None` when it is not concerned.
    fn apply(&self, kind: Kind, name: &str, value: &Json) -> Result<Option<Json>, String> {
        let of = Side::of(kind, name);
        let (mut out, mut changed) = (value.clone(), false);
        match self {
            Self::Nothing => {}
            Self::Filter(filter) | Self::Authorize(filter, _, _)
                if kind == Kind::Listener && of == Some(filter.side) =>
            {
                changed = filter.add(&mut out)?;
            }
            Self::Log { side, log } if kind == Kind::Listener && of == Some(*side) => {
                changed = filters::add_log(&mut out, log);
            }
            Self::Fault(side, fault) if kind == Kind::Listener && of == Some(*side) => {
                changed = Filter::of_fault(*side, *fault).add(&mut out)?;
            }
            Self::Filter(_) | Self::Authorize(..) | Self::Fault(..) | Self::Log { .. } => {}
            Self::Override(patches) => {
                let concerned = |patch: &&Patch| {
                    let named = patch.services.is_empty()
                        || patch.services.iter().any(|s| s.eq_ignore_ascii_case(upstream(kind, name)));
                    of.is_some() && patch.side.is_none_or(|side| of == Some(side)) && named
                };
                for patch in patches.iter().filter(concerned) {
                    if patch.kind == kind {
                        set(&mut out, &patch.path, patch.value.as_ref())?;
                        changed = true;
                    } else if (patch.kind, kind) == (Kind::Route, Kind::Listener) {
                        // Routes that nothing is said about stand in the listener.
                        for routes in managers(&mut out).filter_map(|m| m.get_mut("route_config")) {
                            set(routes, &patch.path, patch.value.as_ref())?;
                            changed = true;
                        }
                    }
                }
            }
        }
        Ok(changed.then_some(out))
    }
}

fn set(of: &mut Json, path: &[String], value: Option<&Json>) -> Result<(), String> {
    let Some((last, above)) = path.split_last() else { return Ok(()) };
    let mut at = of;
    for name in above {
        let Json::Object(fields) = at else { return Err(format!("there is nothing below {name}")) };
        if value.is_none() && !fields.contains_key(name) {
            return Ok(());
        }
        at = fields.entry(name.clone()).or_insert(Json::Null);
        in_parts(at);
        if !at.is_object() || at.get("@type").is_some() {
            return Err(format!("{name} is a list or of any type, which cannot be changed in part"));
        }
    }
    if let Json::Object(fields) = at {
        match value {
            Some(value) => fields.insert(last.clone(), value.clone()),
            None => fields.remove(last),
        };
    }
    Ok(())
}

/// Durations and wrapped numbers are messages with fields, although JSON writes them as scalars.
fn in_parts(value: &mut Json) {
    if let Some(ns) = value.as_str().and_then(duration_ns) {
        *value = json!({ "seconds": ns / 1_000_000_000, "nanos": ns % 1_000_000_000 });
    } else if !value.is_object() && !value.is_array() {
        *value = some(json!({ "value": value }));
    }
}

/// `1.21.4-x` as numbers; what is missing is 0.
fn numbers(text: &str) -> Version {
    let core = text.trim().trim_start_matches('v').split(['-', '+']).next().unwrap_or_default();
    let mut parts = core.split('.').map(|n| n.parse().unwrap_or(0));
    let mut next = || parts.next().unwrap_or(0);
    (next(), next(), next())
}

/// Whether a version keeps constraints such as `>= 1.2, < 2`.
fn satisfies(constraints: &str, version: Version) -> bool {
    constraints.split(',').map(str::trim).filter(|c| !c.is_empty()).all(|constraint| {
        let text = constraint.trim_start_matches(['=', '!', '>', '<', '~']);
        let bound = numbers(text);
        match constraint[..constraint.len() - text.len()].trim() {
            "!=" => version != bound,
            ">" => version > bound,
            "<" => version < bound,
            ">=" => version >= bound,
            "<=" => version <= bound,
            // Only the last number that is given may grow.
            "~>" => {
                let same = match text.matches('.').count() {
                    0 => true,
                    1 => version.0 == bound.0,
                    _ => (version.0, version.1) == (bound.0, bound.1),
                };
                same && version >= bound
            }
            _ => version == bound,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::Resources;
    use types::Tenancy;
    use types::{Opaque, Str};

    fn extension(name: &str, arguments: &Json) -> EnvoyExtension {
        EnvoyExtension {
            name: name.into(),
            arguments: Some(Opaque::from_json(arguments)),
            ..EnvoyExtension::default()
        }
    }

    fn made(extensions: &[EnvoyExtension]) -> Extensions {
        let near = Neighbourhood {
            proxy: "connect-proxy",
            tenancy: &Tenancy::default(),
            datacenter: "dc1",
            trust_domain: "x",
        };
        Extensions::new(extensions, Some((1, 36, 2)), &near)
    }

    fn cluster(extensions: &[EnvoyExtension], name: &str) -> (Json, Vec<String>) {
        let mut out = Resources::extended(made(extensions));
        out.add(Kind::Cluster, name, &json!({ "name": name, "connect_timeout": "5s" }));
        let seen = out.get(Kind::Cluster, &Str::new(name));
        let seen = seen.map(|r| envoy::decode(Kind::Cluster.message(), &r.bytes).unwrap());
        (seen.unwrap_or_default(), out.refused.into_iter().map(|(_, _, why)| why).collect())
    }

    #[test]
    fn fields_are_set_where_they_are_wanted() {
        let patch = |path: &str, value: Json| {
            json!({ "Patches": [{ "Op": "add", "Path": path, "Value": value, "ResourceFilter": {
                "ResourceType": "cluster", "TrafficDirection": "outbound", "Services": [{ "Name": "db" }] } }] })
        };
        let name = "builtin/property-override";
        let good = extension(name, &patch("/outlier_detection/success_rate_minimum_hosts", json!(3)));
        let (db, none) = cluster(std::slice::from_ref(&good), "v1.db.default.dc1.internal.x");
        assert_eq!((&db["outlier_detection"]["success_rate_minimum_hosts"], none.len()), (&json!(3), 0));
        for other in ["api.default.dc1.internal.x", "local_app"] {
            assert_eq!(cluster(std::slice::from_ref(&good), other).0.get("outlier_detection"), None);
        }

        // A field that there is not: the rest works, unless the extension is required.
        let mut bad = extension(name, &patch("/no_such", json!(1)));
        let (db, why) = cluster(&[bad.clone(), good.clone()], "db.default.dc1.internal.x");
        assert!(why[0].contains("no_such") && why[0].contains("is left out"), "{why:?}");
        assert_eq!(db["outlier_detection"]["success_rate_minimum_hosts"], json!(3));
        bad.required = true;
        let (db, why) = cluster(&[bad, good], "db.default.dc1.internal.x");
        assert!(db.is_null() && why[0].contains("is required"), "{db} {why:?}");
    }

    #[test]
    fn paths_lead_into_durations_and_wrappers() {
        let patched = |op: &str, path: &str, value: Json| {
            let patch = json!({ "Op": op, "Path": path, "Value": value, "ResourceFilter": { "ResourceType": "cluster" } });
            cluster(&[extension("builtin/property-override", &json!({ "Patches": [patch] }))], "local_app")
        };
        for (path, value, shown) in [
            ("/connect_timeout/seconds", json!(9), json!("9s")),
            ("/connect_timeout/nanos", json!(5e8), json!("5.5s")),
            ("/outlier_detection/interval/seconds", json!("3"), json!("3s")),
            ("/per_connection_buffer_limit_bytes/value", json!(7), json!(7)),
        ] {
            let (seen, why) = patched("add", path, value);
            assert_eq!((seen.pointer(path.rsplit_once('/').unwrap().0), why), (Some(&shown), Vec::new()));
        }
        assert_eq!(
            patched("remove", "/outlier_detection/interval", Json::Null).0.get("outlier_detection"),
            None
        );
        let (seen, why) = patched("add", "/connect_timeout/seconds", json!(0));
        assert!(seen["connect_timeout"] == "5s" && why[0].contains("greater than 0"), "{seen} {why:?}");
    }

    #[test]
    fn deprecated_fields_go_to_older_envoys_only() {
        let tenancy = &Tenancy::default();
        let near = Neighbourhood { proxy: "connect-proxy", tenancy, datacenter: "dc1", trust_domain: "x" };
        let wasm =
            json!({ "PluginConfig": { "VmConfig": { "Code": { "Local": { "Filename": "/a.wasm" } } } } });
        let otel = json!({ "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:4317" } } } });
        let list = [extension("builtin/wasm", &wasm), extension("builtin/otel-access-logging", &otel)];
        for (minor, expected) in
            [(32, [true, false, true]), (36, [false, true, true]), (37, [false, true, false])]
        {
            let made = format!("{:?}", Extensions::new(&list, Some((1, minor, 0)), &near));
            assert_eq!(["fail_open", "failure_policy", "common_config"].map(|f| made.contains(f)), expected);
        }
    }

    /// What is on the way through a listener with requests, and one without, after its filters were encoded.
    fn ways(name: &str, arguments: &Json) -> (Vec<String>, Vec<String>) {
        let extensions = made(&[extension(name, arguments)]);
        for (name, cluster) in extensions.clusters() {
            envoy::encode(Kind::Cluster.message(), cluster).unwrap_or_else(|e| panic!("{name}: {e}"));
        }
        let mut out = Resources::extended(extensions);
        let http = json!({ "name": "m", "typed_config": crate::write::json::typed(
            "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
            json!({ "http_filters": [{ "name": "first" }, { "name": "envoy.filters.http.router" }] })) });
        let tcp = crate::http::chain(crate::http::tcp_proxy("t", "c", None));
        let tcp = crate::write::Writer::default().chain(&tcp, None)["filters"][0].take();
        for (at, filter) in [("public_listener:1", http), ("public_listener:2", tcp)] {
            out.add(Kind::Listener, at, &json!({ "name": at, "filter_chains": [{ "filters": [filter] }] }));
        }
        assert_eq!(out.refused, []);
        let names = |list: &Json| -> Vec<String> {
            list.as_array().into_iter().flatten().map(|f| f["name"].as_str().unwrap().to_owned()).collect()
        };
        let seen = |at: &str| out.get(Kind::Listener, &Str::new(at)).unwrap().to_json(Kind::Listener);
        let filters = |at: &str| seen(at)["filter_chains"][0]["filters"].clone();
        let manager = filters("public_listener:1")[0]["typed_config"].clone();
        let logs = names(&manager["access_log"]);
        ([names(&manager["http_filters"]), logs].concat(), names(&filters("public_listener:2")))
    }

    #[test]
    fn filters_stand_where_they_belong() {
        let router = "envoy.filters.http.router";
        let tcp = "envoy.filters.network.tcp_proxy";
        let http = json!({ "Target": { "URI": "localhost:9191" }, "PathPrefix": "/check",
            "AuthorizationRequest": { "AllowedHeaders": [{ "Prefix": "x-", "IgnoreCase": true }], "HeadersToAdd": [{ "Key": "a", "Value": "b" }] } });
        let arguments = json!({ "Config": { "HttpService": http, "StatusOnError": 503, "WithRequestBody": { "MaxRequestBytes": 9 } } });
        let seen = ways("builtin/ext-authz", &arguments);
        assert_eq!(
            seen,
            (vec!["first".into(), "envoy.filters.http.ext_authz".into(), router.into()], vec![tcp.into()])
        );
        let arguments = json!({ "InsertOptions": { "Location": "First" },
            "Config": { "GrpcService": { "Target": { "Service": { "Name": "authz" }, "Timeout": "2s" } } } });
        let seen = ways("builtin/ext-authz", &arguments);
        assert_eq!(
            (seen.0[0].as_str(), seen.1[0].as_str()),
            ("envoy.filters.http.ext_authz", "envoy.filters.network.ext_authz")
        );
        let code = json!({ "Code": { "Local": { "Filename": "/a.wasm" } }, "Configuration": "x" });
        let seen = ways("builtin/wasm", &json!({ "PluginConfig": { "Name": "w", "VmConfig": code } }));
        assert_eq!(seen.0[1], "envoy.filters.http.wasm");
        let arguments = json!({ "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:4317" } }, "Body": "%PATH%", "Attributes": { "a": "b" } } });
        let seen = ways("builtin/otel-access-logging", &arguments);
        assert_eq!(seen.0.last().map(String::as_str), Some("envoy.access_loggers.open_telemetry"));
    }

    #[test]
    fn constraints() {
        for (constraint, fits) in [
            ("", true),
            (">= 1.21, < 2.0.0", true),
            ("~> 1.20", true),
            ("~> 1.20.1", false),
            ("1.21.4", true),
            ("!= 1.21.4", false),
            ("> 1.21.4", false),
        ] {
            assert_eq!(satisfies(constraint, (1, 21, 4)), fits, "{constraint}");
        }
    }
}
