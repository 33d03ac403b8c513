//! `connect envoy`: runs Envoy as a mesh proxy, or prints its bootstrap configuration.

mod pipe;

use super::{built_in, fetch, flag_or_env, gateway};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind, Parsed},
};
use api_client::Path;
use api_client::blocking::{Client, Params};
use gateway_process::{Plan, Registration};
use mesh::bootstrap::{Bootstrap, Prometheus, XdsAddress, tag_version};
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use service_config::settings::{Settings, overlay};
use std::net::{SocketAddr, ToSocketAddrs as _};
use types::record::AccessLogs;

const KINDS: [(&str, &str); 4] = [
    ("mesh", "mesh-gateway"),
    ("terminating", "terminating-gateway"),
    ("ingress", "ingress-gateway"),
    ("api", "api-gateway"),
];
/// The drain options passed to Envoy by default. The drain time is short, because connections to a replaced listener keep its old
/// configuration until they close.
const DRAINING: [(&str, &str); 2] = [("--drain-time-s", "30"), ("--drain-strategy", "immediate")];
/// Envoy's admin address unless `-admin-bind` is set.
pub(super) const ADMIN: &str = "localhost:19000";
/// The default xDS port.
const GRPC_PORT: u16 = 8502;

pub(crate) static COMMAND: Command = Command {
    path: "connect envoy",
    synopsis: "Run or configure Envoy as a mesh proxy",
    usage: "[options] [-- Envoy arguments]",
    about: "Runs Envoy as a gateway, or as the sidecar of a service registered with the\n\
            agent. This command generates the bootstrap configuration and then execs\n\
            Envoy, which receives the rest of its configuration and all updates from the\n\
            agent.\n\n    \
            praetor connect envoy -sidecar-for web\n\n\
            If there is no envoy on the PATH, or with -built-in, runs the built-in proxy\n\
            instead. It follows --concurrency, --log-level and --drain-time-s.\n\n\
            With -bootstrap, prints the bootstrap configuration and exits. The built-in\n\
            proxy can run from that file too, with Envoy's command line:\n\n    \
            praetor -c bootstrap.json -l info --concurrency 1",
    flags: &[
        Flag::new(
            "sidecar-for",
            Kind::Text,
            "ID of the service to run the sidecar for. [CONNECT_SIDECAR_FOR]",
        ),
        Flag::new("proxy-id", Kind::Text, "Service ID of the proxy. [CONNECT_PROXY_ID]"),
        Flag::new(
            "node-name",
            Kind::Text,
            "Catalog node of a proxy that has no local agent. Requires -proxy-id.",
        ),
        Flag::new("gateway", Kind::Text, "Gateway kind: mesh, terminating, ingress or api."),
        Flag::new("mesh-gateway", Kind::Bool, "Deprecated: use -gateway=mesh."),
        Flag::new("register", Kind::Bool, "Register the gateway with the agent first."),
        Flag::new(
            "service",
            Kind::Text,
            "Service name and ID of the gateway to register. Default: its kind.",
        ),
        Flag::new(
            "address",
            Kind::Text,
            "LAN address to register, as ip:port or a template. Default: :8443.",
        ),
        Flag::new("wan-address", Kind::Text, "Address that other datacenters connect to."),
        Flag::new(
            "bind-address",
            Kind::List,
            "Listen address, as name=ip:port, instead of -address. May be repeated.",
        ),
        Flag::new(
            "expose-servers",
            Kind::Bool,
            "Also route connections to servers. Mesh gateways only; requires -register.",
        ),
        Flag::new(
            "deregister-after-critical",
            Kind::Text,
            "Deregister the gateway after it has been unreachable this long. Default: 6h.",
        ),
        Flag::new("admin-bind", Kind::Text, "Address of the proxy's admin API. Default: localhost:19000."),
        Flag::new(
            "admin-access-log-path",
            Kind::Text,
            "Access log of the admin API. Deprecated: set AccessLogs in proxy-defaults.",
        ),
        Flag::new("bootstrap", Kind::Bool, "Print the bootstrap configuration instead of running Envoy."),
        Flag::new("built-in", Kind::Bool, "Run the built-in proxy even if Envoy is installed."),
        Flag::new("envoy-binary", Kind::Text, "Path of the Envoy binary. Default: envoy on the PATH."),
        Flag::new("envoy-version", Kind::Text, "With -bootstrap: avoid fields that Envoy deprecates."),
        Flag::new(
            "ignore-envoy-compatibility",
            Kind::Bool,
            "Ignored: any Envoy version that accepts the configuration works.",
        ),
        Flag::new("no-central-config", Kind::Bool, "Ignore the bootstrap settings in proxy-defaults."),
        Flag::new(
            "grpc-addr",
            Kind::Text,
            "The agent's xDS address: [https://]host:port or unix:///path. [CONSUL_GRPC_ADDR]",
        ),
        Flag::new("grpc-ca-file", Kind::Text, "CA certificate file for the gRPC port. [CONSUL_GRPC_CACERT]"),
        Flag::new(
            "grpc-ca-path",
            Kind::Text,
            "CA certificate directory for the gRPC port. [CONSUL_GRPC_CAPATH]",
        ),
        Flag::new("omit-deprecated-tags", Kind::Bool, "Omit deprecated metric tags."),
        Flag::new("envoy-ready-bind-address", Kind::Text, "IP address of the /ready endpoint."),
        Flag::new("envoy-ready-bind-port", Kind::Uint, "Port of the /ready endpoint."),
        Flag::new("prometheus-backend-port", Kind::Uint, "Scrape this port instead of Envoy's own metrics."),
        Flag::new("prometheus-scrape-path", Kind::Text, "Path that Prometheus scrapes. Default: /metrics."),
        Flag::new("prometheus-ca-file", Kind::Text, "CA certificate file for verifying scrapers."),
        Flag::new("prometheus-ca-path", Kind::Text, "CA certificate directory for verifying scrapers."),
        Flag::new("prometheus-cert-file", Kind::Text, "TLS certificate of the metrics listener."),
        Flag::new("prometheus-key-file", Kind::Text, "Private key for -prometheus-cert-file."),
        Flag::new("enable-config-gen-logging", Kind::Bool, "Ignored: the agent logs what it generates."),
    ],
    common: Common::ServerTenancy,
    run,
};

