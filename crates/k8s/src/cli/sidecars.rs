//! Queries the state of running proxies and compares their CA with the release's, for `status`.

use super::{
    admin::Admin,
    cluster::{CORE, Cluster, Kind},
};
use crate::exchange::sidecar_state;
use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::{
    diagnosis::{
        Finding,
        pods::{self, Diagnoser},
        release,
        sidecars::{self, Sidecar},
    },
    sidecar::report::{STATE_PATH, State, fingerprints},
};
use k8s_openapi::api::{
    apps::v1::Deployment,
    core::v1::{Pod, Secret},
};
use serde::Deserialize as _;
use serde_json::Value;

const FORWARDS_MAX: usize = 32;

/// Reports each proxy that has outdated settings, does not follow its configuration, or has a different CA than the `injector` Deployment.
pub(super) async fn problems(
    cluster: &Cluster,
    diagnoser: &Diagnoser<'_>,
    injector: Option<&Value>,
    mesh_pods: &[Pod],
) -> Vec<Finding> {
    let (mut findings, mut unreachable) = (Vec::new(), Vec::new());
    let ca_pem = match injector.filter(|_| !mesh_pods.is_empty()) {
        Some(injector) => {
            current_ca(cluster, injector).await.map_err(|unknown| findings.push(*unknown)).ok().flatten()
        }
        None => None,
    };
    let ca = ca_pem.as_deref().map(fingerprints);
    let mut requests = Vec::new();
    for pod in mesh_pods {
        let outdated = diagnoser.outdated_settings(pod);
        for settings in sidecars::settings(pod).filter(|_| pods::is_ready(pod)) {
            let (sidecar, port) = (Sidecar::new(pod, &settings, outdated.as_ref()), settings.lifecycle.port);
            requests.push(async move { (sidecar, state(Admin { cluster, pod, port }).await) });
        }
        findings.extend(outdated);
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
    let no_response = format!("no response from port {}", admin.port);
    sidecar_state(admin.exchange(Method::GET, STATE_PATH, no_response).await?)
}

/// The CA bundle that `injector` mounts; `None` without TLS.
async fn current_ca(cluster: &Cluster, injector: &Value) -> Result<Option<String>, Box<Finding>> {
    let injector = Deployment::deserialize(injector)
        .map_err(|error| Box::new(release::undecodable("Deployment", injector, &error)))?;
    let volumes = injector.spec.and_then(|spec| spec.template.spec?.volumes).unwrap_or_default();
    let Some(volume) = volumes.into_iter().find(|volume| volume.name == "ca") else { return Ok(None) };
    let source = volume.secret.unwrap_or_default();
    let namespace = injector.metadata.namespace.as_deref().unwrap_or_default();
    let name = source.secret_name.as_deref().unwrap_or_default();
    let key = source.items.iter().flatten().next().map_or("", |item| &item.key);
    let current = async {
        let secret = cluster.get(Kind(CORE, "secrets"), Some(namespace), name).await?;
        let secret = secret.context("the Secret does not exist")?;
        // Discard the decoder's error, which could quote the Secret.
        let secret = Secret::deserialize(secret).ok().context("the Secret is malformed")?;
        let bundle = secret.data.and_then(|mut data| data.remove(key));
        let bundle = bundle.with_context(|| format!("the Secret has no key {key}"))?;
        anyhow::Ok(String::from_utf8(bundle.0)?)
    };
    current
        .await
        .map(Some)
        .map_err(|error| Box::new(sidecars::unknown_ca(namespace, name, &format!("{error:#}"))))
}
