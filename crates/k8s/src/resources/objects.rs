//! Writes to Kubernetes: finalizers, status and events.

use crate::{component::Context, consul::TIMEOUT, crd};
use anyhow::{Context as _, Result};
use api_client::ClientError;
use k8s_core::{
    crd::Crd,
    resources::{
        FINALIZER, GROUP, Kind, Resource, VERSION,
        status::{Outcome, Reason},
    },
};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams};
use runtime::{SystemClock, WallClock};
use serde_json::{Value, json};
use tokio::time::timeout;

fn api(context: &Context, kind: &GroupVersionKind, plural: &str, namespace: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk_with_plural(kind, plural);
    match namespace {
        "" => Api::all_with(context.kube.clone(), &resource),
        _ => Api::namespaced_with(context.kube.clone(), namespace, &resource),
    }
}

/// Returns the API for a custom kind in a namespace, or in all namespaces for `""`.
pub(super) fn custom(context: &Context, kind: &Kind, namespace: &str) -> Api<DynamicObject> {
    api(context, &GroupVersionKind::gvk(GROUP, VERSION, kind.kind), kind.plural, namespace)
}

/// Awaits a Kubernetes request with a timeout. Adds `about` as context to a timeout or a request error.
pub(super) async fn bounded<T>(request: impl Future<Output = kube::Result<T>>, about: String) -> Result<T> {
    timeout(TIMEOUT, request).await.with_context(|| about.clone())?.context(about)
}

pub(super) async fn crd(context: &Context, kind: &Kind) -> Crd {
    crd::read(&context.kube, GROUP, kind.plural).await
}

/// Converts a failed Consul request to an outcome, using the server's error message if there is one.
pub(super) fn failure(error: &anyhow::Error) -> Outcome {
    let message = match error.downcast_ref() {
        Some(ClientError::Status { body, .. }) if !body.trim().is_empty() => body.trim().to_owned(),
        _ => format!("{error:#}"),
    };
    Outcome::Failed(Reason::Consul, message)
}

/// Returns whether a step succeeded. Logs the error, unless the cause was a stale copy of the resource.
pub(super) fn succeeded(result: Result<bool>) -> bool {
    result.unwrap_or_else(|error| {
        if !matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if matches!(status.code, 404 | 409))
        {
            tracing::warn!("{error:#}");
        }
        false
    })
}

/// Adds or removes the finalizer. Fails if the resource has changed since it was read.
pub(super) async fn hold(context: &Context, resource: &Resource, held: bool) -> Result<()> {
    if resource.held() == held {
        return Ok(());
    }
    let others = resource.finalizers.iter().map(String::as_str).filter(|name| *name != FINALIZER);
    let finalizers: Vec<_> = others.chain(held.then_some(FINALIZER)).collect();
    let patch = json!({ "metadata": { "resourceVersion": resource.version, "finalizers": finalizers } });
    let api = custom(context, resource.kind, &resource.namespace);
    let about = format!("updating the finalizers of {resource}");
    bounded(api.patch(&resource.name, &PatchParams::default(), &Patch::Merge(patch)), about).await.map(drop)
}

/// Writes the `Synced` condition if it has changed.
pub(super) async fn report(context: &Context, resource: &Resource, outcome: &Outcome) -> Result<()> {
    let change = resource.status_change(outcome, SystemClock.unix_ms());
    let Some(change) = change.filter(|_| !resource.vanished) else { return Ok(()) };
    if let Outcome::Failed(reason, message) = outcome {
        tracing::warn!("{resource} is not synced: {}: {message}", reason.as_str());
    }
    merge_status(context, resource, json!(change)).await
}

/// Merges fields into the status. The UID in the patch prevents updating a recreated resource of the same name.
pub(super) async fn merge_status(context: &Context, resource: &Resource, status: Value) -> Result<()> {
    let patch = Patch::Merge(json!({ "metadata": { "uid": resource.uid }, "status": status }));
    let api = custom(context, resource.kind, &resource.namespace);
    let about = format!("updating the status of {resource}");
    bounded(api.patch_status(&resource.name, &PatchParams::default(), &patch), about).await.map(drop)
}

/// Posts an event on the resource to report that a change made in Consul was reverted.
pub(super) async fn announce_repair(context: &Context, resource: &Resource) -> Result<()> {
    let message = "the config entry was changed or deleted in Consul, and was restored from this resource";
    tracing::warn!("{resource}: {message}");
    let now = api::time::rfc3339(i64::try_from(SystemClock.unix_ms())?);
    let event = serde_json::from_value(json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": { "generateName": format!("{}-", resource.uid) },
        "involvedObject": {
            "apiVersion": format!("{GROUP}/{VERSION}"),
            "kind": resource.kind.kind,
            "namespace": resource.namespace,
            "name": resource.name,
            "uid": resource.uid,
        },
        "type": "Warning",
        "reason": "DriftRepaired",
        "message": message,
        "source": { "component": "praetor-k8s" },
        "firstTimestamp": now,
        "lastTimestamp": now,
        "count": 1,
    }))?;
    let api = api(context, &GroupVersionKind::gvk("", "v1", "Event"), "events", &resource.namespace);
    let about = format!("posting an event for {resource}");
    bounded(api.create(&PostParams::default(), &event), about).await.map(drop)
}