/// A registered proxy, as the API shows it.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Registered {
    pub(super) kind: String,
    #[serde(rename = "ID")]
    pub(super) id: String,
    service: String,
    address: String,
    port: i64,
    datacenter: String,
    namespace: String,
    partition: String,
    meta: Json,
    proxy: RegisteredProxy,
}

impl Registered {
    /// Converts a service definition to the form that the API returns after registration.
    pub(super) fn from_definition(definition: &Json) -> Option<Self> {
        Some(Self { service: definition["Name"].as_str()?.to_owned(), ..Self::deserialize(definition).ok()? })
    }
}

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RegisteredProxy {
    destination_service_name: String,
    #[serde(rename = "DestinationServiceID")]
    destination_service_id: String,
    config: Option<Map<String, Json>>,
    access_logs: Logs,
}

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Logs {
    enabled: bool,
    disable_listener_logs: bool,
    r#type: String,
    path: String,
    #[serde(rename = "JSONFormat")]
    json_format: String,
    text_format: String,
}

impl Logs {
    fn into_record(self) -> Option<AccessLogs> {
        self.enabled.then(|| AccessLogs {
            enabled: true,
            disable_listener_logs: self.disable_listener_logs,
            kind: self.r#type.into(),
            path: self.path.into(),
            json_format: self.json_format.into(),
            text_format: self.text_format.into(),
            ..Default::default()
        })
    }
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    if let [word, rest @ ..] = session.flags.args.as_slice()
        && word == pipe::COMMAND
    {
        return pipe::run(rest).map_err(|e| Failure::new(e.to_string()));
    }
    let kind = gateway_kind(session)?;
    let flags = &session.flags;
    let (is_forced, has_binary_flag) = (flags.bool("built-in"), flags.given("envoy-binary").is_some());
    if is_forced && has_binary_flag {
        return Err(Failure::new("-built-in cannot be combined with -envoy-binary"));
    }
    let is_built_in = !flags.bool("bootstrap") && (is_forced || !has_binary_flag && !has_envoy(session));
    if is_built_in && !is_forced {
        session.io.warn("There is no envoy on the PATH: running the built-in proxy.");
        if kind == Some("mesh-gateway") && flags.text("proxy-id").is_empty() {
            return gateway::replace_envoy(session);
        }
    }
    let client = session.client()?;
    if session.flags.bool("register") {
        register(session, &client, kind)?;
    }
    let proxy = find(session, &client, kind)?;
    if is_built_in {
        return built_in::replace_envoy(session, &client, proxy);
    }
    let agent_info = agent_self(&client);
    let xds = xds(session, &agent_info)?;
    let document = document(session, &client, proxy, &agent_info, xds)?;
    if session.settings()?.token().expose().is_empty() && agent_info["DebugConfig"]["ACLsEnabled"] == true {
        session.io.warn("No ACL token was provided to Envoy. Because the ACL system is enabled, pass a suitable token to the command.");
    }
    let text = serde_json::to_string_pretty(&document).map_err(|e| Failure::new(e.to_string()))?;
    if session.flags.bool("bootstrap") {
        session.io.say_json(text);
        return Ok(());
    }
    exec_envoy(session, &text)
}

