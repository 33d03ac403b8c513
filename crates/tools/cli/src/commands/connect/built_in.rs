//! Starts the built-in proxy: for `connect proxy`, for `connect envoy`, and from Envoy's own command line.

use super::{
    envoy::{self, Registered, Xds},
    flag_or_env,
};
use crate::{
    Env,
    commands::{Context, Failure, Outcome},
    io::Io,
};
use api_client::blocking::Client;
use mesh::bootstrap::XdsAddress;
use proxy_process::{AdminAddress, Arguments, Bootstrap, HttpSource, Options, ProxyIdentity, Startup};
use serde_json::Value as Json;
use std::sync::Arc;

const USAGE: &str = "Usage: -c BOOTSTRAP [-l LEVEL] [--concurrency N] [--drain-time-s SECONDS] [--mode validate]\n\n\
    Runs Praetor's built-in proxy from a file that `connect envoy -bootstrap` wrote.";

pub(super) fn defaults(env: &Env) -> Options {
    let env = env.clone();
    Options::new(Arc::new(move |name| env.get(name).map(str::to_owned)))
}

pub(super) fn admin(address: &str, required: bool) -> Result<AdminAddress, Failure> {
    let address =
        envoy::resolve(address).map_err(|e| Failure::new(format!("Invalid admin bind address: {e}")))?;
    Ok(AdminAddress { address, required })
}

pub(super) fn http(
    session: &mut Context<'_, '_>,
    identity: ProxyIdentity,
    registration: Option<Json>,
) -> Result<HttpSource, Failure> {
    Ok(HttpSource { settings: session.settings()?, identity, registration })
}

/// Runs the proxy until a signal or `/quitquitquit`.
pub(super) fn serve(options: Options) -> Outcome {
    proxy_process::run(options).map_err(|e| Failure::new(e.to_string()))
}

/// Runs the built-in proxy for `connect envoy`.
pub(super) fn replace_envoy(session: &mut Context<'_, '_>, client: &Client, proxy: Registered) -> Outcome {
    let (flags, mut options) = (&session.flags, defaults(session.env));
    let given = flags.given("admin-bind");
    options.admin = Some(admin(given.unwrap_or(envoy::ADMIN), given.is_some())?);
    if proxy.kind != "connect-proxy" {
        options.use_all_cores();
    } else if !flags.bool("built-in") {
        options.startup = Startup::FailFast;
    }
    Arguments::parse(&flags.args).map_err(|e| Failure::new(e.to_string()))?.apply(&mut options);
    configure(session, client, proxy, true, &mut options)?;
    serve(options)
}

/// Configures the built-in proxy for a registered proxy service. Sets its configuration sources, and the metrics and readiness listeners
/// that Envoy's bootstrap would define.
///
/// A problem with xDS or the bootstrap is only a warning, because the proxy can run on the HTTP API alone.
pub(super) fn configure(
    session: &mut Context<'_, '_>,
    client: &Client,
    proxy: Registered,
    use_xds: bool,
    options: &mut Options,
) -> Outcome {
    let identity = match (proxy.id.clone(), session.flags.text("node-name")) {
        (id, "") => ProxyIdentity::Registered(id),
        (id, node) => ProxyIdentity::OnNode { id, node: node.to_owned() },
    };
    options.http = Some(http(session, identity, None)?);
    // Make a gateway retry at startup instead of failing, because it has no listeners until its config entry exists.
    if proxy.kind.ends_with("-gateway") {
        options.startup = Startup::Retry;
    } else {
        options.save_configuration();
    }
    let agent_info = envoy::agent_self(client);
    let warn = |failure: Failure| {
        options.warnings.extend(failure.message.map(|why| format!("using the HTTP API: {why}")));
    };
    let xds = if use_xds { xds(session, &agent_info).map_err(warn).ok() } else { None };
    let (has_xds, admin) = (xds.is_some(), options.admin);
    let xds = xds.unwrap_or((XdsAddress::Socket("unused".to_owned()), None));
    let document =
        envoy::document(session, client, proxy, &agent_info, xds).map_err(|f| f.message.unwrap_or_default());
    match document.and_then(|document| Bootstrap::read(&document).map_err(|e| e.to_string())) {
        Ok(bootstrap) => options.set_bootstrap(bootstrap),
        Err(why) => options.warnings.push(format!("using the HTTP API, without a bootstrap: {why}")),
    }
    (options.xds, options.admin) = (options.xds.take().filter(|_| has_xds), admin);
    Ok(())
}

