//! Services, checks and watches defined in configuration files.

use super::{ConfigError, Reader, lints, names, reader::invalid_duration, rule};
use crate::{
    decode, hint,
    merge::{Settings, Value},
    origin::{Origin, located},
    settings::{RuntimeConfig, WatchDefinition},
    text::{self, Format},
};
use std::{collections::BTreeMap, time::Duration};
use types::{
    Opaque, SecretToken, Str, Tenancy,
    definition::{CheckDefinition, ServiceDefinition},
    record::{
        ExposeConfig, ExposePath, Locality, MeshGatewayConfig, ServiceAddress, ServiceKind, ServiceProxy,
        TransparentProxy, Upstream, Weights,
    },
    service_ports::{self, ServicePort},
    validate::{self, Violation},
};

const OUTPUT_MAX_SIZE: i64 = 4096;

/// Reads one block, and reports errors to the shared reader.
struct Block<'a> {
    s: &'a Settings,
    errors: &'a dyn Fn(String),
}

impl<'a> Block<'a> {
    fn get(&self, path: &str) -> Option<&'a Value> {
        self.s.get(path)
    }
    fn inner(&self, path: &str) -> Option<Self> {
        match self.get(path) {
            Some(Value::Map(s)) => Some(Block { s, errors: self.errors }),
            _ => None,
        }
    }
    fn list(&self, path: &str) -> Vec<Self> {
        match self.get(path) {
            Some(Value::List(l)) => blocks(l, self.errors),
            _ => Vec::new(),
        }
    }
    fn text(&self, path: &str) -> Str {
        Str::new(self.s.text(path))
    }
    fn int(&self, path: &str) -> i64 {
        self.s.int(path)
    }
    fn bool(&self, path: &str) -> bool {
        matches!(self.get(path), Some(Value::Bool(true)))
    }
    fn texts(&self, path: &str) -> Option<Vec<Str>> {
        match self.get(path) {
            Some(Value::List(l)) => Some(texts(l)),
            _ => None,
        }
    }
    fn text_map(&self, path: &str) -> Option<BTreeMap<Str, Str>> {
        let Some(Value::Map(m)) = self.get(path) else { return None };
        let text = |v: &Value| if let Value::Text(s) = v { Some(s.clone()) } else { None };
        Some(m.0.iter().filter_map(|(k, v)| Some((k.clone(), text(v)?))).collect())
    }
    fn any(&self, path: &str) -> Option<Opaque> {
        match self.get(path) {
            Some(Value::Any(v)) => Some(Opaque::from_json(v)),
            _ => None,
        }
    }
    fn duration(&self, name: &str) -> Duration {
        let Some(Value::Text(s)) = self.get(name) else { return Duration::ZERO };
        api::duration::parse(s).unwrap_or_else(|e| {
            self.error(name, invalid_duration(&format!("check[].{name}"), s, &e));
            Duration::ZERO
        })
    }
    /// Records an error at the line of `key`, or else of the block.
    fn error(&self, key: &str, text: impl std::fmt::Display) {
        (self.errors)(located(text, self.s.origin(key).or(self.s.start())));
    }
    fn noted(&self, key: &str, result: Result<(), Violation>) {
        if let Err(e) = result {
            self.error(key, explained(&e));
        }
    }
}

/// Formats a validation error. Its text uses API field names, so a hint in configuration file syntax is appended.
fn explained(violation: &Violation) -> String {
    let remedy: &str = match violation {
        Violation::ProxyMode(mode) => &hint::one_of(mode, &["direct", "transparent"]),
        Violation::MeshGatewayMode(mode) => &hint::one_of(mode, &["none", "local", "remote"]),
        Violation::UpstreamSocketMode(_) => "write octal digits, such as \"0600\"",
        Violation::CheckInterval => "set interval, such as \"10s\"",
        Violation::CheckIntervalAndTtl => {
            "keep interval if the agent runs the check, or ttl if the service reports its health"
        }
        Violation::CheckTtl => "set one of http, tcp, udp, grpc, h2ping, args, alias_service or ttl",
        Violation::CheckFailures => "raise failures_before_critical",
        _ => return violation.to_string(),
    };
    format!("{violation}; {remedy}")
}

