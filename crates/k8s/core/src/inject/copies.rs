//! Copies of mesh pods, as `kubectl debug --copy-to` makes them: with the sidecar, but without labels or annotations.

use super::{Injection, Refusal, SIDECAR, STATUS, is_injected};
use crate::{
    annotations::{Annotations, MANAGED_BY, MANAGER, key},
    sidecar::VARIABLE,
};
use k8s_openapi::api::core::v1::{Pod, PodReadinessGate};
use serde_json::json;

/// The readiness gate that keeps traffic away from a debug copy. Its condition is never set.
const GATE: &str = "accepts-traffic";
/// Advice on creating a debug copy that can start.
pub const COPY_REMEDY: &str = "Run `kubectl debug --copy-to` with --keep-annotations for a copy that gets no traffic, or with \
    --keep-labels --keep-annotations for one that does.";

/// Whether the pod has a container that the injector added.
pub fn has_sidecar(pod: &Pod) -> bool {
    let containers =
        pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers));
    let mut variables =
        containers.filter(|c| c.name.starts_with(SIDECAR)).flat_map(|c| c.env.iter().flatten());
    variables.any(|variable| variable.name == VARIABLE)
}

/// Whether the pod is a copy that [`admit_copy`] keeps unready.
pub fn is_copy(pod: &Pod) -> bool {
    let mut gates = pod.spec.iter().flat_map(|spec| spec.readiness_gates.iter().flatten());
    gates.any(|gate| gate.condition_type == key(GATE))
}

/// Restores the labels that a `kubectl debug` copy of a mesh pod needs to be registered. Returns `None` if the pod is not such a copy. A
/// readiness gate keeps the copy unready, because it is not meant to receive traffic.
///
/// # Errors
/// The copy also lacks the annotations that its registration is built from.
pub fn admit_copy(before: &Pod) -> Result<Option<Injection>, Refusal> {
    if !has_sidecar(before) {
        return Ok(None);
    }
    if !is_injected(before) {
        return Err(Refusal::Spec(format!(
            "the pod is a copy of a mesh pod without its annotations, so its sidecar cannot start. {COPY_REMEDY}"
        )));
    }
    if Annotations(before.metadata.labels.as_ref()).text(MANAGED_BY).is_some() {
        return Ok(None);
    }
    let mut pod = before.clone();
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend([(key(STATUS), "injected".to_owned()), (key(MANAGED_BY), MANAGER.to_owned())]);
    if !is_copy(before) {
        let gates = pod.spec.get_or_insert_default().readiness_gates.get_or_insert_default();
        gates.push(PodReadinessGate { condition_type: key(GATE) });
    }
    let warning =
        "this copy of a mesh pod can call its upstreams, but stays unready so that it gets no traffic";
    let patch = json_patch::diff(&json!(before), &json!(pod));
    Ok(Some(Injection { pod, patch, warnings: vec![warning.to_owned()], violation: None }))
}
