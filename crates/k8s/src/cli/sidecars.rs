//! The part of `status` that asks running proxies for their state, and compares their CA with the release's.

use super::{
    admin::Admin,
    cluster::{CORE, Cluster, Kind},
};
use crate::exchange::sidecar_state;
use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::{
    diagnosis::{
        Finding, pods,
        sidecars::{self, Sidecar},
    },
    sidecar::report::{STATE_PATH, State, fingerprints},
};
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

/// How many port-forwards are open at once.
const FORWARDS_MAX: usize = 32;

/// The proxies of ready pods that have lost their servers, or whose CA differs from that of `injector`, a Deployment.
pub(super) async fn problems(cluster: &Cluster, injector: Option<&Value>, found: &[Pod]) -> Vec<Finding> {
    let (mut findings, mut unreachable) = (Vec::new(), Vec::new());
    let ca_pem = match injector.filter(|_| !found.is_empty()) {
        Some(injector) => {
            current_ca(cluster, injector).await.map_err(|unknown| findings.push(*unknown)).ok().flatten()
        }
        None => None,
    };
    let ca = ca_pem.as_deref().map(fingerprints);
    let mut requests = Vec::new();
    for pod in found.iter().filter(|pod| pods::is_ready(pod)) {
        for settings in sidecars::settings(pod) {
            let (sidecar, port) = (Sidecar::new(pod, &settings), settings.lifecycle.port);
            requests.push(async move { (sidecar, state(Admin { cluster, pod, port }).await) });
        }
    }
    let mut responses = stream::iter(requests).buffer_unordered(FORWARDS_MAX);
    while let Some((sidecar, response)) = responses.next().await {
        match response {
            Ok(state) => {
                let problems = sidecar.problems(state.as_ref(), ca.as_ref());
                findings.extend(problems.into_iter().map(|(_, finding)| finding));
            }
            Err(error) => unreachable.push((sidecar.pod, format!("{error:#}"))),
        }
    }
    findings.sort_by(|a, b| a.object.cmp(&b.object));
    findings.extend(sidecars::unreachable(&unreachable));
    findings
}

async fn state(admin: Admin<'_>) -> Result<Option<State>> {
    let silence = format!("no response from port {}", admin.port);
    sidecar_state(admin.exchange(Method::GET, STATE_PATH, silence).await?)
}

/// The CA bundle that `injector` mounts; `None` without TLS.
async fn current_ca(cluster: &Cluster, injector: &Value) -> Result<Option<String>, Box<Finding>> {
    let mut volumes = injector["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    let Some(volume) = volumes.find(|volume| volume["name"] == "ca") else { return Ok(None) };
    let source = &volume["secret"];
    let [namespace, name, key] =
        [&injector["metadata"]["namespace"], &source["secretName"], &source["items"][0]["key"]]
            .map(|value| value.as_str().unwrap_or_default());
    let current = async {
        let secret = cluster.get(Kind(CORE, "secrets"), Some(namespace), name).await?;
        let secret = secret.context("the Secret does not exist")?;
        let encoded = secret["data"][key].as_str().with_context(|| format!("the Secret has no key {key}"))?;
        anyhow::Ok(String::from_utf8(BASE64_STANDARD.decode(encoded)?)?)
    };
    current
        .await
        .map(Some)
        .map_err(|error| Box::new(sidecars::unknown_ca(namespace, name, &format!("{error:#}"))))
}
