//! Decides whether a Service is reached through the mesh or directly at its endpoint addresses.
//!
//! Direct connections bypass intentions, so the mesh is chosen on any sign of membership and whenever information is missing.

use super::{
    endpoints::{Endpoint, Impact, PodSummary, Slice, WatchedEndpoints, is_routable, parse_address},
    keys::{Key, Kind, MeshName},
    release::Release,
    snapshot::{Instances, Snapshot},
    spec::built_in::{Service, ServicePort},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};
use types::entry::{ConfigEntry, EntryBody};

pub(super) struct Membership<'a> {
    release: &'a Release,
    snapshot: &'a Snapshot,
    /// Sorted by address. Host-network pods share their node's address.
    pods: Vec<(IpAddr, &'a PodSummary)>,
    slices: BTreeMap<&'a Key, Vec<&'a Slice>>,
    cluster_ips: BTreeSet<IpAddr>,
    /// The mesh services that stored routes reference, each with its `Port` values.
    stored: BTreeMap<MeshName, BTreeSet<u32>>,
    /// Caches [`Self::is_called_through_mesh`], because many routes may reference a Service with many endpoints.
    called: BTreeMap<Key, bool>,
    /// Caches [`Self::mesh_port`] by Service and port name.
    mesh_ports: BTreeMap<(Key, String), Option<u32>>,
    /// Records the results of [`Self::is_in_mesh`].
    pub(super) watched_endpoints: WatchedEndpoints,
    /// The service names that must still be looked up on the servers.
    pub(super) unread: BTreeSet<MeshName>,
    pub(super) unread_instances: BTreeSet<(MeshName, IpAddr)>,
}

impl<'a> Membership<'a> {
    pub(super) fn new(release: &'a Release, snapshot: &'a Snapshot) -> Self {
        let (mut pods, mut slices) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        if let Some(endpoints) = &snapshot.endpoints {
            for pod in &endpoints.pods {
                pods.extend(pod.addresses.iter().map(|address| (*address, &**pod)));
            }
            for slice in &endpoints.slices {
                slices.entry(&slice.service).or_default().push(&**slice);
            }
        }
        pods.sort_unstable_by_key(|(address, _)| *address);
        let cluster_ips =
            snapshot.all(Kind::Service).flat_map(|object| object.content()).flat_map(cluster_ips).collect();
        let mut stored = BTreeMap::<_, BTreeSet<_>>::new();
        for entry in snapshot.entries.values().filter(|entry| release.owns(entry)) {
            for (name, port) in mesh_services(entry) {
                stored.entry(name).or_default().extend(port);
            }
        }
        let (called, mesh_ports, watched_endpoints, unread, unread_instances) = Default::default();
        Self {
            release,
            snapshot,
            pods,
            slices,
            cluster_ips,
            stored,
            called,
            mesh_ports,
            watched_endpoints,
            unread,
            unread_instances,
        }
    }

    fn mesh_name(&self, service: &Key) -> MeshName {
        MeshName::new(&self.release.namespaces.of(&service.namespace), &service.name)
    }

    fn endpoints(&self, service: &Key) -> Vec<(&'a Slice, &'a Endpoint)> {
        let slices = self.slices.get(service).into_iter().flatten().copied();
        slices.flat_map(|slice| slice.endpoints.iter().map(move |endpoint| (slice, endpoint))).collect()
    }

