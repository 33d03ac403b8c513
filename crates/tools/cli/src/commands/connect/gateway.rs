//! `connect gateway`: the built-in mesh gateway.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    io::Io,
};
use ::gateway::{Limits, raise_open_files};
use gateway_process::{Console, Options, Plan, Registration, bindable};
use std::time::Duration;
use telemetry::{Level, LogConfig};

/// Default of `-drain`.
const DRAIN: Duration = Duration::from_secs(10);

pub(crate) static COMMAND: Command = Command {
    path: "connect gateway",
    synopsis: "Run the built-in mesh gateway",
    usage: "-mesh [options]",
    about: "Runs a mesh gateway. It routes TLS connections by server name (SNI), without\n\
            decrypting them, to servers and mesh services in its datacenter and to\n\
            gateways in other datacenters. Routes follow the agent's catalog. On SIGTERM\n\
            or SIGINT it removes any registration it made, stops accepting connections and\n\
            drains the open ones.\n\n\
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
        Flag::new("admin-bind", Kind::Text, "Serve /metrics, /ready and /routes on this ip:port."),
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
        Flag::new("hello-timeout", Kind::Text, "Timeout for the TLS ClientHello. Default: 10s."),
        Flag::new("connect-timeout", Kind::Text, "Timeout for connecting to each backend. Default: 5s."),
        Flag::new("no-splice", Kind::Bool, "Copy data in user space instead of using splice(2)."),
        Flag::new("log-level", Kind::Text, "Log level: TRACE, DEBUG, INFO (default), WARN or ERR."),
        Flag::new("log-json", Kind::Bool, "Write logs as JSON lines."),
    ],
    common: Common::ClientPartition,
    run: command,
};

fn command(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    serve(session, session.flags.bool("mesh"))
}

/// Runs the gateway that the flags describe; those that are missing have their defaults.
pub(super) fn serve(session: &mut Context<'_, '_>, mesh: bool) -> Outcome {
    let options = options(session, mesh).map_err(Failure::new)?;
    let settings = session.settings()?;
    gateway_process::run(options, settings, session.io)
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
    let interfaces = config::load::interfaces();
    let text = |name: &str| flags.text(name).to_owned();
    let registration = Registration {
        service: text("service"),
        address: text("address"),
        wan_address: text("wan-address"),
        bind_addresses: flags.list("bind-address").to_vec(),
        expose_servers: expose,
        deregister_after: text("deregister-after-critical"),
    };
    let plan = register.then(|| Plan::new(&registration, &interfaces)).transpose()?;
    let mut limits = Limits::for_open_files(raise_open_files());
    if let Some(max) = flags.number::<u64>("max-tunnels") {
        limits.tunnels_max = tunnels("max-tunnels", max, limits.tunnels_max)?;
    }
    if let Some(max) = flags.number::<u64>("max-tunnels-per-source") {
        limits.tunnels_per_source_max = tunnels("max-tunnels-per-source", max, limits.tunnels_max)?;
    }
    limits.preface = time(session, "hello-timeout", limits.preface)?;
    limits.connect = time(session, "connect-timeout", limits.connect)?;
    if limits.preface.is_zero() || limits.connect.is_zero() {
        return Err("-hello-timeout and -connect-timeout must be longer than 0s".to_owned());
    }
    if flags.bool("no-splice") {
        limits.pipes_max = 0;
    }
    let admin = flags.given("admin-bind").map(|text| bindable("-admin-bind", text, &interfaces));
    let level: Level = flags
        .given("log-level")
        .unwrap_or("INFO")
        .parse()
        .map_err(|e: telemetry::logs::UnknownLevel| format!("-log-level: {e}"))?;
    Ok(Options {
        plan,
        service: flags.given("service").filter(|s| !s.is_empty()).map(str::to_owned),
        admin: admin.transpose()?,
        drain: time(session, "drain", DRAIN)?,
        limits,
        log: LogConfig { level, json: flags.bool("log-json"), ..LogConfig::default() },
    })
}

fn tunnels(flag: &str, given: u64, most: u32) -> Result<u32, String> {
    match u32::try_from(given) {
        Ok(0) => Err(format!("-{flag} must be at least 1")),
        Ok(n) if n <= most => Ok(n),
        _ => Err(format!(
            "-{flag} {given}: at most {most} are possible here; for more, raise the bound of open files (ulimit -n)"
        )),
    }
}

fn time(session: &Context<'_, '_>, flag: &str, default: Duration) -> Result<Duration, String> {
    let Some(text) = session.flags.given(flag) else { return Ok(default) };
    ::api::duration::parse(text)
        .map_err(|e| format!("-{flag} {text:?}: {e}; write a duration such as 10s or 1m"))
}
