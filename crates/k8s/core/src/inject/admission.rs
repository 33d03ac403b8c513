//! The inputs and results of pod admission.

use super::quota::Quotas;
use crate::{annotations::Invalid, sidecar::INIT};
use json_patch::Patch;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::collections::BTreeMap;

/// The name of the sidecar container. In a multi-port pod, it has the suffix `-SERVICE`.
pub const SIDECAR: &str = "consul-dataplane";

/// Whether a container is the pod's own, as opposed to one that the injector adds.
pub(crate) fn is_own_container(container: &Container) -> bool {
    container.name != INIT && !container.name.starts_with(SIDECAR)
}

/// A pod under admission, with its namespace context.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The pod under admission. Its name and namespace may still be unset.
    pub pod: &'a Pod,
    /// The pod's namespace.
    pub namespace: &'a str,
    /// The labels of the pod's namespace.
    pub namespace_labels: Option<&'a BTreeMap<String, String>>,
    /// The `service-name` annotation of the pod's ServiceAccount.
    pub account_service_name: Option<&'a str>,
    /// The quotas of the namespace, if they are known.
    pub quotas: Option<&'a Quotas>,
}

/// The result of injection.
#[derive(Clone, Debug)]
pub struct Injection {
    /// The mutated pod.
    pub pod: Pod,
    /// The JSON patch. It preserves fields that [`Pod`] does not model.
    pub patch: Patch,
    /// Warnings about pod settings that have no effect or are likely to cause trouble.
    pub warnings: Vec<String>,
    /// The quota or limit violation caused by the injected containers, for which the API server will reject the pod.
    pub violation: Option<String>,
}

/// Why a pod cannot join the mesh.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// An annotation or label is invalid.
    #[error(transparent)]
    Annotation(#[from] Invalid),
    /// The pod's spec conflicts with the sidecar, or its ServiceAccount cannot log in as the service.
    #[error("{0}")]
    Spec(String),
}
