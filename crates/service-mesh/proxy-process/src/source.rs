//! Watches the proxy's configuration on the agent, over xDS or the HTTP API.
//! The last configuration stays active while neither is reachable.

pub(crate) mod agent;
mod dial;
pub(crate) mod http;
pub(crate) mod registration;
mod xds;

use crate::{ProxyIdentity, RunError, XdsSource, plans::Plans};
use agent::Agent;
use poll::Backoff;
use std::time::Duration;

/// Watches and applies the proxy's configuration. Returns only on a fatal startup error.
pub(crate) async fn follow(
    plans: &Plans,
    xds: Option<XdsSource>,
    http: Option<(&Agent, &ProxyIdentity)>,
) -> RunError {
    if let Some(source) = xds
        && let Err(error) = xds::follow(plans, &source, http.map(|(agent, _)| agent)).await
    {
        return error;
    }
    match http {
        Some((agent, identity)) => http::follow(plans, agent, identity).await,
        None => RunError::NoSource,
    }
}

/// Backs off between failed attempts, and logs an outage once.
struct Retry {
    backoff: Backoff,
    /// The error that was logged last in this outage.
    logged: Option<String>,
}

impl Retry {
    const FIRST: Duration = Duration::from_millis(250);

    fn new(max: Duration) -> Self {
        Self { backoff: Backoff::new(Self::FIRST, max), logged: None }
    }

    fn succeeded(&mut self, plans: &Plans) {
        plans.state().connected = true;
        self.backoff.reset();
        if self.logged.take().is_some() {
            tracing::info!("reconnected to the agent");
        }
    }

    async fn failed(&mut self, plans: &Plans, error: String) {
        plans.state().connected = false;
        if self.logged.as_ref() != Some(&error) {
            tracing::warn!(%error, "cannot get the configuration from the agent; keeping the last one");
            self.logged = Some(error);
        }
        // Jitter spreads the reconnections after a server restart.
        tokio::time::sleep(self.backoff.advance().mul_f64(rand::random_range(0.5..1.0))).await;
    }
}
