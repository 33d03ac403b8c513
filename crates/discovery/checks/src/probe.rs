//! Runs a single health check probe.

mod docker;
mod grpc;
mod h2ping;
mod http;
mod os_service;
mod outcome;
mod script;
mod tcp;
mod udp;

pub(crate) use outcome::Outcome;

use crate::{Environment, LocalConfig};
use arc_swap::ArcSwap;
use local::ProbeKind;
use outbound::{AllowList, Client, DialTrace, TlsOptions, dial::Dialer};
use runtime::resolver::Resolver;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout},
};
use types::definition::CheckDefinition;

/// Maximum concurrent probes. Further probes are queued.
const RUNNING_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(10);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// A dedicated resolver, so that hanging lookups of check targets do not delay the agent's other lookups.
static RESOLVER: Resolver = Resolver::system();

/// Clients shared by all probes.
struct Shared {
    client: Client,
    docker: docker::Engine,
}

/// Runs probes, a bounded number at a time.
pub(crate) struct Prober {
    environment: Environment,
    shared: ArcSwap<Shared>,
    running: Semaphore,
}

impl Prober {
    pub(crate) fn new(config: &LocalConfig, environment: Environment) -> Self {
        Self {
            shared: ArcSwap::from_pointee(Shared::new(config, &environment)),
            environment,
            running: Semaphore::new(RUNNING_MAX),
        }
    }

    /// Rebuilds the probes' network clients on a configuration reload, so that they pick up changes to the host's trusted CAs.
    pub(crate) fn reconfigure(&self, config: &LocalConfig) {
        let environment = self.environment.with_reloaded_cas();
        self.shared.store(Arc::new(Shared::new(config, &environment)));
    }

    /// Runs one probe until it completes or times out. Cancel safe: dropping the future stops the probe and anything it started.
    pub(crate) async fn probe(&self, kind: ProbeKind, c: &CheckDefinition, limit: usize) -> Outcome {
        // `acquire` cannot fail, because the semaphore is never closed.
        let _permit = self.running.acquire().await;
        self.shared.load_full().probe(kind, c, limit).await
    }
}

/// Probes an external check's target, within the `allowed` networks. Returns `Err` if the outcome is inconclusive.
pub(crate) async fn probe_confined(
    environment: &Environment,
    allowed: &AllowList,
    kind: ProbeKind,
    definition: &CheckDefinition,
    limit: usize,
) -> Result<Outcome, Outcome> {
    let trace = DialTrace::default();
    let shared = Shared {
        client: Dialer::confined(environment, allowed.clone(), trace.clone()).into(),
        docker: docker::Engine::new(environment.docker_host()),
    };
    let started = Instant::now();
    let outcome = shared.probe(kind, definition, limit).await;
    if trace.is_conclusive(started.elapsed(), timeout_or(definition, TIMEOUT)) {
        Ok(outcome)
    } else {
        Err(outcome)
    }
}

fn timeout_or(definition: &CheckDefinition, default: Duration) -> Duration {
    if definition.timeout.is_zero() { default } else { definition.timeout }
}

impl Shared {
    async fn probe(&self, kind: ProbeKind, c: &CheckDefinition, limit: usize) -> Outcome {
        let network_timeout = timeout_or(c, TIMEOUT);
        let attempt = async {
            match kind {
                ProbeKind::Http => http::probe(c, &self.client, limit, network_timeout).await,
                ProbeKind::Tcp => tcp::probe(c, self.client.dialer()).await,
                ProbeKind::Grpc => grpc::probe(c, self.client.dialer()).await,
                ProbeKind::H2Ping => h2ping::probe(c, self.client.dialer()).await,
                ProbeKind::Udp => udp::probe(c, network_timeout).await,
                ProbeKind::Script => return script::probe(c, timeout_or(c, SCRIPT_TIMEOUT), limit).await,
                ProbeKind::Docker => return self.docker.probe(c, limit).await,
                ProbeKind::OsService => os_service::probe(&c.os_service).await,
                ProbeKind::Ttl | ProbeKind::Alias => Outcome::critical("not implemented"),
            }
        };
        match kind {
            // These probes enforce their own timeout.
            ProbeKind::Http | ProbeKind::Script | ProbeKind::Udp => attempt.await,
            _ => {
                let wait = if matches!(kind, ProbeKind::Docker | ProbeKind::OsService) {
                    timeout_or(c, SCRIPT_TIMEOUT)
                } else {
                    network_timeout
                };
                timeout(wait, attempt).await.unwrap_or_else(|_elapsed| timed_out(kind, c, wait))
            }
        }
    }

    fn new(config: &LocalConfig, environment: &Environment) -> Self {
        Self {
            client: Dialer::new(environment, config.probe_tls.clone()).with_resolver(&RESOLVER).into(),
            docker: docker::Engine::new(environment.docker_host()),
        }
    }
}

fn tls_options(c: &CheckDefinition) -> TlsOptions {
    TlsOptions { server_name: c.tls_server_name.clone(), skip_verify: c.tls_skip_verify }
}

fn timed_out(kind: ProbeKind, c: &CheckDefinition, wait: Duration) -> Outcome {
    Outcome::critical(match kind {
        ProbeKind::Tcp => format!("dial tcp {}: i/o timeout", c.tcp),
        ProbeKind::Grpc => format!("gRPC check {}: context deadline exceeded", c.grpc),
        ProbeKind::H2Ping => format!("HTTP2 ping failed: dial tcp {}: i/o timeout", c.h2ping),
        _ => format!("Timed out ({}) running check", local::go_duration(wait)),
    })
}
