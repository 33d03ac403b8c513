//! Extensions that add filters or logs to listeners: scripts, calls to other services and access logs.

use super::{Change, Side};
use crate::{
    input::Version,
    plan,
    settings::Settings,
    write::{
        http::http_filter,
        json::{
            field, filter, http_options, managers, network_filters, seconds, socket, some, static_cluster,
            typed,
        },
    },
};
use entries::proxy::{headers, route_policy::read_fault_extension};
use proxy_plan::Address;
use serde_json::{Map, Value as Json, json};
use service_config::server_name;
use types::{Str, Tenancy, record::EnvoyExtension};

pub(super) const ROUTER: &str = "envoy.filters.http.router";
const TCP_PROXY: &str = "envoy.filters.network.tcp_proxy";
/// Default timeout for calls to another service, in nanoseconds.
const TIMEOUT_NS: i64 = 1_000_000_000;
/// The first Envoy version in which Wasm plugins have `failure_policy` instead of `fail_open`.
const FAILURE_POLICY_SINCE: Version = (1, 33, 0);
/// The first Envoy version in which the OpenTelemetry access log has the `common_config` fields at its top level.
const FLAT_OTEL_LOG_SINCE: Version = (1, 37, 0);

/// The proxy's kind and location, from which extensions derive upstream cluster names.
pub(crate) struct ExtensionContext<'a> {
    /// The proxy's service kind.
    pub(crate) proxy: &'a str,
    pub(crate) tenancy: &'a Tenancy,
    pub(crate) datacenter: &'a str,
    pub(crate) trust_domain: &'a str,
}

/// A filter for all requests or connections in one direction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Filter {
    pub(super) side: Side,
    pub(super) http: Option<Json>,
    pub(super) network: Option<Json>,
    pub(super) insert_at: InsertPosition,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct InsertPosition {
    location: String,
    /// The name of the filter to insert before or after. Empty means the chain's last filter.
    name: String,
}

impl InsertPosition {
    pub(super) fn read(args: &Settings) -> Result<Self, String> {
        const KNOWN: [&str; 6] =
            ["First", "Last", "BeforeFirstMatch", "AfterFirstMatch", "BeforeLastMatch", "AfterLastMatch"];
        let options = args.inner("InsertOptions").unwrap_or_default();
        let location = options.text("Location");
        if !location.is_empty() && !KNOWN.contains(&location) {
            return Err(format!("InsertOptions.Location {location:?} is not one of {}", KNOWN.join(", ")));
        }
        Ok(Self { location: location.to_owned(), name: options.text("FilterName").to_owned() })
    }

    fn insert(&self, filters: &mut Vec<Json>, new: &Json, last: &str) -> Result<(), String> {
        filters.insert(self.position(filters, last)?, new.clone());
        Ok(())
    }

    /// Returns the insertion index. The terminal filter always stays last.
    pub(super) fn position(&self, filters: &[Json], last: &str) -> Result<usize, String> {
        let name = if self.name.is_empty() { last } else { &self.name };
        let mut found = filters.iter().enumerate().filter(|(_, f)| f["name"] == name).map(|(i, _)| i);
        let (first, last) = (found.next(), found.next_back());
        let last = last.or(first);
        let at = match self.location.as_str() {
            "First" => Some(0),
            "Last" => Some(filters.len()),
            "AfterFirstMatch" => first.map(|i| i + 1),
            "BeforeLastMatch" => last,
            "AfterLastMatch" => last.map(|i| i + 1),
            _ => first,
        };
        let at = at.ok_or_else(|| format!("there is no filter {name}"))?;
        Ok(at.min(filters.len().saturating_sub(1)))
    }
}

impl Filter {
    /// Builds a fault injection filter, inserted just before the router.
    pub(super) fn of_fault(side: Side, fault: proxy_plan::Fault) -> Self {
        let http = http_filter(&proxy_plan::Filter::Fault(fault)).pop();
        Self { side, http, network: None, insert_at: InsertPosition::default() }
    }