fn gateway_kind(session: &Context<'_, '_>) -> Result<Option<&'static str>, Failure> {
    let flags = &session.flags;
    let refuse = |text: &str| Err(Failure::new(text));
    let word = flags.text("gateway");
    if flags.bool("mesh-gateway") && !word.is_empty() {
        return refuse("The mesh-gateway flag is deprecated and cannot be used alongside the gateway flag");
    }
    let word = if flags.bool("mesh-gateway") { "mesh" } else { word };
    let kind = match KINDS.iter().find(|(short, _)| *short == word) {
        Some((_, kind)) => Some(*kind),
        None if word.is_empty() => None,
        None => return refuse("Gateway must be one of: api, terminating, mesh, or ingress"),
    };
    let (register, node) = (flags.bool("register"), flags.text("node-name"));
    if flags.bool("expose-servers") {
        if kind != Some("mesh-gateway") {
            return refuse("'-expose-servers' can only be used for mesh gateways");
        }
        if !register {
            return refuse("'-expose-servers' requires '-register'");
        }
    }
    if !node.is_empty() && flags.text("proxy-id").is_empty() {
        return refuse("'-node-name' requires '-proxy-id'");
    }
    if !node.is_empty() && register {
        return refuse("'-register' cannot be used with '-node-name'");
    }
    if register && kind.is_none() {
        return refuse("Auto-Registration can only be used for gateways");
    }
    let tls = ["prometheus-cert-file", "prometheus-key-file"].map(|name| !flags.text(name).is_empty());
    let has_ca = ["prometheus-ca-file", "prometheus-ca-path"].iter().any(|name| !flags.text(name).is_empty());
    if (tls[0] || tls[1] || has_ca) && !(tls[0] && tls[1] && has_ca) {
        return refuse(
            "Must provide a CA (-prometheus-ca-file or -prometheus-ca-path) as well as -prometheus-cert-file and \
             -prometheus-key-file to enable TLS for prometheus metrics",
        );
    }
    Ok(kind)
}

