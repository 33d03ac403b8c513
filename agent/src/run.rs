//! The `agent` command: configuration, logs, start, signals, end.

use crate::{
    agent::Agent,
    auto_config::{self, Loader},
    data_dir::DataDir,
    gauges,
    pid_file::PidFile,
    preflight,
    world::World,
};
use config::RuntimeConfig;
use overload::Resources;
use platform::{
    service::report_started,
    signal::{self, Signal},
};
use runtime::{RngSeed, ServiceManager, ServiceState, Shutdown, SystemClock, TokioNet};
use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use telemetry::{
    Audit, Level, LogConfig, Logs,
    audit::{AuditError, AuditSink},
};
use types::API_LEVEL;

/// How long a graceful leave may take.
const LEAVE_LIMIT: Duration = Duration::from_secs(15);
/// The usual 1,024 are too few for a server. Scripts inherit the limit, and some of them close every descriptor up to it.
const OPEN_FILES_WANTED: u64 = 1 << 18;
/// A server has one thread for Raft and gossip for this many cores.
const CORES_PER_CONTROL_WORKER: usize = 4;
/// What the service manager shows of an agent as it should be.
const RUNNING: &str = "running";

/// Why the process ends.
#[derive(Debug, PartialEq, Eq)]
enum End {
    /// Asked to over the API, after a graceful leave.
    Left,
    /// By a signal; whether the leave should be graceful.
    Signal { graceful: bool },
    /// A part failed.
    Failed,
}

/// Runs the agent with the arguments after `agent`; answers the exit code.
pub fn agent_command(args: Vec<String>) -> i32 {
    platform::process::disable_huge_pages();
    platform::process::raise_open_files(OPEN_FILES_WANTED);
    let flags = match config::flags::parse(&args) {
        Ok(flags) => flags,
        Err(text) => {
            say(&format!("==> {text}"), true);
            return 1;
        }
    };
    let built = match config::load::load(&flags) {
        Ok(built) => built,
        Err(e) => {
            say(&format!("==> {e}"), true);
            return 1;
        }
    };
    let config = built.config;
    if let Err(error) = preflight::logging(&config) {
        say(&format!("==> {error}"), true);
        return 1;
    }
    let level = config.log.level.parse::<Level>().unwrap_or(Level::Info);
    let logs = match start_logs(&config, level) {
        Ok(logs) => logs,
        Err(e) => {
            say(&format!("==> {e}"), true);
            return 1;
        }
    };
    let resources = Resources::of_process();
    let control_workers = if config.server { resources.cores.div_ceil(CORES_PER_CONTROL_WORKER) } else { 1 };
    let runtimes = tokio::runtime::Builder::new_multi_thread()
        .thread_keep_alive(runtime::SPARE_THREAD_IDLE)
        .on_thread_park(crate::allocator::collect_before_sleep)
        .enable_all()
        .build();
    let (runtime, control) =
        match runtimes.and_then(|main| Ok((main, runtime::control_runtime(control_workers)?))) {
            Ok(runtimes) => runtimes,
            Err(e) => {
                say(&format!("==> cannot start the runtime: {e}"), true);
                return 1;
            }
        };
    let code = runtime.block_on(run(
        config,
        built.warnings,
        logs.clone(),
        Loader::new(flags),
        (control.handle(), resources),
    ));
    tracing::info!("Exit code: code={code}");
    logs.flush();
    // What still runs is either detached on purpose or stuck; the process ends either way.
    runtime.shutdown_timeout(Duration::from_secs(1));
    control.shutdown_timeout(Duration::from_secs(1));
    code
}

/// Whoever starts the program under the name of Consul may wait for its words.
fn own_name() -> &'static str {
    let called = std::env::args_os().next();
    cli::product(&called.unwrap_or_default().to_string_lossy())
}

fn say(text: &str, error: bool) {
    if error {
        telemetry::logs::print_error(text);
    } else {
        // Nobody may be reading any more; then there is nobody to tell.
        let _ = writeln!(io::stdout(), "{text}");
    }
}

