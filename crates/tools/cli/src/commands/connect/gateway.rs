//! `connect gateway`: the built-in mesh gateway.

use super::{built_in, envoy};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind, Parsed},
    io::Io,
};
use gateway_process::{Console, Options, Plan, Registration, bindable};
use proxy_process::{AdminAddress, Arguments};
use std::time::Duration;
use telemetry::Level;

const DRAIN: Duration = Duration::from_secs(10);

pub(crate) static COMMAND: Command = Command {
    path: "connect gateway",
    synopsis: "Run the built-in mesh gateway",
    usage: "-mesh [options]",
    about: "Runs the built-in proxy as a mesh gateway. It routes TLS connections by server\n\
            name (SNI) to local servers and services, and to the gateways of other\n\
            datacenters, partitions and peers. It decrypts only HTTP services that are\n\
            exported to peers. On SIGTERM or SIGINT it removes any registration it made,\n\
            stops accepting connections and drains the open ones.\n\n\
            To federate datacenters:\n\n    \
            praetor connect gateway -mesh -register -expose-servers \\\n      \
            -address '{{ GetInterfaceIP \"lo\" }}:9100' \\\n      \
            -wan-address '{{ GetInterfaceIP \"eth0\" }}:9100'\n\n\
            Without -register, runs as the single mesh gateway registered with the agent.",
    flags: &[
        Flag::new("mesh", Kind::Bool, "Run a mesh gateway. `connect envoy` runs the other kinds."),
        Flag::new("register", Kind::Bool, "Register the gateway with the agent, and deregister it on exit."),
        Flag::new("service", Kind::Text, "Service name and ID. Default: mesh-gateway."),
        Flag::new(
            "address",
            Kind::Text,
            "LAN address to register and listen on, as ip:port or a template. Default: :8443.",
        ),
        Flag::new(
            "wan-address",
            Kind::Text,
            "Address that other datacenters connect to, host:port or a template.",
        ),
        Flag::new(
            "bind-address",
            Kind::List,
            "Listen address, as name=ip:port, instead of -address. May be repeated.",
        ),
        Flag::new(
            "expose-servers",
            Kind::Bool,
            "Also route connections to servers, for federation through gateways. Requires -register.",
        ),
        Flag::new(
            "deregister-after-critical",
            Kind::Text,
            "Deregister the gateway after it has been unreachable this long. Default: 6h.",
        ),
        Flag::new(
            "admin-bind",
            Kind::Text,
            "Serve the read-only admin API, with /metrics, /ready and /routes, on this ip:port.",
        ),
        Flag::new("drain", Kind::Text, "Drain timeout for open tunnels at shutdown. Default: 10s."),
        Flag::new(
            "max-tunnels",
            Kind::Uint,
            "Maximum concurrent tunnels. Default: derived from the open file limit, at most 16384.",
        ),
        Flag::new(
            "max-tunnels-per-source",
            Kind::Uint,
            "Maximum concurrent tunnels per source IP address. Default: unlimited.",
        ),
        Flag::new(
            "hot-restart-socket",
            Kind::Text,
            "Unix socket through which a new process takes over the listeners.",
        ),
        Flag::new("hello-timeout", Kind::Text, "Timeout for the TLS ClientHello. Default: 10s."),
        Flag::new(
            "connect-timeout",
            Kind::Text,
            "Timeout for connecting to each backend. Default: 5s, unless a policy sets it.",
        ),
        Flag::new("no-splice", Kind::Bool, "Copy data in user space instead of using splice(2)."),
        Flag::new("log-level", Kind::Text, "Log level: TRACE, DEBUG, INFO (default), WARN or ERR."),
        Flag::new("log-json", Kind::Bool, "Write logs as JSON lines."),
    ],
    common: Common::ClientPartition,
    run: command,
};

fn command(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let options = options(session, session.flags.bool("mesh")).map_err(Failure::new)?;
    let proxy = proxy_options(session).map_err(Failure::new)?;
    serve(session, options, proxy)
}

/// Runs the built-in mesh gateway in place of Envoy, for `connect envoy -gateway=mesh`. It accepts Envoy's command-line arguments, and
/// serves the listeners that Envoy's bootstrap configuration would define.
pub(super) fn replace_envoy(session: &mut Context<'_, '_>) -> Outcome {
    let options = options(session, true).map_err(Failure::new)?;
    let mut proxy = proxy_options(session).map_err(Failure::new)?;
    match Arguments::parse(&session.flags.args) {
        Ok(arguments) => arguments.apply(&mut proxy),
        Err(error) => proxy.warnings.push(format!("ignoring Envoy's arguments: {error}")),
    }
    proxy.admin = proxy.admin.or_else(|| built_in::admin(envoy::ADMIN, false).ok());
    let client = session.client()?;
    let registered = match options.plan.as_ref().and_then(Plan::registration) {
        Some(definition) => envoy::Registered::from_definition(definition),
        None => envoy::find(session, &client, Some("mesh-gateway")).ok(),
    };
    if let Some(registered) = registered {
        built_in::configure(session, &client, registered, false, &mut proxy)?;
    }
    serve(session, options, proxy)
}

