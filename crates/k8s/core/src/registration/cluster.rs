//! The pods, Services, ServiceAccounts, nodes and namespaces that the watches have reported, and the pods whose registration may have changed.

use super::{
    accounts::{KubeAccount, excludes_default_account},
    ignored::IgnoredField,
    workload::{Health, PodRef, Workload},
};
use crate::{
    annotations::{Annotations, Invalid},
    install::{Install, InvalidValue, MeshNamespaces, NamespaceMapping},
};
use k8s_openapi::{
    api::core::v1::{Node, Pod, Service},
    apimachinery::pkg::util::intstr::IntOrString,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::Str;

const EXCLUDE_EXPOSED_PORTS: &str = "connectInject.transparentProxy.excludeExposedPorts";

/// The release settings that registrations depend on.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(super) cluster_id: Str,
    pub(super) release_namespace: String,
    pub(super) partition: String,
    pub(super) namespaces: NamespaceMapping,
    pub(super) acls: bool,
    pub(super) checks_accounts: bool,
    pub(super) excludes_default_account: bool,
    pub(crate) exclude_exposed_ports: bool,
    pub(super) node_meta: BTreeMap<String, String>,
    pub(super) mesh_namespaces: MeshNamespaces,
}

impl Settings {
    /// Reads the chart values. `cluster_id` distinguishes this cluster's rows from those of other clusters in the same partition.
    ///
    /// # Errors
    /// A chart value has the wrong type.
    pub fn new(install: &Install, cluster_id: &str) -> Result<Self, InvalidValue> {
        let exclude: Option<bool> = install.section(EXCLUDE_EXPOSED_PORTS)?;
        let check: Option<bool> = install.section("connectInject.checkServiceAccount")?;
        let method: String = install.section("connectInject.overrideAuthMethodName")?;
        let selector: Option<String> = install.section("connectInject.aclBindingRuleSelector")?;
        Ok(Self {
            checks_accounts: install.login.is_some() && check != Some(false) && method.is_empty(),
            excludes_default_account: selector.as_deref().is_none_or(excludes_default_account),
            cluster_id: Str::new(cluster_id),
            release_namespace: install.namespace.clone(),
            partition: install.partition.clone(),
            namespaces: install.namespaces.clone(),
            acls: install.login.is_some(),
            exclude_exposed_ports: exclude.unwrap_or(true),
            node_meta: install.section("connectInject.consulNode.meta")?,
            mesh_namespaces: install.section("connectInject")?,
        })
    }

    /// Builds only the settings needed to diagnose Services.
    pub(crate) fn for_services(install: &Install) -> Self {
        let is_strict = install.section(EXCLUDE_EXPOSED_PORTS) == Ok(Some(false));
        Self { exclude_exposed_ports: !is_strict, acls: install.login.is_some(), ..Self::default() }
    }

    /// Whether pods log in through the chart's binding rule. If so, the [`Cluster`] needs the ServiceAccounts.
    pub fn checks_accounts(&self) -> bool {
        self.checks_accounts
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServiceType {
    ClusterIp,
    NodePort,
    LoadBalancer,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServicePort {
    pub(super) port: u16,
    pub(super) node_port: Option<u16>,
    target: IntOrString,
}

impl ServicePort {
    pub(super) fn target(&self, pod: &Workload) -> Option<u16> {
        match &self.target {
            IntOrString::Int(number) => u16::try_from(*number).ok(),
            IntOrString::String(name) => {
                pod.container_ports.iter().find(|port| port.name == name).map(|port| port.number)
            }
        }
    }
}

/// The part of a Service that registrations depend on.
#[derive(Clone, Debug, PartialEq)]
pub struct KubeService {
    pub(super) name: Str,
    namespace: Str,
    selector: Vec<(Str, Str)>,
    pub(super) kind: ServiceType,
    /// The Service's cluster IPs. Empty for a headless Service.
    pub(super) cluster_ips: Vec<Str>,
    pub(super) load_balancer: Option<Str>,
    /// The Service's TCP ports. Other protocols are left out.
    pub(super) ports: Vec<ServicePort>,
    pub(super) ignored: Vec<IgnoredField>,
}

impl KubeService {
    /// Extracts the fields that registrations need. `None` if the Service has no selector or is labelled `service-ignore`.
    pub fn of(service: &Service) -> Option<Self> {
        let spec = service.spec.as_ref()?;
        let selector = spec.selector.as_ref().filter(|selector| !selector.is_empty())?;
        if Annotations(service.metadata.labels.as_ref()).boolean("service-ignore") == Ok(Some(true)) {
            return None;
        }
        let ingress = service
            .status
            .as_ref()
            .and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref()?.first());
        let ports =
            spec.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|p| p == "TCP"));
        let ports = ports.filter_map(|port| {
            Some(ServicePort {
                port: port.port.try_into().ok()?,
                node_port: port.node_port.and_then(|number| number.try_into().ok()),
                // In a manifest, a `targetPort` of 0 means the default.
                target: (port.target_port.clone().filter(|target| *target != IntOrString::Int(0)))
                    .unwrap_or(IntOrString::Int(port.port)),
            })
        });
        Some(Self {
            name: Str::new(service.metadata.name.as_ref()?),
            namespace: Str::new(service.metadata.namespace.as_ref()?),
            selector: selector.iter().map(|(key, value)| (Str::new(key), Str::new(value))).collect(),
            kind: match spec.type_.as_deref() {
                Some("NodePort") => ServiceType::NodePort,
                Some("LoadBalancer") => ServiceType::LoadBalancer,
                Some("ExternalName") => return None,
                _ => ServiceType::ClusterIp,
            },
            cluster_ips: spec.cluster_ips.iter().flatten().filter(|ip| *ip != "None").map(Str::new).collect(),
            load_balancer: ingress
                .and_then(|ingress| ingress.ip.as_ref().or(ingress.hostname.as_ref()))
                .map(Str::new),
            ports: ports.collect(),
            ignored: IgnoredField::all(service),
        })
    }

