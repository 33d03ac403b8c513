//! Startup and shutdown. The calling thread applies plans and serves the admin API; workers serve connections.

use crate::{
    HttpSource, Options,
    admin::{self, Admin},
    hot_restart::{HotRestart, Inherited},
    plans::Plans,
    source::{self, agent::Agent, registration::Registration},
    workers::Workers,
};
use api_client::{Client, ClientError, SetupError};
use proxy::{Context, Drain, Proxy};
use runtime::{RngSeed, Shutdown, SystemClock, Tasks};
use std::{
    future::pending, io, net::SocketAddr, os::fd::AsFd as _, path::PathBuf, sync::Arc, time::Duration,
};
use telemetry::logs::{LogError, Logs};
use thiserror::Error;
use tokio::{
    net::TcpListener,
    runtime::{Builder, Handle},
    signal::unix::{Signal, SignalKind, signal},
    time::{sleep, timeout},
};

/// How long the last access logs and spans may take.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the proxy could not start, or ended.
#[derive(Debug, Error)]
pub enum RunError {
    /// Threads or signal handlers.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// The log.
    #[error("cannot write logs: {0}")]
    Log(#[from] LogError),
    /// The settings of the HTTP client.
    #[error(transparent)]
    Client(#[from] SetupError),
    /// The admin address cannot be bound.
    #[error("cannot listen for the admin API on {0}: {1}")]
    Admin(SocketAddr, io::Error),
    /// The socket for hot restarts, or the process behind it.
    #[error("cannot use the hot restart socket {path}: {1}", path = .0.display())]
    HotRestart(PathBuf, io::Error),
    /// The proxy's own registration.
    #[error("Error registering the proxy: {0}")]
    Register(ClientError),
    /// The agent refused the first request for plans.
    #[error(transparent)]
    Refused(ClientError),
    /// A listener of the first plans cannot be bound.
    #[error("{0}")]
    Listen(String),
    /// The first plans have no listener, for these reasons.
    #[error("There is nothing to do for this proxy. {0}")]
    NothingToDo(String),
    /// The options name no source.
    #[error("the proxy has no agent to connect to")]
    NoSource,
    /// A task panicked.
    #[error("the proxy failed; see the log")]
    Failed,
}

/// Runs the proxy until SIGTERM, SIGINT, `POST /quitquitquit` or a hot restart. Must not be called within a runtime.
///
/// # Errors
/// [`RunError`]
pub fn run(options: Options) -> Result<(), RunError> {
    // Where the kernel uses huge pages by default, the first byte of each would cost 2 MiB.
    let _unsupported = rustix::thread::disable_transparent_huge_pages(true);
    let logs = telemetry::logs::init(&options.log, Arc::new(SystemClock))?;
    options.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    gateway::raise_open_files();
    let control = Builder::new_current_thread().enable_all().build()?;
    let workers = Workers::start(options.concurrency)?;
    let outcome = control.block_on(Box::pin(serve(options, workers.handle.clone(), logs.clone())));
    drop(workers);
    control.shutdown_background();
    logs.flush();
    outcome
}

enum Exit {
    Requested,
    /// A new process has the listeners.
    Replaced,
}

struct Signals([Signal; 2]);

impl Signals {
    fn new() -> io::Result<Self> {
        // Log rotation sends these, and each write opens the access log anew. The handlers outlive their streams.
        drop((signal(SignalKind::user_defined1())?, signal(SignalKind::hangup())?));
        Ok(Self([signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?]))
    }

    async fn next(&mut self) {
        let [terminate, interrupt] = &mut self.0;
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    }
}

async fn serve(mut options: Options, workers: Handle, logs: Logs) -> Result<(), RunError> {
    let (tasks, mut signals) = (Tasks::new(Shutdown::new()), Signals::new()?);
    let inherited = Arc::new(Inherited::default());
    let mut restart = start_hot_restart(&options, &inherited).await?;
    let http = match options.http {
        Some(HttpSource { settings, identity, registration }) => {
            Some((Agent::new(Client::new(settings, tasks.clone())?), identity, registration))
        }
        None => None,
    };
    let listener = admin::bind(options.admin, &mut options.resources, &*inherited).await?;
    let proxy = Proxy::new(Context {
        tasks: tasks.clone(),
        workers,
        clock: Arc::new(SystemClock),
        seed: RngSeed::from_os(),
        network: inherited.clone(),
        hostname: rustix::system::uname().nodename().to_string_lossy().as_ref().into(),
        environment: options.environment,
    });
    let plans = Plans::new(proxy.clone(), options.startup, options.resources).await;
    let admin = Arc::new(Admin::new(plans, logs, options.tags, options.concurrency));
    let registration = http
        .as_ref()
        .and_then(|(agent, _, definition)| Some(Registration { agent, definition: definition.as_ref()? }));
    if let Some(registration) = &registration {
        registration.register().await.map_err(RunError::Register)?;
    }
    let heartbeat = async {
        match &registration {
            Some(registration) => registration.heartbeat().await,
            None => pending().await,
        }
    };
    let http = http.as_ref().map(|(agent, identity, _)| (agent, identity));
    let mut follow = Box::pin(source::follow(&admin.plans, options.xds, http));
    let outcome = tokio::select! {
        () = signals.next() => Ok(Exit::Requested),
        () = admin.quit.wait() => Ok(Exit::Requested),
        () = hold_listeners(restart.as_mut(), &inherited, listener.as_ref(), &admin, &tasks) => Ok(Exit::Replaced),
        () = tasks.shutdown().wait() => Err(RunError::Failed),
        error = &mut follow => Err(error),
        never = heartbeat => match never {},
    };
    // If another process serves, the registration and the admin API are its own.
    let is_last = restart.as_ref().is_none_or(|restart| !restart.has_predecessor())
        && !matches!(outcome, Ok(Exit::Replaced));
    let registration = registration.filter(|_| is_last);
    let listener = listener.filter(|_| is_last);
    let mut restart = restart.filter(|_| is_last);
    inherited.close_unused();
    if is_last {
        admin.draining.trigger();
    }
    let end = async {
        if let Some(registration) = &registration {
            registration.deregister().await;
        }
        if outcome.is_ok() || !is_last {
            // Intentions still apply to the open connections. Without its registration, the proxy would lose its plans.
            tokio::select! {
                () = drain(&admin, is_last) => {}
                () = sleep(options.drain_time) => {}
                () = admin.quit.wait() => {}
                _ = follow, if outcome.is_ok() && registration.is_none() => {}
            }
        }
    };
    // A process that starts during the drain gets the sockets that are still open.
    let hand_over = async {
        hold_listeners(restart.as_mut(), &inherited, listener.as_ref(), &admin, &tasks).await;
        drop((restart, listener));
        drain(&admin, false).await;
    };
    tokio::select! {
        () = end => {}
        () = signals.next() => {}
        () = hand_over => {}
    }
    let _lost = timeout(FLUSH_TIMEOUT, proxy.flush()).await;
    tasks.shutdown().trigger();
    outcome.map(drop)
}

async fn start_hot_restart(options: &Options, inherited: &Inherited) -> Result<Option<HotRestart>, RunError> {
    let Some(path) = &options.hot_restart_socket else { return Ok(None) };
    let started = HotRestart::start(path, options.name(), inherited).await;
    started.map(Some).map_err(|error| RunError::HotRestart(path.clone(), error))
}

/// Takes over from a predecessor, and then serves the admin API until a successor takes over.
async fn hold_listeners(
    restart: Option<&mut HotRestart>,
    inherited: &Inherited,
    listener: Option<&TcpListener>,
    admin: &Arc<Admin>,
    tasks: &Tasks,
) {
    let Some(restart) = restart else { return admin::serve(listener, admin, tasks).await };
    restart.take_over(admin.plans.ready()).await;
    inherited.close_unused();
    let sockets = || {
        let mut sockets = admin.plans.proxy.listening_sockets()?;
        sockets.extend(listener.map(|listener| listener.as_fd().try_clone_to_owned()).transpose()?);
        Ok(sockets)
    };
    tokio::select! {
        () = admin::serve(listener, admin, tasks) => {}
        () = restart.replaced(sockets) => {}
    }
}

async fn drain(admin: &Admin, is_last: bool) {
    let proxy = &admin.plans.proxy;
    if is_last {
        return proxy.finish().await;
    }
    // The ports stay open in the other process, so even idle connections get the whole drain time.
    proxy.drain(Drain { stop_accepting: true, ..Drain::default() });
    proxy.idle().await;
    admin.idle().await;
}
