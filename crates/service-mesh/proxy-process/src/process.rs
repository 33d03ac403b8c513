//! Startup and shutdown. The calling thread applies plans and serves the admin API; workers serve connections.

use crate::{
    Options, RunError,
    admin::{self, Admin},
    hot_restart::{HotRestart, Inherited},
    plans::Plans,
    workers::Workers,
};
use platform::signal::{Signal, Signals};
use proxy::{Context, Drain, Proxy};
use runtime::{RngSeed, Shutdown, SystemClock, Tasks};
use std::{convert::Infallible, future::pending, io, net::SocketAddr, sync::Arc, time::Duration};
use telemetry::logs::Logs;
use tokio::{
    net::TcpListener,
    runtime::Builder,
    time::{sleep, timeout},
};

/// Timeout for flushing access logs and spans at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The runtimes and the log of the process.
pub struct Threads {
    /// Owns all tasks.
    pub tasks: Tasks,
    workers: Workers,
    logs: Logs,
}

impl Threads {
    /// Runs `main` on the calling thread, and then closes all connections. Must not be called within a runtime.
    ///
    /// # Errors
    /// The log or a thread cannot be started.
    pub fn run<T>(options: Options, main: impl AsyncFnOnce(&Self, Options) -> T) -> Result<T, RunError> {
        platform::process::disable_huge_pages();
        let logs = telemetry::logs::init(&options.log, Arc::new(SystemClock))?;
        options.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        platform::process::raise_open_files(u64::MAX);
        let control = Builder::new_current_thread().enable_all().build()?;
        let threads =
            Self { tasks: Tasks::new(Shutdown::new()), workers: Workers::start(options.concurrency)?, logs };
        let outcome = control.block_on(Box::pin(main(&threads, options)));
        threads.tasks.shutdown().trigger();
        drop(threads.workers);
        control.shutdown_background();
        threads.logs.flush();
        Ok(outcome)
    }
}

/// A running proxy with its admin API and signal handlers, independent of where its configuration comes from.
pub struct Process {
    signals: Signals,
    sockets: Sockets,
    drain_time: Duration,
    keeps_idle_connections: bool,
}

impl Process {
    /// Starts the proxy with the service ID `id`. It has no configuration from the agent yet.
    ///
    /// # Errors
    /// The admin address or the hot restart socket is unusable.
    pub async fn start(threads: &Threads, mut options: Options, id: &str) -> Result<Self, RunError> {
        // Ignore the log rotation signals: every write reopens the access log anyway.
        drop(Signals::new(&[Signal::User1, Signal::Hangup])?);
        let signals = Signals::new(&Signal::STOP)?;
        let inherited = Arc::new(Inherited::default());
        let mut restart = None;
        if let Some(path) = &options.hot_restart_socket {
            let started = HotRestart::start(path, options.name(id), &inherited).await;
            restart = Some(started.map_err(|error| RunError::HotRestart(path.clone(), error))?);
        }
        let admin_listeners = admin::bind(&mut options, &*inherited)?;
        let proxy = Proxy::new(Context {
            tasks: threads.tasks.clone(),
            workers: threads.workers.handle.clone(),
            clock: Arc::new(SystemClock),
            seed: RngSeed::from_os(),
            network: inherited.clone(),
            hostname: platform::host::name().into(),
            environment: options.environment.clone(),
            limits: options.limits,
            observer: options.observer.clone(),
        });
        let plans = Plans::new(proxy, options.startup, std::mem::take(&mut options.resources)).await;
        plans.state().served_before = restart.as_mut().and_then(|restart| restart.served_before.take());
        if !restart.as_ref().is_some_and(HotRestart::is_shared) {
            plans.alone.trigger();
        }
        let admin = Arc::new(Admin::new(plans, threads.logs.clone(), &options));
        let sockets = Sockets { restart, inherited, admin_listeners, admin, tasks: threads.tasks.clone() };
        Ok(Self {
            signals,
            sockets,
            drain_time: options.drain_time,
            keeps_idle_connections: options.keeps_idle_connections,
        })
    }

    /// Returns the handle for applying configuration updates to the proxy.
    pub fn plans(&self) -> Arc<Plans> {
        self.sockets.admin.plans.clone()
    }

