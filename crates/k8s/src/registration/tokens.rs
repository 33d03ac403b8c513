//! Deletes the login tokens of terminated pods. A pod normally logs out, unless it is killed or its node is lost.

use super::State;
use crate::component::Context;
use anyhow::Result;
use api_client::Path;
use k8s_core::registration::LoginToken;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The maximum interval between sweeps.
const INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between sweeps, which bounds the cost of listing tokens while many pods terminate.
const PAUSE: Duration = Duration::from_secs(3);

pub(super) async fn run(context: &Context, state: &State) {
    let install = &context.install;
    let Some(login) = &install.login else { return };
    let mut methods = vec![(install.pod_auth_method(), None), (install.component_auth_method(), None)];
    // In a secondary datacenter, also sweep the primary's auth method, which issues the controllers' global tokens.
    if login.datacenter.as_ref().is_some_and(|datacenter| *datacenter != install.datacenter) {
        methods.push((login.method.clone(), login.datacenter.as_deref()));
    }
    state.listed().await;
    loop {
        sleep(PAUSE).await;
        let mut complete = true;
        for (method, primary) in &methods {
            if let Err(error) = sweep(context, state, method, *primary).await {
                tracing::warn!(method, "cannot delete the tokens of ended pods: {error:#}");
                complete = false;
            }
        }
        drop(timeout(if complete { INTERVAL } else { PAUSE }, state.pod_ended.notified()).await);
    }
}

async fn sweep(context: &Context, state: &State, method: &str, primary: Option<&str>) -> Result<()> {
    let datacenter: Vec<_> = primary.map(|name| ("dc", name.to_owned())).into_iter().collect();
    // Even with namespaces off, because pods may have logged in to others under earlier values.
    let query = [&datacenter[..], &[("authmethod", method.to_owned()), ("ns", "*".to_owned())]].concat();
    let tokens: Vec<LoginToken> = context.consul.get("/v1/acl/tokens", &query).await?.unwrap_or_default();
    for token in tokens {
        let Some(owner) = token.owner(method, &context.install.partition, primary.is_none()) else {
            continue;
        };
        if owner.uid.as_ref().is_some_and(|uid| state.cluster.lock().is_running(uid)) {
            continue;
        }
        // Query the API server: the watch may lag, and it does not cover the chart's own pods.
        let pod = Api::<Pod>::namespaced(context.kube.clone(), &owner.namespace).get_opt(&owner.name).await?;
        if owner.has_ended(pod.as_ref()) {
            let query = [&datacenter[..], &[("ns", token.namespace.to_string())]].concat();
            // A failure is harmless: either the pod has logged out since the listing, or the next sweep retries.
            match context.consul.delete(Path::of("/v1/acl/token/", &token.accessor_id), &query).await {
                Ok(_) => tracing::info!(
                    namespace = owner.namespace,
                    pod = owner.name,
                    "deleted the token of an ended pod"
                ),
                Err(error) => {
                    tracing::warn!(accessor = token.accessor_id, "cannot delete a token: {error:#}");
                }
            }
        }
    }
    Ok(())
}
