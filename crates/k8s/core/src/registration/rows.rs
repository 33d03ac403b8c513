//! The catalog rows of one pod.

use super::{
    cluster::{Cluster, KubeService},
    gateway::{Gateway, Kind},
    naming,
    services::Services,
    txn::{
        CheckRow, Expose, Instance, Locality, MeshGateway, NamedPort, NodeRow, Proxy, Role, ServiceKind,
        ServiceRow, Sidecar, TaggedAddress, UpstreamRow,
    },
    virtual_ips::Claim,
    workload::{Health, PodRef, Workload},
};
use crate::{annotations::MANAGER, install::NamespaceMapping, sidecar::INBOUND_PORT, upstreams::Upstream};
use serde_json::Value;
use std::collections::BTreeMap;
use types::{Str, names::DEFAULT, record::ServiceProxy, service_ports::ServicePort, validate};

/// The type of the checks that mirror pod readiness.
pub const CHECK_TYPE: &str = "kubernetes-readiness";
/// The metadata key that identifies the cluster of an instance or a node.
pub const CLUSTER_META: &str = "k8s-cluster-id";
/// The metadata key of the ports that bypass the sidecar.
const EXPOSED_PORTS_META: &str = "k8s-exposed-ports";

/// Returns the catalog node name for a Kubernetes node.
pub fn virtual_node(node: &str) -> Str {
    Str::new(format!("{node}-virtual"))
}

/// A Kubernetes Event to post on a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The pod that the event is about.
    pub pod: PodRef,
    /// Whether the event is a warning.
    pub warning: bool,
    /// The event's reason.
    pub reason: &'static str,
    /// The event's message.
    pub message: String,
}

impl Notice {
    /// A warning that `pod` is not in the catalog.
    pub fn failure(pod: &PodRef, why: impl std::fmt::Display) -> Self {
        let message = format!("Cannot register the pod in the service mesh: {why}");
        Self { pod: pod.clone(), warning: true, reason: "MeshRegistrationFailed", message }
    }
}

/// The desired catalog rows of a pod: its node, service instances and checks.
#[derive(Clone, Debug, PartialEq)]
pub struct Registration {
    /// The pod being registered.
    pub pod: PodRef,
    /// The service name. For a multi-port pod, the name of the first service.
    pub name: Str,
    /// The Consul namespace.
    pub namespace: Str,
    pub(crate) node: NodeRow,
    /// Each service row with its check.
    pub(crate) instances: Vec<Instance>,
    /// An event about the pod's service name.
    pub notice: Option<Notice>,
    /// Warnings about the Services that select the pod.
    pub(super) service_notices: Vec<Notice>,
    /// The cluster IPs whose redirected traffic belongs to this service.
    pub(super) virtual_ips: Vec<Claim>,
}

impl Cluster {
    /// Returns a pod's registration, or `None` if the pod is deleted, finished or has no address.
    ///
    /// `registered_as` is the pod's current service name.
    /// The name never changes, because the pod's certificate and open connections use it.
    ///
    /// # Errors
    /// The pod cannot be registered.
    pub fn registration(
        &self,
        uid: &str,
        registered_as: Option<&Str>,
    ) -> Result<Option<Registration>, Box<Notice>> {
        let pod = match self.pods.get(uid) {
            None => return Ok(None),
            Some(Err(invalid)) => return Err(Box::new(Notice::failure(&invalid.0, &invalid.1))),
            Some(Ok(pod)) => pod,
        };
        if pod.health == Health::Finished
            || [&pod.ip, &pod.host_ip, &pod.node].iter().any(|text| text.is_empty())
        {
            return Ok(None);
        }
        let registration = match &pod.gateway {
            Some(gateway) => self.of_gateway(pod, gateway),
            None => self.of_sidecar(pod, registered_as),
        };
        let checked = registration.and_then(|registration| {
            validate::owner_name("Consul namespace", &registration.namespace).map_err(|e| e.to_string())?;
            Ok(registration)
        });
        checked.map(Some).map_err(|why| Box::new(Notice::failure(&pod.pod, why)))
    }

