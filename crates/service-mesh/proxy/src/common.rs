//! State that is shared across a proxy and independent of its configuration: time, tasks, budgets, metrics and secrets.

use crate::{
    access_log::AccessLogs,
    budget::Budget,
    limits::Limits,
    network::Network,
    observer::{Observer, Refusal},
    spans::Spans,
    stats::Registry,
    tls::{Environment, Secrets},
    when_woken::when_woken,
};
use parking_lot::Mutex;
use proxy_plan::Str;
use rand::{
    SeedableRng as _,
    rngs::{SmallRng, StdRng},
};
use runtime::{RngSeed, Tasks, WallClock};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    runtime::Handle,
    time::{Instant, Sleep},
};

const REQUESTS_MAX: usize = 32_768;
/// Maximum total bytes of request heads in the built-in proxy. The first 8 KiB of each head are not counted.
const HEADS_BYTES_MAX: usize = 64 << 20;
/// Maximum total bytes of bodies that the built-in proxy buffers for retries, mirrors and the gRPC bridge.
const BODIES_BYTES_MAX: usize = 64 << 20;
/// The maximum duration of a timer. For a later deadline, the timer is set to this and rearmed when it fires.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The dependencies that the process provides to a proxy.
pub struct Context {
    /// Owns the proxy's tasks. Shutting them down closes all connections.
    pub tasks: Tasks,
    /// The runtime for connections. Updates, lookups and exports run on the runtime that creates the proxy.
    pub workers: Handle,
    /// The wall clock for logs, spans and JWT validation.
    pub clock: Arc<dyn WallClock>,
    /// The random seed for load balancing, faults and request IDs.
    pub seed: RngSeed,
    /// Creates the proxy's sockets.
    pub network: Arc<dyn Network>,
    /// The value of `%HOSTNAME%`.
    pub hostname: Str,
    /// Looks up the environment variables that the configuration names as certificate sources.
    pub environment: Arc<Environment>,
    /// The connection limits.
    pub limits: Limits,
    /// Receives connection events for additional metrics.
    pub observer: Option<Arc<dyn Observer>>,
}

pub(crate) struct Common {
    pub(crate) context: Context,
    pub(crate) secrets: Secrets,
    pub(crate) stats: Registry,
    pub(crate) logs: AccessLogs,
    pub(crate) spans: Spans,
    pub(crate) connections: Arc<Budget>,
    pub(crate) requests: Arc<Budget>,
    pub(crate) heads: Arc<Budget>,
    pub(crate) bodies: Arc<Budget>,
    pub(crate) pipes: passthrough::Pipes,
    pub(crate) liveness: Arc<platform::socket::liveness::Liveness>,
    start: Instant,
    ids: AtomicU64,
    rng: Mutex<StdRng>,
}

impl Common {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            secrets: Secrets::new(context.environment.clone()),
            stats: Registry::default(),
            logs: AccessLogs::default(),
            spans: Spans::default(),
            connections: Budget::new(context.limits.connections),
            requests: Budget::new(REQUESTS_MAX),
            heads: Budget::new(HEADS_BYTES_MAX),
            bodies: Budget::new(BODIES_BYTES_MAX),
            pipes: passthrough::Pipes::new(context.limits.pipes),
            liveness: Arc::default(),
            start: Instant::now(),
            ids: AtomicU64::new(1),
            rng: Mutex::new(StdRng::from_rng(&mut context.seed.fork("proxy"))),
            context,
        }
    }

    /// Monotonic time since the start. [`Duration::MAX`] stands for never.
    pub(crate) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub(crate) fn instant(&self, at: Duration) -> Instant {
        self.start + if at < YEAR { at } else { at.min(self.now() + YEAR) }
    }

    pub(crate) fn sleep_until(&self, at: Duration) -> Sleep {
        tokio::time::sleep_until(self.instant(at))
    }

    pub(crate) fn report_refusal(&self, why: Refusal) {
        if let Some(observer) = &self.context.observer {
            observer.refused(why);
        }
    }

    /// Returns an ID that is unique within this proxy.
    pub(crate) fn next_id(&self) -> u64 {
        self.ids.fetch_add(1, Relaxed)
    }

    pub(crate) fn rng(&self) -> SmallRng {
        SmallRng::from_rng(&mut *self.rng.lock())
    }

    /// Runs a task on the current runtime until it ends or the proxy shuts down.
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let (stop, task) = (self.context.tasks.shutdown().child(), Box::pin(task));
        self.context.tasks.spawn(name, async move {
            let stopped = pin!(stop.wait());
            tokio::select! {
                biased;
                () = task => {}
                () = when_woken(stopped) => {}
            }
        });
    }
}

pub(crate) fn unless_zero(limit: Duration) -> Duration {
    if limit.is_zero() { Duration::MAX } else { limit }
}