fn start_logs(config: &RuntimeConfig, level: Level) -> Result<Logs, telemetry::logs::LogError> {
    let log = &config.log;
    let file = log.file.as_deref().map(|path| telemetry::logs::FileConfig {
        path: PathBuf::from(path),
        rotate_after: log.rotate_duration,
        rotate_bytes: log.rotate_bytes,
        max_files: log.rotate_max_files,
    });
    // `preflight::logging` has refused an unknown facility.
    let syslog = log.syslog_facility.parse().ok().filter(|_| log.syslog);
    let init = |file| {
        let config = LogConfig { level, json: log.json, stdout: true, file, syslog };
        telemetry::logs::init(&config, Arc::new(SystemClock))
    };
    match init(file) {
        Err(telemetry::logs::LogError::File { path, source }) if disk::is_unwritable(&source) => init(None).inspect(|_| {
            tracing::error!(path = %path.display(), error = %source, "cannot create the log file; it is not used until the next start");
        }),
        started => started,
    }
    .inspect(|logs| logs.set_libraries(log.libraries))
}

fn start_audit(config: &RuntimeConfig) -> Result<Option<Audit>, AuditError> {
    let sink = |sink: &config::settings::AuditSink| AuditSink {
        path: sink.path.clone(),
        mode: sink.mode,
        rotate_after: sink.rotate_duration,
        rotate_bytes: sink.rotate_bytes,
        max_files: sink.rotate_max_files,
    };
    let sinks: Vec<_> = config.audit.iter().map(sink).collect();
    if sinks.is_empty() { Ok(None) } else { Audit::start(&sinks, Arc::new(SystemClock)).map(Some) }
}

async fn run(
    mut config: RuntimeConfig,
    mut warnings: Vec<String>,
    logs: Logs,
    loader: Loader,
    (control, resources): (&tokio::runtime::Handle, Resources),
) -> i32 {
    let manager = ServiceManager::of(std::process::id(), |name| std::env::var_os(name));
    let manager = Arc::new(manager.unwrap_or_else(|error| {
        tracing::warn!(%error, "the service manager is not told how far this agent is");
        ServiceManager::default()
    }));
    let failed = |text: String| {
        tracing::error!("Error starting agent: error={text:?}");
        manager.status(&format!("failed to start: {text}"));
        1
    };
    if let Err(error) = preflight::settings(&config) {
        return failed(error.to_string());
    }
    let mut pid_file = match claim(config.data_dir.as_deref(), config.process.pid_file.clone()) {
        Ok(file) => file,
        Err(text) => return failed(text),
    };
    let audit = match start_audit(&config) {
        Ok(audit) => audit,
        Err(e) => return failed(e.to_string()),
    };
    let mut signals = match Signals::new() {
        Ok(signals) => signals,
        Err(error) => {
            tracing::error!(%error, "cannot listen for signals");
            return 1;
        }
    };
    let json = config.log.json;
    let process = config.process.clone();
    let world = World {
        net: Arc::new(TokioNet),
        clock: Arc::new(SystemClock),
        seed: RngSeed::from_os(),
        logs,
        audit: audit.clone(),
        raft_storage: None,
        control: Some(control.clone()),
        resources,
    };
    let shutdown = Shutdown::new();
    if !json {
        say(&format!("==> Starting {} agent...", own_name()), false);
    }
    let mut configured = None;
    if config.auto_config.enabled {
        manager.status("waiting for auto_config");
        report_started();
        let prepared = tokio::select! {
            prepared = auto_config::prepare(&config, &loader, &world) => prepared,
            () = signals.stop_requested() => return 0,
        };
        match prepared {
            Ok(Some((client, built))) => {
                (config, warnings, configured) = (built.config, built.warnings, Some(client));
            }
            Ok(None) => {}
            Err(text) => return failed(text),
        }
    }
    warnings.extend(preflight::features::warning(&config, platform::Os::CURRENT));
    let banner = banner(&config);
    let reloader = Box::new(move || loader.load().map(|built| (built.config, built.warnings)));
    let started = Agent::start_with(config, world, shutdown.clone(), reloader, configured).await;
    let agent = match started {
        Ok(agent) => agent,
        Err(error) => {
            shutdown.trigger();
            return failed(error.to_string());
        }
    };
    if let Some(pid_file) = &mut pid_file {
        pid_file.keep_trying(&agent.base.tasks);
    }
    if let Err(error) = gauges::dump_on_signal(&agent.gauges) {
        tracing::warn!(%error, "cannot listen for the signal USR1, which asks for metrics");
    }
    if !json {
        say(&banner.replace("@NODE_ID@", &agent.base.node_id), false);
        say("==> Log data will now stream in as it occurs:\n", false);
    }
    for warning in &warnings {
        tracing::warn!("{warning}");
    }
    tracing::info!("{} agent running!", own_name());
    report_started();
    if let Some(period) = manager.watchdog() {
        let tasks = &agent.base.tasks;
        tasks.spawn("watchdog", watchdog(manager.clone(), period, tasks.shutdown().clone()));
    }
    let end = wait_for_end(&agent, &shutdown, &mut signals, &process, &manager).await;
    manager.tell(ServiceState::Stopping, "stopping");
    let code = finish(&agent, end, &mut signals).await;
    if let Some(audit) = audit {
        audit.flush();
    }
    drop(pid_file);
    code
}

