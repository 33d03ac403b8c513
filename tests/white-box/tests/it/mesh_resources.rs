//! Generated proxy configuration: a golden file per kind of setting, validation by a real Envoy, and property tests.

use anyhow::{Context, Result, ensure};
use catalog::{ApplyCtx, ChangeSet, Store, run_query};
use harness::tools::envoy;
use mesh::{
    AgentContext, ExposedChecks, Input, InputSource, InputValue, Kind, Proxy, ProxyKind, Resources, configure,
};
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    process::Command as Process,
    sync::Arc,
};
use types::{
    Str, Tenancy,
    ca::{CaConfig, CaProviderState, CaRoot, ServiceLeaf, SignedLeaf},
    command::{Command, CommandResponse},
    query::Query,
    record::{ExposePath, Namespace},
};

const CLUSTER: &str = "11111111-2222-3333-4444-555555555555";
/// A placeholder for the system CA bundle.
const SYSTEM_ROOTS: &str = "SYSTEM ROOTS";

fn dir() -> PathBuf {
    harness::in_tests("golden/mesh")
}

/// The state of two datacenters, without agents.
#[derive(Default)]
pub(crate) struct World {
    own: Store,
    other: Store,
    index: u64,
    /// A service whose discovery chain is not known yet.
    pending: Option<&'static str>,
}

impl World {
    fn new() -> Self {
        let mut world = Self::default();
        for other in [false, true] {
            let root = CaRoot { id: "r".into(), root_cert: "ROOT".into(), active: true, ..CaRoot::default() };
            let config =
                CaConfig { cluster_id: CLUSTER.into(), provider: "consul".into(), ..CaConfig::default() };
            world.apply(
                other,
                &Command::CaSet {
                    expect_index: 0,
                    config,
                    state: CaProviderState::default(),
                    roots: vec![root],
                },
            );
        }
        world
    }

    fn apply(&mut self, other: bool, command: &Command) -> CommandResponse {
        self.index += 1;
        let store = if other { &mut self.other } else { &mut self.own };
        store.apply(&ApplyCtx { index: self.index, proposed_at_ms: 0 }, command, &mut ChangeSet::new())
    }

    fn register(&mut self, other: bool, node: &str, address: &str, service: Value) -> Result<()> {
        let check = json!({ "CheckID": service["ID"], "Status": "passing", "ServiceID": service["ID"] });
        let body = json!({ "Node": node, "Address": address, "Service": service, "Check": check });
        let register = api::request::register(body.to_string().as_bytes())?;
        let done = self.apply(other, &Command::Register(Box::new(register)));
        ensure!(done == CommandResponse::Ok, "{body}: {done:?}");
        Ok(())
    }

    /// Writes a config entry, and returns whether it was accepted.
    fn write(&mut self, entry: &Value) -> Result<bool> {
        let mut entry = api::entry::decode(entry).with_context(|| entry.to_string())?;
        entries::prepare(&mut entry).with_context(|| format!("{} {}", entry.kind().as_str(), entry.name))?;
        let done = self.apply(false, &Command::ConfigEntrySet { entry: Box::new(entry), cas: None });
        Ok(done == CommandResponse::Bool(true))
    }

    /// A service with a sidecar on a node of its own.
    fn sidecar(&mut self, other: bool, id: &str, name: &str, address: &str, meta: &Value) -> Result<()> {
        let proxy =
            json!({ "DestinationServiceName": name, "DestinationServiceID": id, "LocalServicePort": 8080 });
        let service = json!({ "ID": id, "Service": name, "Port": 8080, "Meta": meta });
        self.register(other, id, address, service)?;
        let proxy_id = format!("{id}-proxy");
        let sidecar = json!({ "ID": proxy_id, "Service": proxy_id, "Kind": "connect-proxy", "Port": 21000, "Meta": meta, "Proxy": proxy });
        self.register(other, id, address, sidecar)
    }

