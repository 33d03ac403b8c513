//! Decides which pods are injected.

use super::{Injector, STATUS, Target};
use crate::annotations::{Annotations, Invalid, PREFIX};
use k8s_openapi::api::core::v1::Pod;

/// Whether a pod gets a sidecar.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Whether to inject a sidecar.
    pub inject: bool,
    /// Why the pod is or is not injected, worded to follow "because" in a message.
    pub reason: String,
}

/// Whether the pod has been through injection.
pub fn is_injected(pod: &Pod) -> bool {
    Annotations(pod.metadata.annotations.as_ref()).text(STATUS).is_some()
}

impl Injector {
    /// Whether the pod gets a sidecar, and why.
    ///
    /// # Errors
    /// The annotation `connect-inject` is not a boolean.
    pub fn decide(&self, target: &Target<'_>) -> Result<Decision, Invalid> {
        let namespace = target.namespace;
        let annotations = Annotations(target.pod.metadata.annotations.as_ref());
        let label = target.namespace_labels.and_then(|labels| labels.get("connect-inject"));
        let (inject, reason) = if ["kube-system", "kube-public"].contains(&namespace) {
            (false, format!("pods in {namespace} are never injected"))
        } else if self.values.k8s_deny_namespaces.iter().any(|name| name == namespace) {
            (false, format!("connectInject.k8sDenyNamespaces lists the namespace {namespace}"))
        } else if !self.values.k8s_allow_namespaces.iter().any(|name| name == "*" || name == namespace) {
            (false, format!("connectInject.k8sAllowNamespaces does not list the namespace {namespace}"))
        } else if is_injected(target.pod) {
            (false, format!("the pod already has the annotation {PREFIX}{STATUS}"))
        } else if let Some(inject) = annotations.boolean("connect-inject")? {
            (inject, format!("the pod has the annotation {PREFIX}connect-inject={inject}"))
        } else if let Some(label @ ("enabled" | "disabled")) = label.map(String::as_str) {
            (label == "enabled", format!("the namespace has the label connect-inject={label}"))
        } else if self.values.default {
            (true, "connectInject.default is true".to_owned())
        } else {
            let reason = format!(
                "the pod lacks the annotation {PREFIX}connect-inject=true, and its namespace the label connect-inject=enabled"
            );
            (false, reason)
        };
        Ok(Decision { inject, reason })
    }
}