    /// Binds a listener's address before the initial plans arrive. Until then, connections wait in the backlog.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn reserve(&self, address: SocketAddr) -> io::Result<()> {
        self.sockets.inherited.reserve(address)
    }

    /// Serves until a signal, `POST /quitquitquit`, a hot restart or a failure, and then drains.
    ///
    /// `follow` applies configuration updates. `maintain` runs until the drain starts. `withdraw` runs just before the drain and returns
    /// whether it deregistered the proxy. It is skipped if another process shares the listeners.
    ///
    /// # Errors
    /// `follow` fails, or a task panics.
    pub async fn serve(
        self,
        follow: impl Future<Output = RunError>,
        maintain: impl Future<Output = Infallible>,
        withdraw: impl Future<Output = bool>,
    ) -> Result<(), RunError> {
        let Self { mut signals, mut sockets, drain_time, keeps_idle_connections } = self;
        let admin = sockets.admin.clone();
        let failed = sockets.tasks.shutdown().clone();
        let mut follow = Box::pin(follow);
        platform::service::report_started();
        let outcome = tokio::select! {
            _ = signals.next() => Ok(()),
            () = admin.quit.wait() => Ok(()),
            held = sockets.hold() => held,
            () = failed.wait() => Err(RunError::Failed),
            error = &mut follow => Err(error),
            never = maintain => match never {},
        };
        let exit = async {
            sockets.inherited.close_unused();
            // If another process shares the sockets, it owns the registration and the admin API.
            let sockets =
                Some(sockets).filter(|own| !own.restart.as_ref().is_some_and(HotRestart::is_shared));
            let mut has_plans = outcome.is_ok();
            if let Some(sockets) = &sockets {
                admin.draining.trigger();
                // Deregister before any socket handover, because deregistering later would remove the successor's registration.
                tokio::select! {
                    is_deregistered = withdraw => has_plans &= !is_deregistered,
                    () = sockets.serve_admin() => {}
                }
                if outcome.is_err() {
                    return;
                }
            }
            // Keep applying configuration updates during the drain, so that intention changes still affect open connections.
            tokio::select! {
                () = drain(&admin, sockets, keeps_idle_connections) => {}
                () = sleep(drain_time) => {}
                () = admin.quit.wait() => {}
                _ = follow, if has_plans => {}
            }
        };
        tokio::select! {
            () = exit => {}
            _ = signals.next() => {}
        }
        let _lost = timeout(FLUSH_TIMEOUT, admin.plans.proxy.flush()).await;
        outcome
    }
}

/// The sockets that are handed over in a hot restart.
struct Sockets {
    restart: Option<HotRestart>,
    inherited: Arc<Inherited>,
    admin_listeners: Vec<TcpListener>,
    admin: Arc<Admin>,
    tasks: Tasks,
}

impl Sockets {
    async fn serve_admin(&self) {
        admin::serve(&self.admin_listeners, &self.admin, &self.tasks).await;
    }

    /// Completes any hot restart from an older process, then serves the admin API until a newer process takes over.
    async fn hold(&mut self) -> Result<(), RunError> {
        let Some(restart) = &mut self.restart else {
            self.serve_admin().await;
            return Ok(());
        };
        let plans = &self.admin.plans;
        if !restart.take_over(plans.ready_to_replace(|| self.inherited.is_claimed())).await {
            return Err(RunError::Takeover(plans.obstacle()));
        }
        plans.alone.trigger();
        let close_unused = async {
            plans.ready().await;
            self.inherited.close_unused();
            pending::<()>().await;
        };
        let current = || {
            let mut sockets = plans.proxy.listening_sockets()?;
            sockets.extend(self.inherited.duplicate()?);
            for listener in &self.admin_listeners {
                sockets.push(socket2::SockRef::from(listener).try_clone()?);
            }
            Ok((sockets, plans.state().served.clone()))
        };
        tokio::select! {
            () = close_unused => {}
            () = admin::serve(&self.admin_listeners, &self.admin, &self.tasks) => {}
            () = restart.replaced(current) => {}
        }
        Ok(())
    }
}

/// Drains until no connection is left. `sockets` is `None` if another process shares the listening sockets.
async fn drain(admin: &Admin, sockets: Option<Sockets>, keeps_idle_connections: bool) {
    let proxy = &admin.plans.proxy;
    let wait_for_all = async || {
        proxy.drain(Drain { stop_accepting: true, ..Drain::default() });
        proxy.idle().await;
    };
    if let Some(mut sockets) = sockets {
        // Keep offering a hot restart while draining, so that a new process inherits the sockets that are still open.
        tokio::select! {
            () = proxy.finish(), if !keeps_idle_connections => return,
            () = wait_for_all(), if keeps_idle_connections => return,
            _ = sockets.hold() => {}
        }
    }
    // In a hot restart the other process keeps the ports open, so even idle connections can be given the whole drain time.
    wait_for_all().await;
    admin.idle().await;
}