fn serve(session: &mut Context<'_, '_>, options: Options, proxy: proxy_process::Options) -> Outcome {
    let settings = session.settings()?;
    gateway_process::run(options, proxy, settings, session.io)
        .map_err(|e| Failure { hint: e.hint, ..Failure::new(e.message) })
}

impl Console for Io<'_> {
    fn say(&mut self, line: &str) {
        Io::say(self, line);
    }
    fn warn(&mut self, line: &str) {
        Io::warn(self, line);
    }
}

fn options(session: &Context<'_, '_>, mesh: bool) -> Result<Options, String> {
    let flags = &session.flags;
    let (register, expose) = (flags.bool("register"), flags.bool("expose-servers"));
    if expose && !mesh {
        return Err("'-expose-servers' can only be used for mesh gateways".to_owned());
    }
    if expose && !register {
        return Err("'-expose-servers' requires '-register'".to_owned());
    }
    if !mesh {
        return Err(
            "No gateway specified: -mesh is required. To run another kind, use `connect envoy -gateway`, \
                    with Envoy or -built-in."
                .to_owned(),
        );
    }
    let plan = register.then(|| Plan::new(&registration(flags), &config::load::interfaces())).transpose()?;
    Ok(Options {
        plan,
        service: flags.given("service").filter(|s| !s.is_empty()).map(str::to_owned),
        connect_timeout: timeout(session, "connect-timeout")?,
    })
}

/// The gateway registration that the flags of `connect gateway` or `connect envoy` describe.
pub(super) fn registration(flags: &Parsed) -> Registration {
    let text = |name: &str| flags.text(name).to_owned();
    Registration {
        service: text("service"),
        address: text("address"),
        wan_address: text("wan-address"),
        bind_addresses: flags.list("bind-address").to_vec(),
        expose_servers: flags.bool("expose-servers"),
        deregister_after: text("deregister-after-critical"),
    }
}

fn proxy_options(session: &Context<'_, '_>) -> Result<proxy_process::Options, String> {
    let flags = &session.flags;
    let mut limits = gateway_process::limits(platform::process::raise_open_files(u64::MAX));
    if let Some(max) = flags.number::<u64>("max-tunnels") {
        limits.connections = tunnels("max-tunnels", max, limits.connections)?;
    }
    if let Some(max) = flags.number::<u64>("max-tunnels-per-source") {
        limits.connections_per_source = Some(tunnels("max-tunnels-per-source", max, limits.connections)?);
    }
    limits.handshake_timeout = timeout(session, "hello-timeout")?.unwrap_or(limits.handshake_timeout);
    if flags.bool("no-splice") {
        limits.pipes = 0;
    }
    let mut options = built_in::defaults(session.env);
    options.limits = limits;
    options.use_all_cores();
    if let Some(text) = flags.given("admin-bind") {
        options.admin = Some(AdminAddress {
            address: bindable("-admin-bind", text, &config::load::interfaces())?,
            required: true,
        });
    }
    options.drain_time = duration(session, "drain")?.unwrap_or(DRAIN);
    options.hot_restart_socket = flags.given("hot-restart-socket").map(Into::into);
    options.log.level = flags
        .given("log-level")
        .unwrap_or("INFO")
        .parse::<Level>()
        .map_err(|e| format!("-log-level: {e}"))?;
    options.log.json = flags.bool("log-json");
    Ok(options)
}

fn tunnels(flag: &str, given: u64, most: usize) -> Result<usize, String> {
    match usize::try_from(given) {
        Ok(0) => Err(format!("-{flag} must be at least 1")),
        Ok(n) if n <= most => Ok(n),
        _ => Err(format!(
            "-{flag} {given}: at most {most} are possible here; for more, raise the open file limit (ulimit -n)"
        )),
    }
}

fn timeout(session: &Context<'_, '_>, flag: &str) -> Result<Option<Duration>, String> {
    match duration(session, flag)? {
        Some(Duration::ZERO) => Err(format!("-{flag} must be longer than 0s")),
        given => Ok(given),
    }
}

fn duration(session: &Context<'_, '_>, flag: &str) -> Result<Option<Duration>, String> {
    let Some(text) = session.flags.given(flag) else { return Ok(None) };
    ::api::duration::parse(text).map(Some).map_err(|e| format!("-{flag} {text:?}: {}", e.explain()))
}