    fn of_gateway(&self, pod: &Workload, gateway: &Gateway) -> Result<Registration, String> {
        let settings = &self.settings;
        // Any pod author can set annotations, so only gateways in the release's namespace may choose their Consul namespace.
        let namespace = if gateway.kind == Kind::Api {
            Str::new(settings.namespaces.of(&pod.pod.namespace))
        } else if pod.pod.namespace != settings.release_namespace {
            return Err(format!("this kind of gateway must run in namespace {}", settings.release_namespace));
        } else if settings.namespaces == NamespaceMapping::Off {
            Str::new(DEFAULT)
        } else {
            gateway.namespace.clone()
        };
        let service = naming::primary(pod, Some(&gateway.name), &self.selecting(pod));
        let mut registration = self.empty(pod, gateway.name.clone(), namespace);
        let row = self.row(
            pod,
            &registration,
            &pod.pod.name,
            &gateway.name,
            service,
            gateway.fields(pod, service)?,
        );
        registration.instances.push(row);
        Ok(registration)
    }

    fn of_sidecar(&self, pod: &Workload, registered_as: Option<&Str>) -> Result<Registration, String> {
        let settings = &self.settings;
        if !settings.mesh_namespaces.admits(&pod.pod.namespace) {
            return Err(
                "connectInject.k8sAllowNamespaces or k8sDenyNamespaces excludes its namespace".to_owned()
            );
        }
        let selecting = self.selecting(pod);
        let namespace = Str::new(settings.namespaces.of(&pod.pod.namespace));
        if pod.names.len() > 1 {
            let mut registration = self.empty(pod, pod.names[0].clone(), namespace);
            for (position, name) in (0..).zip(&pod.names) {
                let service = selecting.iter().copied().find(|service| service.name == *name);
                self.add_service(&mut registration, pod, name, position, service);
            }
            return Ok(registration);
        }
        let preferred = naming::name(pod, &selecting, settings.acls);
        let name = registered_as.filter(|_| !settings.acls).unwrap_or(&preferred).clone();
        let service = naming::primary(pod, Some(&name), &selecting);
        let mut registration = self.empty(pod, name.clone(), namespace);
        self.add_service(&mut registration, pod, &name, 0, service);
        let notice = |warning, message| {
            Some(Notice { pod: pod.pod.clone(), warning, reason: "MeshServiceName", message })
        };
        registration.notice = match service {
            _ if pod.health == Health::Terminating => None,
            Some(_) if name != preferred => notice(
                true,
                format!(
                    "The pod stays registered as service {name}. Recreate it to register it as {preferred}."
                ),
            ),
            Some(service) if pod.names.is_empty() && service.name != name && settings.acls => notice(
                false,
                format!(
                    "Registered as service {name}, not under the name of Service {0}. To change that, annotate the \
                     ServiceAccount with consul.hashicorp.com/service-name={0} and recreate the pod.",
                    service.name
                ),
            ),
            Some(service) if pod.names.is_empty() && service.name != name => notice(
                false,
                format!("Registered as service {name}, not under the name of Service {}.", service.name),
            ),
            Some(_) if pod.names.is_empty() && name != pod.service_account && name != pod.first_container => {
                notice(
                    false,
                    format!(
                        "Registered as service {name}, the name of its Service. Set consul.hashicorp.com/connect-service to choose another."
                    ),
                )
            }
            _ => None,
        };
        if let Some(primary) = service.filter(|_| pod.transparent) {
            let exposed = self.exposed_ports(pod).into_keys().collect();
            (registration.virtual_ips, registration.service_notices) =
                Services { pod, name: &name, primary, selecting: &selecting, exposed }.resolve();
        }
        Ok(registration)
    }

