//! Predicts offline how a Helm release would handle the objects in Kubernetes manifests.

pub use super::documents::{Manifest, NotAnObject, collect};

use super::{Finding, documents::Content, objects::PodOwner, services::Services};
use crate::{
    annotations::{Annotations, PREFIX},
    inject::{self, Injector, Quotas, Target},
    install::{Install, InvalidValue},
    registration, resources, sync,
};
use k8s_openapi::api::core::v1::{LimitRange, Pod, PodStatus, ResourceQuota, Service, ServiceAccount};
use serde::Serialize;
use std::collections::{BTreeMap, HashMap};
use types::names::DEFAULT;

/// The assumed Kubernetes version. It only affects where the sidecar is placed.
const MINOR_VERSION: u32 = 34;

/// The predicted outcome for an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The workload's pods get a sidecar and are registered.
    Injected,
    /// The object is synced to the catalog or to a config entry.
    Synced,
    /// The object is ignored.
    Skipped,
    /// The object is rejected, or would not work.
    Refused,
}

/// The prediction for one object.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// The object, as `Kind namespace/name`.
    pub object: String,
    /// The predicted outcome.
    pub outcome: Outcome,
    /// A description of the result, or the reason why the object is skipped or rejected.
    pub detail: String,
    /// Warnings about settings that would probably not work as intended.
    pub warnings: Vec<String>,
}

/// A verdict for each workload, custom resource and, with catalog sync, Service.
///
/// # Errors
/// A chart value is invalid.
pub fn check(install: &Install, objects: &[Manifest]) -> Result<Vec<Verdict>, InvalidValue> {
    let mut checker = Checker::new(install)?;
    for object in objects {
        checker.remember(object);
    }
    Ok(objects.iter().filter_map(|object| checker.verdict(object)).collect())
}

/// An object's predicted outcome and its explanation. The error says why the object would be rejected.
type Prediction = Result<(Outcome, String), String>;

struct Checker<'a> {
    install: &'a Install,
    /// The catalog sync settings; `None` unless Services are synced to the catalog.
    sync: Option<sync::Config>,
    services: Services,
    injector: Injector,
    registry: registration::Cluster,
    /// Labels by namespace.
    namespaces: HashMap<&'a str, BTreeMap<String, String>>,
    /// Keyed by namespace and name.
    accounts: HashMap<(&'a str, &'a str), &'a ServiceAccount>,
    /// Keyed by namespace.
    quotas: HashMap<&'a str, Quotas>,
}

impl<'a> Checker<'a> {
    fn new(install: &'a Install) -> Result<Self, InvalidValue> {
        let syncs: bool = install.section("syncCatalog.enabled")?;
        let sync = syncs.then(|| sync::Config::new(install)).transpose()?;
        let settings = registration::Settings::new(install, "")?;
        Ok(Self {
            install,
            sync: sync.filter(|config| config.to_consul),
            services: Services::new(install, []),
            injector: Injector::new(install)?,
            registry: registration::Cluster::new(settings),
            namespaces: HashMap::new(),
            accounts: HashMap::new(),
            quotas: HashMap::new(),
        })
    }

    /// Records an object, such as a Namespace, that affects the predictions for workloads.
    fn remember(&mut self, object: &'a Manifest) {
        let Manifest { namespace, name, .. } = object;
        match &object.content {
            Content::Namespace(found) => {
                self.namespaces.insert(name, found.metadata.labels.clone().unwrap_or_default());
            }
            Content::Account(account) => {
                self.accounts.insert((namespace, name), account);
            }
            Content::Service(service) => {
                self.registry
                    .set_service(&format!("{namespace}/{name}"), registration::KubeService::of(service));
                self.services.extend([Service::clone(service)]);
            }
            Content::Range(range) => {
                self.quotas.entry(namespace).or_default().ranges.push(LimitRange::clone(range));
            }
            Content::Quota(quota) => {
                // Ignore the usage in an exported quota, because it may already include the workloads being checked.
                let unused = ResourceQuota { status: None, ..ResourceQuota::clone(quota) };
                self.quotas.entry(namespace).or_default().quotas.push(unused);
            }
            _ => {}
        }
    }

    fn verdict(&mut self, object: &Manifest) -> Option<Verdict> {
        let Manifest { kind, namespace, name, content } = object;
        let mut warnings = Vec::new();
        let prediction = match content {
            Content::Pod(pod) => self.workload(object, pod, &mut warnings),
            Content::Owner(owner) => {
                let pod = owner.pod();
                warnings.extend(misplaced_annotation(kind, owner, &pod));
                self.workload(object, &pod, &mut warnings)
            }
            Content::Service(service) => {
                match sync::services::catalog_name(self.sync.as_ref()?, service, namespace) {
                    Ok(Some(name)) => Ok((Outcome::Synced, format!("catalog service {name}"))),
                    Ok(None) => Ok((Outcome::Skipped, "catalog sync does not select it".to_owned())),
                    Err(invalid) => Err(invalid.to_string()),
                }
            }
            Content::Other(other) => resources::check(other, self.install)?
                .map(|entry| (Outcome::Synced, entry))
                .map_err(|e| e.to_string()),
            Content::Invalid(reason) => Err(reason.clone()),
            _ => return None,
        };
        let (outcome, detail) = prediction.unwrap_or_else(|reason| (Outcome::Refused, reason));
        let object =
            if kind == "Namespace" { format!("{kind} {name}") } else { format!("{kind} {namespace}/{name}") };
        Some(Verdict { object, outcome, detail, warnings })
    }

