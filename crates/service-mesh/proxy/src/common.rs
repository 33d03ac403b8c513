//! What all parts of one proxy use, whatever its plans: time, tasks, budgets, metrics and secrets.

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

/// HTTP requests in progress at the built-in proxy.
const REQUESTS_MAX: usize = 32_768;
/// Bytes of all request heads at the built-in proxy, beyond the first 8 KiB of each.
const HEADS_BYTES_MAX: usize = 64 << 20;
/// Bytes of all bodies that the built-in proxy holds for retries, mirrors and the gRPC bridge.
const BODIES_BYTES_MAX: usize = 64 << 20;
/// A timer that is set further ahead is set again then.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// What a proxy needs from its process.
pub struct Context {
    /// Owns its tasks. Their shutdown closes all connections.
    pub tasks: Tasks,
    /// The runtime of its connections. Updates, lookups and exports run on the runtime that creates the proxy.
    pub workers: Handle,
    /// For logs, spans and tokens.
    pub clock: Arc<dyn WallClock>,
    /// For balancers, faults and request IDs.
    pub seed: RngSeed,
    /// Makes its sockets.
    pub network: Arc<dyn Network>,
    /// For `%HOSTNAME%`.
    pub hostname: Str,
    /// For certificates that a plan takes from the environment.
    pub environment: Arc<Environment>,
    /// Of its connections.
    pub limits: Limits,
    /// For further metrics.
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
    pub(crate) pipes: gateway::Pipes,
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
            pipes: gateway::Pipes::new(context.limits.pipes),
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

    /// A number that this proxy has not used.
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

/// A limit in which zero means none.
pub(crate) fn unless_zero(limit: Duration) -> Duration {
    if limit.is_zero() { Duration::MAX } else { limit }
}