    /// Registers the upstream services that all cases share.
    fn neighbours(&mut self) -> Result<()> {
        self.sidecar(false, "db1", "db", "10.0.0.2", &json!({ "version": "v1" }))?;
        self.sidecar(false, "db2", "db", "10.0.0.3", &json!({ "version": "v2" }))?;
        self.sidecar(false, "api", "api", "10.0.0.4", &json!({}))?;
        self.sidecar(true, "db", "db", "10.2.0.2", &json!({}))?;
        let gateway = |address: &str| {
            let wan = json!({ "Address": address, "Port": 443 });
            json!({ "ID": "mesh", "Service": "mesh", "Kind": "mesh-gateway", "Port": 8443, "TaggedAddresses": { "wan": wan } })
        };
        self.register(false, "edge", "10.0.0.9", gateway("203.0.113.1"))?;
        self.register(true, "edge", "10.2.0.9", gateway("203.0.113.2"))?;
        self.register(
            false,
            "edge",
            "10.0.0.9",
            json!({ "ID": "out", "Service": "out", "Kind": "terminating-gateway", "Port": 8444 }),
        )?;
        self.register(false, "old", "192.0.2.9", json!({ "ID": "old", "Service": "old", "Port": 5432 }))?;
        let named = json!({ "ID": "named", "Service": "named", "Address": "named.example.com", "Port": 443, "Meta": { "color": "blue" } });
        self.register(false, "old", "192.0.2.9", named)
    }

    /// The configuration of an Envoy on the node `web`.
    fn configured(&self, id: &str) -> Result<Resources> {
        self.configured_for(id, ProxyKind::Envoy)
    }

    fn configured_for(&self, id: &str, kind: ProxyKind) -> Result<Resources> {
        let around = AgentContext {
            datacenter: "dc1".into(),
            default_allow: true,
            domains: vec!["consul".into()],
            system_roots: SYSTEM_ROOTS.into(),
        };
        let proxy = Proxy {
            node: "web".into(),
            id: id.into(),
            tenancy: Tenancy::default(),
            version: (kind == ProxyKind::Envoy).then_some((1, 36, 0)),
            tracer: Str::default(),
            given: None,
            kind,
        };
        configure(&around, &proxy, self).resources.context("there is no configuration")
    }
}

impl InputSource for World {
    fn get(&self, ask: &Input) -> Option<InputValue> {
        Some(match ask {
            Input::Read { query: Query::Chain { service, .. }, .. }
                if self.pending == Some(service.as_str()) =>
            {
                return None;
            }
            Input::Read { datacenter, query, filter } => {
                let store = if datacenter.is_some() { &self.other } else { &self.own };
                let (mut result, _) = run_query(store, query, &[]);
                if !filter.is_empty() {
                    filter::apply_to(&mut result, filter).ok()?;
                }
                InputValue::Read(Arc::new(result))
            }
            Input::Leaf { service, hosts, .. } => InputValue::Leaf(Arc::new(ServiceLeaf {
                service: service.clone(),
                cert: SignedLeaf {
                    cert_pem: format!("LEAF of {service} {hosts:?}").into(),
                    ..SignedLeaf::default()
                },
                private_key_pem: types::SecretToken::new("KEY"),
            })),
            Input::Checks { .. } => {
                let path = ExposePath {
                    listener_port: 21500,
                    path: "/health".into(),
                    local_path_port: 8080,
                    protocol: "http".into(),
                    parsed_from_check: true,
                    ..Default::default()
                };
                let callers = vec![IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))];
                InputValue::Checks(Arc::new(ExposedChecks { paths: vec![path], callers }))
            }
        })
    }
}

fn overlay(base: &mut Value, more: &Value) {
    match (base, more) {
        (Value::Object(base), Value::Object(more)) => {
            more.iter()
                .for_each(|(name, value)| overlay(base.entry(name.clone()).or_insert(Value::Null), value));
        }
        (base, more) if !more.is_null() => *base = more.clone(),
        _ => {}
    }
}

/// Generates the proxy configuration of a case.
fn made(case: &Value) -> Result<Resources> {
    let (world, id) = world_of(case)?;
    world.configured(id)
}

