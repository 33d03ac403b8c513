//! Inserts containers into a pod.

use super::admission::Refusal;
use json_patch::{AddOperation, Patch, PatchOperation, jsonptr::PointerBuf};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use serde_json::json;

/// Containers to insert into a pod's `containers` or `initContainers`.
#[derive(Clone)]
pub(super) struct Insertion {
    pub(super) init: bool,
    pub(super) index: usize,
    pub(super) containers: Vec<Container>,
}

impl Insertion {
    pub(super) fn apply(self, spec: &mut PodSpec) {
        let list =
            if self.init { spec.init_containers.get_or_insert_default() } else { &mut spec.containers };
        list.splice(self.index..self.index, self.containers);
    }
}

/// Inserts the containers into `pod`, and returns the JSON patch from `before` to the result.
///
/// The diff is taken before inserting, and each insertion becomes a separate patch operation. A diff compares lists by position, so a diff
/// taken afterwards would leave fields that [`Pod`] does not model on the wrong container.
pub(super) fn insert(before: &Pod, pod: &mut Pod, mut insertions: Vec<Insertion>) -> Result<Patch, Refusal> {
    insertions.retain(|insertion| !insertion.containers.is_empty());
    if insertions.iter().any(|insertion| insertion.init) {
        pod.spec.get_or_insert_default().init_containers.get_or_insert_default();
    }
    let mut patch = json_patch::diff(&json!(before), &json!(pod));
    for insertion in insertions {
        for (index, container) in (insertion.index..).zip(&insertion.containers) {
            let path = pointer(insertion.init, index)?;
            patch.0.push(PatchOperation::Add(AddOperation { path, value: json!(container) }));
        }
        insertion.apply(pod.spec.get_or_insert_default());
    }
    Ok(patch)
}

/// The JSON Pointer to the pod's container or init container at `index`.
pub(super) fn pointer(init: bool, index: usize) -> Result<PointerBuf, Refusal> {
    let field = if init { "initContainers" } else { "containers" };
    format!("/spec/{field}/{index}")
        .parse()
        .map_err(|e| Refusal::Spec(format!("cannot build the patch: {e}")))
}
