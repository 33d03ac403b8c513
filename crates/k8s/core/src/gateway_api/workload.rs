//! The Kubernetes objects of a Gateway: ServiceAccount, Service, Deployment and copies of certificates.

use super::{
    addresses,
    certificates::{Certificate, SECRET_TYPE},
    changes::Desired,
    gateway::Gateway,
    keys::{Key, Kind, MANAGED_LABEL},
    listeners::Section,
    manifest::{self, digest},
    mounts,
    object::Object,
    pod::Pod,
    release::{RELEASE_ANNOTATION, Release},
    snapshot::Snapshot,
    spec::{
        built_in::{self, KeyPair, ServiceType},
        class::Config,
        meta::Labels,
    },
    status::Problem,
};
use crate::annotations;
use k8s_openapi::{
    api::{
        apps::v1::{Deployment, DeploymentSpec},
        core::v1::{Secret, Service, ServiceAccount, ServicePort, ServiceSpec},
    },
    apimachinery::pkg::{
        apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference},
        util::intstr::IntOrString,
    },
};
use serde_json::json;
use std::{collections::BTreeMap, net::IpAddr};

const NAME_LABEL: &str = "gateway.consul.hashicorp.com/name";

/// Returns the key of the local copy of a Secret from another namespace. Pods can mount only Secrets of their own namespace.
pub(super) fn copy_key(own: &Key, certificate: &Certificate<'_>) -> Option<Key> {
    let source = &certificate.key;
    (source.namespace != own.namespace).then(|| {
        let name = format!("{}-tls-{}", own.name, digest(&json!([source.namespace, source.name])));
        Key::new(Kind::Secret, &own.namespace, &name)
    })
}

pub(super) fn secret_name(gateway: &Key, certificate: &Certificate<'_>) -> String {
    copy_key(gateway, certificate).map_or_else(|| certificate.key.name.clone(), |copy| copy.name)
}

/// Whether this release has created a Deployment for a Gateway.
pub(super) fn exists(gateway: &Object, desired: &Desired<'_>) -> bool {
    let found = desired.snapshot.get(&Key { kind: Kind::Deployment, ..gateway.key.clone() });
    found.is_some_and(|found| found.metadata.annotation(RELEASE_ANNOTATION) == Some(&desired.release.name))
}

/// Adds the Gateway's Kubernetes objects to the desired state. Returns an error while clients cannot reach any gateway pod.
pub(super) fn build(
    gateway: &Gateway<'_>,
    config: &Config,
    desired: &mut Desired<'_>,
) -> Result<(), Problem> {
    let name = &gateway.key.name;
    let found = existing_deployment(gateway, desired.snapshot);
    let listeners = gateway.listeners.iter().filter(|l| l.route_kind.is_some() && l.reserves_hostname());
    let ports = listeners.map(|listener| (listener.port, listener.container_port)).collect();
    let workload = Workload { gateway, config, release: desired.release, ports };

    let account = ServiceAccount { metadata: workload.metadata(name), ..ServiceAccount::default() };
    let deployment = workload.deployment(found.and_then(|found| found.spec.replicas));
    let mut objects = BTreeMap::from([
        (gateway.owned_key(Kind::ServiceAccount), manifest::of(account)),
        (gateway.owned_key(Kind::Deployment), manifest::of(deployment)),
    ]);
    for certificate in gateway.certificates() {
        if let Some(copy) = copy_key(gateway.key, certificate) {
            let secret = workload.secret(&copy.name, certificate.pair);
            objects.insert(copy, manifest::of(secret));
        }
    }

    let failures: Vec<_> =
        objects.into_iter().filter_map(|(key, object)| desired.object(key, object)).collect();
    let existing = existing_service(gateway, desired.snapshot);
    let address = workload.add_service(existing, desired)?;
    if !failures.is_empty() {
        return Err(Problem::new("NoResources", failures.join("; ")));
    }
    if !has_ready_pod(gateway, desired.snapshot) {
        return Err(waiting_for_pods(found, format!("no pod of Deployment {name} is ready")));
    }
    addresses::check_assigned(existing, address)
}

/// Returns a problem while some listeners wait for new pods. The other listeners keep serving.
pub(super) fn pending_rollout(gateway: &Gateway<'_>, snapshot: &Snapshot) -> Option<Problem> {
    gateway.certificates().any(|certificate| !certificate.is_mounted).then(|| {
        let message = format!("a new certificate waits for the rollout of Deployment {}", gateway.key.name);
        waiting_for_pods(existing_deployment(gateway, snapshot), message)
    })
}

/// Appends the cause to `message` if Kubernetes fails to create the pods.
fn waiting_for_pods(deployment: Option<&built_in::Deployment>, message: String) -> Problem {
    let mut conditions = deployment.iter().flat_map(|found| &found.status.conditions);
    match conditions.find(|one| one.r#type == "ReplicaFailure" && one.status == "True") {
        Some(failure) => Problem::new("NoResources", format!("{message}: {}", failure.message)),
        None => Problem::new("Pending", message),
    }
}

pub(super) fn has_ready_pod(gateway: &Gateway<'_>, snapshot: &Snapshot) -> bool {
    existing_deployment(gateway, snapshot).is_some_and(|found| found.status.available_replicas > 0)
}

fn existing_deployment<'a>(
    gateway: &Gateway<'_>,
    snapshot: &'a Snapshot,
) -> Option<&'a built_in::Deployment> {
    snapshot.get(&gateway.owned_key(Kind::Deployment))?.content().ok()
}

pub(super) fn existing_service<'a>(
    gateway: &Gateway<'_>,
    snapshot: &'a Snapshot,
) -> Option<&'a built_in::Service> {
    let service = snapshot.get(&gateway.owned_key(Kind::Service))?;
    service.content().ok().filter(|_| service.metadata.is_owned_by(&gateway.object.metadata))
}