fn blocks<'a>(list: &'a [Value], errors: &'a dyn Fn(String)) -> Vec<Block<'a>> {
    list.iter().filter_map(|v| if let Value::Map(s) = v { Some(Block { s, errors }) } else { None }).collect()
}

fn texts(list: &[Value]) -> Vec<Str> {
    list.iter().filter_map(|v| if let Value::Text(s) = v { Some(s.clone()) } else { None }).collect()
}

fn check(b: &Block<'_>) -> CheckDefinition {
    let header = match b.get("header") {
        Some(Value::Map(m)) => {
            let list = |v: &Value| if let Value::List(l) = v { texts(l) } else { Vec::new() };
            m.0.iter().map(|(k, v)| (k.clone(), list(v))).collect()
        }
        _ => BTreeMap::new(),
    };
    let failures_before_critical = b.int("failures_before_critical");
    let or = |key: &str, default: i64| if b.get(key).is_some() { b.int(key) } else { default };
    CheckDefinition {
        id: b.text("id"),
        name: b.text("name"),
        service_id: b.text("service_id"),
        notes: b.text("notes"),
        status: b.text("status"),
        token: SecretToken::new(b.text("token")),
        script_args: b.texts("args").unwrap_or_default(),
        http: b.text("http"),
        header,
        method: b.text("method"),
        body: b.text("body"),
        disable_redirects: b.bool("disable_redirects"),
        tcp: b.text("tcp"),
        tcp_use_tls: b.bool("tcp_use_tls"),
        udp: b.text("udp"),
        h2ping: b.text("h2ping"),
        h2ping_use_tls: match b.get("h2ping_use_tls") {
            Some(Value::Bool(v)) => Some(*v),
            _ => None,
        },
        os_service: b.text("os_service"),
        interval: b.duration("interval"),
        timeout: b.duration("timeout"),
        ttl: b.duration("ttl"),
        docker_container_id: b.text("docker_container_id"),
        shell: b.text("shell"),
        grpc: b.text("grpc"),
        grpc_use_tls: b.bool("grpc_use_tls"),
        tls_server_name: b.text("tls_server_name"),
        tls_skip_verify: b.bool("tls_skip_verify"),
        alias_node: b.text("alias_node"),
        alias_service: b.text("alias_service"),
        success_before_passing: b.int("success_before_passing"),
        failures_before_warning: or("failures_before_warning", failures_before_critical),
        failures_before_critical,
        deregister_critical_service_after: b.duration("deregister_critical_service_after"),
        output_max_size: or("output_max_size", OUTPUT_MAX_SIZE),
        ..CheckDefinition::default()
    }
}

/// Reads the mesh gateway mode, which is empty by default.
fn mesh_gateway(b: &Block<'_>) -> MeshGatewayConfig {
    let mode = b.text("mesh_gateway.mode");
    b.noted("mesh_gateway.mode", validate::mesh_gateway_mode(&mode));
    MeshGatewayConfig { mode, ..Default::default() }
}

fn upstream(b: &Block<'_>) -> Upstream {
    let socket_mode = b.text("local_bind_socket_mode");
    b.noted("local_bind_socket_mode", validate::socket_mode(&socket_mode));
    let destination_type = b.text("destination_type");
    let mut upstream = Upstream {
        destination_type: if destination_type.is_empty() {
            Str::new_static("service")
        } else {
            destination_type
        },
        destination_namespace: b.text("destination_namespace"),
        destination_partition: b.text("destination_partition"),
        destination_peer: b.text("destination_peer"),
        destination_name: b.text("destination_name"),
        datacenter: b.text("datacenter"),
        local_bind_address: b.text("local_bind_address"),
        local_bind_port: b.int("local_bind_port"),
        local_bind_socket_path: b.text("local_bind_socket_path"),
        local_bind_socket_mode: socket_mode,
        config: b.any("config"),
        mesh_gateway: mesh_gateway(b),
        centrally_configured: false,
        ..Default::default()
    };
    upstream.accept_destination_port(&b.text("destination_port"));
    upstream
}