fn register(session: &mut Context<'_, '_>, client: &Client, kind: Option<&'static str>) -> Outcome {
    let kind = kind.unwrap_or_default();
    let flags = &session.flags;
    let service = gateway_service(flags, kind).to_owned();
    let requested = Registration { service: service.clone(), ..gateway::registration(flags) };
    let plan = Plan::new(&requested, &config::load::interfaces()).map_err(Failure::new)?;
    let mut body = plan.registration().cloned().unwrap_or_default();
    body["Kind"] = kind.into();
    match kind {
        "api-gateway" => {
            body.as_object_mut().map(|fields| fields.remove("Check"));
        }
        _ => {
            body["Check"]["Name"] = format!("{kind} listening").into();
            // Drop the check's initial status, because Envoy is not running yet.
            body["Check"].as_object_mut().map(|fields| fields.remove("Status"));
        }
    }
    if !flags.text("proxy-id").is_empty() {
        body["ID"] = flags.text("proxy-id").into();
    }
    client
        .put("/v1/agent/service/register", client.scoped(Params::new()), body.to_string().into_bytes())
        .map_err(Failure::request("Error registering service"))?;
    if !session.flags.bool("bootstrap") {
        session.io.say(format!("Registered service: {service}"));
    }
    Ok(())
}

/// The service name and ID under which `-register` registers a gateway.
fn gateway_service<'a>(flags: &'a Parsed, kind: &'a str) -> &'a str {
    flags.given("service").filter(|name| !name.is_empty()).unwrap_or(kind)
}

/// Looks up the proxy registration that the flags and environment select.
pub(super) fn find(
    session: &Context<'_, '_>,
    client: &Client,
    kind: Option<&'static str>,
) -> Result<Registered, Failure> {
    let flags = &session.flags;
    // Fall back to the environment variable if the flag is unset or empty.
    let selected = |flag: &str, variable: &str| {
        flags
            .given(flag)
            .filter(|id| !id.is_empty())
            .or_else(|| session.env.get(variable))
            .unwrap_or_default()
    };
    let id = selected("proxy-id", "CONNECT_PROXY_ID");
    let node = flags.text("node-name");
    if !node.is_empty() {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Listed {
            services: Option<Vec<Registered>>,
        }
        let path = Path::of("/v1/catalog/node-services/", node);
        let listed: Listed = fetch(client, path, "failed fetch proxy config from catalog")?;
        let found = listed.services.into_iter().flatten().find(|s| s.id == id);
        return found.ok_or_else(|| Failure::new(format!("Proxy service with ID {id:?} not found")));
    }
    let id = match kind {
        Some(kind) if id.is_empty() && flags.bool("register") => gateway_service(flags, kind),
        _ => id,
    };
    let what = "failed fetch proxy config from local agent";
    if !id.is_empty() {
        return fetch(client, Path::of("/v1/agent/service/", id), what);
    }
    let sidecar_for = selected("sidecar-for", "CONNECT_SIDECAR_FOR");
    if sidecar_for.is_empty() && kind.is_none() {
        return Err(Failure::new(
            "No proxy ID specified. One of -proxy-id, -sidecar-for, or -gateway is required",
        ));
    }
    let all: std::collections::BTreeMap<String, Registered> = fetch(client, "/v1/agent/services", what)?;
    let is_match = |s: &Registered| match kind {
        Some(kind) => s.kind == kind,
        None => s.kind == "connect-proxy" && s.proxy.destination_service_id.eq_ignore_ascii_case(sidecar_for),
    };
    let mut found: Vec<Registered> = all.into_values().filter(is_match).collect();
    match (found.len(), kind) {
        (1, _) => Ok(found.remove(0)),
        (0, Some(kind)) => Err(Failure::new(format!("No {kind} services registered with this agent"))),
        (0, None) => Err(Failure::new(format!("No sidecar proxy registered for {sidecar_for}")).advise(
            "-sidecar-for takes the ID of a service on this agent that has connect { sidecar_service {} }.",
        )),
        (_, kind) => {
            let ids: Vec<&str> = found.iter().map(|s| s.id.as_str()).collect();
            let what = match kind {
                Some(kind) => format!("More than one {kind} registered with this agent."),
                None => format!("More than one sidecar proxy registered for {sidecar_for}."),
            };
            Err(Failure::new(format!(
                "{what} Start proxy with -proxy-id and one of the following IDs: {}",
                ids.join(", ")
            )))
        }
    }
}