    /// Adds the pod's service at index `position`, and its sidecar proxy, to `registration`.
    fn add_service(
        &self,
        registration: &mut Registration,
        pod: &Workload,
        name: &str,
        position: u16,
        service: Option<&KubeService>,
    ) {
        let port = pod.ports.get(usize::from(position)).map_or(0, |port| port.number);
        let id = format!("{}-{name}", pod.pod.name);
        let named = if pod.names.len() <= 1 && pod.ports.len() > 1 { &pod.ports[..] } else { &[] };
        let ports: Vec<_> = (named.iter().enumerate())
            .map(|(at, port)| ServicePort {
                name: port.mesh_name(),
                port: port.number.into(),
                default: at == 0,
            })
            .collect();
        let mut application = Role {
            port,
            ports: ports
                .iter()
                .map(|p| NamedPort { name: p.name.clone(), port: p.port, default: p.default })
                .collect(),
            ..Role::default()
        };
        let mut config = pod.proxy_config.clone();
        // Encode the local ports in `Config`, the legacy form, because older servers reject `LocalServicePorts`. Invalid ports can be
        // skipped here, because the servers reject the service row anyway.
        let mut stored = ServiceProxy::default();
        if !ports.is_empty()
            && stored.set_local_ports(&ports).is_ok()
            && let Some(Value::Object(stored)) =
                types::legacy::proxy::config_with_ports(&stored).map(|config| config.to_json())
        {
            config.extend(stored);
        }
        let upstreams =
            pod.upstreams.iter().filter(|_| position == 0).map(|upstream| self.upstream(upstream));
        let paths = pod.exposed_paths.as_deref().filter(|_| position == 0);
        let destination = Sidecar {
            destination_service_name: Str::new(name),
            destination_service_id: Str::new(&id),
            local_service_address: (port != 0).then_some("127.0.0.1"),
            local_service_port: (port != 0).then_some(port),
            upstreams: upstreams.collect(),
            mode: if pod.transparent { "transparent" } else { "" },
            expose: paths.map(|paths| Expose { paths: serde_json::from_str(paths).unwrap_or_default() }),
        };
        let mut sidecar = Role {
            kind: Some(ServiceKind::ConnectProxy),
            port: INBOUND_PORT + position,
            proxy: Some(Proxy { config, sidecar: Some(destination) }),
            ..Role::default()
        };
        if let Some(service) = service.filter(|_| pod.transparent)
            && let Some(ip) = service.ipv4()
        {
            let address = |port| {
                let published = service.ports.iter().find(|published| published.target(pod) == Some(port));
                TaggedAddress { address: ip.clone(), port: published.map_or(0, |published| published.port) }
            };
            application.tagged_addresses.insert("virtual".into(), address(port));
            sidecar.tagged_addresses.insert("virtual".into(), address(port));
            for port in named {
                let address = address(port.number);
                if address.port != 0 && address.port != port.number {
                    sidecar.tagged_addresses.insert(format!("virtual:{}", port.mesh_name()).into(), address);
                }
            }
        }
        if pod.transparent {
            sidecar.tagged_addresses.extend(self.ipv6_addresses(pod));
        }
        let application = self.row(pod, registration, &id, name, service, application);
        let (id, name) = (format!("{id}-sidecar-proxy"), format!("{name}-sidecar-proxy"));
        let mut sidecar = self.row(pod, registration, &id, &name, service, sidecar);
        let exposed = self.exposed_ports(pod);
        if pod.names.len() <= 1 && !exposed.is_empty() {
            let list = exposed.keys().map(u16::to_string).collect::<Vec<_>>().join(",");
            sidecar.service.meta.insert(EXPOSED_PORTS_META.into(), list.into());
        }
        registration.instances.extend([application, sidecar]);
    }

    /// Returns tagged addresses that map the IPv4 addresses of the pod and its Services to their IPv6 counterparts. The proxy uses them to
    /// route an IPv6 address like its IPv4 counterpart.
    fn ipv6_addresses(&self, pod: &Workload) -> Vec<(Str, TaggedAddress)> {
        let services =
            self.selecting(pod).into_iter().filter_map(|service| service.ipv4().zip(service.ipv6()));
        let own = pod.ipv6.as_ref().map(|ipv6| (&pod.ip, ipv6));
        services
            .chain(own)
            .map(|(ipv4, ipv6)| {
                (mesh::ipv6_tag(ipv4).into(), TaggedAddress { address: ipv6.clone(), port: 0 })
            })
            .collect()
    }