fn named_ports(b: &Block<'_>, key: &str) -> Vec<ServicePort> {
    let one =
        |p: &Block<'_>| ServicePort { name: p.text("name"), port: p.int("port"), default: p.bool("default") };
    b.list(key).iter().map(one).collect()
}

fn proxy(b: &Block<'_>) -> ServiceProxy {
    let mode = b.text("mode");
    b.noted("mode", validate::proxy_mode(&mode));
    let paths = b.list("expose.paths");
    let paths = paths.iter().map(|p| ExposePath {
        listener_port: p.int("listener_port"),
        path: p.text("path"),
        local_path_port: p.int("local_path_port"),
        protocol: p.text("protocol"),
        parsed_from_check: false,
        ..Default::default()
    });
    let transparent = TransparentProxy {
        outbound_listener_port: b.int("transparent_proxy.outbound_listener_port"),
        dialed_directly: b.bool("transparent_proxy.dialed_directly"),
        ..Default::default()
    };
    let mut proxy = ServiceProxy {
        destination_service_name: b.text("destination_service_name"),
        destination_service_id: b.text("destination_service_id"),
        local_service_address: b.text("local_service_address"),
        local_service_port: b.int("local_service_port"),
        local_service_socket_path: b.text("local_service_socket_path"),
        mode,
        config: b.any("config"),
        upstreams: b.list("upstreams").iter().map(upstream).collect(),
        mesh_gateway: mesh_gateway(b),
        expose: ExposeConfig {
            checks: b.bool("expose.checks"),
            paths: paths.collect(),
            ..Default::default()
        },
        transparent_proxy: (transparent != TransparentProxy::default()).then_some(transparent),
        ..ServiceProxy::default()
    };
    b.noted("local_service_ports", proxy.accept_local_ports(&named_ports(b, "local_service_ports")));
    proxy
}

fn service(b: &Block<'_>) -> ServiceDefinition {
    let name = b.text("name");
    let kind = b.text("kind");
    let meta = b.text_map("meta");
    if let Some(meta) = &meta
        && let Err(e) = validate::metadata(meta, kind == "mesh-gateway")
    {
        let hint =
            if meta.keys().flat_map(|key| key.chars()).all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
            {
                ""
            } else {
                "; a key may have letters, digits, - and _"
            };
        b.error("meta", format!("invalid meta for service {name}: {e}{hint}"));
    }
    let weights = b.inner("weights").map(|w| {
        let or_one = |key: &str| if w.get(key).is_some() { w.int(key) } else { 1 };
        Weights { passing: or_one("passing"), warning: or_one("warning") }
    });
    if let Some(Err(e)) = weights.as_ref().map(validate::weights) {
        b.error("weights", format!("Invalid weight definition for service {name}: {e}"));
    }
    let min_health_percent = b.int("min_health_percent");
    if let Err(e) = validate::min_health_percent(min_health_percent) {
        b.error("min_health_percent", format!("invalid min_health_percent for service {name}: {e}"));
    }
    let (address, mut port, socket_path) = (b.text("address"), b.int("port"), b.text("socket_path"));
    let mut tagged_addresses = b.inner("tagged_addresses").map(|t| {
        let of = |a: &Block<'_>| ServiceAddress { address: a.text("address"), port: a.int("port") };
        t.s.0.keys().filter_map(|k| Some((k.clone(), of(&t.named(k)?)))).collect()
    });
    let ports = service_ports::accept(named_ports(b, "ports"), &mut port, &mut tagged_addresses);
    let ports = ports
        .inspect_err(|e| b.error("ports", format!("invalid ports for service {name}: {e}")))
        .unwrap_or_default();
    if !socket_path.is_empty() && (port != 0 || !address.is_empty()) {
        b.error(
            "socket_path",
            format!("service {name} cannot have both socket path {socket_path} and address/port"),
        );
    }
    // The `checks` list comes first, followed by the single `check` block.
    let mut checks: Vec<CheckDefinition> = b.list("checks").iter().map(check).collect();
    checks.extend(b.inner("check").iter().map(check));
    ServiceDefinition {
        kind,
        id: b.text("id"),
        tags: b.texts("tags"),
        tagged_addresses,
        meta,
        weights,
        enable_tag_override: b.bool("enable_tag_override"),
        min_health_percent,
        token: SecretToken::new(b.text("token")),
        checks,
        locality: b.inner("locality").map(|l| Locality { region: l.text("region"), zone: l.text("zone") }),
        proxy: b.inner("proxy").map(|p| Box::new(proxy(&p))),
        native: b.bool("connect.native"),
        sidecar: b.inner("connect.sidecar_service").map(|s| Box::new(sidecar(&s))),
        name,
        address,
        port,
        ports,
        socket_path,
        ..ServiceDefinition::default()
    }
}

