//! `connect proxy`: the built-in proxy of the mesh.

use super::{built_in, envoy, flag_or_env};
use crate::{
    commands::{Command, Common, Context, Failure, NAMESPACE, Outcome},
    flags::{Flag, Kind},
};
use proxy_process::{Options, ProxyIdentity, Startup};
use serde_json::{Value as Json, json};
use std::{num::NonZeroUsize, time::Duration};
use telemetry::logs::UnknownLevel;

pub(crate) static COMMAND: Command = Command {
    path: "connect proxy",
    synopsis: "Run the built-in mesh proxy",
    usage: "[options]",
    about: "Proxies inbound and outbound mesh connections over mutual TLS, without Envoy.\n\
            It handles TCP, HTTP/1.1, HTTP/2 and gRPC, and runs a gateway if -proxy-id\n\
            names one. `connect status` lists any setting that needs Envoy.\n\n\
            To run the sidecar of a registered service:\n\n    \
            praetor connect proxy -sidecar-for web\n\n\
            To reach an upstream as the unregistered service \"operator\":\n\n    \
            praetor connect proxy -service operator -upstream db:5432",
    flags: &[
        Flag::new(
            "sidecar-for",
            Kind::Text,
            "ID of the service to run the sidecar for. [CONNECT_SIDECAR_FOR]",
        ),
        Flag::new("proxy-id", Kind::Text, "Service ID of the sidecar or gateway. [CONNECT_PROXY_ID]"),
        Flag::new(
            "node-name",
            Kind::Text,
            "Catalog node of the proxy, for running without a client agent. Requires -proxy-id.",
        ),
        NAMESPACE,
        Flag::new("service", Kind::Text, "Name of the service that the proxy represents."),
        Flag::new(
            "upstream",
            Kind::List,
            "Upstream and its local listener, as name:port or name:ip:port; use name.query for a prepared query. May be repeated.",
        ),
        Flag::new(
            "listen",
            Kind::Text,
            "Address for inbound mesh connections, as ip:port. Requires -service-addr.",
        ),
        Flag::new("service-addr", Kind::Text, "Address of the local application, as host:port."),
        Flag::new("register", Kind::Bool, "Register the proxy while it runs. Requires -service and -listen."),
        Flag::new("register-id", Kind::Text, "Suffix of the registered service ID."),
        Flag::new("admin-bind", Kind::Text, "Address of the admin API, as host:port. Default: none."),
        Flag::new("concurrency", Kind::Uint, "Number of worker threads. Default: 1."),
        Flag::new(
            "grpc-addr",
            Kind::Text,
            "Follow the agent's xDS server at [https://]host:port or unix:///path instead of its HTTP API.",
        ),
        Flag::new("drain-time-s", Kind::Uint, "Seconds that open connections may last at exit. Default: 30."),
        Flag::new(
            "hot-restart-socket",
            Kind::Text,
            "Path of a Unix socket. A new process with the same path takes over the listeners, and this one drains.",
        ),
        Flag::new("pprof-addr", Kind::Text, "Ignored."),
        Flag::new("log-level", Kind::Text, "Log level: TRACE, DEBUG, INFO (default), WARN or ERR."),
        Flag::new("log-json", Kind::Bool, "Write logs as JSON lines."),
    ],
    common: Common::ClientPartition,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let mut options = options(session)?;
    let flags = &session.flags;
    let text = |name: &str| flags.text(name);
    let id = flag_or_env(session, "proxy-id", "CONNECT_PROXY_ID").to_owned();
    let sidecar_for = flag_or_env(session, "sidecar-for", "CONNECT_SIDECAR_FOR");
    let node = text("node-name").to_owned();
    if !node.is_empty() && (id.is_empty() || !text("service").is_empty()) {
        return Err(Failure::new("-node-name requires -proxy-id, and cannot be combined with -service"));
    }
    if text("service").is_empty() {
        let own = ["upstream", "listen", "service-addr", "register-id"];
        if let Some(flag) = own.iter().find(|flag| !text(flag).is_empty()) {
            return Err(Failure::new(format!("-{flag} needs -service")));
        }
        if flags.bool("register") {
            return Err(Failure::new("-register flag requires the -service flag to be set"));
        }
        if id.is_empty() && sidecar_for.is_empty() {
            return Err(Failure::with_help("One of -sidecar-for, -proxy-id or -service is needed"));
        }
        let client = session.client()?;
        match envoy::find(session, &client, None) {
            Ok(proxy) => {
                let use_xds = !session.flags.text("grpc-addr").is_empty();
                built_in::configure(session, &client, proxy, use_xds, &mut options)?;
            }
            // If the proxy's registration cannot be read, run without the Envoy bootstrap settings. The token may lack `node:read`.
            Err(failure) if !node.is_empty() => {
                options
                    .warnings
                    .extend(failure.message.map(|why| format!("running without a bootstrap: {why}")));
                options.http = Some(built_in::http(session, ProxyIdentity::OnNode { id, node }, None)?);
                options.save_configuration();
            }
            Err(failure) => return Err(failure),
        }
        return built_in::serve(options);
    }
    if !text("grpc-addr").is_empty() {
        return Err(Failure::new("-grpc-addr cannot be combined with -service"));
    }
    let service = text("service").to_owned();
    options
        .tags
        .fixed
        .extend(["local_cluster", "consul.source.service"].map(|tag| (tag.to_owned(), service.clone())));
    let registration = registration(session).map_err(Failure::new)?;
    let (identity, registration) = match session.flags.bool("register") {
        true => (
            ProxyIdentity::Registered(registration["ID"].as_str().unwrap_or_default().to_owned()),
            Some(registration),
        ),
        false => (ProxyIdentity::Unregistered(registration), None),
    };
    options.http = Some(built_in::http(session, identity, registration)?);
    options.save_configuration();
    built_in::serve(options)
}

