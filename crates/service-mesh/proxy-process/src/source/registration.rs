//! Keeps a proxy registered with the agent while it runs.

use super::agent::Agent;
use api_client::{ClientError, Path};
use http::Method;
use serde_json::Value as Json;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);
/// How often the proxy updates its TTL check: a third of the TTL.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// A service definition and the agent to register it with.
pub(crate) struct Registration<'a> {
    pub(crate) agent: &'a Agent,
    pub(crate) definition: &'a Json,
}

impl Registration<'_> {
    fn id(&self) -> &str {
        self.definition["ID"].as_str().unwrap_or_default()
    }

    async fn put(&self, path: Path, body: String) -> Result<(), ClientError> {
        self.agent.call(Method::PUT, path, Vec::new(), body, TIMEOUT).await?.ok().map(drop)
    }

    pub(crate) async fn register(&self) -> Result<(), ClientError> {
        self.put("/v1/agent/service/register".into(), self.definition.to_string()).await
    }

    pub(crate) async fn deregister(&self) {
        if let Err(error) =
            self.put(Path::of("/v1/agent/service/deregister/", self.id()), String::new()).await
        {
            tracing::warn!(%error, "cannot deregister the proxy; its check will expire");
        }
    }

    /// Keeps the proxy's TTL check passing, and re-registers the proxy if the agent has lost it.
    pub(crate) async fn heartbeat(&self) -> std::convert::Infallible {
        loop {
            let check = Path::of("/v1/agent/check/pass/", &format!("service:{}", self.id()));
            if let Err(ClientError::Status { status: 404, .. }) = self.put(check, String::new()).await
                && let Err(error) = self.register().await
            {
                tracing::warn!(%error, "cannot restore the proxy's registration");
            }
            tokio::time::sleep(HEARTBEAT).await;
        }
    }
}