fn sidecar(b: &Block<'_>) -> ServiceDefinition {
    if !b.text("id").is_empty() {
        b.error(
            "id",
            "sidecar_service can't specify an ID; remove it, since the ID follows from the service's",
        );
    }
    if b.inner("connect.sidecar_service").is_some() {
        b.error("connect.sidecar_service", "sidecar_service can't have a nested sidecar_service");
        let mut flat = b.s.clone();
        flat.take("connect");
        return service(&Block { s: &flat, errors: b.errors });
    }
    service(b)
}

impl<'a> Block<'a> {
    /// Returns the child block under `key`, without treating dots as path separators.
    fn named(&self, key: &str) -> Option<Self> {
        match self.s.0.get(key) {
            Some(Value::Map(s)) => Some(Block { s, errors: self.errors }),
            _ => None,
        }
    }
}

/// A definition's tenancy. Its partition is always that of the node.
fn owner(r: &Reader<'_>, b: &Block<'_>) -> Tenancy {
    let own = names::owner(r);
    let given = own.named(&b.text("partition"), &b.text("namespace"));
    if let Err(e) = validate::owner_name("namespace", given.namespace()) {
        b.error("namespace", format!("{}: {e}", crate::quote(&b.text("name"))));
    }
    if given.partition() != own.partition() {
        b.error(
            "partition",
            format!(
                "partition of {}: {} is not that of this agent, {}",
                crate::quote(&b.text("name")),
                crate::quote(given.partition()),
                crate::quote(own.partition())
            ),
        );
    }
    given
}

pub(super) fn services(r: &Reader<'_>) -> Vec<ServiceDefinition> {
    let mut services = services_of(r, owner);
    for (service, block) in services.iter_mut().zip(r.settings().blocks("services")) {
        drop_unknown_kind(r, service, block.start());
    }
    services
}

/// A warning if the service's kind does not exist.
fn unknown_kind(service: &ServiceDefinition, origin: Option<&Origin>) -> Option<String> {
    let ServiceKind::Other(kind) = ServiceKind::parse(&service.kind) else { return None };
    let kinds = ["connect-proxy", "api-gateway", "ingress-gateway", "mesh-gateway", "terminating-gateway"];
    let hint = hint::one_of(&kind, &kinds);
    let name = crate::quote(&service.name);
    Some(located(
        format!("service {name}: the unknown kind {} is ignored; {hint}", crate::quote(&kind)),
        origin,
    ))
}

/// Warns about an unknown service kind and clears it. The service becomes a regular one, as it would in Consul.
fn drop_unknown_kind(r: &Reader<'_>, service: &mut ServiceDefinition, origin: Option<&Origin>) {
    if let Some(warning) = unknown_kind(service, origin) {
        r.warn(warning);
        service.kind = Str::default();
    }
    if let Some(sidecar) = &mut service.sidecar {
        drop_unknown_kind(r, sidecar, origin);
    }
}

fn services_of(r: &Reader<'_>, owner: impl Fn(&Reader<'_>, &Block<'_>) -> Tenancy) -> Vec<ServiceDefinition> {
    let Some(Value::List(list)) = r.get("services") else { return Vec::new() };
    let one = |b: &Block<'_>| ServiceDefinition { tenancy: owner(r, b), ..service(b) };
    blocks(list, &|e| r.error(e)).iter().map(one).collect()
}