/// Makes the data directory, looks whether it is free, and writes the pid file, in this order: its place may be one that is made here,
/// and that of an agent which runs there already must stay.
fn claim(data_dir: Option<&Path>, pid_file: Option<PathBuf>) -> Result<Option<PidFile>, String> {
    if let Some(dir) = data_dir {
        drop(DataDir::open(dir).map_err(|e| e.to_string())?);
        use_temporary_files_in(dir);
    }
    pid_file.map(PidFile::create).transpose()
}

/// In a container without `/tmp` the data directory has the files that live for one request.
fn use_temporary_files_in(data_dir: &Path) {
    if !std::env::temp_dir().is_dir() {
        // Nobody else sets it.
        let _ = tempfile::env::override_temp_dir(data_dir);
    }
}

/// Tells the service manager that tasks still have their turn.
async fn watchdog(manager: Arc<ServiceManager>, period: Duration, shutdown: Shutdown) {
    let mut ticks = tokio::time::interval(period);
    loop {
        // A tick that is dropped with the task is not missed by anybody.
        tokio::select! {
            () = shutdown.wait() => return,
            _ = ticks.tick() => manager.alive(),
        }
    }
}

struct Signals {
    stop: signal::Signals,
    hangup: signal::Signals,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            stop: signal::Signals::new(&Signal::STOP)?,
            hangup: signal::Signals::new(&[Signal::Hangup])?,
        })
    }

    async fn stop_requested(&mut self) {
        let name = if self.stop.next().await == Signal::Interrupt { "interrupt" } else { "terminated" };
        tracing::info!("Caught: signal={name}");
    }
}

async fn wait_for_end(
    agent: &Arc<Agent>,
    shutdown: &Shutdown,
    signals: &mut Signals,
    process: &config::settings::ProcessSettings,
    manager: &ServiceManager,
) -> End {
    let mut ready = false;
    loop {
        // Each branch can be dropped: signals and tokens keep what they have not delivered.
        tokio::select! {
            () = agent.milestones.left.wait() => return End::Left,
            () = shutdown.wait() => return End::Failed,
            () = agent.milestones.joined.wait(), if !ready => {
                ready = true;
                manager.tell(ServiceState::Ready, RUNNING);
            }
            signal = signals.stop.next() => {
                if signal == Signal::Interrupt {
                    tracing::info!("Caught: signal=interrupt");
                    return End::Signal { graceful: !process.skip_leave_on_interrupt };
                }
                tracing::info!("Caught: signal=terminated");
                return End::Signal { graceful: process.leave_on_terminate };
            }
            _ = signals.hangup.next() => {
                tracing::info!("Caught: signal=hangup, reloading configuration");
                if ready {
                    manager.tell(ServiceState::Reloading, "reloading the configuration");
                }
                let mut status = RUNNING.to_owned();
                if let Err(error) = agent.reload_config().await {
                    tracing::error!(%error, "Reload config failed");
                    status = format!("running with its old configuration, as the new one failed: {error}");
                }
                if ready {
                    manager.tell(ServiceState::Ready, &status);
                }
            }
        }
    }
}