/// The state that a case describes, and the ID of its proxy on the node `web`.
pub(crate) fn world_of(case: &Value) -> Result<(World, &'static str)> {
    let mut world = World::new();
    world.neighbours()?;
    let (service, id) = match case["kind"].as_str() {
        None => {
            let mut upstream =
                json!({ "DestinationType": "service", "DestinationName": "db", "LocalBindPort": 5000 });
            overlay(&mut upstream, &case["upstream"]);
            let mut proxy = json!({ "DestinationServiceName": "web", "DestinationServiceID": "web", "LocalServiceAddress": "127.0.0.1",
                "LocalServicePort": 8080, "Upstreams": [upstream] });
            overlay(&mut proxy, &case["proxy"]);
            world.register(
                false,
                "web",
                "10.0.0.1",
                json!({ "ID": "web", "Service": "web", "Port": 8080 }),
            )?;
            (
                json!({ "ID": "web-proxy", "Service": "web-proxy", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy }),
                "web-proxy",
            )
        }
        Some(kind) => {
            world.sidecar(false, "web1", "web", "10.0.0.5", &json!({}))?;
            let mut service = json!({ "ID": "gateway", "Service": "gateway", "Kind": kind, "Port": 8443, "Proxy": case["proxy"] });
            overlay(&mut service, &case["service"]);
            (service, "gateway")
        }
    };
    world.register(false, "web", "10.0.0.1", service)?;
    for entry in case["entries"].as_array().into_iter().flatten() {
        ensure!(world.write(entry)?, "{entry} is refused");
    }
    // `stored` lists config entries that an earlier release accepted and validation now rejects; apply them directly.
    for entry in case["stored"].as_array().into_iter().flatten() {
        ensure!(entries::read(entry).is_err(), "{entry} is still accepted");
        let done = world.apply(
            false,
            &Command::ConfigEntrySet { entry: Box::new(api::entry::decode(entry)?), cas: None },
        );
        ensure!(done == CommandResponse::Bool(true), "{entry}: {done:?}");
    }
    Ok((world, id))
}

fn shown(resources: &Resources) -> Value {
    let of_kind = |kind: Kind| -> Map<String, Value> {
        resources.of_kind(kind).map(|(name, r)| (name.to_string(), r.to_json(kind))).collect()
    };
    let mut out: Map<String, Value> = Kind::ALL
        .into_iter()
        .map(|kind| (format!("{kind:?}"), Value::Object(of_kind(kind))))
        .filter(|(_, all)| all.as_object().is_some_and(|all| !all.is_empty()))
        .collect();
    if !resources.refused.is_empty() {
        let each = resources.refused.iter().map(|(kind, name, why)| format!("{kind:?} {name}: {why}").into());
        out.insert("refused".into(), Value::Array(each.collect()));
    }
    Value::Object(out)
}

/// Collects the kind and name of every resource that `value` refers to.
fn names(value: &Value, out: &mut BTreeSet<(Kind, String)>) {
    match value {
        Value::Object(fields) => {
            let own = fields
                .get("sds_config")
                .or_else(|| fields.get("config_source"))
                .is_some_and(|s| s.get("ads").is_some());
            for (name, value) in fields {
                let kind = match (name.as_str(), value) {
                    ("cluster", Value::String(_)) => Some(Kind::Cluster),
                    ("route_config_name", _) if own => Some(Kind::Route),
                    ("name", _) if own => Some(Kind::Secret),
                    _ => None,
                };
                match (kind, value) {
                    (Some(kind), Value::String(text)) if !text.is_empty() => {
                        out.insert((kind, text.clone()));
                    }
                    _ if name == "weighted_clusters" => {
                        for share in value["clusters"].as_array().into_iter().flatten() {
                            out.insert((
                                Kind::Cluster,
                                share["name"].as_str().unwrap_or_default().to_owned(),
                            ));
                        }
                    }
                    _ => names(value, out),
                }
            }
        }
        Value::Array(values) => values.iter().for_each(|value| names(value, out)),
        _ => {}
    }
}

