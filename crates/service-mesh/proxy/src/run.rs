//! From the options to the end of the process.

use crate::{Options, Who, model::Model, serve::Proxy};
use api_client::{Client, ClientError, Path, Settings};
use http::Method;
use runtime::{RngSeed, Shutdown, SystemClock, Tasks};
use serde_json::Value;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

/// How long a configuration is waited for to change.
const WAIT: Duration = Duration::from_secs(60);
/// Patience with an answer, beyond the time that it may wait.
const LIMIT: Duration = Duration::from_secs(20);
/// Pauses while the agent does not answer.
const RETRY_FIRST: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How often the agent hears that a proxy lives that this process has registered.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// Time that open connections have at the end.
const DRAIN: Duration = Duration::from_secs(5);
/// Patience with tasks after that.
const END: Duration = Duration::from_secs(1);

/// Runs the proxy until SIGTERM or SIGINT. Must not be called within a runtime: it has its own.
///
/// # Errors
/// What keeps it from running, or made it end.
pub fn run(options: Options, settings: Settings) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start: {e}"))?;
    let outcome = runtime.block_on(serve(options, settings));
    runtime.shutdown_timeout(END);
    outcome
}

async fn serve(options: Options, settings: Settings) -> Result<(), String> {
    let tasks = Tasks::new(Shutdown::new());
    let client = Arc::new(Client::new(settings, tasks.clone()).map_err(|e| e.to_string())?);
    telemetry::logs::init(&options.log, Arc::new(SystemClock))
        .map_err(|e| format!("cannot write logs: {e}"))?;
    let on = |kind| signal(kind).map_err(|e| format!("cannot listen to signals: {e}"));
    let (mut terminate, mut interrupt) = (on(SignalKind::terminate())?, on(SignalKind::interrupt())?);
    let proxy = Proxy::new(tasks.clone(), RngSeed::from_os());
    if let Some(registration) = &options.registration {
        register(&client, registration).await.map_err(|e| format!("Error registering the proxy: {e}"))?;
        tasks.spawn("heartbeat", heartbeat(client.clone(), registration.clone()));
    }
    let outcome = tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = tasks.shutdown().wait() => Err("the proxy failed; the log says why".to_owned()),
        why = follow(&client, &options.who, &proxy) => Err(why),
    };
    if let Some(registration) = &options.registration {
        let path = Path::of("/v1/agent/service/deregister/", id(registration));
        if let Err(error) =
            client.call(Method::PUT, path, &client.tenancy(), "", LIMIT).await.and_then(|a| a.ok())
        {
            tracing::warn!(%error, "cannot deregister; the agent will see that the proxy is gone");
        }
    }
    proxy.end(if outcome.is_ok() { DRAIN } else { Duration::ZERO }).await;
    tasks.shutdown().trigger();
    tasks.join(END).await;
    outcome
}