/// The response of `/v1/agent/self`, or null if the token may not read it.
pub(super) fn agent_self(client: &Client) -> Json {
    client.get("/v1/agent/self", Params::new()).and_then(|answer| answer.json()).unwrap_or_default()
}

/// An xDS server, and the PEM of its CAs if it uses TLS.
pub(super) type Xds = (XdsAddress, Option<String>);

/// Generates Envoy's bootstrap configuration for `proxy`.
pub(super) fn document(
    session: &mut Context<'_, '_>,
    client: &Client,
    proxy: Registered,
    agent_info: &Json,
    (xds, ca_pem): Xds,
) -> Result<Json, Failure> {
    let service = match proxy.kind.as_str() {
        "connect-proxy" => proxy.proxy.destination_service_name.clone(),
        _ if KINDS.iter().any(|(_, kind)| *kind == proxy.kind) => proxy.service.clone(),
        _ => return Err(Failure::new("service is not a Connect proxy or gateway")),
    };
    let (mut config, mut logs) = (Map::new(), proxy.proxy.access_logs.clone());
    if !session.flags.bool("no-central-config") {
        let found = client.find("/v1/config/proxy-defaults/global", client.scoped(Params::new()));
        let found = found.map_err(Failure::request("failed to read proxy-defaults"))?;
        if let Some(defaults) = found.and_then(|answer| answer.json::<Json>().ok()) {
            config = defaults["Config"].as_object().cloned().unwrap_or_default();
            if !logs.enabled {
                logs = serde_json::from_value(defaults["AccessLogs"].clone()).unwrap_or_default();
            }
        }
    }
    overlay(&mut config, proxy.proxy.config.clone().unwrap_or_default());
    tag_version(&mut config, proxy.meta["version"].as_str().unwrap_or_default());
    let token = session.settings()?.token().expose().to_owned();
    let old_log = session.flags.text("admin-access-log-path").to_owned();
    if !old_log.is_empty() {
        session.io.warn(
            "-admin-access-log-path is deprecated and will be removed in a future version of Consul. Configure access \
             logging with proxy-defaults.accessLogs.",
        );
    }
    let flags = &session.flags;
    let admin = flags.given("admin-bind").unwrap_or(ADMIN);
    let admin = resolve(admin).map_err(|e| Failure::new(format!("Invalid admin bind address: {e}")))?;
    let env = session.env;
    let or_default = |text: &String| if text.is_empty() { "default".to_owned() } else { text.clone() };
    let bootstrap = Bootstrap {
        id: &proxy.id,
        service: &service,
        node: flags.text("node-name"),
        namespace: &or_default(&proxy.namespace),
        partition: &or_default(&proxy.partition),
        datacenter: match proxy.datacenter.as_str() {
            "" => agent_info["Config"]["Datacenter"].as_str().unwrap_or_default(),
            own => own,
        },
        admin,
        admin_log: if old_log.is_empty() { platform::fs::NULL_DEVICE } else { &old_log },
        logs: logs.into_record(),
        ca_pem,
        xds,
        token: &token,
        config: Settings::of(Some(Json::Object(config))),
        // Keep Consul's layout of the tracing settings in the `-bootstrap` output, because scripts edit that output. `-envoy-version` opts
        // out of this.
        traces_by_listener: !flags.bool("bootstrap") || flags.given("envoy-version").is_some(),
        deprecated_tags: !flags.bool("omit-deprecated-tags"),
        ready: ready(session, &proxy)?,
        prometheus: prometheus(session)?,
        env: &|name| env.get(name).map(str::to_owned),
    };
    bootstrap.document().map_err(Failure::new)
}