    fn upstream(&self, upstream: &Upstream) -> UpstreamRow {
        let local = upstream.partition.is_none() && upstream.peer.is_none() && upstream.datacenter.is_none();
        // With Consul namespaces off, all services are in `default`. An upstream namespace that names a Kubernetes namespace is then
        // dropped.
        let flattened = |name: &str| {
            local && self.settings.namespaces == NamespaceMapping::Off && self.namespaces.contains(name)
        };
        UpstreamRow {
            destination_type: if upstream.prepared_query { "prepared_query" } else { "service" },
            destination_name: upstream.name.clone(),
            destination_namespace: upstream.namespace.clone().filter(|name| !flattened(name)),
            destination_partition: upstream.partition.clone(),
            destination_peer: upstream.peer.clone(),
            destination_port: upstream.destination_port.clone(),
            datacenter: upstream.datacenter.clone(),
            local_bind_address: upstream.bind_address,
            local_bind_port: upstream.port,
            mesh_gateway: MeshGateway { mode: upstream.mesh_gateway_mode.clone() },
        }
    }

    fn empty(&self, pod: &Workload, name: Str, namespace: Str) -> Registration {
        let given = self.settings.node_meta.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let own = [("synthetic-node", "true"), (CLUSTER_META, &self.settings.cluster_id)];
        let node = NodeRow {
            node: virtual_node(&pod.node),
            address: pod.host_ip.clone(),
            partition: Str::new(&self.settings.partition),
            meta: metadata(given.chain(own)),
        };
        Registration {
            pod: pod.pod.clone(),
            name,
            namespace,
            node,
            instances: Vec::new(),
            notice: None,
            service_notices: Vec::new(),
            virtual_ips: Vec::new(),
        }
    }

    /// Builds an instance and its check from `role` and the fields common to all instances of the pod.
    fn row(
        &self,
        pod: &Workload,
        registration: &Registration,
        id: &str,
        name: &str,
        service: Option<&KubeService>,
        role: Role,
    ) -> Instance {
        let PodRef { namespace, name: pod_name, uid } = &pod.pod;
        let own = [
            ("pod-name", pod_name.as_str()),
            ("pod-uid", uid),
            ("k8s-namespace", namespace),
            ("k8s-service-name", service.map_or("", |service| &service.name)),
            (CLUSTER_META, &self.settings.cluster_id),
            ("managed-by", MANAGER),
            ("synthetic-node", "true"),
            ("external-source", "kubernetes"),
        ];
        // The controller's metadata keys override the pod's, because ownership and traffic redirection depend on them.
        let meta = pod.metadata();
        let given = meta.iter().filter(|(key, _)| *key != EXPOSED_PORTS_META);
        let locality = self.nodes.get(&pod.node).cloned().flatten();
        let service = ServiceRow {
            id: Str::new(id),
            service: Str::new(name),
            namespace: registration.namespace.clone(),
            partition: Str::new(&self.settings.partition),
            address: pod.ip.clone(),
            tags: pod.tags.clone(),
            locality: locality.map(|(region, zone)| Locality { region, zone }),
            meta: metadata(given.map(|(key, value)| (key.as_str(), value.as_str())).chain(own)),
            role,
        };
        let (status, output) = match pod.health {
            Health::Ready => ("passing", "Kubernetes health checks passing".to_owned()),
            Health::NotReady => ("critical", format!("Pod \"{namespace}/{pod_name}\" is not ready")),
            Health::Terminating | Health::Finished => {
                ("critical", format!("Pod \"{namespace}/{pod_name}\" is terminating"))
            }
        };
        let check = CheckRow {
            node: registration.node.node.clone(),
            check_id: format!("{namespace}/{id}"),
            name: "Kubernetes Readiness Check",
            r#type: CHECK_TYPE,
            status,
            output,
            service_id: service.id.clone(),
            namespace: service.namespace.clone(),
            partition: service.partition.clone(),
        };
        Instance { service, check }
    }
}

/// Collects metadata pairs. For duplicate keys, the last value wins.
fn metadata<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<Str, Str> {
    let mut meta = BTreeMap::new();
    meta.extend(pairs.map(|(key, value)| (Str::new(key), Str::new(value))));
    meta
}