/// Returns the references to resources that do not exist.
fn missing(resources: &Resources) -> Vec<(Kind, String)> {
    let mut all = BTreeSet::new();
    for kind in Kind::ALL {
        for (name, resource) in resources.of_kind(kind) {
            let value = resource.to_json(kind);
            names(&value, &mut all);
            if kind == Kind::Cluster {
                if value["type"] == "EDS" {
                    all.insert((Kind::Endpoints, name.to_string()));
                }
                let members =
                    value["cluster_type"]["typed_config"]["clusters"].as_array().into_iter().flatten();
                all.extend(
                    members.filter_map(Value::as_str).map(|member| (Kind::Cluster, member.to_owned())),
                );
            }
        }
    }
    all.into_iter().filter(|(kind, name)| resources.get(*kind, &Str::new(name)).is_none()).collect()
}

fn cases() -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(dir().join("cases.jsonl"))?;
    text.lines().map(|line| serde_json::from_str(line).with_context(|| line.to_owned())).collect()
}

#[test]
fn recorded_configurations() -> Result<()> {
    let update = std::env::var_os("PRAETOR_UPDATE").is_some();
    let (mut wrong, mut known) = (Vec::new(), BTreeSet::from(["cases.jsonl".to_owned()]));
    for case in cases()? {
        let name = case["name"].as_str().context("a case without a name")?;
        let resources = made(&case).with_context(|| name.to_owned())?;
        let lost = missing(&resources);
        ensure!(lost.is_empty(), "{name}: nothing stands for {lost:?}");
        let text = format!("{}\n", serde_json::to_string_pretty(&shown(&resources))?);
        let file = format!("{name}.json");
        let path = dir().join(&file);
        known.insert(file);
        if update {
            std::fs::write(&path, text)?;
        } else if std::fs::read_to_string(&path).ok().as_ref() != Some(&text) {
            let got = std::env::temp_dir().join(format!("mesh-{name}.json"));
            std::fs::write(&got, text)?;
            wrong.push(format!("diff {} {}", path.display(), got.display()));
        }
    }
    let files = std::fs::read_dir(dir())?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let files: BTreeSet<String> = files.collect::<Result<_>>()?;
    ensure!(files == known, "files without a case: {:?}", files.difference(&known));
    ensure!(wrong.is_empty(), "not as recorded (PRAETOR_UPDATE=1 records anew):\n{}", wrong.join("\n"));
    Ok(())
}

/// Collects the keys of the resources that a built-in proxy configuration (`plan`) refers to.
fn references(plan: &Value, out: &mut BTreeSet<String>) {
    let Some(fields) = plan.as_object() else {
        return plan.as_array().into_iter().flatten().for_each(|item| references(item, out));
    };
    for (field, value) in fields {
        let (kind, names) = match (field.as_str(), value) {
            ("cluster" | "Cluster", Value::String(_)) => ("cluster", std::slice::from_ref(value)),
            ("Failover", Value::Array(members)) => ("cluster", &members[..]),
            ("Named", Value::String(_)) => ("route", std::slice::from_ref(value)),
            ("Secret" | "Mesh", Value::String(_)) => ("secret", std::slice::from_ref(value)),
            ("Mesh" | "Peer", Value::Array(parts)) => ("secret", &parts[..1]),
            ("discovery", _) if value == "Catalog" => ("endpoints", std::slice::from_ref(&plan["name"])),
            _ => ("", &[][..]),
        };
        out.extend(names.iter().filter_map(Value::as_str).map(|name| format!("{kind}/{name}")));
        references(value, out);
    }
}

#[test]
fn every_recorded_configuration_is_planned_for_the_built_in_proxy() -> Result<()> {
    let kind = ProxyKind::Planned { format: proxy_plan::FORMAT, has_bootstrap: true };
    for case in cases()? {
        let (name, (world, id)) = (&case["name"], world_of(&case)?);
        let (planned, envoy) = (world.configured_for(id, kind)?, world.configured(id)?);
        let (mut keys, mut wanted) = (BTreeSet::new(), BTreeSet::new());
        for (key, resource) in planned.plans() {
            let plan: proxy_plan::Resource =
                serde_json::from_slice(&resource.bytes).with_context(|| format!("{name}: {key}"))?;
            assert_eq!(plan.key(), key.as_str(), "{name}");
            references(&serde_json::to_value(&plan)?, &mut wanted);
            keys.insert(plan.key());
        }
        ensure!(
            wanted.is_subset(&keys),
            "{name}: {:?} are missing",
            Vec::from_iter(wanted.difference(&keys))
        );
        // The built-in proxy must get the same listeners as Envoy, unless its configuration reports that it refuses all traffic.
        for (listener, _) in envoy.of_kind(Kind::Listener) {
            let is_closed = planned.reports().iter().any(|report| report.contains("it refuses all traffic"));
            ensure!(is_closed || planned.get(Kind::Listener, listener).is_some(), "{name} lacks {listener}");
        }
    }
    Ok(())
}