    /// Returns the IPv4 cluster IP, which can be a virtual IP. A dual-stack Service may list it first or second.
    pub(super) fn ipv4(&self) -> Option<&Str> {
        self.cluster_ips.iter().find(|ip| !ip.contains(':'))
    }

    pub(super) fn ipv6(&self) -> Option<&Str> {
        self.cluster_ips.iter().find(|ip| ip.contains(':'))
    }

    /// Whether this Service selects every pod that `other` selects.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.selector.iter().all(|label| other.selector.contains(label))
    }

    fn selects(&self, pod: &Workload) -> bool {
        self.namespace == pod.pod.namespace
            && self.selector.iter().all(|(key, value)| pod.has_label(key, value))
    }

    /// Returns the Service's index key: its namespace, and the key and value of one selector label.
    fn index_key(&self) -> Option<(Str, Str, Str)> {
        self.selector.last().map(|(key, value)| (self.namespace.clone(), key.clone(), value.clone()))
    }
}

/// A parsed pod, or the pod's identity and the invalid annotation that prevented parsing.
type StoredPod = Result<Arc<Workload>, Arc<(PodRef, Invalid)>>;

/// The pod fields that registrations depend on. Cheap to clone.
#[derive(Clone, Debug)]
pub struct KubePod(StoredPod);

impl KubePod {
    /// Reads a pod. An invalid annotation is reported when the pod is registered.
    pub fn of(pod: &Pod) -> Self {
        Self(Workload::from_pod(pod).map(Arc::new).map_err(|e| Arc::new((PodRef::of(pod), e))))
    }
}

/// A node's region and zone.
pub(super) type Locality = Option<(Str, Str)>;

/// The part of a node that registrations depend on.
#[derive(Clone, Debug)]
pub struct KubeNode(Locality);

impl KubeNode {
    /// Reads a node's topology labels.
    pub fn of(node: &Node) -> Self {
        let label = |key: &str| node.metadata.labels.as_ref()?.get(key).map(Str::new);
        let region = label("topology.kubernetes.io/region").filter(|region| !region.is_empty());
        Self(region.map(|region| (region, label("topology.kubernetes.io/zone").unwrap_or_default())))
    }
}

/// The state of the cluster. Objects are keyed by UID, except ServiceAccounts, nodes and namespaces, which are keyed by name.
#[derive(Debug, Default)]
pub struct Cluster {
    pub(crate) settings: Settings,
    pub(super) pods: BTreeMap<Str, StoredPod>,
    services: BTreeMap<Str, KubeService>,
    services_by_label: BTreeMap<(Str, Str, Str), BTreeSet<Str>>,
    pub(super) accounts: BTreeMap<(Str, Str), KubeAccount>,
    pub(super) accounts_listed: bool,
    pub(super) nodes: BTreeMap<Str, Locality>,
    pub(super) namespaces: BTreeSet<Str>,
    changed: BTreeSet<Str>,
}

impl Cluster {
    /// An empty cluster.
    pub fn new(settings: Settings) -> Self {
        Self { settings, ..Self::default() }
    }

    /// Stores a pod, or removes it if it is `None`.
    pub fn set_pod(&mut self, uid: &str, pod: Option<KubePod>) {
        let new = pod.map(|pod| pod.0);
        if self.pods.get(uid) != new.as_ref() {
            self.changed.insert(Str::new(uid));
        }
        // Replace the pod even if it is unchanged, so that it keeps sharing memory with the watch cache.
        match new {
            Some(new) => self.pods.insert(Str::new(uid), new),
            None => self.pods.remove(uid),
        };
    }