/// Returns the xDS server address, or fails if it is neither set nor discoverable.
///
/// Unlike `connect envoy`, this does not fall back to `localhost`, because that may be a different agent than the one at the HTTP address.
fn xds(session: &mut Context<'_, '_>, agent_info: &Json) -> Result<Xds, Failure> {
    if flag_or_env(session, "grpc-addr", "CONSUL_GRPC_ADDR").is_empty()
        && let Some(why) =
            discovery_problem(flag_or_env(session, "http-addr", "CONSUL_HTTP_ADDR"), agent_info)
    {
        return Err(Failure::new(format!("-grpc-addr is not set, and {why}")));
    }
    envoy::xds(session, agent_info)
}

/// Returns why the gRPC address cannot be discovered from `agent_info`, the response of `/v1/agent/self`.
fn discovery_problem(http_address: &str, agent_info: &Json) -> Option<&'static str> {
    let has_port =
        ["Plaintext", "TLS"].iter().any(|kind| agent_info["xDS"]["Ports"][kind].as_i64() > Some(0));
    if !is_localhost(http_address) {
        Some("the agent is not on localhost")
    } else if agent_info.is_null() {
        Some("the agent's gRPC port cannot be read, which needs agent:read")
    } else if !has_port {
        Some("the agent has no gRPC port")
    } else {
        None
    }
}

fn is_localhost(http_address: &str) -> bool {
    let rest = http_address.split_once("://").map_or(http_address, |(_, rest)| rest);
    http_address.starts_with("unix://")
        || matches!(rest.split(':').next(), Some("" | "localhost" | "127.0.0.1"))
}

/// Runs the built-in proxy from an Envoy command line, and returns the exit code.
pub(crate) fn as_envoy(words: &[String], env: &Env, io: &mut Io<'_>) -> i32 {
    let outcome = match words.first().map(String::as_str) {
        Some("-h" | "-help" | "--help") => {
            io.say(USAGE);
            Ok(())
        }
        Some("--version") => {
            io.say(concat!("Praetor's built-in proxy ", env!("CARGO_PKG_VERSION")));
            Ok(())
        }
        _ => from_file(words, env, io),
    };
    let Err(failure) = outcome else { return 0 };
    failure.message.into_iter().for_each(|message| io.error(message));
    failure.code
}

fn from_file(words: &[String], env: &Env, io: &mut Io<'_>) -> Outcome {
    let arguments = Arguments::parse(words).map_err(|e| Failure::new(format!("{e}\n\n{USAGE}")))?;
    let path = arguments.config_path.as_deref().ok_or_else(|| Failure::new(USAGE))?;
    let text = crate::text::text_file(path).map_err(|e| Failure::new(e.to_string()))?;
    let bootstrap =
        Bootstrap::parse(&text).map_err(|e| Failure::new(format!("Invalid bootstrap {path}: {e}")))?;
    if arguments.validate {
        io.say(format!("configuration '{path}' OK"));
        return Ok(());
    }
    let mut options = defaults(env);
    options.set_bootstrap(bootstrap);
    arguments.apply(&mut options);
    serve(options)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_unknown_grpc_address_has_a_reason() {
        let with_port = |port: i64| json!({ "xDS": { "Ports": { "Plaintext": port, "TLS": -1 } } });
        assert_eq!(discovery_problem("", &with_port(8502)), None);
        for (address, agent_info, reason) in [
            ("10.0.0.1:8500", with_port(8502), "not on localhost"),
            ("", Json::Null, "agent:read"),
            ("", with_port(-1), "no gRPC port"),
        ] {
            assert!(
                discovery_problem(address, &agent_info).is_some_and(|why| why.contains(reason)),
                "{reason}"
            );
        }
    }

    #[test]
    fn only_a_local_agents_grpc_port_is_at_localhost() {
        for local in ["", "localhost:8500", "https://127.0.0.1:8501", "unix:///run/agent.sock"] {
            assert!(is_localhost(local), "{local}");
        }
        for remote in ["10.0.0.1:8500", "http://127.0.0.2:8500", "localhost.example:8500", "[fd00::1]:8500"] {
            assert!(!is_localhost(remote), "{remote}");
        }
    }
}