    fn pods_at(&self, address: IpAddr) -> impl Iterator<Item = &'a PodSummary> {
        let from = &self.pods[self.pods.partition_point(|(other, _)| *other < address)..];
        from.iter().take_while(move |(other, _)| *other == address).map(|(_, pod)| *pod)
    }

    /// Whether a new pod in `namespace` would get a sidecar. `annotation` is the pod's `connect-inject` value.
    fn injects(&self, namespace: &str, annotation: Option<bool>) -> bool {
        let labels = self.snapshot.namespace_labels(namespace);
        let label = labels.and_then(|labels| labels.get("connect-inject")).map_or("", String::as_str);
        self.release.mesh_namespaces.injects(namespace, label, annotation)
    }

    /// Whether the endpoint is not a pod, or is a pod that the pod watch has delivered. The EndpointSlice watch may run ahead of the pod
    /// watch, and a pod not yet seen may be in the mesh.
    fn is_identified(&self, endpoint: &Endpoint) -> bool {
        !endpoint.is_pod || self.pods_at(endpoint.address).next().is_some()
    }

    pub(super) fn is_in_mesh(&mut self, service: &Key) -> bool {
        if let Some(impact) = self.watched_endpoints.services.get(service) {
            return *impact == Impact::Mesh;
        }
        let in_mesh = self.decide(service);
        let impact = if in_mesh { Impact::Mesh } else { Impact::Addresses };
        self.watched_endpoints.services.insert(service.clone(), impact);
        for (_, endpoint) in self.endpoints(service) {
            let known = self.watched_endpoints.addresses.entry(endpoint.address).or_insert(impact);
            *known = impact.max(*known);
        }
        in_mesh
    }

    /// Like [`Self::is_in_mesh`], but false for a Service that shares a mesh service's name and has only non-mesh pods.
    pub(super) fn is_called_through_mesh(&mut self, service: &Key) -> bool {
        if let Some(known) = self.called.get(service) {
            return *known;
        }
        let is_called =
            self.is_in_mesh(service) && (self.has_mesh_pod(service) || !self.has_endpoints(service));
        self.called.insert(service.clone(), is_called);
        is_called
    }

    fn has_mesh_pod(&self, service: &Key) -> bool {
        let mut pods =
            self.endpoints(service).into_iter().flat_map(|(_, endpoint)| self.pods_at(endpoint.address));
        pods.any(|pod| pod.is_member || self.injects(&pod.namespace, pod.wants_sidecar))
    }

    fn has_endpoints(&self, service: &Key) -> bool {
        self.endpoints(service).iter().any(|(_, endpoint)| self.is_identified(endpoint))
    }

    fn decide(&mut self, service: &Key) -> bool {
        // A backend without endpoints is in the mesh if a stored route uses it as a mesh service, or if new pods would be injected.
        let is_expected = !self.has_endpoints(service)
            && (self.stored.contains_key(&self.mesh_name(service)) || self.injects(&service.namespace, None));
        self.snapshot.endpoints.is_none()
            || self.has_mesh_pod(service)
            || is_expected
            || self.is_named(service)
    }

    /// Whether the mesh has an instance with the Service's name, or a config entry with that name that this controller does not own.
    pub(super) fn is_named(&mut self, service: &Key) -> bool {
        self.is_known(self.mesh_name(service))
    }

    fn is_known(&mut self, name: MeshName) -> bool {
        self.snapshot.mesh_names.get(&name).copied().unwrap_or_else(|| {
            self.unread.insert(name);
            true
        })
    }

    /// Returns why requests to the mesh service `name` cannot reach `backend`, a Service or MeshService.
    pub(super) fn why_unreachable(&mut self, backend: &Key, name: MeshName) -> Option<String> {
        let service = name.name.clone();
        if backend.kind == Kind::MeshService {
            return (!self.is_known(name)).then(|| format!("{backend}: the mesh has no service {service}"));
        }
        // Look up a ready endpoint. Pods are registered before they become ready, so a ready pod is already in the catalog.
        let mut endpoints = self.slices.get(backend)?.iter().flat_map(|slice| &slice.endpoints);
        let question = (name, endpoints.find(|endpoint| endpoint.is_ready)?.address);
        match self.snapshot.instances.get(&question) {
            None => {
                self.unread_instances.insert(question);
                None
            }
            Some(Instances::Found) => None,
            Some(Instances::Missing(names)) if names.is_empty() => Some(format!(
                "{backend} is reached through the mesh, which has no instance of {service}; recreate its pods with sidecars"
            )),
            Some(Instances::Missing(names)) => Some(format!(
                "the pods of {backend} are the mesh service {}, not {service}; use a MeshService with that name as the backend",
                names.join(" and ")
            )),
        }
    }

    /// The ready endpoints of a named port of a Service that is not in the mesh, sorted.
    pub(super) fn addresses(&self, service: &Key, port: &str) -> Vec<String> {
        let mut all = BTreeSet::new();
        for (slice, endpoint) in self.endpoints(service) {
            // Exclude cluster IPs, which may route to the pods of a mesh service.
            let is_direct = is_routable(endpoint.address) && !self.cluster_ips.contains(&endpoint.address);
            if endpoint.is_ready && is_direct && self.is_identified(endpoint) {
                all.extend(slice.target(port).map(|port| SocketAddr::new(endpoint.address, port)));
            }
        }
        // A dual-stack Service lists each pod once per address family, so keep only the IPv4 addresses if there are any.
        let has_ipv4 = all.iter().any(SocketAddr::is_ipv4);
        all.iter().filter(|address| address.is_ipv4() == has_ipv4).map(SocketAddr::to_string).collect()
    }

    /// Returns the mesh `Port` for a Service port, or `None` if it maps to the default port.
    pub(super) fn mesh_port(&mut self, key: &Key, service: &Service, port: &ServicePort) -> Option<u32> {
        let question = (key.clone(), port.name.clone());
        if let Some(known) = self.mesh_ports.get(&question) {
            return *known;
        }
        let found = self.find_mesh_port(key, service, port);
        self.mesh_ports.insert(question, found);
        found
    }

    fn find_mesh_port(&self, key: &Key, service: &Service, port: &ServicePort) -> Option<u32> {
        let number = u32::from(port.port);
        if !self.has_endpoints(key) {
            return self.stored.get(&self.mesh_name(key))?.get(&number).copied();
        }
        self.endpoints(key).into_iter().find_map(|(slice, endpoint)| {
            let target = slice.target(&port.name)?;
            let pod = self.pods_at(endpoint.address).find(|pod| pod.other_ports.contains(&target))?;
            // The catalog lists the port under the Kubernetes Service's port number only if a transparent proxy can dial that Service.
            // Otherwise it uses the target port.
            let is_dialed = pod.is_transparent && cluster_ips(service).any(|address| address.is_ipv4());
            Some(if is_dialed { number } else { target.into() })
        })
    }
}