    /// Stores a Service, or removes it if it is `None`.
    pub fn set_service(&mut self, uid: &str, new: Option<KubeService>) {
        if self.services.get(uid) == new.as_ref() {
            return;
        }
        let old = self.services.remove(uid);
        self.mark(|pod| old.iter().chain(&new).any(|service| service.selects(pod)));
        if let Some(key) = old.and_then(|old| old.index_key())
            && self.services_by_label.get_mut(&key).is_some_and(|uids| uids.remove(uid) && uids.is_empty())
        {
            self.services_by_label.remove(&key);
        }
        if let Some(new) = new
            && let Some(key) = new.index_key()
        {
            self.services_by_label.entry(key).or_default().insert(Str::new(uid));
            self.services.insert(Str::new(uid), new);
        }
    }

    /// Stores the ServiceAccount `NAMESPACE/NAME`, or removes it if it is `None`.
    pub fn set_account(&mut self, path: &str, new: Option<KubeAccount>) {
        let (namespace, name) = path.split_once('/').unwrap_or_default();
        let key = (Str::new(namespace), Str::new(name));
        if self.accounts.get(&key) == new.as_ref() {
            return;
        }
        match new {
            Some(new) => self.accounts.insert(key, new),
            None => self.accounts.remove(&key),
        };
        if self.accounts_listed {
            self.mark(|pod| {
                pod.pod.namespace == namespace
                    && (pod.service_account == name || !pod.token_secrets.is_empty())
            });
        }
    }

    /// Marks the initial list of ServiceAccounts as complete. Until then, a pod keeps the service names that it is already registered
    /// under, but cannot be registered under new ones.
    pub fn set_accounts_listed(&mut self) {
        if !std::mem::replace(&mut self.accounts_listed, true) {
            self.mark(|_| true);
        }
    }

    /// Stores a node, or removes it if it is `None`.
    pub fn set_node(&mut self, name: &str, node: Option<KubeNode>) {
        let new = node.map(|node| node.0);
        if self.nodes.get(name) != new.as_ref() {
            match new {
                Some(new) => self.nodes.insert(Str::new(name), new),
                None => self.nodes.remove(name),
            };
            self.mark(|pod| pod.node == name);
        }
    }

    /// Records whether a namespace exists.
    pub fn set_namespace(&mut self, name: &str, exists: bool) {
        let changed =
            if exists { self.namespaces.insert(Str::new(name)) } else { self.namespaces.remove(name) };
        if changed {
            self.mark(|pod| pod.upstreams.iter().any(|upstream| upstream.namespace.as_deref() == Some(name)));
        }
    }

    /// Whether the pod exists and has not finished.
    pub fn is_running(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|pod| !pod.as_ref().is_ok_and(|pod| pod.health == Health::Finished))
    }

    /// Whether the cluster has a node of this name.
    pub fn has_node(&self, name: &str) -> bool {
        self.nodes.contains_key(name)
    }

    /// Returns the mesh namespaces that have an unfinished pod that reads its CA bundle from the ConfigMap `name`.
    pub fn namespaces_with_ca_bundle(&self, name: &str) -> BTreeSet<Str> {
        let pods = self
            .pods
            .values()
            .flatten()
            .filter(|pod| pod.ca_bundle == name && pod.health != Health::Finished);
        let mut namespaces = BTreeSet::new();
        namespaces.extend(pods.map(|pod| pod.pod.namespace.clone()));
        namespaces.retain(|namespace: &Str| self.settings.mesh_namespaces.admits(namespace));
        namespaces
    }

    /// Marks pods for reconciliation.
    pub fn mark_changed(&mut self, uids: impl IntoIterator<Item = Str>) {
        self.changed.extend(uids);
    }

    /// Removes and returns up to `max` pods that are marked for reconciliation.
    pub fn take_changed(&mut self, max: usize) -> Vec<Str> {
        std::iter::from_fn(|| self.changed.pop_first()).take(max).collect()
    }

    pub(super) fn selecting(&self, pod: &Workload) -> Vec<&KubeService> {
        let keys =
            pod.labels.iter().map(|(key, value)| (pod.pod.namespace.clone(), key.clone(), value.clone()));
        let candidates = keys.filter_map(|key| self.services_by_label.get(&key)).flatten();
        candidates.filter_map(|uid| self.services.get(uid)).filter(|service| service.selects(pod)).collect()
    }

    pub(super) fn cluster_ips(&self) -> BTreeSet<&Str> {
        self.services.values().flat_map(|service| &service.cluster_ips).collect()
    }

    fn mark(&mut self, affected: impl Fn(&Workload) -> bool) {
        let pods = self.pods.iter().filter(|(_, pod)| pod.as_ref().is_ok_and(|pod| affected(pod)));
        self.changed.extend(pods.map(|(uid, _)| uid.clone()));
    }
}