/// The smallest Wasm module that Envoy accepts as a filter.
const WASM: &[u8] = b"\0asm\x01\0\0\0\x01\x09\x02\x60\0\0\x60\x01\x7f\x01\x7f\x03\x03\x02\0\x01\x05\x03\x01\0\x01\
    \x07\x2d\x03\x06memory\x02\0\x17proxy_abi_version_0_2_1\0\0\x06malloc\0\x01\x0a\x09\x02\x02\0\x0b\x04\0\x41\0\x0b";

/// Creates the files that configurations refer to, in a stand-in for `/etc`.
fn files(dir: &Path) -> Result<()> {
    let own = rcgen::generate_simple_self_signed(["old.example.com".to_owned()])?;
    std::fs::write(dir.join("ca.pem"), own.cert.pem())?;
    std::fs::write(dir.join("cert.pem"), own.cert.pem())?;
    std::fs::write(dir.join("key.pem"), own.signing_key.serialize_pem())?;
    Ok(std::fs::write(dir.join("filter.wasm"), WASM)?)
}

#[test]
fn envoy_accepts_recorded_configurations() -> Result<()> {
    let envoy = envoy()?;
    let scratch = harness::scratch("test-")?;
    files(scratch.path())?;
    let grpc = json!({ "api_type": "DELTA_GRPC", "transport_api_version": "V3", "grpc_services": [{ "envoy_grpc": { "cluster_name": "agent" } }] });
    let place = json!({ "address": { "socket_address": { "address": "127.0.0.1", "port_value": 8502 } } });
    let cluster = |name: &str| {
        json!({ "name": name, "type": "STATIC", "connect_timeout": "1s", "load_assignment": {
            "cluster_name": name, "endpoints": [{ "lb_endpoints": [{ "endpoint": place }] }] } })
    };
    let mut refused = Vec::new();
    for case in cases()? {
        let name = case["name"].as_str().unwrap_or_default();
        let resources = made(&case)?;
        let all = |kind: Kind| resources.of_kind(kind).map(move |(_, r)| r.to_json(kind));
        let clusters: Vec<Value> = all(Kind::Cluster).chain([cluster("agent"), cluster("sds")]).collect();
        // Wrap each route configuration in a listener, because Envoy loads routes only as part of one.
        let tables = all(Kind::Route).zip(1..).map(|(routes, port)| {
            let kind = "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
            let manager = json!({ "name": "http", "typed_config": { "@type": kind, "stat_prefix": "routes", "route_config": routes } });
            let address = json!({ "socket_address": { "address": "127.0.0.2", "port_value": port } });
            json!({ "address": address, "filter_chains": [{ "filters": [manager] }] })
        });
        let bootstrap = json!({
            "node": { "id": name, "cluster": name },
            "layered_runtime": { "layers": [{ "name": "base", "static_layer": { "re2.max_program_size.error_level": 1_048_576 } }] },
            "dynamic_resources": { "ads_config": grpc },
            "static_resources": { "clusters": clusters, "listeners": all(Kind::Listener).chain(tables).collect::<Vec<_>>() },
        });
        let path = scratch.path().join(format!("{name}.json"));
        let etc = scratch.path().display().to_string();
        let roots = json!(std::fs::read_to_string(scratch.path().join("ca.pem"))?).to_string();
        let bootstrap = bootstrap.to_string().replace(&json!(SYSTEM_ROOTS).to_string(), &roots);
        // Envoy also creates the files of access logs, which the recordings put into /tmp.
        std::fs::write(&path, bootstrap.replace("\"/tmp/", "\"/etc/").replace("/etc/", &format!("{etc}/")))?;
        let out = Process::new(&envoy)
            .args(["--mode", "validate", "--log-level", "error", "-c"])
            .arg(&path)
            .output()?;
        if !out.status.success() {
            refused.push(format!("{name}: {}", String::from_utf8_lossy(&out.stderr)));
        }
    }
    ensure!(refused.is_empty(), "{}", refused.join("\n"));
    Ok(())
}

