//! Follows the agent's plans, over xDS or the HTTP API. The last plans stay in force while neither answers.

mod dial;
mod http;
pub(crate) mod registration;
mod xds;

use crate::{RunError, Who, XdsSource, plans::Plans};
use api_client::Client;
use std::time::Duration;

/// Runs until the proxy cannot start.
pub(crate) async fn follow(plans: &Plans, xds: Option<XdsSource>, http: Option<(&Client, &Who)>) -> RunError {
    if let Some(source) = xds
        && let Err(error) = xds::follow(plans, &source, http.is_some()).await
    {
        return error;
    }
    match http {
        Some((client, who)) => http::follow(plans, client, who).await,
        None => RunError::NoSource,
    }
}

/// Pauses between failed attempts, and logs an outage once.
struct Retry {
    pause: Duration,
    max: Duration,
    /// The error that was logged last in this outage.
    logged: Option<String>,
}

impl Retry {
    const FIRST: Duration = Duration::from_millis(250);

    fn new(max: Duration) -> Self {
        Self { pause: Self::FIRST, max, logged: None }
    }

    fn succeeded(&mut self, plans: &Plans) {
        plans.state().connected = true;
        self.pause = Self::FIRST;
        if self.logged.take().is_some() {
            tracing::info!("the agent answers again");
        }
    }

    async fn failed(&mut self, plans: &Plans, error: String) {
        plans.state().connected = false;
        if self.logged.as_ref() != Some(&error) {
            tracing::warn!(%error, "the agent gives no configuration; the last one goes on");
            self.logged = Some(error);
        }
        // The proxies of a restarted server should not all return at once.
        tokio::time::sleep(self.pause.mul_f64(rand::random_range(0.5..1.0))).await;
        self.pause = (self.pause * 2).min(self.max);
    }
}