async fn finish(agent: &Arc<Agent>, end: End, signals: &mut Signals) -> i32 {
    let code = match end {
        End::Left => 0,
        End::Failed => 1,
        End::Signal { graceful: false } => {
            tracing::info!("Graceful shutdown disabled. Exiting");
            agent.hand_over().await;
            1
        }
        End::Signal { graceful: true } => {
            tracing::info!("Gracefully shutting down agent...");
            tokio::select! {
                () = agent.leave_gracefully() => {
                    tracing::info!("Graceful exit completed");
                    0
                }
                () = tokio::time::sleep(LEAVE_LIMIT) => {
                    tracing::error!("Timeout on graceful leave. Exiting");
                    1
                }
                _ = signals.stop.next() => 1,
            }
        }
    };
    agent.stop().await;
    code
}

fn gossip_row(config: &RuntimeConfig) -> &'static str {
    let dir = config.data_dir.as_ref().filter(|_| !config.gossip.disable_keyring_file);
    let is_stored = || dir.is_some_and(|dir| dir.join("serf/local.keyring").exists());
    match config.gossip.encrypt.is_empty() {
        false => "true",
        true if is_stored() => "true (stored key)",
        true => "false",
    }
}

fn banner(config: &RuntimeConfig) -> String {
    let ports = &config.net.ports;
    let port = |p: Option<u16>| p.map_or(-1, i64::from);
    let client: Vec<_> = config.net.client.iter().map(ToString::to_string).collect();
    let rows = [
        ("Version", format!("{API_LEVEL} (Praetor {})", env!("CARGO_PKG_VERSION"))),
        ("Build Date", cli::BUILD_DATE.to_owned()),
        ("Node ID", "@NODE_ID@".to_owned()),
        ("Node name", format!("'{}'", config.node.name)),
        (
            "Datacenter",
            format!("'{}' (Segment: '{}')", config.node.datacenter, if config.server { "<all>" } else { "" }),
        ),
        ("Server", format!("{} (Bootstrap: {})", config.server, config.bootstrap)),
        (
            "Client Addr",
            format!(
                "[{}] (HTTP: {}, HTTPS: {}, gRPC: {}, gRPC-TLS: {}, DNS: {})",
                client.join(" "),
                port(ports.http),
                port(ports.https),
                port(ports.grpc),
                port(ports.grpc_tls),
                port(ports.dns)
            ),
        ),
        (
            "Cluster Addr",
            format!("{} (LAN: {}, WAN: {})", config.net.advertise_lan, ports.serf_lan, port(ports.serf_wan)),
        ),
        ("Gossip Encryption", gossip_row(config).to_owned()),
        ("ACL Enabled", config.acl.enabled.to_string()),
        ("ACL Default Policy", config.acl.default_policy.to_string()),
        ("HTTPS TLS", tls_row(&config.tls.https, "")),
        (
            "Internal RPC TLS",
            tls_row(
                &config.tls.internal_rpc,
                &format!(" (Verify Hostname: {})", config.tls.verify_server_hostname),
            ),
        ),
    ];
    let width = rows.iter().map(|(label, _)| label.len()).max().unwrap_or(0) + 5;
    rows.iter().fold(String::new(), |mut out, (label, value)| {
        out.push_str(&format!("{label:>width$}: {value}\n"));
        out
    })
}

fn tls_row(part: &config::settings::TlsListener, more: &str) -> String {
    format!(
        "Verify Incoming: {}, Verify Outgoing: {}{more}, Min Version: {}",
        part.verify_incoming, part.verify_outgoing, part.min_version
    )
}
