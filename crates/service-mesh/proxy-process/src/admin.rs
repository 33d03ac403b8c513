//! The part of Envoy's admin API that Praetor's tools, Prometheus and orchestrators use. Like Envoy's, it has no authentication.

mod certs;
mod clusters;
mod dump;
mod labels;
mod query;
mod routes;
mod stats;

use crate::{AdminAddress, RunError, Tags, plans::Plans};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use proxy::Network;
use proxy_plan::{Address, Discovery, Resource};
use runtime::{Shutdown, Tasks};
use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use telemetry::logs::Logs;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

/// The static cluster that leads to the admin API.
const CLUSTER: &str = "self_admin";
/// Further connections wait in the listen backlog.
const CONNECTIONS_MAX: usize = 32;
const REQUEST_BYTES_MAX: usize = 64 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// For the request and its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What the admin API shows and controls.
pub(crate) struct Admin {
    pub(crate) plans: Plans,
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
    pub(crate) fn new(plans: Plans, logs: Logs, tags: Tags, concurrency: NonZeroUsize) -> Self {
        Self {
            plans,
            quit: Shutdown::new(),
            draining: Shutdown::new(),
            is_failing: AtomicBool::new(false),
            logs,
            tags,
            concurrency,
            started: Instant::now(),
            slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    /// Waits until the accepted requests are answered.
    pub(crate) async fn idle(&self) {
        let _all = self.slots.acquire_many(CONNECTIONS_MAX as u32).await;
    }

    /// Envoy's name for the state of the process.
    fn state(&self) -> &'static str {
        match (self.draining.is_triggered() || self.is_failing.load(Ordering::Relaxed), self.plans.is_ready())
        {
            (true, _) => "DRAINING",
            (false, true) => "LIVE",
            (false, false) => "INITIALIZING",
        }
    }
}

/// Binds the admin address, and points the static listeners at it. Without that address they get a free loopback port.
pub(crate) async fn bind(
    wanted: Option<AdminAddress>,
    resources: &mut [Resource],
    network: &dyn Network,
) -> Result<Option<TcpListener>, RunError> {
    let mut listener = None;
    if let Some(AdminAddress { address, required }) = wanted {
        let bound = match network.inherit(&address.into()) {
            Some(inherited) => TcpListener::from_std(inherited.into()),
            None => TcpListener::bind(address).await,
        };
        match bound {
            Ok(bound) => listener = Some(bound),
            Err(error) if required => return Err(RunError::Admin(address, error)),
            Err(error) => tracing::warn!(%address, %error, "no admin API; set -admin-bind to a free address"),
        }
    }
    for resource in resources {
        if let Resource::Cluster(cluster) = resource
            && cluster.name == CLUSTER
        {
            let bound = match listener.take() {
                Some(bound) => bound,
                None => TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?,
            };
            let address = listener.insert(bound).local_addr()?;
            cluster.discovery =
                Discovery::Static(Address::Tcp(address.ip().to_string().into(), address.port()));
        }
    }
    Ok(listener)
}

/// Runs until it is dropped.
pub(crate) async fn serve(listener: Option<&TcpListener>, admin: &Arc<Admin>, tasks: &Tasks) {
    let Some(listener) = listener else { return std::future::pending().await };
    let mut is_failing = false;
    while let Ok(slot) = admin.slots.clone().acquire_owned().await {
        let accepted = listener.accept().await;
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
    let respond = service_fn(|request| {
        let response = routes::respond(admin, request.method(), request.uri());
        quit.store(request.uri().path() == routes::QUIT && response.status().is_success(), Ordering::Relaxed);
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
    builder.keep_alive(false).half_close(true).max_buf_size(REQUEST_BYTES_MAX);
    if let Ok(Err(error)) =
        timeout(CONNECTION_TIMEOUT, builder.serve_connection(TokioIo::new(stream), respond)).await
    {
        tracing::debug!(%error, "an admin connection failed");
    }
    if quit.load(Ordering::Relaxed) {
        admin.quit.trigger();
    }
}
