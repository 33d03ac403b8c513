//! Receives the proxy's configuration over an incremental xDS stream.

use super::{Retry, agent::Agent, dial};
use crate::{RunError, Startup, XdsSource, plans::Plans, store::Encoded};
use grpc::{Client, Keepalive, ReceiveError, Receiver, Sender};
use http::{HeaderMap, HeaderValue};
use prost::Message as _;
use prost_types::{Struct, Value};
use proxy_plan::{
    FORMAT, FORMAT_KEY, TYPE_URL,
    xds::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node, Status},
};
use std::{collections::BTreeSet, time::Duration};
use thiserror::Error;
use tokio::time::{sleep, timeout};
use types::SecretToken;

const METHOD: &str =
    "local_agent/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// The xDS type of Envoy clusters, requested to detect an older agent. An older agent responds to it, and a current agent ignores it.
const ENVOY_CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
/// The name of the xDS resource in which the agent lists what it omitted from the proxy's configuration.
const REPORT: &str = "report/refused";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE: Keepalive =
    Keepalive { interval: Duration::from_secs(30), timeout: Duration::from_secs(20) };
const RETRY_MAX: Duration = Duration::from_secs(3);
/// How often to check whether a NACKed listener has since been bound. Until the first xDS response arrives, the token file is also checked
/// for changes at this interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum response size. It is large because the first response contains all resources.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// Why a stream ended.
#[derive(Debug, Error)]
enum End {
    #[error("{0}")]
    Transport(String),
    #[error("{0}")]
    Status(String),
    #[error("the agent is too old to send plans over xDS; upgrade it, or run Envoy")]
    OlderAgent,
    #[error(transparent)]
    Fatal(#[from] RunError),
}

impl From<ReceiveError> for End {
    fn from(error: ReceiveError) -> Self {
        match error {
            ReceiveError::Status(code, message) => Self::Status(format!("{code:?}: {message}")),
            ReceiveError::TooLarge(size) => Self::Status(format!("a response of {size} bytes is too large")),
            ReceiveError::Transport(message) => Self::Transport(message),
        }
    }
}

/// Watches and applies the proxy's configuration over xDS. Returns `Ok` only if the caller should fall back to the HTTP API of `agent`.
pub(super) async fn follow(plans: &Plans, source: &XdsSource, agent: Option<&Agent>) -> Result<(), RunError> {
    tracing::info!(address = %source.address, "configuration source: xDS");
    let mut retry = Retry::new(RETRY_MAX);
    loop {
        let Err(end) = stream(plans, source, agent, &mut retry).await else { continue };
        let is_starting = !plans.state().started;
        let use_http = match end {
            End::Fatal(error) => return Err(error),
            End::OlderAgent => true,
            End::Transport(_) => is_starting,
            End::Status(_) => is_starting && plans.startup == Startup::FailFast,
        };
        if use_http && agent.is_some() {
            tracing::warn!(address = %source.address, error = %end, "xDS is unavailable; using the HTTP API");
            return Ok(());
        }
        retry.failed(plans, end.to_string()).await;
    }
}

/// Runs one xDS stream. Returns `Ok` if the stream must be reopened, either to use a new token or to retract a NACK. xDS offers no way to
/// retract a NACK within a stream.
async fn stream(
    plans: &Plans,
    source: &XdsSource,
    agent: Option<&Agent>,
    retry: &mut Retry,
) -> Result<(), End> {
    let current_token = || agent.map_or_else(|| source.token.clone(), Agent::current_token);
    let token = current_token();
    let opened = timeout(CONNECT_TIMEOUT, open(plans, source, &token)).await;
    let (_connection, requests, mut responses) = opened
        .map_err(|_elapsed| End::Transport(format!("timed out connecting to {}", source.address)))??;
    let (mut is_first, mut is_nacked) = (true, false);
    loop {
        let received = tokio::select! {
            received = responses.next(RESPONSE_BYTES_MAX) => received?,
            () = recovered(plans), if is_nacked => return Ok(()),
            // Reconnect if the token changes. The agent stays silent if the old token cannot read the proxy, so no error would arrive.
            () = token_changed(&token, current_token), if is_first => return Ok(()),
        };
        let bytes = received.ok_or_else(|| End::Transport("the agent ended the stream".to_owned()))?;
        let response = DeltaDiscoveryResponse::decode(bytes).map_err(|e| End::Transport(e.to_string()))?;
        if response.type_url != TYPE_URL {
            return Err(End::OlderAgent);
        }
        retry.succeeded(plans);
        apply(plans, &response, std::mem::take(&mut is_first)).await?;
        let error_detail = plans.nack().map(|message| Status { message });
        is_nacked = error_detail.is_some();
        let reply =
            DeltaDiscoveryRequest { response_nonce: response.nonce, error_detail, ..request(TYPE_URL) };
        // If the send fails, the next read returns the error.
        let _ended = requests.send(reply).await;
    }
}

async fn recovered(plans: &Plans) {
    while plans.nack().is_some() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn token_changed(used: &SecretToken, current: impl Fn() -> SecretToken) {
    while current() == *used {
        sleep(POLL_INTERVAL).await;
    }
}

fn request(type_url: &str) -> DeltaDiscoveryRequest {
    DeltaDiscoveryRequest { type_url: type_url.to_owned(), ..DeltaDiscoveryRequest::default() }
}

async fn open(
    plans: &Plans,
    source: &XdsSource,
    token: &SecretToken,
) -> Result<(Client, Sender<DeltaDiscoveryRequest>, Receiver), End> {
    let stream = dial::connect(&source.address, source.ca_pem.as_deref()).await;
    let stream = stream.map_err(|error| End::Transport(format!("{}: {error}", source.address)))?;
    let mut client = Client::new(stream, KEEPALIVE).await?;
    let (requests, body) = grpc::channel();
    let initial_resource_versions = plans
        .state()
        .store
        .accepted
        .iter()
        .map(|(key, plan)| (key.to_string(), plan.version.to_string()))
        .collect();
    // Request Envoy clusters first, because an older agent never responds if the first request has an unknown type.
    let probe = DeltaDiscoveryRequest { node: Some(node(source)), ..request(ENVOY_CLUSTER) };
    for request in [probe, DeltaDiscoveryRequest { initial_resource_versions, ..request(TYPE_URL) }] {
        requests.send(request).await.map_err(|_closed| End::Transport("cannot subscribe".to_owned()))?;
    }
    let mut metadata = HeaderMap::new();
    if !token.expose().is_empty() {
        let token = HeaderValue::from_str(token.expose());
        let mut token =
            token.map_err(|_invalid| End::Status("the token has invalid characters".to_owned()))?;
        token.set_sensitive(true);
        metadata.insert("x-consul-token", token);
    }
    let scheme = if source.ca_pem.is_some() { "https" } else { "http" };
    let responses = client.call_with(&format!("{scheme}://{METHOD}"), metadata, body).await?;
    Ok((client, requests, responses))
}

fn node(source: &XdsSource) -> Node {
    let mut metadata = source.metadata.clone();
    metadata.insert(FORMAT_KEY.to_owned(), FORMAT.to_string());
    metadata.insert("praetor_version".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    let fields = metadata.into_iter().map(|(key, value)| (key, Value::from(value))).collect();
    Node { id: source.id.clone(), metadata: Some(Struct { fields }), ..Node::default() }
}

/// Applies an xDS response.
///
/// A stream's first response clears the stored rejections and the agent's report of omitted settings. The proxy lists neither in
/// `initial_resource_versions`, so the agent resends whatever still applies.
async fn apply(plans: &Plans, response: &DeltaDiscoveryResponse, is_first: bool) -> Result<(), RunError> {
    let encoded = response.resources.iter().map(|resource| Encoded {
        key: &resource.name,
        version: &resource.version,
        json: resource.resource.as_ref().map_or(&[], |any| &any.value),
    });
    let (reports, changed): (Vec<_>, Vec<_>) = encoded.partition(|plan| plan.key == REPORT);
    if let Some(report) = reports.first() {
        plans.report(serde_json::from_slice(report.json).unwrap_or_default());
    } else if is_first || response.removed_resources.iter().any(|key| key == REPORT) {
        plans.report(BTreeSet::new());
    }
    if is_first {
        plans.state().store.rejected.clear();
    }
    plans.apply(&changed, &response.removed_resources, true).await
}
