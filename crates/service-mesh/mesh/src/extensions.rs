//! User-configured proxy extensions (`EnvoyExtensions` in service-defaults and proxy-defaults).
//!
//! Extensions modify finished resources in order. A failing extension is skipped and leaves the resource unchanged, unless it is
//! `Required`, in which case the resource is rejected.

mod authorizer;
mod built_in;
mod filters;
mod inspect;

pub(crate) use authorizer::CLUSTER as LOCAL_AUTHORIZER;
pub(crate) use filters::ExtensionContext;
pub use inspect::{
    Effect, Extended, authorizer_services, check_extensions, extensions, extensions_of,
    ineffective_extensions,
};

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

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Extensions {
    list: Vec<Extension>,
    /// Clusters for the services that extensions call.
    clusters: Vec<(String, Json)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Extension {
    name: String,
    required: bool,
    /// The traffic direction from the extension's arguments; inbound by default.
    side: Side,
    /// The change to apply, or the error in the extension's arguments.
    effect: Result<Change, String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Change {
    /// Inserts an HTTP or network filter.
    Filter(Filter),
    /// Calls an external authorizer. The fields are Envoy's filter, the built-in proxy's equivalent if it has one, and the authorizer's
    /// mesh service if it is one.
    Authorize(Filter, Option<Box<authorizer::Planned>>, Option<filters::TargetService>),
    /// Injects a fault into every request.
    Fault(Side, Fault),
    /// Adds an access log.
    Log { side: Side, log: Json },
    /// Overrides individual fields.
    Override(Vec<Patch>),
    /// The extension does not apply to this proxy.
    Nothing,
}

/// The traffic direction, relative to the application.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Side {
    Inbound,
    Outbound,
}

/// An override of one field in the matching resources.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Patch {
    kind: Kind,
    side: Option<Side>,
    /// The upstream services to patch; empty for all.
    services: Vec<String>,
    path: Vec<String>,
    /// The new value; `None` removes the field.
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

    /// Returns a resource's traffic direction, or `None` if it is neither inbound nor outbound.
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

/// Returns the name of the upstream service that an outbound resource belongs to, or `""`.
fn upstream(kind: Kind, name: &str) -> &str {
    if matches!(kind, Kind::Listener | Kind::Route) {
        return name.split([':', '?']).next().unwrap_or_default();
    }
    // A cluster is named `[prefix~][subset.]service.namespace.LOCATION.TRUST_DOMAIN`, where the location is
    // `datacenter.internal`, `partition.datacenter.internal-v1` or `peer.external`.
    let mut labels = name.rsplit('~').next().unwrap_or_default().rsplit('.');
    let service = match labels.find(|label| matches!(*label, "internal" | "internal-v1" | "external")) {
        Some("internal-v1") => labels.nth(3),
        _ => labels.nth(2),
    };
    service.unwrap_or_default()
}

fn named_side(extension: &EnvoyExtension) -> Side {
    let args = Settings::new(extension.arguments.as_ref());
    let outbound =
        ["ListenerType", "Listener"].iter().any(|key| Side::read(args.text(key)) == Ok(Side::Outbound));
    if outbound { Side::Outbound } else { Side::Inbound }
}

impl Extensions {
    /// Parses the extensions whose version constraints match this proxy.
    pub(crate) fn new(
        list: &[EnvoyExtension],
        version: Option<Version>,
        scope: &ExtensionContext<'_>,
    ) -> Self {
        let mut clusters = Vec::new();
        let each = list.iter().filter(|e| fits(e, version)).map(|e| Extension {
            name: e.name.to_string(),
            required: e.required,
            side: named_side(e),
            effect: read(e, version, scope, &mut clusters),
        });
        Self { list: each.collect(), clusters }
    }

    pub(crate) fn clusters(&self) -> &[(String, Json)] {
        &self.clusters
    }

    pub(crate) fn authorizer_services(&self) -> Vec<filters::TargetService> {
        let service = |extension: &Extension| match &extension.effect {
            Ok(Change::Authorize(_, _, service)) => service.clone(),
            _ => None,
        };
        self.list.iter().filter_map(service).collect()
    }

    /// Applies all extensions to a resource and encodes it. Also returns the reason for each skipped extension.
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
            let changed = match &extension.effect {
                Ok(change) => change.apply(kind, name, before),
                Err(why) if kind == Kind::Listener => Err(why.clone()),
                Err(_) => Ok(None),
            };
            let encoded = changed.and_then(|changed| {
                let Some(after) = changed else { return Ok(None) };
                match envoy::validate(kind.message(), &after) {
                    // Blame the extension only if the resource was valid without the extension.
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

/// Whether an extension's version constraints match this release and the proxy's version.
pub(crate) fn fits(extension: &EnvoyExtension, version: Option<Version>) -> bool {
    satisfies(&extension.consul_version, parse_version(API_LEVEL))
        && version.is_none_or(|v| satisfies(&extension.envoy_version, v))
}

/// The kind of proxy that an extension is for.
fn proxy_type(args: &Settings) -> &str {
    match args.text("ProxyType") {
        "" => ServiceKind::ConnectProxy.as_str(),
        given => given,
    }
}

fn read(
    extension: &EnvoyExtension,
    version: Option<Version>,
    scope: &ExtensionContext<'_>,
    clusters: &mut Vec<(String, Json)>,
) -> Result<Change, String> {
    let (args, required) = (&Settings::new(extension.arguments.as_ref()), extension.required);
    let is_for_other_proxies = proxy_type(args) != scope.proxy;
    match extension.name.as_str() {
        _ if is_for_other_proxies => Ok(Change::Nothing),
        // The Lambda extension applies to the service's callers, not its own proxy.
        function::NAME => Ok(Change::Nothing),
        FAULT_EXTENSION => filters::fault(extension),
        "builtin/lua" => filters::lua(args),
        "builtin/ext-authz" => authorizer::read(args, required, scope, clusters),
        "builtin/wasm" => filters::wasm(args, required, version, scope, clusters),
        OTEL_LOG => filters::otel_log(args, version, scope, clusters),
        "builtin/property-override" => {
            let patches = args.list("Patches").iter().map(patch).collect::<Result<Vec<_>, _>>()?;
            if patches.is_empty() {
                Err("Patches is missing".to_owned())
            } else {
                Ok(Change::Override(patches))
            }
        }
        _ => Err("this extension is not supported".to_owned()),
    }
}

fn patch(value: &Json) -> Result<Patch, String> {
    let args = Settings::of(Some(value.clone()));
    let resources = args.inner("ResourceFilter").ok_or("Patches: ResourceFilter is missing")?;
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
        args.text("Path").split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect();
    if path.is_empty() {
        return Err("Patches: Path is missing; write it as /outlier_detection/interval".to_owned());
    }
    let value = match args.text("Op") {
        "add" => Some(args.get("Value").cloned().ok_or("Patches: Value is missing")?),
        "remove" => None,
        other => return Err(format!("Patches: Op {other:?} is neither \"add\" nor \"remove\"")),
    };
    Ok(Patch { kind, side, services: resources.list("Services").iter().map(name).collect(), path, value })
}

impl Change {
    /// Returns the modified resource, or `None` if the change does not apply to it.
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
                let applies = |patch: &&Patch| {
                    let named = patch.services.is_empty()
                        || patch.services.iter().any(|s| s.eq_ignore_ascii_case(upstream(kind, name)));
                    of.is_some() && patch.side.is_none_or(|side| of == Some(side)) && named
                };
                for patch in patches.iter().filter(applies) {
                    if patch.kind == kind {
                        set(&mut out, &patch.path, patch.value.as_ref())?;
                        changed = true;
                    } else if (patch.kind, kind) == (Kind::Route, Kind::Listener) {
                        // Default routes are inlined in the listener, so patch them there.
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
        let Json::Object(fields) = at else { return Err(format!("the parent of {name} is not a message")) };
        if value.is_none() && !fields.contains_key(name) {
            return Ok(());
        }
        at = fields.entry(name.clone()).or_insert(Json::Null);
        expand_scalar(at);
        if !at.is_object() || at.get("@type").is_some() {
            return Err(format!("{name} is a repeated or Any field, whose contents cannot be patched"));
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

/// Expands a duration or wrapper from its scalar JSON form into an object, so that its fields can be patched.
fn expand_scalar(value: &mut Json) {
    if let Some(ns) = value.as_str().and_then(duration_ns) {
        *value = json!({ "seconds": ns / 1_000_000_000, "nanos": ns % 1_000_000_000 });
    } else if !value.is_object() && !value.is_array() {
        *value = some(json!({ "value": value }));
    }
}

/// Parses a version such as `1.21.4-x`. Missing components are 0.
fn parse_version(text: &str) -> Version {
    let core = text.trim().trim_start_matches('v').split(['-', '+']).next().unwrap_or_default();
    let mut parts = core.split('.').map(|n| n.parse().unwrap_or(0));
    let mut next = || parts.next().unwrap_or(0);
    (next(), next(), next())
}

/// Whether a version satisfies constraints such as `>= 1.2, < 2`.
fn satisfies(constraints: &str, version: Version) -> bool {
    constraints.split(',').map(str::trim).filter(|c| !c.is_empty()).all(|constraint| {
        let text = constraint.trim_start_matches(['=', '!', '>', '<', '~']);
        let bound = parse_version(text);
        match constraint[..constraint.len() - text.len()].trim() {
            "!=" => version != bound,
            ">" => version > bound,
            "<" => version < bound,
            ">=" => version >= bound,
            "<=" => version <= bound,
            // The pessimistic operator lets only the last specified component increase.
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

    fn build(extensions: &[EnvoyExtension]) -> Extensions {
        let scope = ExtensionContext {
            proxy: "connect-proxy",
            tenancy: &Tenancy::default(),
            datacenter: "dc1",
            trust_domain: "x",
        };
        Extensions::new(extensions, Some((1, 36, 2)), &scope)
    }

    fn cluster(extensions: &[EnvoyExtension], name: &str) -> (Json, Vec<String>) {
        let mut out = Resources::extended(build(extensions));
        out.add(Kind::Cluster, name, &json!({ "name": name, "connect_timeout": "5s" }));
        let seen = out.get(Kind::Cluster, &Str::new(name));
        let seen = seen.map(|r| envoy::decode(Kind::Cluster.message(), &r.bytes).unwrap());
        (seen.unwrap_or_default(), out.refused.into_iter().map(|(_, _, why)| why).collect())
    }

    #[test]
    fn patches_apply_to_matching_resources() {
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

        // An extension that patches an unknown field is skipped. If the extension is required, the cluster is rejected instead.
        let mut bad = extension(name, &patch("/no_such", json!(1)));
        let (db, why) = cluster(&[bad.clone(), good.clone()], "db.default.dc1.internal.x");
        assert!(why[0].contains("no_such") && why[0].contains("is left out"), "{why:?}");
        assert_eq!(db["outlier_detection"]["success_rate_minimum_hosts"], json!(3));
        bad.required = true;
        let (db, why) = cluster(&[bad, good], "db.default.dc1.internal.x");
        assert!(db.is_null() && why[0].contains("is required"), "{db} {why:?}");
    }

    #[test]
    fn every_cluster_name_identifies_its_upstream() {
        let words = ["default", "db", "internal", "external"];
        for service in words {
            for other in words {
                let peer = format!("{service}.default.{other}.external.x.consul");
                assert_eq!(upstream(Kind::Cluster, &peer), service, "{peer}");
                for (subset, namespace) in [("", "default"), (other, "default"), ("", other), ("v1", other)] {
                    let tenancy = Tenancy::new(other, namespace);
                    let local = service_config::server_name(subset, service, &tenancy, other, "x.consul");
                    for name in [local.to_string(), format!("failover-target~0~{local}")] {
                        assert_eq!(upstream(Kind::Cluster, &name), service, "{name}");
                    }
                }
            }
        }
        assert_eq!(upstream(Kind::Cluster, "local_app"), "");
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
        let scope =
            ExtensionContext { proxy: "connect-proxy", tenancy, datacenter: "dc1", trust_domain: "x" };
        let wasm =
            json!({ "PluginConfig": { "VmConfig": { "Code": { "Local": { "Filename": "/a.wasm" } } } } });
        let otel = json!({ "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:4317" } } } });
        let list = [extension("builtin/wasm", &wasm), extension("builtin/otel-access-logging", &otel)];
        for (minor, expected) in
            [(32, [true, false, true]), (36, [false, true, true]), (37, [false, true, false])]
        {
            let build = format!("{:?}", Extensions::new(&list, Some((1, minor, 0)), &scope));
            assert_eq!(["fail_open", "failure_policy", "common_config"].map(|f| build.contains(f)), expected);
        }
    }

    /// Returns the encoded filters of an HTTP listener and of a TCP listener after applying an extension.
    fn filter_names(name: &str, arguments: &Json) -> (Vec<String>, Vec<String>) {
        let extensions = build(&[extension(name, arguments)]);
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
    fn filters_are_inserted_in_order() {
        let router = "envoy.filters.http.router";
        let tcp = "envoy.filters.network.tcp_proxy";
        let http = json!({ "Target": { "URI": "localhost:9191" }, "PathPrefix": "/check",
            "AuthorizationRequest": { "AllowedHeaders": [{ "Prefix": "x-", "IgnoreCase": true }], "HeadersToAdd": [{ "Key": "a", "Value": "b" }] } });
        let arguments = json!({ "Config": { "HttpService": http, "StatusOnError": 503, "WithRequestBody": { "MaxRequestBytes": 9 } } });
        let seen = filter_names("builtin/ext-authz", &arguments);
        assert_eq!(
            seen,
            (vec!["first".into(), "envoy.filters.http.ext_authz".into(), router.into()], vec![tcp.into()])
        );
        let arguments = json!({ "InsertOptions": { "Location": "First" },
            "Config": { "GrpcService": { "Target": { "Service": { "Name": "authz" }, "Timeout": "2s" } } } });
        let seen = filter_names("builtin/ext-authz", &arguments);
        assert_eq!(
            (seen.0[0].as_str(), seen.1[0].as_str()),
            ("envoy.filters.http.ext_authz", "envoy.filters.network.ext_authz")
        );
        let code = json!({ "Code": { "Local": { "Filename": "/a.wasm" } }, "Configuration": "x" });
        let seen =
            filter_names("builtin/wasm", &json!({ "PluginConfig": { "Name": "w", "VmConfig": code } }));
        assert_eq!(seen.0[1], "envoy.filters.http.wasm");
        let arguments = json!({ "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:4317" } }, "Body": "%PATH%", "Attributes": { "a": "b" } } });
        let seen = filter_names("builtin/otel-access-logging", &arguments);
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
