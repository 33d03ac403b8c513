//! State shared by all connections and handlers. It depends on neither routes nor handlers.

use crate::{
    HttpConfig, agent_cache::AgentCache, answers::Answers, limit::ClientLimit, port::AgentPort,
    request_log::RequestLog, wire::Encoder,
};
use arc_swap::ArcSwap;
use rpc::{Reader, Writer};
use runtime::{Tasks, WallClock};
use std::{net::IpAddr, sync::Arc};
use tokio::sync::Semaphore;

/// The configuration, backend interfaces, caches and limits of one HTTP server.
pub(crate) struct Shared {
    pub(crate) config: ArcSwap<HttpConfig>,
    pub(crate) query: Arc<dyn Reader>,
    pub(crate) submit: Arc<dyn Writer>,
    pub(crate) agent: Arc<dyn AgentPort>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) answers: Answers,
    pub(crate) encoder: Encoder,
    pub(crate) agent_cache: AgentCache,
    pub(crate) clients: Arc<ClientLimit>,
    pub(crate) connections: Arc<Semaphore>,
    /// Recent TLS handshake failures, so that repeats are not logged.
    pub(crate) refusals: tls::Refusals<Option<IpAddr>>,
    pub(crate) request_log: RequestLog,
    /// Owns the background tasks for cache refreshes and event streams.
    pub(crate) tasks: Tasks,
}

impl Shared {
    /// A random number, not suitable for cryptography.
    pub(crate) fn random(&self) -> u64 {
        ahash::RandomState::new().hash_one(self.clock.unix_ms())
    }

    /// A random factor in 0..1 for jitter.
    pub(crate) fn jitter(&self) -> f64 {
        (self.random() >> 11) as f64 / (1u64 << 53) as f64
    }
}