pub(super) fn checks(r: &Reader<'_>) -> Vec<CheckDefinition> {
    let Some(Value::List(list)) = r.get("checks") else { return Vec::new() };
    let one = |b: &Block<'_>| CheckDefinition { tenancy: owner(r, b), ..check(b) };
    blocks(list, &|e| r.error(e)).iter().map(one).collect()
}

pub(super) fn watches(r: &Reader<'_>) -> Vec<WatchDefinition> {
    let Some(Value::List(list)) = r.get("watches") else { return Vec::new() };
    list.iter()
        .filter_map(|v| match v {
            Value::Any(serde_json::Value::Object(o)) => Some(WatchDefinition(o.clone())),
            _ => None,
        })
        .collect()
}

/// Validates services that have a `kind`, all checks, and the locality of sidecar blocks.
pub(super) fn validate(c: &RuntimeConfig) -> Result<(), ConfigError> {
    for (service, block) in c.services.iter().zip(c.written.blocks("services")) {
        validate_service(service, block).map_err(rule)?;
    }
    validate_checks(&c.checks, &c.written).map_err(rule)
}

/// Validates check definitions. `holder` is the configuration block that contains them.
fn validate_checks(checks: &[CheckDefinition], holder: &Settings) -> Result<(), String> {
    for (check, block) in checks.iter().zip(holder.blocks("checks").chain(holder.blocks("check"))) {
        if let Err(e) = validate::check(check) {
            let text = format!("check {}: {}", crate::quote(&check.name), explained(&e));
            return Err(located(text, block.start()));
        }
    }
    Ok(())
}

fn validate_service(s: &ServiceDefinition, block: &Settings) -> Result<(), String> {
    let name = crate::quote(&s.name);
    if !s.kind.is_empty() {
        validate::definition(s).map_err(|e| located(format!("service {name}: {e}"), block.start()))?;
    }
    for locality in s.locality.iter().chain(s.sidecar.iter().flat_map(|sidecar| &sidecar.locality)) {
        validate::locality(locality)
            .map_err(|e| located(format!("service {name}: locality is invalid: {e}"), block.start()))?;
    }
    validate_checks(&s.checks, block).map_err(|e| format!("service {name}: {e}"))
}

/// A parsed service definition file.
#[derive(Debug)]
pub struct ServiceFile {
    /// The services, each with its source location.
    pub services: Vec<(ServiceDefinition, Option<Origin>)>,
    /// Likely mistakes.
    pub warnings: Vec<String>,
}

/// An invalid service definition file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ServiceFileError {
    /// A syntax error.
    #[error("{0}")]
    Syntax(text::SyntaxError),
    /// Wrong types or unknown keys.
    #[error("{0}")]
    Decode(decode::DecodeError),
    /// All invalid values.
    #[error("{}", types::validate::error_list(.0.iter()))]
    Values(Vec<String>),
}

/// Parses a file for `services register`. Configuration keys other than services are ignored.
///
/// # Errors
/// [`ServiceFileError`].
pub fn parse_service_file(name: &str, text: &str, format: Format) -> Result<ServiceFile, ServiceFileError> {
    let root = text::read(text, format).map_err(ServiceFileError::Syntax)?;
    let mut settings = decode::decode_file(name, &root).map_err(ServiceFileError::Decode)?.settings;
    crate::deprecated::rewrite(&mut settings, &mut Vec::new());
    let r = Reader::new(&settings);
    // Keep the partition as written. The agent validates it on registration.
    let list = services_of(&r, |_, b| Tenancy::new(&b.text("partition"), &b.text("namespace")));
    let mut errors = r.take_errors();
    let mut services = Vec::new();
    for (service, block) in list.into_iter().zip(settings.blocks("services")) {
        errors.extend(validate_service(&service, block).err());
        if let Some(warning) = unknown_kind(&service, block.start()) {
            r.warn(warning);
        }
        services.push((service, block.start().cloned()));
    }
    if !errors.is_empty() {
        return Err(ServiceFileError::Values(errors));
    }
    lints::in_definitions(&r);
    for check in settings.blocks("checks") {
        r.warn(located(
            "a check outside a service is not registered; move it into the service's block",
            check.start(),
        ));
    }
    Ok(ServiceFile { services, warnings: r.take_warnings() })
}