/// Generates a possibly invalid entry for one of a few services.
fn entry() -> impl Strategy<Value = Value> {
    let name = || prop::sample::select(vec!["db", "api", "web"]);
    let subset = || prop::sample::select(vec!["", "v1"]);
    prop_oneof![
        (name(), prop::sample::select(vec!["http", "tcp", "grpc"]))
            .prop_map(|(name, protocol)| json!({ "Kind": "service-defaults", "Name": name, "Protocol": protocol })),
        (name(), name(), subset()).prop_map(|(name, to, subset)| {
            let to = json!({ "Service": to, "ServiceSubset": subset });
            json!({ "Kind": "service-router", "Name": name, "Routes": [{ "Match": { "HTTP": { "PathPrefix": "/x" } }, "Destination": to }] })
        }),
        (name(), name(), subset(), 0..=100u8).prop_map(|(name, to, subset, share)| {
            let splits = json!([{ "Weight": share, "Service": to, "ServiceSubset": subset }, { "Weight": 100 - share }]);
            json!({ "Kind": "service-splitter", "Name": name, "Splits": splits })
        }),
        (name(), name(), any::<bool>(), any::<bool>()).prop_map(|(name, to, redirects, far)| {
            let subsets = json!({ "v1": { "Filter": "Service.Meta.version == v1" } });
            let mut out = json!({ "Kind": "service-resolver", "Name": name });
            let to = if far { json!({ "Service": to, "Datacenter": "dc2" }) } else { json!({ "Service": to }) };
            if redirects {
                out["Redirect"] = to;
            } else {
                (out["Subsets"], out["Failover"]) = (subsets, json!({ "*": { "Targets": [to] } }));
            }
            out
        }),
        (name(), name(), any::<bool>()).prop_map(|(name, from, allow)| {
            let action = if allow { "allow" } else { "deny" };
            json!({ "Kind": "service-intentions", "Name": name, "Sources": [{ "Name": from, "Action": action }] })
        }),
        prop::sample::select(vec!["", "local", "remote"])
            .prop_map(|mode| json!({ "Kind": "proxy-defaults", "Name": "global", "MeshGateway": { "Mode": mode } })),
    ]
}

#[test]
fn every_referenced_resource_exists() -> Result<()> {
    let mut runner =
        TestRunner::new(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) });
    let gateway = json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": [{ "Port": 80, "Protocol": "tcp", "Services": [{ "Name": "db" }] }] });
    runner.run(&(vec(entry(), 0..12), any::<bool>()), |(entries, transparent)| {
        let mut world = World::new();
        let mut taken = BTreeMap::new();
        let failed = |e: anyhow::Error| TestCaseError::fail(format!("{e:#}"));
        world.neighbours().map_err(failed)?;
        let upstreams = json!([{ "DestinationName": "db", "LocalBindPort": 1 }, { "DestinationName": "api", "LocalBindPort": 2 }]);
        let mode = if transparent { "transparent" } else { "direct" };
        let proxy = json!({ "DestinationServiceName": "web", "DestinationServiceID": "web", "Upstreams": upstreams, "Mode": mode });
        let sidecar = json!({ "ID": "p", "Service": "p", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy });
        world.register(false, "web", "10.0.0.1", sidecar).map_err(failed)?;
        for (id, kind) in [("in", "ingress-gateway"), ("mesh", "mesh-gateway")] {
            let service = json!({ "ID": id, "Service": id, "Kind": kind, "Port": 8443 });
            world.register(false, "web", "10.0.0.1", service).map_err(failed)?;
        }
        for entry in entries.iter().chain([&gateway]) {
            // A rejected entry leaves the state unchanged.
            let done = world.write(entry).unwrap_or(false);
            taken.insert(entry.to_string(), done);
        }
        for id in ["p", "in", "mesh"] {
            let resources = world.configured(id).map_err(failed)?;
            let lost = missing(&resources);
            prop_assert!(lost.is_empty(), "{id}: nothing stands for {lost:?} with {taken:?}");
            // The same state yields the same configuration.
            prop_assert_eq!(resources.version(), world.configured(id).map_err(failed)?.version());
        }
        Ok(())
    })?;
    Ok(())
}