    /// Inserts the filter into a listener, and returns whether any chain received it.
    pub(super) fn add(&self, listener: &mut Json) -> Result<bool, String> {
        let mut changed = false;
        if let Some(http) = &self.http {
            for manager in managers(listener) {
                if let Some(Json::Array(filters)) = field(manager, "http_filters", "httpFilters") {
                    self.insert_at.insert(filters, http, ROUTER)?;
                    changed = true;
                }
            }
        }
        if let Some(network) = self.network.as_ref().filter(|_| !changed) {
            for filters in network_filters(listener) {
                if filters.iter().any(|f| f["name"] == TCP_PROXY) {
                    self.insert_at.insert(filters, network, TCP_PROXY)?;
                    changed = true;
                }
            }
        }
        Ok(changed)
    }
}

/// Adds an access log to each terminal network filter of a listener.
pub(super) fn add_log(listener: &mut Json, log: &Json) -> bool {
    let mut changed = false;
    for filter in network_filters(listener).flatten() {
        let Some(Json::Object(settings)) = field(filter, "typed_config", "typedConfig") else { continue };
        let kind = settings.get("@type").and_then(Json::as_str).unwrap_or_default();
        if kind.ends_with(".HttpConnectionManager") || kind.ends_with(".TcpProxy") {
            let logs = settings.entry("access_log").or_insert(Json::Null);
            match logs {
                Json::Array(logs) => logs.push(log.clone()),
                other => *other = json!([log]),
            }
            changed = true;
        }
    }
    changed
}

pub(super) fn fault(extension: &EnvoyExtension) -> Result<Change, String> {
    let (fault, outbound) = read_fault_extension(extension)?;
    let side = if outbound { Side::Outbound } else { Side::Inbound };
    Ok(Change::Fault(side, plan::routes::fault(&fault)))
}

pub(super) fn lua(args: &Settings) -> Result<Change, String> {
    let side = Side::read(args.text("Listener")).map_err(|e| format!("Listener: {e}"))?;
    let script = Some(args.text("Script")).filter(|s| !s.is_empty()).ok_or("Script is missing")?;
    let settings = json!({ "default_source_code": { "inline_string": script } });
    let http = Some(filter("envoy.filters.http.lua", "http.lua.v3.Lua", settings));
    Ok(Change::Filter(Filter { side, http, network: None, insert_at: InsertPosition::read(args)? }))
}