fn options(session: &Context<'_, '_>) -> Result<Options, Failure> {
    let (flags, mut options) = (&session.flags, built_in::defaults(session.env));
    let level = flags.given("log-level").unwrap_or("INFO").parse();
    options.log.level = level.map_err(|e: UnknownLevel| Failure::new(format!("-log-level: {e}")))?;
    options.log.json = flags.bool("log-json");
    options.startup = Startup::FailFast;
    options.admin = flags.given("admin-bind").map(|address| built_in::admin(address, true)).transpose()?;
    options.hot_restart_socket = flags.given("hot-restart-socket").map(Into::into);
    if flags.given("drain-time-s").is_some() {
        let seconds =
            flags.number::<u32>("drain-time-s").ok_or_else(|| Failure::new("-drain-time-s is too large"))?;
        options.drain_time = Duration::from_secs(seconds.into());
    }
    if flags.given("concurrency").is_some() {
        let count = flags
            .number::<NonZeroUsize>("concurrency")
            .filter(|count| count.get() <= Options::CONCURRENCY_MAX);
        options.concurrency = count.ok_or_else(|| {
            Failure::new(format!("-concurrency must be from 1 to {}", Options::CONCURRENCY_MAX))
        })?;
    }
    Ok(options)
}

/// Parses a host and port. The host defaults to loopback.
fn address(flag: &str, text: &str) -> Result<(String, u16), String> {
    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = port.parse().ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| format!("-{flag} {text:?}: expected a port from 1 to 65535"))?;
    Ok((if host.is_empty() { "127.0.0.1" } else { host }.to_owned(), port))
}

/// Parses an upstream such as `db:5432` or `db.query:127.0.0.2:5432`.
fn upstream(text: &str) -> Result<Json, String> {
    let (name, at) = text
        .split_once(':')
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| format!("-upstream {text:?}: write it as name:port"))?;
    let (host, port) = address("upstream", at)?;
    let (name, kind) = match name.rsplit_once('.') {
        Some((name, "query")) => (name, "prepared_query"),
        Some((name, "service")) => (name, "service"),
        _ => (name, "service"),
    };
    Ok(
        json!({ "DestinationName": name, "DestinationType": kind, "LocalBindAddress": host, "LocalBindPort": port }),
    )
}

/// Builds the proxy's service definition from the flags.
fn registration(session: &Context<'_, '_>) -> Result<Json, String> {
    let flags = &session.flags;
    let service = flags.text("service");
    let upstreams =
        flags.list("upstream").iter().map(|text| upstream(text)).collect::<Result<Vec<_>, _>>()?;
    let mut id = format!("{service}-proxy");
    if !flags.text("register-id").is_empty() {
        id = format!("{id}-{}", flags.text("register-id"));
    }
    let mut out = json!({
        "Kind": "connect-proxy",
        "Name": format!("{service}-proxy"),
        "ID": id,
        "Proxy": { "DestinationServiceName": service, "Upstreams": upstreams },
    });
    match (flags.text("listen"), flags.text("service-addr")) {
        ("", "") if flags.bool("register") => {
            return Err("-register flag requires the -listen flag".to_owned());
        }
        ("", "") if upstreams.is_empty() => {
            return Err("No listeners configured: set -upstream, or -listen with -service-addr".to_owned());
        }
        ("", "") => {}
        (_, "") => return Err("-listen needs -service-addr, the address of the application".to_owned()),
        ("", _) => return Err("-service-addr needs -listen, the address of the public listener".to_owned()),
        (listen, application) => {
            let (host, port) = address("listen", listen)?;
            let (there, its_port) = address("service-addr", application)?;
            out["Address"] = host.into();
            out["Port"] = port.into();
            out["Proxy"]["LocalServiceAddress"] = there.into();
            out["Proxy"]["LocalServicePort"] = its_port.into();
            out["Check"] = json!({ "Name": "proxy heartbeat", "TTL": "30s", "Status": "passing",
                "DeregisterCriticalServiceAfter": "24h" });
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_flags_are_parsed() {
        let seen = |text: &str| {
            let u = upstream(text).unwrap();
            let field = |name: &str| u[name].as_str().unwrap_or_default().to_owned();
            format!(
                "{} {} {}:{}",
                field("DestinationType"),
                field("DestinationName"),
                field("LocalBindAddress"),
                u["LocalBindPort"]
            )
        };
        assert_eq!(seen("db:5432"), "service db 127.0.0.1:5432");
        assert_eq!(seen("near.db.query:127.0.0.2:1"), "prepared_query near.db 127.0.0.2:1");
        assert_eq!(seen("db.service:[::1]:9"), "service db ::1:9");
        for bad in ["db", ":5", "db:", "db:x", "db:0"] {
            assert!(upstream(bad).unwrap_err().contains("-upstream"), "{bad}");
        }
    }
}