/// Goes by the newest configuration. Ends with what makes the first one unusable.
async fn follow(client: &Client, who: &Who, proxy: &Proxy) -> String {
    let (mut hash, mut pause, mut problems, mut away) = (None::<String>, RETRY_FIRST, BTreeSet::new(), false);
    let mut endpoints = Value::Null;
    loop {
        let mut query = client.tenancy();
        query.push(("wait", format!("{}s", WAIT.as_secs())));
        query.extend(hash.iter().map(|hash| ("hash", hash.clone())));
        if let Who::OnNode { node, .. } = who {
            query.push(("node-name", node.clone()));
        }
        let asked = match who {
            Who::Registered(id) | Who::OnNode { id, .. } => {
                let path = Path::of("/v1/agent/connect/configuration/", id);
                client.call(Method::GET, path, &query, "", WAIT + LIMIT).await
            }
            Who::Given(registration) => {
                let path = "/v1/agent/connect/configuration";
                client.call(Method::POST, path, &query, registration.to_string(), WAIT + LIMIT).await
            }
        };
        let answer = asked.and_then(|answer| {
            let new = answer.hash.clone();
            answer.ok().map(|body| (new, body))
        });
        match answer {
            Ok((new, body)) => {
                if std::mem::take(&mut away) {
                    tracing::info!("the agent answers again");
                }
                pause = RETRY_FIRST;
                let mut resources = serde_json::from_slice(&body).unwrap_or_default();
                keep_endpoints(&mut resources, endpoints);
                let model = Model::read(&resources);
                endpoints = resources.get_mut("endpoints").map(Value::take).unwrap_or_default();
                for problem in model.problems.difference(&problems) {
                    tracing::warn!("not done here: {problem}");
                }
                problems = model.problems.clone();
                let listeners: Vec<String> = model.listeners.keys().cloned().collect();
                let failed = proxy.apply(model).await;
                if hash.is_none() {
                    if let Some(why) = failed.into_iter().next() {
                        return why;
                    }
                    // A registered proxy waits for a configuration that it can serve.
                    if listeners.is_empty() && (problems.is_empty() || matches!(who, Who::Given(_))) {
                        let why = problems.iter().cloned().collect::<Vec<_>>().join("; ");
                        return format!("There is nothing to do for this proxy. {why}");
                    }
                    tracing::info!(listeners = listeners.join(", "), "the proxy serves");
                } else {
                    failed.iter().for_each(|why| tracing::error!("{why}"));
                }
                hash = new.or(hash);
            }
            // Who is refused at the start will be refused again.
            Err(error @ ClientError::Status { .. }) if hash.is_none() => return error.to_string(),
            Err(error) => {
                if !std::mem::replace(&mut away, true) {
                    tracing::warn!(%error, "the agent gives no configuration; the last one goes on");
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RETRY_MAX);
            }
        }
    }
}

/// Keeps the previous endpoints of each cluster for which the agent has none yet, as Envoy does.
///
/// The agent omits them while their query is unanswered. A cluster without instances has an empty list instead.
fn keep_endpoints(resources: &mut Value, previous: Value) {
    let Value::Object(mut previous) = previous else { return };
    previous.retain(|name, _| resources["cluster"][name].is_object());
    if let Some(Value::Object(current)) = resources.get_mut("endpoints") {
        for (name, endpoints) in previous {
            current.entry(name).or_insert(endpoints);
        }
    }
}

fn id(registration: &Value) -> &str {
    registration["ID"].as_str().unwrap_or_default()
}

async fn register(client: &Client, registration: &Value) -> Result<(), ClientError> {
    let path = "/v1/agent/service/register";
    let answer = client.call(Method::PUT, path, &client.tenancy(), registration.to_string(), LIMIT).await?;
    answer.ok().map(drop)
}

/// Tells the agent that the proxy lives, and registers it again where it was forgotten.
async fn heartbeat(client: Arc<Client>, registration: Value) {
    loop {
        let path = Path::of("/v1/agent/check/pass/", &format!("service:{}", id(&registration)));
        let told = client.call(Method::PUT, path, &client.tenancy(), "", LIMIT).await.and_then(|a| a.ok());
        if let Err(ClientError::Status { status: 404, .. }) = told
            && let Err(error) = register(&client, &registration).await
        {
            tracing::warn!(%error, "the agent has lost the proxy, and cannot register it");
        }
        tokio::time::sleep(HEARTBEAT).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unknown_endpoints_are_kept_and_empty_ones_are_not() {
        let (one, none) = (json!({ "endpoints": [{ "lb_endpoints": [1] }] }), json!({ "endpoints": [] }));
        let mut resources =
            json!({ "cluster": { "unknown": {}, "empty": {} }, "endpoints": { "empty": none } });
        keep_endpoints(&mut resources, json!({ "unknown": one, "empty": one, "removed": one }));
        assert_eq!(resources["endpoints"], json!({ "unknown": one, "empty": none }));
    }
}
