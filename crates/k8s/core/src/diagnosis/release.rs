//! Checks the release's components, its custom resources and its ingress gateways.

use super::{Finding, describe, items, text};
use crate::annotations::Annotations;
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// A Deployment, StatefulSet or DaemonSet of the release.
#[derive(Clone, Debug, Serialize)]
pub struct Component {
    /// Its role, such as `server`.
    pub component: String,
    /// The object, as `Kind namespace/name`.
    pub object: String,
    /// Its ready pods.
    pub ready: u64,
    /// The pods that it should have.
    pub desired: u64,
}

impl Component {
    /// Reads a workload of the given kind.
    pub fn new(kind: &str, workload: &Value) -> Self {
        let (meta, status) = (&workload["metadata"], &workload["status"]);
        let (ready, desired) = match kind {
            "DaemonSet" => (&status["numberReady"], &status["desiredNumberScheduled"]),
            _ => (&status["readyReplicas"], &workload["spec"]["replicas"]),
        };
        let gateway =
            &workload["spec"]["template"]["metadata"]["annotations"][crate::annotations::key("gateway-kind")];
        Self {
            component: gateway.as_str().unwrap_or(text(&meta["labels"]["component"])).to_owned(),
            object: describe(kind, meta),
            ready: ready.as_u64().unwrap_or_default(),
            desired: desired.as_u64().unwrap_or_default(),
        }
    }

    /// A finding unless all its pods are ready.
    pub fn finding(&self) -> Option<Finding> {
        if self.desired == 0 && matches!(self.component.as_str(), "server" | "connect-injector") {
            return Some(Finding::error(&self.object, "It is scaled to zero.", "Scale it up."));
        }
        let problem = format!("{} of {} pods are ready.", self.ready, self.desired);
        let remedy = "See the findings about its pods, or `kubectl describe` it.";
        (self.ready < self.desired).then(|| Finding::error(&self.object, problem, remedy))
    }
}

/// A finding unless the latest version of a custom resource is synced.
pub fn resource(kind: &str, resource: &Value) -> Option<Finding> {
    let meta = &resource["metadata"];
    let synced = items(&resource["status"]["conditions"]).find(|condition| condition["type"] == "Synced");
    let current =
        synced.filter(|c| c.get("observedGeneration").is_none_or(|seen| *seen == meta["generation"]));
    let (problem, remedy) = match current {
        Some(condition) if condition["status"] == "True" => return None,
        Some(condition) => (
            format!("It is not synced ({}): {}", text(&condition["reason"]), text(&condition["message"])),
            "Correct the resource or the entry that it conflicts with; the controller retries by itself.",
        ),
        None => (
            "The controller has not processed its latest version.".to_owned(),
            "If this persists, see the log of the connect-injector.",
        ),
    };
    Some(Finding::error(&describe(kind, meta), problem, remedy))
}

/// The listener ports that IngressGateway resources give the gateway of this pod.
pub fn declared_listeners(gateway: &Pod, resources: &[Value]) -> BTreeSet<u16> {
    let matching = resources.iter().filter(|resource| resource["metadata"]["name"] == gateway_name(gateway));
    let listeners = matching.flat_map(|resource| items(&resource["spec"]["listeners"]));
    listeners.filter_map(|listener| listener["port"].as_u64()?.try_into().ok()).collect()
}

/// A warning that a gateway's Envoy could not be asked for its listeners.
pub fn unknown_listeners(gateway: &Pod, error: &str) -> Finding {
    let (namespace, name) = super::pods::names(gateway);
    let problem = format!("Its listeners are taken from IngressGateway resources alone: {error}");
    Finding::warning(
        &format!("Pod {namespace}/{name}"),
        problem,
        "Reading them needs access to pods/portforward.",
    )
}

/// The service name of a gateway pod.
pub fn gateway_name(gateway: &Pod) -> &str {
    Annotations(gateway.metadata.annotations.as_ref()).text("gateway-consul-service-name").unwrap_or_default()
}

/// Compares the ports of the Services that select an ingress gateway's pod with its listeners.
pub fn ingress_ports(gateway: &Pod, services: &[Value], listeners: &BTreeSet<u16>) -> Option<Finding> {
    let has_label = |(key, value): (&String, &Value)| {
        gateway.metadata.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|own| value == own)
    };
    let selects = |service: &&Value| {
        service["spec"]["selector"].as_object().is_some_and(|s| !s.is_empty() && s.iter().all(has_label))
    };
    let container_port = |name: &str| {
        let containers = gateway.spec.iter().flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        ports.find(|port| port.name.as_deref() == Some(name)).map(|port| i64::from(port.container_port))
    };
    let target = |port: &Value| {
        let target = port.get("targetPort").unwrap_or(&port["port"]);
        u16::try_from(target.as_i64().or_else(|| container_port(target.as_str()?))?).ok()
    };
    let services: Vec<_> = services.iter().filter(selects).collect();
    let targets: BTreeSet<_> =
        services.iter().flat_map(|s| items(&s["spec"]["ports"])).filter_map(target).collect();
    let (object, name) = (describe("Service", &services.first()?["metadata"]), gateway_name(gateway));
    let list = |ports: &BTreeSet<u16>| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    let (unused, unreachable) = (&targets - listeners, listeners - &targets);
    if listeners.is_empty() {
        let problem = format!(
            "Ingress gateway {name} has no listeners, so nothing answers on port {}.",
            list(&targets)
        );
        return Some(Finding::warning(
            &object,
            problem,
            format!("Apply an IngressGateway resource named {name}."),
        ));
    }
    let remedy =
        "Use the same ports in ingressGateways.gateways[].service.ports and in the gateway's listeners.";
    let no_listener = format!("Port {} leads to no listener of ingress gateway {name}", list(&unused));
    match (unused.is_empty(), unreachable.is_empty()) {
        (true, true) => None,
        (false, true) => Some(Finding::warning(&object, format!("{no_listener}."), remedy)),
        (true, false) => {
            let problem =
                format!("No port leads to listener {} of ingress gateway {name}.", list(&unreachable));
            Some(Finding::warning(&object, problem, remedy))
        }
        (false, false) => {
            let problem = format!("{no_listener}, and no port leads to its listener {}.", list(&unreachable));
            Some(Finding::error(&object, problem, remedy))
        }
    }
}
