//! Handles an AdmissionReview.

use super::{State, lookup::Lookup};
use anyhow::{Context as _, Result};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use json_patch::Patch;
use k8s_core::{
    annotations::key,
    diagnosis::Finding,
    inject::{Injection, Target, admit_copy, has_sidecar, is_injected, unknown_keys},
};
use k8s_openapi::api::core::v1::Pod;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review<'a> {
    api_version: String,
    #[serde(borrow)]
    request: Request<'a>,
}

#[derive(Deserialize)]
struct Request<'a> {
    uid: String,
    kind: Kind,
    operation: String,
    #[serde(default)]
    namespace: String,
    #[serde(borrow)]
    object: Option<&'a RawValue>,
}

#[derive(Deserialize)]
struct Kind {
    kind: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Response<'a> {
    uid: &'a str,
    allowed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch_type: Option<&'static str>,
    /// The base64-encoded JSON patch.
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<String>,
    warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
}

#[derive(Serialize)]
struct Status {
    code: u16,
    message: String,
}

#[derive(Default)]
struct Admitted {
    patch: Option<Patch>,
    warnings: Vec<String>,
}

impl Admitted {
    async fn injected(state: &State, injection: Injection, target: &Target<'_>, lookup: &Lookup<'_>) -> Self {
        let Injection { mut pod, patch, mut warnings, violation } = injection;
        // Report a quota violation as a warning and let the API server decide,
        // because the quota's usage may have changed since it was read.
        warnings.extend(violation);
        pod.metadata.namespace = Some(target.namespace.to_owned());
        if let Some(quotas) = target.quotas {
            quotas.apply_defaults(pod.spec.get_or_insert_default());
        }
        let services = lookup.services(&state.install).await;
        warnings.extend(services.changed_fields(&pod).iter().map(Finding::message));
        Self { patch: Some(patch), warnings }
    }
}

/// The response to the review in `body`.
pub(super) async fn answer(state: &State, body: &[u8]) -> Result<Value> {
    let Review { api_version, request } = serde_json::from_slice(body).context("invalid AdmissionReview")?;
    let mut response = Response { uid: &request.uid, ..Response::default() };
    match admit(state, &request).await {
        Ok(Admitted { patch, warnings }) => {
            if let Some(patch) = patch {
                response.patch_type = Some("JSONPatch");
                response.patch = Some(BASE64_STANDARD.encode(serde_json::to_vec(&patch)?));
            }
            response.allowed = true;
            response.warnings = warnings;
        }
        Err(error) => {
            let message = format!("{error:#}");
            tracing::warn!(namespace = request.namespace, reason = message, "refused a pod");
            response.status = Some(Status { code: 400, message });
        }
    }
    Ok(json!({ "apiVersion": api_version, "kind": "AdmissionReview", "response": response }))
}

async fn admit(state: &State, request: &Request<'_>) -> Result<Admitted> {
    if request.kind.kind != "Pod" || request.operation != "CREATE" {
        return Ok(Admitted::default());
    }
    let pod: Pod = serde_json::from_str(request.object.context("the request has no pod")?.get())
        .context("cannot decode the pod")?;
    let namespace = request.namespace.as_str();
    let lookup = Lookup::new(&state.kube, &state.cache, namespace, &pod)?;
    let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
    let account = account.filter(|name| !name.is_empty() && state.injector.checks_accounts());
    let (labels, name, quotas) = tokio::join!(lookup.labels(), lookup.service_name(account), lookup.quotas());
    let labels = labels?;
    let target = Target {
        pod: &pod,
        namespace,
        namespace_labels: Some(&labels),
        account_service_name: None,
        quotas: quotas.as_ref(),
    };

    let admitted = if let Some(copy) = admit_copy(&pod)? {
        Admitted { patch: Some(copy.patch), warnings: copy.warnings }
    } else if state.injector.decide(&target)?.inject {
        let cluster = state.cluster.load_full().context("the injector is starting")?;
        let name = name?;
        let injection =
            state.injector.inject(&Target { account_service_name: name.as_deref(), ..target }, &cluster)?;
        Admitted::injected(state, injection, &target, &lookup).await
    } else if let Some(adapted) = adapt_added(state, &target, &lookup).await {
        adapted
    } else {
        // Warn about unknown annotations here too: a misspelt `connect-inject` may be why the pod is not injected.
        let mut warnings = unknown_keys(&pod);
        if is_injected(&pod) && !has_sidecar(&pod) {
            warnings.push(format!(
                "the pod gets no sidecar, because it has the annotation {}",
                key("connect-inject-status")
            ));
        }
        Admitted { patch: None, warnings }
    };
    // Log the warnings too. For a Deployment's pods, admission warnings go to the controller manager, where users do not see them.
    let name = pod.metadata.name.as_deref().or(pod.metadata.generate_name.as_deref());
    for warning in &admitted.warnings {
        tracing::warn!(namespace, pod = name, warning, "admitted a pod with a warning");
    }
    Ok(admitted)
}

/// Handles a reinvocation after later webhooks added containers. Never rejects the pod, because its author cannot change those
/// containers.
async fn adapt_added(state: &State, target: &Target<'_>, lookup: &Lookup<'_>) -> Option<Admitted> {
    let cluster = state.cluster.load_full()?;
    match state.injector.adapt_added(target, &cluster) {
        Ok(injection) => Some(Admitted::injected(state, injection?, target, lookup).await),
        Err(error) => {
            let warning = format!("the containers of later webhooks are not adapted to the mesh: {error}");
            Some(Admitted { patch: None, warnings: vec![warning] })
        }
    }
}