#[test]
fn a_config_entry_lets_instances_be_dialed_by_ip() -> Result<()> {
    let mut world = World::new();
    world.neighbours()?;
    world.sidecar(false, "web2", "web", "10.0.0.5", &json!({}))?;
    world.register(false, "web", "10.0.0.1", json!({ "ID": "web", "Service": "web", "Port": 8080 }))?;
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": 2 }]);
    let proxy = json!({ "DestinationServiceName": "web", "Upstreams": upstreams, "Mode": "transparent" });
    let sidecar =
        json!({ "ID": "p", "Service": "p", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy });
    world.register(false, "web", "10.0.0.1", sidecar)?;
    let dialed = |world: &World| -> Result<Vec<String>> {
        let listener = shown(&world.configured("p")?)["Listener"]["outbound_listener:127.0.0.1:15001"].take();
        let mut found = Vec::new();
        for chain in listener["filter_chains"].as_array().into_iter().flatten() {
            let cluster = chain["filters"][0]["typed_config"]["cluster"].as_str().unwrap_or_default();
            let Some((service, _)) = cluster.strip_prefix("passthrough~").and_then(|sni| sni.split_once('.'))
            else {
                continue;
            };
            let ranges = chain["filter_chain_match"]["prefix_ranges"].as_array().into_iter().flatten();
            found.extend(
                ranges
                    .filter_map(|range| range["address_prefix"].as_str())
                    .map(|ip| format!("{service} {ip}")),
            );
        }
        Ok(found)
    };
    let direct = json!({ "DialedDirectly": true });
    assert!(dialed(&world)?.is_empty());
    ensure!(world.write(&json!({ "Kind": "service-defaults", "Name": "db", "TransparentProxy": direct }))?);
    assert_eq!(dialed(&world)?, ["db 10.0.0.2", "db 10.0.0.3"]);

    // The proxy may dial the instances of an explicit upstream, and other instances of its own service, directly. It must not dial its own
    // IP address or a terminating gateway's.
    ensure!(
        world.write(
            &json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "old" }] })
        )?
    );
    ensure!(world.write(&json!({ "Kind": "proxy-defaults", "Name": "global", "TransparentProxy": direct }))?);
    assert_eq!(dialed(&world)?, ["api 10.0.0.4", "db 10.0.0.2", "db 10.0.0.3", "web 10.0.0.5"]);

    let deny = json!([{ "Name": "web", "Action": "deny" }]);
    ensure!(world.write(&json!({ "Kind": "service-intentions", "Name": "*", "Sources": deny }))?);
    assert!(dialed(&world)?.is_empty());
    Ok(())
}

#[test]
fn wildcard_intentions_lead_a_transparent_proxy_to_other_namespaces() -> Result<()> {
    let mut world = World::new();
    for name in ["shop", "bank"] {
        let row = Namespace { partition: "default".into(), name: name.into(), ..Default::default() };
        world.apply(false, &Command::NamespaceSet(Box::new(row)));
        let service = json!({ "ID": "api", "Service": "api", "Port": 80, "Namespace": name, "Connect": { "Native": true } });
        let body = json!({ "Node": name, "Address": "10.0.0.2", "Service": service });
        let register = api::request::register(body.to_string().as_bytes())?;
        assert_eq!(world.apply(false, &Command::Register(Box::new(register))), CommandResponse::Ok);
    }
    let proxy = json!({ "DestinationServiceName": "web", "Mode": "transparent" });
    let sidecar =
        json!({ "ID": "p", "Service": "p", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy });
    world.register(false, "web", "10.0.0.1", sidecar)?;
    for (namespace, action, reached) in
        [("shop", "allow", &["shop"][..]), ("*", "allow", &["bank", "shop"]), ("shop", "deny", &["bank"])]
    {
        let sources = json!([{ "Name": "web", "Namespace": "default", "Action": action }]);
        let entry =
            json!({ "Kind": "service-intentions", "Name": "*", "Namespace": namespace, "Sources": sources });
        ensure!(world.write(&entry)?);
        let clusters = shown(&world.configured("p")?)["Cluster"].take();
        let names = clusters.as_object().into_iter().flat_map(Map::keys);
        let found: Vec<_> = names.filter_map(|name| name.strip_prefix("api.")?.split('.').next()).collect();
        assert_eq!(found, reached, "{entry}");
    }
    Ok(())
}