/// Drops the `consul.hashicorp.com/` keys from inherited labels or annotations, so that they cannot configure the mesh.
fn inherited(given: &Labels) -> Labels {
    given.clone().into_iter().filter(|(name, _)| !name.starts_with(annotations::PREFIX)).collect()
}

struct Workload<'a> {
    gateway: &'a Gateway<'a>,
    config: &'a Config,
    release: &'a Release,
    /// Maps each Service port to its container port.
    ports: BTreeMap<u16, u16>,
}

impl Workload<'_> {
    fn selector(&self) -> Labels {
        let pairs = [("component", "api-gateway"), (NAME_LABEL, &self.gateway.key.name)];
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    fn labels(&self) -> Labels {
        let mut labels = inherited(&self.release.labels);
        labels.extend(inherited(&self.gateway.spec.infrastructure.labels));
        labels.insert(MANAGED_LABEL.to_owned(), "true".to_owned());
        labels.insert("gateway.networking.k8s.io/gateway-name".to_owned(), self.gateway.key.name.clone());
        labels.extend(self.selector());
        labels
    }

    fn metadata(&self, name: &str) -> ObjectMeta {
        let Gateway { key, object, spec, .. } = self.gateway;
        let mut annotations = inherited(&spec.infrastructure.annotations);
        annotations.insert(RELEASE_ANNOTATION.to_owned(), self.release.name.clone());
        let owner = OwnerReference {
            api_version: object.api_version.clone(),
            kind: key.kind.to_string(),
            name: key.name.clone(),
            uid: object.metadata.uid.clone(),
            controller: Some(true),
            block_owner_deletion: None,
        };
        ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(key.namespace.clone()),
            labels: Some(self.labels()),
            annotations: Some(annotations),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        }
    }

    fn secret(&self, name: &str, pair: &KeyPair) -> Secret {
        let data =
            [("tls.crt".to_owned(), pair.certificate.clone()), ("tls.key".to_owned(), pair.key.clone())];
        Secret {
            metadata: self.metadata(name),
            type_: Some(SECRET_TYPE.to_owned()),
            data: Some(data.into()),
            ..Secret::default()
        }
    }

    /// Adds the Gateway's Service to the desired state. Returns the static address that the Gateway requests, if any. If that address is
    /// unusable, the existing Service is left unchanged.
    fn add_service(
        &self,
        existing: Option<&built_in::Service>,
        desired: &mut Desired<'_>,
    ) -> Result<Option<IpAddr>, Problem> {
        let address = addresses::requested(self.gateway.spec, &self.config.service_type(), existing)?;
        match desired.object(self.gateway.owned_key(Kind::Service), manifest::of(self.service(address))) {
            None => Ok(address),
            // The API server quotes a value that it rejects, so an error that contains the static address is about that address.
            Some(error) if address.is_some_and(|address| error.contains(&address.to_string())) => {
                Err(Problem::new(addresses::NOT_USABLE, error))
            }
            Some(error) => Err(Problem::new("NoResources", error)),
        }
    }

    fn service(&self, address: Option<IpAddr>) -> Service {
        let mut metadata = self.metadata(&self.gateway.key.name);
        for name in &self.config.copy_annotations.service {
            if let Some(value) = self.gateway.object.metadata.annotation(name) {
                metadata.annotations.get_or_insert_default().insert(name.clone(), value.to_owned());
            }
        }
        let ports = self.ports.iter().map(|(&port, &target)| ServicePort {
            name: Some(Section::main(port).name()),
            protocol: Some("TCP".to_owned()),
            port: port.into(),
            target_port: Some(IntOrString::Int(target.into())),
            ..ServicePort::default()
        });
        let address = address.map(|address| address.to_string());
        let has_load_balancer = self.config.service_type() == ServiceType::LoadBalancer;
        let spec = ServiceSpec {
            load_balancer_ip: address.clone().filter(|_| has_load_balancer),
            cluster_ip: address.filter(|_| !has_load_balancer),
            type_: Some(self.config.service_type().to_string()),
            selector: Some(self.selector()),
            ports: Some(ports.collect()),
            ..ServiceSpec::default()
        };
        Service { metadata, spec: Some(spec), status: None }
    }

    /// Builds the Deployment. It keeps the `current` replica count, clamped to the class's bounds, so that `kubectl scale` and autoscalers
    /// work.
    fn deployment(&self, current: Option<u32>) -> Deployment {
        let Self { gateway, config, release, .. } = *self;
        let (min, max) = config.instances().into_inner();
        let replicas = current.or(config.deployment.default_instances).unwrap_or(1).clamp(min, max);
        let selector = LabelSelector { match_labels: Some(self.selector()), match_expressions: None };
        let certificates = gateway
            .certificates()
            .map(|certificate| (certificate.id.as_str(), secret_name(gateway.key, certificate)));
        let pod = Pod {
            release,
            config,
            name: &gateway.key.name,
            namespace: &gateway.namespace,
            selector: &selector,
            certificates: certificates.collect(),
            has_privileged_port: self.ports.values().any(|port| *port < 1024),
        };
        let spec = DeploymentSpec {
            replicas: Some(replicas.try_into().unwrap_or(i32::MAX)),
            template: pod.template(self.labels(), inherited(&gateway.spec.infrastructure.annotations)),
            selector,
            ..DeploymentSpec::default()
        };
        let mut metadata = self.metadata(&gateway.key.name);
        let mounts = mounts::annotations(&Vec::from_iter(gateway.certificates()));
        metadata.annotations.get_or_insert_default().extend(mounts);
        Deployment { metadata, spec: Some(spec), status: None }
    }
}