    fn workload(&mut self, object: &Manifest, pod: &Pod, warnings: &mut Vec<String>) -> Prediction {
        let namespace = object.namespace.as_str();
        let spec = pod.spec.as_ref().filter(|spec| !spec.containers.is_empty());
        let spec = spec.ok_or("the pod has no containers")?;
        let account_name = spec.service_account_name.as_deref().unwrap_or(DEFAULT);
        let account = self.accounts.get(&(namespace, account_name));
        let account_annotations =
            Annotations(account.and_then(|account| account.metadata.annotations.as_ref()));
        if account.is_none() && account_name != DEFAULT {
            warnings.push(format!(
                "ServiceAccount {account_name:?} is not in these files; unless it exists, Kubernetes creates no pods"
            ));
        }
        let target = Target {
            pod,
            namespace,
            namespace_labels: self.namespaces.get(namespace),
            account_service_name: account_annotations.text("service-name"),
            quotas: self.quotas.get(namespace),
        };
        let decision = self.injector.decide(&target).map_err(|invalid| invalid.to_string())?;
        if self.install.section("connectInject.enabled") == Ok(Some(false)) {
            return Ok((Outcome::Skipped, "connectInject.enabled is false".to_owned()));
        }
        if let Some(copy) = inject::admit_copy(pod).map_err(|refusal| refusal.to_string())? {
            warnings.extend(copy.warnings);
            return Ok((Outcome::Injected, self.register(copy.pod, object, warnings)?));
        }
        if !decision.inject {
            warnings.extend(inject::unknown_keys(pod));
            return Ok((Outcome::Skipped, decision.reason));
        }
        let cluster = inject::Cluster {
            minor_version: MINOR_VERSION,
            resolver: inject::Resolver::parse("nameserver 192.0.2.53"),
            ..inject::Cluster::default()
        };
        let injection = self.injector.preview(&target, &cluster).map_err(|refusal| refusal.to_string())?;
        warnings.extend(injection.warnings);
        if let Some(violation) = injection.violation {
            return Err(violation);
        }
        Ok((Outcome::Injected, self.register(injection.pod, object, warnings)?))
    }

    /// Describes the registration that the pod would get once it has a node and an address.
    fn register(
        &mut self,
        mut pod: Pod,
        object: &Manifest,
        warnings: &mut Vec<String>,
    ) -> Result<String, String> {
        let address = || Some("192.0.2.1".to_owned());
        let suffix = if object.kind == "Pod" { "" } else { "-0" };
        pod.metadata.name = Some(format!("{}{suffix}", object.name));
        pod.spec.get_or_insert_default().node_name = Some("node".to_owned());
        pod.status = Some(PodStatus { pod_ip: address(), host_ip: address(), ..PodStatus::default() });
        if let Some(quotas) = self.quotas.get(object.namespace.as_str()) {
            quotas.apply_defaults(pod.spec.get_or_insert_default());
        }
        warnings.extend(self.services.changed_fields(&pod).iter().map(Finding::message));
        self.registry.set_pod("", Some(registration::KubePod::of(&pod)));
        let registration = self.registry.registration("", None).map_err(|notice| notice.message)?;
        let registration = registration.ok_or("the pod would not be registered")?;
        warnings.extend(registration.notice.filter(|notice| notice.warning).map(|notice| notice.message));
        let rows = registration.instances.iter().map(|instance| &instance.service);
        let (proxies, services): (Vec<_>, Vec<_>) =
            rows.partition(|row| row.role.kind == Some(registration::txn::ServiceKind::ConnectProxy));
        let services = services.iter().map(|row| {
            let name = format!("service {}/{}", registration.namespace, row.service);
            match row.role.port {
                0 => name,
                port => format!("{name} on port {port}"),
            }
        });
        let sidecars = proxies.iter().filter_map(|row| row.role.proxy.as_ref()?.sidecar.as_ref());
        let upstreams = sidecars.flat_map(|sidecar| &sidecar.upstreams).map(|upstream| {
            format!("upstream {} on local port {}", upstream.destination_name, upstream.local_bind_port)
        });
        Ok(services.chain(upstreams).collect::<Vec<_>>().join(", "))
    }
}

/// Returns a warning if a mesh annotation is on the workload itself instead of its pod template.
fn misplaced_annotation(kind: &str, owner: &PodOwner, pod: &Pod) -> Option<String> {
    let is_on_pod = |key: &str| pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(key));
    let mut keys = owner.metadata.annotations.as_ref()?.keys();
    let key = keys.find(|key| key.starts_with(PREFIX) && !is_on_pod(key))?;
    Some(format!("{key} has no effect on the {kind}: put it in the pod template"))
}
