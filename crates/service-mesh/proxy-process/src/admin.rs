//! The part of Envoy's admin API that Praetor's tools, Prometheus and orchestrators use. Like Envoy's, it has no authentication.

mod certs;
mod clusters;
mod dump;
mod labels;
mod query;
mod routes;
mod stats;

use crate::{AdminAddress, Options, RunError, Tags, plans::Plans};
use http::Response;
use proxy::{Network, Proxy};
use proxy_plan::{Address, Discovery, Resource};
use runtime::{Shutdown, Tasks, wildcard};
use std::{
    future::poll_fn,
    io,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};
use telemetry::logs::Logs;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep},
};

/// The static cluster that leads to the admin API.
const CLUSTER: &str = "self_admin";
/// Maximum concurrent admin connections. Others wait in the listen backlog.
const CONNECTIONS_MAX: usize = 32;
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The state of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The initial configuration has not been applied yet.
    Initializing,
    /// The proxy is serving traffic.
    Live,
    /// The proxy is about to exit, or was told to fail its health checks.
    Draining,
}

/// Lets a command add endpoints to the proxy's admin API, or override existing ones.
pub trait AdminPages: Send + Sync + 'static {
    /// Serves `path`, or returns `None` to fall back to the standard admin API.
    fn get(&self, path: &str, proxy: &Proxy, phase: Phase) -> Option<Response<String>>;
}

/// The state behind the admin API.
pub(crate) struct Admin {
    pub(crate) plans: Arc<Plans>,
    pages: Option<Arc<dyn AdminPages>>,
    /// Triggered once `POST /quitquitquit` is answered.
    pub(crate) quit: Shutdown,
    /// Triggered when the process begins to exit.
    pub(crate) draining: Shutdown,
    /// Set by `POST /healthcheck/fail`.
    is_failing: AtomicBool,
    logs: Logs,
    tags: Tags,
    concurrency: NonZeroUsize,
    started: Instant,
    slots: Arc<Semaphore>,
}

impl Admin {
    pub(crate) fn new(plans: Plans, logs: Logs, options: &Options) -> Self {
        Self {
            plans: Arc::new(plans),
            pages: options.admin_pages.clone(),
            quit: Shutdown::new(),
            draining: Shutdown::new(),
            is_failing: AtomicBool::new(false),
            logs,
            tags: options.tags.clone(),
            concurrency: options.concurrency,
            started: Instant::now(),
            slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    /// Waits until all accepted admin requests have been answered.
    pub(crate) async fn idle(&self) {
        let _all = self.slots.acquire_many(CONNECTIONS_MAX as u32).await;
    }

    /// The process's lifecycle phase, as Envoy's admin API names it.
    fn state(&self) -> &'static str {
        match self.phase() {
            Phase::Initializing => "INITIALIZING",
            Phase::Live => "LIVE",
            Phase::Draining => "DRAINING",
        }
    }

    fn phase(&self) -> Phase {
        match (self.draining.is_triggered() || self.is_failing.load(Ordering::Relaxed), self.plans.is_ready())
        {
            (true, _) => Phase::Draining,
            (false, true) => Phase::Live,
            (false, false) => Phase::Initializing,
        }
    }
}

/// Binds the admin API's address, and points the metrics and readiness listeners at it. If those listeners exist but no admin address is
/// configured, binds a free loopback port.
pub(crate) fn bind(options: &mut Options, network: &dyn Network) -> Result<Vec<TcpListener>, RunError> {
    let listen = |address: SocketAddr, bind: fn(SocketAddr) -> io::Result<std::net::TcpListener>| {
        let socket = network
            .inherit(&address.into())
            .map_or_else(|| bind(address), |inherited| Ok(inherited.into()))?;
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket)
    };
    let mut listeners = Vec::new();
    if let Some(AdminAddress { address, required }) = options.admin {
        let bound = match options.admin_pages {
            Some(_) => wildcard::bind_each(&[address], |address| listen(address, wildcard::tcp)),
            None => listen(address, std::net::TcpListener::bind).map(|one| vec![one]),
        };
        match bound {
            Ok(bound) => listeners = bound,
            Err(error) if required => return Err(RunError::Admin(address, error)),
            Err(error) => tracing::warn!(%address, %error, "no admin API; set -admin-bind to a free address"),
        }
    }
    for resource in &mut options.resources {
        if let Resource::Cluster(cluster) = resource
            && cluster.name == CLUSTER
        {
            if listeners.is_empty() {
                listeners.push(listen((Ipv4Addr::LOCALHOST, 0).into(), wildcard::tcp)?);
            }
            let address = listeners[0].local_addr()?;
            cluster.discovery =
                Discovery::Static(Address::Tcp(address.ip().to_string().into(), address.port()));
        }
    }
    Ok(listeners)
}

/// Serves the admin API until the future is dropped.
pub(crate) async fn serve(listeners: &[TcpListener], admin: &Arc<Admin>, tasks: &Tasks) {
    let mut is_failing = false;
    while let Ok(slot) = admin.slots.clone().acquire_owned().await {
        let accepted = poll_fn(|cx| {
            listeners.iter().map(|one| one.poll_accept(cx)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await;
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok((stream, _)) => {
                let admin = admin.clone();
                tasks.spawn("admin connection", async move {
                    connection(stream, &admin).await;
                    drop(slot);
                });
            }
            Err(error) => {
                if !was_failing {
                    tracing::warn!(%error, "cannot accept an admin connection");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Serves one request.
async fn connection(stream: TcpStream, admin: &Admin) {
    let quit = AtomicBool::new(false);
    let respond = |request: http_endpoint::Request| {
        let response = routes::respond(admin, request.method(), request.uri());
        quit.store(request.uri().path() == routes::QUIT && response.status().is_success(), Ordering::Relaxed);
        response
    };
    http_endpoint::serve_connection(stream, respond).await;
    if quit.load(Ordering::Relaxed) {
        admin.quit.trigger();
    }
}