pub(super) fn inbound(args: &Settings, key: &str) -> Result<Side, String> {
    match args.text(key) {
        "" => Ok(Side::Inbound),
        text => Side::read(text).map_err(|e| format!("{key}: {e}")),
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TargetService {
    pub(crate) tenancy: Tenancy,
    pub(crate) name: Str,
    pub(crate) cluster: String,
}

/// A service that an extension calls.
pub(super) struct Target {
    pub(super) cluster: String,
    pub(super) uri: String,
    pub(super) timeout_ns: i64,
    /// The mesh service, if the target is an upstream.
    pub(super) service: Option<TargetService>,
    /// The address of the service that the extension calls on the proxy's own host. `None` if it calls an upstream.
    pub(super) local: Option<Address>,
    /// The cluster to add for the target, if it needs one.
    pub(super) new: Option<(String, Json)>,
}

/// Parses `Target`, which is an upstream or a local address.
pub(super) fn target(
    of: &Settings,
    scope: &ExtensionContext<'_>,
    own: &str,
    http2: bool,
) -> Result<Target, String> {
    let target = of.inner("Target").ok_or("Target is missing")?;
    let timeout_ns = target.nanos("Timeout").filter(|ns| *ns >= 0).unwrap_or(TIMEOUT_NS);
    if let Some(service) = target.inner("Service") {
        let name = service.text("Name");
        let or_own = |key, own| Some(service.text(key)).filter(|args| !args.is_empty()).unwrap_or(own);
        let tenancy = Tenancy::new(
            or_own("Partition", scope.tenancy.partition()),
            or_own("Namespace", scope.tenancy.namespace()),
        );
        let cluster = server_name("", name, &tenancy, scope.datacenter, scope.trust_domain).to_string();
        let service = TargetService { tenancy, name: name.into(), cluster: cluster.clone() };
        return Ok(Target {
            uri: format!("http://{name}"),
            cluster,
            timeout_ns,
            service: Some(service),
            local: None,
            new: None,
        });
    }
    let uri = target.text("URI");
    let bad = || format!("Target.URI {uri:?}: write an address of this machine, as localhost:9191");
    let plain = uri.rsplit("://").next().unwrap_or(uri);
    let (host, port) = plain.rsplit_once(':').ok_or_else(bad)?;
    let host = match host {
        "localhost" | "127.0.0.1" => "127.0.0.1",
        "[::1]" | "::1" => "::1",
        _ => return Err(bad()),
    };
    let port: u16 = port.parse().map_err(|_e| bad())?;
    let mut cluster = static_cluster(own, socket(host, port));
    if http2 {
        let explicit = json!({ "explicit_http_config": { "http2_protocol_options": {} } });
        cluster["typed_extension_protocol_options"] = http_options(explicit);
    }
    let uri = if uri.contains("://") { uri.to_owned() } else { format!("http://{uri}") };
    Ok(Target {
        cluster: own.to_owned(),
        uri,
        timeout_ns,
        service: None,
        local: Some(Address::Tcp(host.into(), port)),
        new: Some((own.to_owned(), cluster)),
    })
}

pub(super) fn pairs(of: &Settings, key: &str) -> Result<Json, String> {
    if of.list(key).is_empty() {
        return Ok(Json::Null);
    }
    let one = |value: &Json| {
        let args = Settings::of(Some(value.clone()));
        let value = envoy::format::escape(args.text("Value"));
        headers::check_name(args.text("Key")).map_err(|why| format!("{key}: {why}"))?;
        Ok(json!({ "key": args.text("Key"), "value": value }))
    };
    of.list(key).iter().map(one).collect()
}

pub(super) fn grpc(of: &Settings, target: &Target) -> Result<Json, String> {
    let authority = Some(of.text("Authority")).filter(|a| !a.is_empty());
    Ok(some(json!({
        "envoy_grpc": some(json!({ "cluster_name": target.cluster, "authority": authority })),
        "timeout": seconds(target.timeout_ns),
        "initial_metadata": pairs(of, "InitialMetadata")?,
    })))
}

/// Parses the arguments of `builtin/wasm`.
pub(super) fn wasm(
    args: &Settings,
    required: bool,
    version: Option<Version>,
    scope: &ExtensionContext<'_>,
    clusters: &mut Vec<(String, Json)>,
) -> Result<Change, String> {
    let plugin = args.inner("PluginConfig").ok_or("PluginConfig is missing")?;
    let machine = plugin.inner("VmConfig").ok_or("PluginConfig.VmConfig is missing")?;
    let code = machine.inner("Code").ok_or("PluginConfig.VmConfig.Code is missing")?;
    let any_text = |of: &Settings| match of.text("Configuration") {
        "" => Json::Null,
        text => json!({ "@type": "type.googleapis.com/google.protobuf.StringValue", "value": text }),
    };
    let source = match (code.inner("Local"), code.inner("Remote")) {
        (Some(local), _) => json!({ "local": { "filename": local.text("Filename") } }),
        (None, Some(remote)) => {
            let uri = remote.inner("HttpURI").ok_or("Remote.HttpURI is missing")?;
            // Reshape `HttpURI` into a `Target` block to reuse its parser.
            let mut target_args = Map::new();
            target_args.insert("Target".into(), json!({ "Service": uri.get("Service"), "Timeout": uri.get("Timeout"), "URI": uri.text("URI") }));
            let target = target(&Settings::of(Some(Json::Object(target_args))), scope, "local_wasm", false)?;
            let at = json!({ "uri": uri.text("URI"), "cluster": target.cluster, "timeout": seconds(target.timeout_ns) });
            clusters.extend(target.new);
            json!({ "remote": { "http_uri": at, "sha256": remote.text("SHA256") } })
        }
        _ => return Err("Code needs either Local or Remote".to_owned()),
    };
    let environment = machine
        .inner("EnvironmentVariables")
        .map(|e| some(json!({ "host_env_keys": e.get("HostEnvKeys"), "key_values": e.get("KeyValues") })));
    let runtime = if machine.text("Runtime").is_empty() { "v8" } else { machine.text("Runtime") };
    if !["v8", "wamr", "wasmtime", "wavm"].contains(&runtime) {
        return Err(format!("Runtime {runtime:?} is not one of v8, wamr, wasmtime, wavm"));
    }
    let has_policy = version >= Some(FAILURE_POLICY_SINCE);
    let config = some(json!({
        "name": plugin.text("Name"),
        "root_id": plugin.text("RootID"),
        "configuration": any_text(&plugin),
        "fail_open": (!has_policy).then_some(!required),
        "failure_policy": has_policy.then_some(if required { "FAIL_CLOSED" } else { "FAIL_OPEN" }),
        "vm_config": some(json!({
            "vm_id": machine.text("VmID"),
            "runtime": format!("envoy.wasm.runtime.{runtime}"),
            "code": source,
            "configuration": any_text(&machine),
            "environment_variables": environment,
        })),
    }));
    let of = |kind: &str| {
        Some(filter(
            &format!("envoy.filters.{kind}.wasm"),
            &format!("{kind}.wasm.v3.Wasm"),
            json!({ "config": config }),
        ))
    };
    let (http, network) = match args.text("Protocol") {
        "" | "http" => (of("http"), None),
        "tcp" => (None, of("network")),
        other => return Err(format!("Protocol {other:?} is neither \"http\" nor \"tcp\"")),
    };
    let side = if args.get("ListenerType").is_some() { "ListenerType" } else { "Listener" };
    Ok(Change::Filter(Filter {
        side: inbound(args, side)?,
        http,
        network,
        insert_at: InsertPosition::read(args)?,
    }))
}

/// Parses the arguments of `builtin/otel-access-logging`.
pub(super) fn otel_log(
    args: &Settings,
    version: Option<Version>,
    scope: &ExtensionContext<'_>,
    clusters: &mut Vec<(String, Json)>,
) -> Result<Change, String> {
    let config = args.inner("Config").ok_or("Config is missing")?;
    let service = config.inner("GrpcService").ok_or("Config.GrpcService is missing")?;
    let target = target(&service, scope, "local_otel_access_logging", true)?;
    let text = |value: &Json, is_format: bool| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        json!({ "string_value": if is_format { envoy::format::escape(&text) } else { text } })
    };
    let attributes = |key: &str, is_format: bool| match config.get(key) {
        Some(Json::Object(fields)) => {
            let each =
                fields.iter().map(|(key, value)| json!({ "key": key, "value": text(value, is_format) }));
            json!({ "values": each.collect::<Vec<_>>() })
        }
        _ => Json::Null,
    };
    let mut settings = some(json!({
        "log_name": if config.text("LogName").is_empty() { "otel" } else { config.text("LogName") },
        "grpc_service": grpc(&service, &target)?,
        "buffer_flush_interval": config.nanos("BufferFlushInterval").filter(|ns| *ns > 0).map(seconds),
        "buffer_size_bytes": config.number("BufferSizeBytes").filter(|n| *n > 0),
        "filter_state_objects_to_log": config.get("FilterStateObjectsToLog"),
    }));
    clusters.extend(target.new);
    if version < Some(FLAT_OTEL_LOG_SINCE) {
        settings["transport_api_version"] = "V3".into();
        settings = json!({ "common_config": settings });
    }
    settings["body"] = config.get("Body").filter(|body| !body.is_null()).map(|body| text(body, true)).into();
    settings["attributes"] = attributes("Attributes", true);
    settings["resource_attributes"] = attributes("ResourceAttributes", false);
    let message = "envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig";
    let log = json!({ "name": "envoy.access_loggers.open_telemetry", "typed_config": typed(message, some(settings)) });
    Ok(Change::Log { side: inbound(args, "ListenerType")?, log })
}

/// Whether `name` is a cluster that an extension added.
pub(super) fn is_own(name: &str) -> bool {
    name.starts_with(super::authorizer::CLUSTER) && !name.contains('.')
        || ["local_wasm", "local_otel_access_logging"].contains(&name)
}