/// Returns the xDS server from the flags, the environment or the agent's configuration.
pub(super) fn xds(session: &mut Context<'_, '_>, agent_info: &Json) -> Result<Xds, Failure> {
    let text = match flag_or_env(session, "grpc-addr", "CONSUL_GRPC_ADDR") {
        "" => {
            let ports = &agent_info["xDS"]["Ports"];
            let port = |name: &str| ports[name].as_i64().filter(|port| *port > 0);
            // A gRPC CA flag implies TLS, so ignore the plaintext port.
            let has_ca_flag =
                ["grpc-ca-file", "grpc-ca-path"].iter().any(|name| !session.flags.text(name).is_empty());
            match (port("TLS"), port("Plaintext").filter(|_| !has_ca_flag), ports.is_object()) {
                (Some(port), None, _) => format!("https://localhost:{port}"),
                (_, Some(port), _) => format!("localhost:{port}"),
                (None, None, true) => {
                    return Err(Failure::new("Error looking up xDS port: agent has grpc disabled"));
                }
                (None, None, false) => {
                    session.io.warn(format!(
                        "-grpc-addr not provided and unable to discover a gRPC address for xDS. Defaulting to localhost:{GRPC_PORT}"
                    ));
                    format!("localhost:{GRPC_PORT}")
                }
            }
        }
        given => given.to_owned(),
    };
    if let Some(path) = text.strip_prefix("unix://") {
        return Ok((XdsAddress::Socket(path.to_owned()), None));
    }
    let (secure, rest) = match text.split_once("://") {
        Some((scheme, rest)) => (scheme.eq_ignore_ascii_case("https"), rest),
        None => (false, text.as_str()),
    };
    let tls_port = agent_info["xDS"]["Ports"]["TLS"].as_i64().filter(|port| *port > 0);
    let at = resolve(rest).map_err(|e| Failure::new(format!("Invalid grpc address {text:?}: {e}")))?;
    let secure = secure || tls_port == Some(i64::from(at.port()));
    Ok((XdsAddress::Port(at), secure.then(|| grpc_ca_pem(session)).transpose()?))
}

/// Resolves `host:port` to one address.
pub(super) fn resolve(text: &str) -> Result<SocketAddr, String> {
    let found: Vec<SocketAddr> = text.to_socket_addrs().map_err(|e| format!("{text:?}: {e}"))?.collect();
    // Prefer IPv4, because most servers listen only on IPv4.
    let first = found.iter().find(|at| at.is_ipv4()).or_else(|| found.first());
    first.copied().ok_or_else(|| format!("{text:?} has no address"))
}

/// PEM of all certificates in a file, or in the files of a directory.
fn certificates(file: &str, directory: &str) -> Result<String, String> {
    if !file.is_empty() {
        return crate::text::text_file(file).map_err(|e| e.to_string());
    }
    let fail = |e: std::io::Error| format!("{directory}: {e}");
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).map_err(fail)?.filter_map(|e| Some(e.ok()?.path())).collect();
    paths.sort();
    let files = paths.iter().filter(|path| path.is_file());
    files.map(|path| crate::text::text_file(&path.to_string_lossy()).map_err(|e| e.to_string())).collect()
}

fn grpc_ca_pem(session: &Context<'_, '_>) -> Result<String, Failure> {
    let named = |flag, variable| flag_or_env(session, flag, variable);
    let own = (named("grpc-ca-file", "CONSUL_GRPC_CACERT"), named("grpc-ca-path", "CONSUL_GRPC_CAPATH"));
    let (file, directory) = match own {
        ("", "") => (named("ca-file", "CONSUL_CACERT"), named("ca-path", "CONSUL_CAPATH")),
        own => own,
    };
    if file.is_empty() && directory.is_empty() {
        // Envoy has no trust store of its own, and verifies nothing without a bundle.
        let pem =
            tls::HostAuthorities::at(session.env.get("SSL_CERT_FILE"), session.env.get("SSL_CERT_DIR")).pem();
        let none = || Failure::new("Error loading CA: the system trust store is empty; set -grpc-ca-file");
        return Some(pem).filter(|pem| !pem.is_empty()).ok_or_else(none);
    }
    certificates(file, directory).map_err(|e| Failure::new(format!("Error loading CA: {e}")))
}

