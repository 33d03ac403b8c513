//! Checks the release's components, its custom resources and its ingress gateways.

use super::Finding;
use crate::{annotations::Annotations, resources::status::Status};
use k8s_openapi::{
    api::core::v1::{Pod, Service, ServicePort},
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::Value;
use std::collections::BTreeSet;

const COMPONENT_LABEL: &str = "component";

/// An object, with the parts of its spec and status that a check reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Object<Spec: Default = IgnoredAny, State: Default = IgnoredAny> {
    metadata: ObjectMeta,
    spec: Spec,
    status: State,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadSpec {
    replicas: u64,
    template: Object,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct WorkloadStatus {
    ready_replicas: u64,
    number_ready: u64,
    desired_number_scheduled: u64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressSpec {
    listeners: Vec<IngressListener>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressListener {
    port: Option<i64>,
}

/// Formats an object's identity as `Kind namespace/name`.
fn describe(kind: &str, metadata: &ObjectMeta) -> String {
    let name = metadata.name.as_deref().unwrap_or_default();
    match &metadata.namespace {
        Some(namespace) => format!("{kind} {namespace}/{name}"),
        None => format!("{kind} {name}"),
    }
}

/// Returns the finding for an object that cannot be decoded as its kind.
pub fn undecodable(kind: &str, object: &Value, error: &serde_json::Error) -> Finding {
    let metadata = <Object>::deserialize(object).unwrap_or_default().metadata;
    Finding::error(
        &describe(kind, &metadata),
        format!("It cannot be decoded: {error}"),
        "Inspect it with `kubectl get -o yaml`.",
    )
}

/// A Deployment, StatefulSet or DaemonSet of the release.
#[derive(Clone, Debug, Serialize)]
pub struct Component {
    /// The component's role, such as `server`.
    pub component: String,
    /// The object, as `Kind namespace/name`.
    pub object: String,
    /// The number of ready pods.
    pub ready: u64,
    /// The desired number of pods.
    pub desired: u64,
    #[serde(skip)]
    undecodable: Option<Finding>,
}

impl Component {
    /// Reads a workload of the given kind.
    pub fn new(kind: &str, workload: &Value) -> Self {
        let decoded = Object::<WorkloadSpec, WorkloadStatus>::deserialize(workload);
        let undecodable = decoded.as_ref().err().map(|error| undecodable(kind, workload, error));
        let Object { metadata, spec, status } = decoded.unwrap_or_default();
        let (ready, desired) = match kind {
            "DaemonSet" => (status.number_ready, status.desired_number_scheduled),
            _ => (status.ready_replicas, spec.replicas),
        };
        let gateway = Annotations(spec.template.metadata.annotations.as_ref()).text("gateway-kind");
        let label = metadata.labels.as_ref().and_then(|labels| labels.get(COMPONENT_LABEL));
        let component = gateway.or(label.map(String::as_str)).unwrap_or_default().to_owned();
        Self { component, object: describe(kind, &metadata), ready, desired, undecodable }
    }

    /// Returns a finding unless all of the component's pods are ready.
    pub fn finding(&self) -> Option<Finding> {
        if self.undecodable.is_some() {
            return self.undecodable.clone();
        }
        if self.desired == 0 && matches!(self.component.as_str(), "server" | "connect-injector") {
            return Some(Finding::error(&self.object, "It is scaled to zero.", "Scale it up."));
        }
        let problem = format!("{} of {} pods are ready.", self.ready, self.desired);
        let remedy = match (self.component.as_str(), self.ready) {
            ("server", 0) => {
                "See the findings about its pods. If most servers have lost their volumes or nodes for good, run `praetor k8s recover`."
            }
            _ => "See the findings about its pods, or `kubectl describe` it.",
        };
        (self.ready < self.desired).then(|| Finding::error(&self.object, problem, remedy))
    }
}

/// Returns a finding unless the latest version of a custom resource is synced.
pub fn resource(kind: &str, resource: &Value) -> Option<Finding> {
    let Object { metadata, status, .. } = match Object::<IgnoredAny, Status>::deserialize(resource) {
        Ok(decoded) => decoded,
        Err(error) => return Some(undecodable(kind, resource, &error)),
    };
    let current = status
        .synced()
        .filter(|synced| synced.observed_generation.is_none_or(|seen| Some(seen) == metadata.generation));
    let (problem, remedy) = match current {
        Some(condition) if condition.is_true() => return None,
        Some(condition) => (
            format!("It is not synced ({}): {}", condition.reason, condition.message),
            "Correct the resource or the entry that it conflicts with; the controller retries automatically.",
        ),
        None => (
            "The controller has not processed its latest version.".to_owned(),
            "If this persists, see the log of the connect-injector.",
        ),
    };
    Some(Finding::error(&describe(kind, &metadata), problem, remedy))
}

/// Returns the listener ports that IngressGateway resources declare for a gateway pod.
pub fn declared_listeners(gateway: &Pod, resources: &[Value]) -> BTreeSet<u16> {
    // Skip malformed resources: they are not synced, and are reported separately.
    let decoded = resources.iter().filter_map(|resource| Object::<IngressSpec>::deserialize(resource).ok());
    let matching =
        decoded.filter(|resource| resource.metadata.name.as_deref() == Some(gateway_name(gateway)));
    let listeners = matching.flat_map(|resource| resource.spec.listeners);
    listeners.filter_map(|listener| listener.port?.try_into().ok()).collect()
}

/// Returns a warning that a gateway's listeners could not be fetched from Envoy.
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

/// Reports a mismatch between an ingress gateway's listener ports and the ports of the Services that select its pod.
pub fn ingress_ports(gateway: &Pod, services: &[Value], listeners: &BTreeSet<u16>) -> Option<Finding> {
    let has_label = |(key, value): (&String, &String)| {
        gateway.metadata.labels.as_ref().and_then(|labels| labels.get(key)).is_some_and(|own| value == own)
    };
    let selects = |service: &Service| {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        selector.is_some_and(|selector| !selector.is_empty() && selector.iter().all(has_label))
    };
    let container_port = |name: &str| {
        let containers = gateway.spec.iter().flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        ports.find(|port| port.name.as_deref() == Some(name)).map(|port| port.container_port)
    };
    let target = |port: &ServicePort| {
        let number = match &port.target_port {
            None => port.port,
            Some(IntOrString::Int(number)) => *number,
            Some(IntOrString::String(name)) => container_port(name)?,
        };
        u16::try_from(number).ok()
    };
    let services: Vec<_> =
        services.iter().filter_map(|service| Service::deserialize(service).ok()).filter(selects).collect();
    let ports = services.iter().filter_map(|service| service.spec.as_ref()?.ports.as_ref()).flatten();
    let targets: BTreeSet<_> = ports.filter_map(target).collect();
    let object = describe("Service", &services.first()?.metadata);
    let name = gateway_name(gateway);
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
