//! State shared by all connections and handlers. It depends on neither routes nor handlers.

use crate::{
    HttpConfig, agent_cache::AgentCache, answers::Answers, limit::ClientLimit, packing::Packer,
    port::AgentPort, request_log::RequestLog, wire::Encoder,
};
use arc_swap::ArcSwap;
use overload::{Governor, Request, current};
use rpc::{Reader, Writer};
use runtime::{Tasks, WallClock};
use std::{
    net::IpAddr,
    sync::{Arc, atomic::AtomicBool},
};
use tokio::sync::{Semaphore, watch};

/// The configuration, backend interfaces, caches and limits of one HTTP server.
pub(crate) struct Shared {
    pub(crate) config: ArcSwap<HttpConfig>,
    pub(crate) query: Arc<dyn Reader>,
    pub(crate) submit: Arc<dyn Writer>,
    pub(crate) agent: Arc<dyn AgentPort>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) answers: Answers,
    pub(crate) governor: Arc<Governor>,
    pub(crate) packer: Packer,
    pub(crate) encoder: Encoder,
    pub(crate) agent_cache: AgentCache,
    pub(crate) clients: Arc<ClientLimit>,
    pub(crate) connections: Arc<Semaphore>,
    /// Recent TLS handshake failures, so that repeats are not logged.
    pub(crate) refusals: tls::Refusals<Option<IpAddr>>,
    pub(crate) request_log: RequestLog,
    /// Whether the servers were last seen to forward requests to Consul.
    pub(crate) is_forwarding: AtomicBool,
    /// Each request that waits has a receiver.
    pub(crate) in_progress: watch::Sender<()>,
    /// Owns the background tasks for cache refreshes and event streams.
    pub(crate) tasks: Tasks,
}

impl Shared {
    /// Spawns a task that goes on watching for the caller of the current request, and counts for it.
    pub(crate) fn spawn_watch(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let request = current::request().unwrap_or_default();
        // A kind of its own, because the request that starts it is cheap whatever the watch costs.
        let request = Request { blocks: true, kind: self.governor.hash((request.kind, name)), ..request };
        self.tasks.spawn(name, self.governor.serve(request, task));
    }

    /// A random number, not suitable for cryptography.
    pub(crate) fn random(&self) -> u64 {
        ahash::RandomState::new().hash_one(self.clock.unix_ms())
    }

    /// A random factor in 0..1 for jitter.
    pub(crate) fn jitter(&self) -> f64 {
        (self.random() >> 11) as f64 / (1u64 << 53) as f64
    }
}