const GATEWAY_PORT: u16 = 8443;

fn ready(session: &Context<'_, '_>, proxy: &Registered) -> Result<Option<SocketAddr>, Failure> {
    let flags = &session.flags;
    let address = flags.text("envoy-ready-bind-address");
    let port = flags.number::<u16>("envoy-ready-bind-port").unwrap_or(0);
    if !address.is_empty() && port != 0 {
        let ip = address.parse().map_err(|_e| {
            Failure::new(format!("-envoy-ready-bind-address {address:?} is not an IP address"))
        })?;
        return Ok(Some(SocketAddr::new(ip, port)));
    }
    // Give an ingress gateway a readiness listener by default, so that its health check has a port to connect to. Its other ports depend on
    // its config entry.
    let own = || proxy.address.parse().unwrap_or(std::net::Ipv4Addr::LOCALHOST.into());
    let registered = flags.bool("register") || !flags.text("address").is_empty();
    // Agents do not validate the registered port, so it may be out of range.
    let port = u16::try_from(proxy.port).ok().filter(|port| registered && *port > 0).unwrap_or(GATEWAY_PORT);
    Ok((proxy.kind == "ingress-gateway").then(|| SocketAddr::new(own(), port)))
}

fn prometheus<'a>(session: &'a Context<'_, '_>) -> Result<Prometheus<'a>, Failure> {
    let flags = &session.flags;
    let certificate = flags.text("prometheus-cert-file");
    let tls = match certificate {
        "" => None,
        certificate => {
            let trusted = certificates(flags.text("prometheus-ca-file"), flags.text("prometheus-ca-path"));
            let trusted =
                trusted.map_err(|e| Failure::new(format!("Error loading -prometheus-ca-file: {e}")))?;
            Some((trusted, certificate, flags.text("prometheus-key-file")))
        }
    };
    Ok(Prometheus {
        path: flags.given("prometheus-scrape-path").unwrap_or("/metrics"),
        backend: flags.number("prometheus-backend-port"),
        tls,
    })
}

fn binary<'a>(session: &'a Context<'_, '_>) -> &'a str {
    session.flags.given("envoy-binary").unwrap_or("envoy")
}

fn has_envoy(session: &Context<'_, '_>) -> bool {
    api_client::program::exists(binary(session), session.env.get("PATH").unwrap_or_default())
}

fn exec_envoy(session: &Context<'_, '_>, document: &str) -> Outcome {
    platform::Feature::Envoy.require().map_err(|e| Failure::new(e.to_string()))?;
    let binary = binary(session);
    if !has_envoy(session) {
        return Err(Failure::new(format!(
            "Couldn't find envoy binary: {binary:?} does not exist. Install Envoy, or name it with -envoy-binary"
        )));
    }
    let pipe = pipe::offer(document)
        .map_err(|e| Failure::new(format!("cannot pass the bootstrap configuration to Envoy: {e}")))?;
    let given = &session.flags.args;
    let restarts = |arg: &String| {
        ["--restart-epoch", "--base-id", "--use-dynamic-base-id"].iter().any(|option| arg.starts_with(option))
    };
    let mut command = std::process::Command::new(binary);
    command.arg("--config-path").arg(&pipe);
    if !given.iter().any(restarts) {
        command.arg("--disable-hot-restart");
    }
    for (option, default) in DRAINING {
        if !given.iter().any(|arg| arg.starts_with(option)) {
            command.args([option, default]);
        }
    }
    let error = platform::process::exec(command.args(given));
    Err(Failure::new(format!("Failed to exec envoy {binary:?}: {error}")))
}
