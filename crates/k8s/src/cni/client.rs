//! The client with which the init container asks the CNI node agent to install the pod's iptables rules.

use super::{connect_to_root, receive, send};
use anyhow::{Context as _, Result, anyhow};
use k8s_core::{
    cni::{Outcome, POD_SOCKET},
    sidecar::redirect::Rules,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often the init container logs why it is still waiting for the node agent.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Asks the node agent to install the rules, and returns once they are in place.
/// Waits indefinitely for the agent, so the pod cannot start without its rules.
pub(crate) async fn install(rules: &Rules) -> Result<Outcome> {
    call_agent(Some(rules)).await
}

/// Whether the pod's redirection rules are installed. Waits for the node agent like [`install`].
pub(crate) async fn is_applied() -> Result<bool> {
    Ok(call_agent(None).await? != Outcome::Absent)
}

async fn call_agent(rules: Option<&Rules>) -> Result<Outcome> {
    let mut remind_at = Instant::now();
    loop {
        let reply = timeout(REQUEST_TIMEOUT, request(rules)).await;
        match reply.context("it does not answer").and_then(|reply| reply) {
            Ok(reply) => {
                return reply.map_err(|error| anyhow!("the CNI agent cannot redirect traffic: {error}"));
            }
            Err(error) if Instant::now() >= remind_at => {
                tracing::warn!(
                    "waiting for the CNI agent: {error:#}. Check that the chart's cni DaemonSet has a running pod on this node"
                );
                remind_at = Instant::now() + REMINDER_INTERVAL;
            }
            Err(_) => {}
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn request(rules: Option<&Rules>) -> Result<Result<Outcome, String>> {
    let mut stream = connect_to_root(POD_SOCKET).await?;
    send(&mut stream, &rules).await?;
    receive(&mut stream).await
}
