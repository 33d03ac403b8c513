//! The gateway's client for the agent API.

use crate::{
    Failure,
    fallback::catalog::{AgentApi, Reply},
    keeper,
    plan::Plan,
};
use api_client::{ApiResponse, Client, ClientError, Path};
use bytes::Bytes;
use http::Method;
use runtime::BoxFuture;
use serde_json::Value;
use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::Notify;

/// Timeout for non-blocking requests.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The agent client and this gateway's registration state.
pub(crate) struct Agent {
    pub(crate) api: proxy_process::Agent,
    pub(crate) plan: Plan,
    registered: AtomicBool,
    /// Notified when the agent is reachable again after an outage.
    reconnected: Notify,
}

impl AgentApi for Agent {
    fn get<'a>(
        &'a self,
        path: &'a str,
        query: &'a [(&'static str, String)],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Reply, String>> {
        Box::pin(async move {
            let response = self
                .api
                .client()
                .call(Method::GET, path, query, "", timeout)
                .await
                .map_err(|e| e.to_string())?;
            Ok(Reply { status: response.status, index: response.index, body: response.body })
        })
    }

    fn reconnected(&self) {
        self.reconnected.notify_one();
    }
}

impl Agent {
    pub(crate) fn new(client: Client, plan: Plan) -> Self {
        Self {
            api: proxy_process::Agent::new(client),
            plan,
            registered: AtomicBool::new(false),
            reconnected: Notify::new(),
        }
    }

    /// Re-registers the gateway whenever the agent loses its registration. Drop this future before [`Self::deregister`].
    pub(crate) async fn keep_registered(&self) -> Infallible {
        if self.plan.registration.is_none() {
            std::future::pending::<()>().await;
        }
        keeper::run(&self.reconnected, async || self.restore().await).await
    }

    /// Registers the gateway if the agent does not have it.
    async fn restore(&self) -> Result<(), ClientError> {
        let path = Path::of("/v1/agent/service/", &self.plan.id);
        let client = self.api.client();
        let response = client.call(Method::GET, path, &client.tenancy(), "", REQUEST_TIMEOUT).await?;
        if response.status != 404 {
            return response.ok().map(drop);
        }
        self.register().await?;
        tracing::info!(service = self.plan.service, "registered again: the agent had lost it");
        Ok(())
    }

    /// Registers the gateway with the agent. Does nothing if the gateway was started for an existing registration.
    pub(crate) async fn register(&self) -> Result<(), ClientError> {
        let Some(body) = &self.plan.registration else { return Ok(()) };
        let query = self.api.client().tenancy();
        let body = body.to_string();
        let client = self.api.client();
        client.call(Method::PUT, "/v1/agent/service/register", &query, body, REQUEST_TIMEOUT).await?.ok()?;
        self.registered.store(true, Relaxed);
        Ok(())
    }

    /// Whether ACLs filter the list of services or that of nodes.
    pub(crate) async fn hides_services(&self) -> Result<bool, ClientError> {
        let client = self.api.client();
        let query = [client.tenancy(), vec![("stale", String::new())]].concat();
        let is_partition = query.iter().any(|(key, name)| *key == "partition" && name != "default");
        for (path, servers) in [("/v1/catalog/services", "/consul"), ("/v1/catalog/nodes", "/0")] {
            let response = client.call(Method::GET, path, &query, "", REQUEST_TIMEOUT).await?;
            let filter = response.headers.get("x-consul-results-filtered-by-acls");
            let is_filtered = filter.is_some_and(|value| value == "true");
            // Requests without a token never get that header. Every default partition has the service and the nodes of its servers.
            let all = serde_json::from_slice::<Value>(&response.ok()?).unwrap_or_default();
            if is_filtered || !(is_partition || all.pointer(servers).is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Undoes [`Self::register`]. Returns whether there was a registration to remove.
    pub(crate) async fn deregister(&self) -> Result<bool, ClientError> {
        if !self.registered.swap(false, Relaxed) {
            return Ok(false);
        }
        let path = Path::of("/v1/agent/service/deregister/", &self.plan.id);
        let client = self.api.client();
        client.call(Method::PUT, path, &client.tenancy(), "", REQUEST_TIMEOUT).await?.ok()?;
        Ok(true)
    }
}

/// Sends a GET request, and fails unless the status is 200.
pub(crate) async fn read(
    client: &Client,
    path: &str,
    query: &[(&'static str, String)],
) -> Result<Bytes, Failure> {
    let response = client.call(Method::GET, path, query, "", REQUEST_TIMEOUT).await.and_then(ApiResponse::ok);
    response.map_err(Failure::request("Error connecting to Consul agent"))
}

/// Rejects `-expose-servers` if the servers do not federate through mesh gateways, since the routes would be unused.
pub(crate) fn check_federation(agent_self: &[u8], agent_address: &str) -> Result<(), Failure> {
    let response: Value = serde_json::from_slice(agent_self).unwrap_or_default();
    let setting = response["DebugConfig"]["ConnectMeshGatewayWANFederationEnabled"].as_bool();
    // Check only on a server, because client agents never have the federation setting.
    if response["Config"]["Server"] == true && setting == Some(false) {
        return Err(Failure {
            hint: Some(
                "Set connect { enabled = true, enable_mesh_gateway_wan_federation = true } on every server of every \
                 datacenter and restart them, or leave -expose-servers out."
                    .to_owned(),
            ),
            message: format!(
                "'-expose-servers' has no effect: the server at {agent_address} does not federate through mesh gateways \
                 (connect.enable_mesh_gateway_wan_federation is false)"
            ),
        });
    }
    Ok(())
}