fn cluster_ips(service: &Service) -> impl Iterator<Item = IpAddr> {
    service.spec.cluster_ips.iter().filter_map(|address| parse_address(address))
}

/// Returns the mesh services that a stored route forwards or mirrors to, each with its `Port`. For a `service-router`, includes the routed
/// service itself.
fn mesh_services(entry: &ConfigEntry) -> Vec<(MeshName, Option<u32>)> {
    let mut found = Vec::new();
    let mut add = |namespace: &str, name: &str, port: u32| {
        if entry.body.external_services().iter().all(|external| external.name != name) {
            let namespace = if namespace.is_empty() { entry.tenancy.namespace() } else { namespace };
            found.push((MeshName::new(namespace, name), (port != 0).then_some(port)));
        }
    };
    match &entry.body {
        EntryBody::HttpRoute(route) => {
            for rule in &route.rules {
                rule.services.iter().for_each(|to| add(&to.name.namespace, &to.name, to.port));
                rule.filters.policy.mirrors.iter().for_each(|to| add(&to.namespace, &to.service, 0));
            }
        }
        EntryBody::TcpRoute(route) => {
            route.services.iter().for_each(|to| add(&to.name.namespace, &to.name, to.port));
        }
        EntryBody::ServiceRouter(router) => {
            add("", &entry.name, 0);
            for destination in router.routes.iter().flat_map(|route| &route.destination) {
                add(&destination.namespace, &destination.service, 0);
                destination.splits.iter().for_each(|to| add(&to.namespace, &to.service, 0));
                destination.policy.mirrors.iter().for_each(|to| add(&to.namespace, &to.service, 0));
            }
        }
        _ => {}
    }
    found
}
