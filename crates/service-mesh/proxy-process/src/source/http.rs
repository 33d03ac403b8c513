//! Fetches the proxy's configuration with blocking queries on the HTTP API. Each response contains all resources.

use super::{Retry, agent::Agent};
use crate::{ProxyIdentity, RunError, Startup, legacy, plans::Plans, store::Encoded};
use api_client::{ClientError, Path};
use bytes::Bytes;
use http::Method;
use proxy_plan::Resource;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};
use tokio::time::Instant;

/// How long a query blocks.
const WAIT: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = WAIT.saturating_add(Duration::from_secs(20));
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How long a proxy with `Startup::FailFast` waits for its registration, which may be created while the proxy starts.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Response {
    /// `None` from an older agent, which sends Envoy resources instead of plans.
    plan_format: Option<u32>,
    #[serde(default)]
    resources: BTreeMap<String, Versioned>,
    refused: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
struct Versioned {
    version: String,
    plan: Box<RawValue>,
}

/// Watches and applies the proxy's configuration. Returns only on a fatal startup error.
pub(super) async fn follow(plans: &Plans, agent: &Agent, identity: &ProxyIdentity) -> RunError {
    let (mut hash, mut retry, versions) = (None, Retry::new(RETRY_MAX), RandomState::new());
    tracing::info!(address = agent.client.shown(), "configuration source: HTTP API");
    let begun = Instant::now();
    loop {
        let fails_fast = plans.startup == Startup::FailFast && !plans.state().started;
        let response = match query(agent, identity, hash.clone()).await {
            Ok((new, body)) => decode(&body, &versions).map(|response| (new, response)),
            Err(error @ ClientError::Status { status, .. })
                if fails_fast && (status != 404 || begun.elapsed() >= REGISTRATION_TIMEOUT) =>
            {
                return RunError::Refused(error);
            }
            Err(error) => {
                retry.failed(plans, error.to_string()).await;
                continue;
            }
        };
        match response {
            Ok((new, response)) => {
                retry.succeeded(plans);
                if let Err(error) = apply(plans, response, identity).await {
                    return error;
                }
                hash = new.or(hash);
            }
            Err(error) => retry.failed(plans, describe(&error)).await,
        }
    }
}

/// A proxy's configuration as fetched from the agent, for callers that modify it before applying it.
pub struct Fetched {
    /// The hash to block on in the next query.
    pub hash: Option<String>,
    /// The proxy's resources. Empty if the agent is too old to send the built-in proxy's format.
    pub resources: Vec<Resource>,
    /// The omitted resources, with the reasons.
    pub omitted: BTreeSet<String>,
}

/// Fetches all resources of a proxy. Given the `hash` of an earlier response, it blocks until they change.
///
/// # Errors
/// The agent is unreachable, or refuses.
pub async fn fetch(
    agent: &Agent,
    identity: &ProxyIdentity,
    hash: Option<String>,
) -> Result<Fetched, ClientError> {
    let (hash, body) = query(agent, identity, hash).await?;
    let response: Response = serde_json::from_slice(&body).map_err(|error| ClientError::Decode {
        url: agent.client.shown().to_owned(),
        reason: describe(&error),
    })?;
    let mut fetched = Fetched { hash, resources: Vec::new(), omitted: response.refused.unwrap_or_default() };
    for (key, one) in response.resources {
        match serde_json::from_slice(one.plan.get().as_bytes()) {
            Ok(resource) => fetched.resources.push(resource),
            Err(error) => drop(fetched.omitted.insert(format!("{key}: {}", describe(&error)))),
        }
    }
    Ok(fetched)
}

/// Describes a JSON error without its message, which may quote a private key.
fn describe(error: &serde_json::Error) -> String {
    format!("invalid response at column {}", error.column())
}

/// Requests the proxy's configuration, blocking while it still matches `hash`. Returns the new hash and the response body.
async fn query(
    agent: &Agent,
    identity: &ProxyIdentity,
    hash: Option<String>,
) -> Result<(Option<String>, Bytes), ClientError> {
    let mut query = vec![("plan", proxy_plan::FORMAT.to_string()), ("wait", format!("{}s", WAIT.as_secs()))];
    query.extend(hash.map(|hash| ("hash", hash)));
    if let ProxyIdentity::OnNode { node, .. } = identity {
        query.push(("node-name", node.clone()));
    }
    let (method, path, body) = match identity {
        ProxyIdentity::Registered(id) | ProxyIdentity::OnNode { id, .. } => {
            (Method::GET, Path::of("/v1/agent/connect/configuration/", id), String::new())
        }
        ProxyIdentity::Unregistered(definition) => {
            (Method::POST, "/v1/agent/connect/configuration".into(), definition.to_string())
        }
    };
    let answer = agent.call(method, path, query, body, TIMEOUT).await?;
    Ok((answer.hash.clone(), answer.ok()?))
}

/// Decodes a response. An older agent's Envoy resources are converted, and each gets its hash as its version.
fn decode(body: &[u8], versions: &RandomState) -> serde_json::Result<Response> {
    let mut response: Response = serde_json::from_slice(body)?;
    if response.plan_format.is_none() {
        let converted = legacy::convert(&serde_json::from_slice(body)?);
        response.refused.get_or_insert_default().extend(converted.problems);
        for resource in converted.resources {
            let plan = serde_json::value::to_raw_value(&resource)?;
            let version = format!("{:016x}", versions.hash_one(plan.get()));
            response.resources.insert(resource.key(), Versioned { version, plan });
        }
    }
    Ok(response)
}

async fn apply(plans: &Plans, response: Response, identity: &ProxyIdentity) -> Result<(), RunError> {
    plans.report(response.refused.unwrap_or_default());
    let all = response.resources.iter();
    let all: Vec<_> = all
        .map(|(key, one)| Encoded { key, version: &one.version, json: one.plan.get().as_bytes() })
        .collect();
    let removed = plans.state().store.missing_from(&all);
    plans.apply(&all, &removed, !matches!(identity, ProxyIdentity::Unregistered(_))).await
}