#[test]
fn a_transparent_proxy_reaches_its_own_service_at_a_cluster_ip() -> Result<()> {
    let mut world = World::new();
    world.register(false, "web", "10.0.0.1", json!({ "ID": "web", "Service": "web", "Port": 8080 }))?;
    let proxy = json!({ "DestinationServiceName": "web", "Mode": "transparent" });
    let sidecar =
        json!({ "ID": "p", "Service": "p", "Kind": "connect-proxy", "Port": 21000, "Proxy": proxy });
    world.register(false, "web", "10.0.0.1", sidecar)?;
    let has_cluster = |world: &World| -> Result<bool> {
        Ok(world.configured("p")?.of_kind(Kind::Cluster).any(|(name, _)| name.starts_with("web.")))
    };
    ensure!(!has_cluster(&world)?);
    let (tenancy, addresses) = (Tenancy::default(), vec![Ipv4Addr::new(10, 96, 0, 7)]);
    world.apply(false, &Command::ManualVips { tenancy, service: "web".into(), addresses });
    ensure!(has_cluster(&world)?);
    Ok(())
}

/// Builds a gateway with two routes. One matches all hosts. The other, for `admin.example.com`, blocks a path and sends the rest to `db`.
fn gateway_with_a_blocking_rule() -> Result<(World, &'static str)> {
    let parents = json!([{ "Name": "gateway" }]);
    let blocked = json!({ "Matches": [{ "Path": { "Match": "prefix", "Value": "/secret" } }],
        "Filters": { "DirectResponse": { "Status": 403 } } });
    world_of(&json!({ "kind": "api-gateway", "entries": [
        { "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } },
        { "Kind": "api-gateway", "Name": "gateway", "Listeners": [{ "Name": "http", "Port": 80, "Protocol": "http" }] },
        { "Kind": "http-route", "Name": "all", "Parents": parents, "Rules": [{ "Services": [{ "Name": "web" }] }] },
        { "Kind": "http-route", "Name": "admin", "Parents": parents, "Hostnames": ["admin.example.com"],
          "Rules": [blocked, { "Services": [{ "Name": "db" }] }] },
    ] }))
}

#[test]
fn a_host_that_waits_for_a_chain_is_not_served_by_the_wildcard_host() -> Result<()> {
    let (mut world, id) = gateway_with_a_blocking_rule()?;
    world.pending = Some("db");
    let hosts = shown(&world.configured(id)?)["Route"]["80"]["virtual_hosts"].take();
    let has_routes = |host: &Value| host["routes"].as_array().is_some_and(|routes| !routes.is_empty());
    let found: Vec<_> =
        hosts.as_array().into_iter().flatten().map(|h| (h["name"].clone(), has_routes(h))).collect();
    assert_eq!(found, [(json!("*"), true), (json!("admin.example.com"), false)]);
    Ok(())
}

#[test]
fn a_broken_listener_with_a_blocking_rule_does_not_keep_its_previous_routes() -> Result<()> {
    let (mut world, id) = gateway_with_a_blocking_rule()?;
    let before = world.configured(id)?;
    let tls = json!({ "Certificates": [{ "Kind": "inline-certificate", "Name": "missing" }] });
    let listeners = json!([{ "Name": "http", "Port": 80, "Protocol": "http", "TLS": tls }]);
    ensure!(world.write(&json!({ "Kind": "api-gateway", "Name": "gateway", "Listeners": listeners }))?);
    let mut after = world.configured(id)?;
    after.keep(&before);
    assert_eq!([before, after].map(|resources| resources.of_kind(Kind::Listener).count()), [1, 0]);
    Ok(())
}
