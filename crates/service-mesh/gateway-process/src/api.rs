//! The agent as a gateway sees it.

use crate::{
    Failure,
    catalog::{AgentApi, Reply},
    keeper,
    plan::Plan,
};
use api_client::{Answer, Client, ClientError, Path};
use http::Method;
use runtime::BoxFuture;
use serde_json::Value;
use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::Notify;

/// Patience with what is not held back.
const LIMIT: Duration = Duration::from_secs(15);

/// The agent, and what this gateway has registered with it.
pub(crate) struct Agent {
    pub(crate) api: proxy_process::Agent,
    pub(crate) plan: Plan,
    registered: AtomicBool,
    /// Signalled when the agent answers again after an outage.
    returned: Notify,
}

impl AgentApi for Agent {
    fn get<'a>(
        &'a self,
        path: &'a str,
        query: &'a [(&'static str, String)],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Reply, String>> {
        Box::pin(async move {
            let answer = self
                .api
                .client()
                .call(Method::GET, path, query, "", limit)
                .await
                .map_err(|e| e.to_string())?;
            Ok(Reply { status: answer.status, index: answer.index, body: answer.body })
        })
    }

    fn returned(&self) {
        self.returned.notify_one();
    }
}

impl Agent {
    pub(crate) fn new(client: Client, plan: Plan) -> Self {
        Self {
            api: proxy_process::Agent::new(client),
            plan,
            registered: AtomicBool::new(false),
            returned: Notify::new(),
        }
    }

    /// Restores the registration whenever the agent loses it. Drop this future before [`Self::deregister`].
    pub(crate) async fn keep_registered(&self) -> Infallible {
        if self.plan.registration.is_none() {
            return std::future::pending().await;
        }
        keeper::run(&self.returned, async || self.restore().await).await
    }

    /// Registers the gateway if the agent does not have it.
    async fn restore(&self) -> Result<(), ClientError> {
        let path = Path::of("/v1/agent/service/", &self.plan.id);
        let answer =
            self.api.client().call(Method::GET, path, &self.api.client().tenancy(), "", LIMIT).await?;
        if answer.status != 404 {
            return good(answer).map(drop);
        }
        self.register().await?;
        tracing::info!(service = self.plan.service, "registered again: the agent had lost it");
        Ok(())
    }

    /// Registers the gateway unless the plan says that somebody else did.
    pub(crate) async fn register(&self) -> Result<(), ClientError> {
        let Some(body) = &self.plan.registration else { return Ok(()) };
        let query = self.api.client().tenancy();
        let body = body.to_string();
        good(self.api.client().call(Method::PUT, "/v1/agent/service/register", &query, body, LIMIT).await?)?;
        self.registered.store(true, Relaxed);
        Ok(())
    }

    /// Takes back what [`Self::register`] did; answers whether there was something.
    pub(crate) async fn deregister(&self) -> Result<bool, ClientError> {
        if !self.registered.swap(false, Relaxed) {
            return Ok(false);
        }
        let path = Path::of("/v1/agent/service/deregister/", &self.plan.id);
        good(self.api.client().call(Method::PUT, path, &self.api.client().tenancy(), "", LIMIT).await?)?;
        Ok(true)
    }
}

fn good(answer: Answer) -> Result<Answer, ClientError> {
    match answer.status {
        200 => Ok(answer),
        status => {
            Err(ClientError::Status { status, body: String::from_utf8_lossy(&answer.body).trim().to_owned() })
        }
    }
}

/// Reads a path whose answer must be good.
pub(crate) async fn read(
    client: &Client,
    path: &str,
    query: &[(&'static str, String)],
) -> Result<Answer, Failure> {
    let answer = client.call(Method::GET, path, query, "", LIMIT).await.and_then(good);
    answer.map_err(Failure::request("Error connecting to Consul agent"))
}

/// Refuses to expose servers that do not federate through gateways: nobody would ever connect to them.
pub(crate) fn check_federation(agent_self: &[u8], shown: &str) -> Result<(), Failure> {
    let answer: Value = serde_json::from_slice(agent_self).unwrap_or_default();
    let setting = answer["DebugConfig"]["ConnectMeshGatewayWANFederationEnabled"].as_bool();
    // A client agent never has the setting, whatever its servers say.
    if answer["Config"]["Server"] == true && setting == Some(false) {
        return Err(Failure {
            hint: Some(
                "Set connect { enabled = true, enable_mesh_gateway_wan_federation = true } on every server of every \
                 datacenter and restart them, or leave -expose-servers out."
                    .to_owned(),
            ),
            message: format!(
                "'-expose-servers' has no use here: the server at {shown} does not federate through mesh gateways \
                 (connect.enable_mesh_gateway_wan_federation is false)"
            ),
        });
    }
    Ok(())
}
