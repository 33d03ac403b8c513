//! The server's parts and its life.

use crate::{
    HttpConfig,
    accept::{HttpListener, accept_loop},
    agent_cache::AgentCache,
    answers::Answers,
    dispatch::Dispatcher,
    port::AgentPort,
    request_log::RequestLog,
    shared::Shared,
    wire::Encoder,
};
use arc_swap::ArcSwap;
use rpc::{Reader, Writer};
use runtime::{Shutdown, Tasks, WallClock};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The server. Cheap to clone; all clones share limits and caches.
#[derive(Clone)]
pub struct HttpServer(Arc<Dispatcher>);

impl HttpServer {
    /// A server over the given ports. It opens nothing.
    pub fn new(
        config: HttpConfig,
        query: Arc<dyn Reader>,
        submit: Arc<dyn Writer>,
        agent: Arc<dyn AgentPort>,
        clock: Arc<dyn WallClock>,
    ) -> Self {
        let governor = agent.governor();
        let cached_bytes = usize::try_from(governor.budget() / 2).unwrap_or(usize::MAX);
        Self(Arc::new(Dispatcher::new(Shared {
            governor,
            query,
            submit,
            agent,
            clock,
            answers: Answers::new(config.answer_cache_bytes),
            agent_cache: AgentCache::new(config.agent_cache_entries, cached_bytes),
            packer: Default::default(),
            encoder: Encoder::default(),
            is_forwarding: false.into(),
            in_progress: Default::default(),
            clients: Arc::default(),
            refusals: tls::Refusals::default(),
            request_log: RequestLog::default(),
            connections: Arc::new(Semaphore::new(config.max_conns.clamp(1, Semaphore::MAX_PERMITS))),
            tasks: Tasks::new(Shutdown::new()),
            config: ArcSwap::from_pointee(config),
        })))
    }

    pub(crate) fn dispatcher(&self) -> Arc<Dispatcher> {
        self.0.clone()
    }

    /// Replaces the configuration; requests that begin later see it. The sizes of caches and the number of all connections
    /// stay as they were at start.
    pub fn reconfigure(&self, config: HttpConfig) {
        self.0.shared.config.store(Arc::new(config));
    }

    /// Waits until no request is in progress. After the shutdown signal of [`Self::serve`], blocking queries read once more and return.
    pub async fn requests_ended(&self) {
        self.0.shared.in_progress.closed().await;
    }

    /// Accepts on `listener` until `shutdown`, then lets requests in flight end (at most `drain_timeout`). Runs as one task per
    /// listener; connections are its children.
    pub async fn serve(self, listener: HttpListener, shutdown: Shutdown) {
        accept_loop(&self.0, listener, &shutdown).await;
        self.0.shared.tasks.shutdown().trigger();
    }
}
