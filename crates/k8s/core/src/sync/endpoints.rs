//! Finds the addresses at which a Service is registered.

use super::{Config, NodeAddressType};
use k8s_openapi::api::{
    core::v1::{Node, Service, ServicePort, ServiceSpec},
    discovery::v1::{Endpoint, EndpointSlice},
    networking::v1::Ingress,
};
use std::collections::{BTreeMap, HashMap};

/// The cluster's EndpointSlices, nodes and Ingress rules, indexed for resolving Service addresses.
#[derive(Default)]
pub struct Cluster<'a> {
    slices: HashMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
    nodes: HashMap<&'a str, &'a Node>,
    routes: HashMap<(&'a str, &'a str), Vec<Route<'a>>>,
}

/// An Ingress rule for the path `/`.
struct Route<'a> {
    ingress: &'a Ingress,
    host: Option<&'a str>,
    port: u16,
}

/// Which port of a Service is registered.
#[derive(Clone, Copy)]
pub(super) enum Port<'a> {
    Number(u16),
    Of(&'a ServicePort),
    /// No port, as for a headless Service that declares none.
    None,
}

/// One address of a Service.
pub(super) struct Target<'a> {
    /// The address that the instance ID is derived from.
    /// For a NodePort Service it is the pod's address, because several pods can share a node.
    pub(super) identity: &'a str,
    pub(super) address: &'a str,
    pub(super) port: u16,
    /// `None` if Kubernetes has no health information for the address.
    pub(super) ready: Option<bool>,
    pub(super) endpoint: Option<&'a Endpoint>,
}

impl<'a> Cluster<'a> {
    /// Indexes the given EndpointSlices, nodes and Ingresses.
    pub fn new(
        slices: impl IntoIterator<Item = &'a EndpointSlice>,
        nodes: impl IntoIterator<Item = &'a Node>,
        ingresses: impl IntoIterator<Item = &'a Ingress>,
    ) -> Self {
        let nodes = nodes.into_iter().filter_map(|node| Some((node.metadata.name.as_deref()?, node)));
        let mut cluster = Self { nodes: nodes.collect(), ..Self::default() };
        for slice in slices {
            let service = slice.metadata.labels.as_ref().and_then(|l| l.get("kubernetes.io/service-name"));
            if let (Some(namespace), Some(service)) = (&slice.metadata.namespace, service) {
                cluster.slices.entry((namespace, service)).or_default().push(slice);
            }
        }
        ingresses.into_iter().for_each(|ingress| cluster.add_routes(ingress));
        cluster
    }

    fn add_routes(&mut self, ingress: &'a Ingress) {
        let (Some(namespace), Some(spec)) = (&ingress.metadata.namespace, &ingress.spec) else { return };
        for rule in spec.rules.iter().flatten() {
            let host = rule.host.as_deref();
            let tls = spec.tls.iter().flatten().any(|tls| match (&tls.hosts, host) {
                (Some(hosts), Some(host)) => hosts.iter().any(|pattern| covers(pattern, host)),
                (hosts, _) => hosts.is_none(),
            });
            let roots =
                rule.http.iter().flat_map(|http| &http.paths).filter(|p| p.path.as_deref() == Some("/"));
            for backend in roots.filter_map(|path| path.backend.service.as_ref()) {
                let route = Route { ingress, host, port: if tls { 443 } else { 80 } };
                self.routes.entry((namespace, &backend.name)).or_default().push(route);
            }
        }
    }

    /// The addresses to register for a Service, which depend on its `spec.type`.
    pub(super) fn targets(
        &self,
        config: &Config,
        service: &'a Service,
        spec: &'a ServiceSpec,
        port: Port<'_>,
    ) -> Vec<Target<'a>> {
        let meta = &service.metadata;
        let key = (meta.namespace.as_deref().unwrap_or_default(), meta.name.as_deref().unwrap_or_default());
        let slices = self.slices.get(&key).map_or(&[][..], Vec::as_slice);
        let endpoints = endpoints(slices, spec, port);
        let tracked = has_selector(spec) || !slices.is_empty();
        let ready = tracked.then(|| endpoints.iter().any(|target| target.ready == Some(true)));
        let front = |address, port| Target { identity: address, address, port, ready, endpoint: None };
        let service_port = port.number(|port| Some(port.port)).unwrap_or_default();

        if let Some(ips) = spec.external_ips.as_ref().filter(|ips| !ips.is_empty()) {
            return ips.iter().map(|ip| front(ip, service_port)).collect();
        }
        match spec.type_.as_deref().unwrap_or("ClusterIP") {
            "ClusterIP" => {
                let routes = self.routes.get(&key).into_iter().flatten().filter(|_| config.ingress.enabled);
                let hosts =
                    routes.flat_map(|r| r.addresses(config).into_iter().map(|host| front(host, r.port)));
                let hosts: Vec<_> = hosts.collect();
                if hosts.is_empty() { endpoints } else { hosts }
            }
            "NodePort" => {
                let on_node = |target: Target<'a>| {
                    let node = self.nodes.get(target.endpoint?.node_name.as_deref()?)?;
                    let address = node_address(node, config.node_port_sync_type)?;
                    Some(Target { address, port: port.number(|port| port.node_port)?, ..target })
                };
                endpoints.into_iter().filter_map(on_node).collect()
            }
            "LoadBalancer" if config.sync_load_balancer_endpoints => endpoints,
            "LoadBalancer" => {
                let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
                let points = status.into_iter().flat_map(|status| status.ingress.iter().flatten());
                let addresses = points.filter_map(|point| point.ip.as_deref().or(point.hostname.as_deref()));
                addresses.map(|address| front(address, service_port)).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl<'a> Route<'a> {
    fn addresses(&self, config: &Config) -> Vec<&'a str> {
        if !config.ingress.load_balancer_ips {
            return self.host.filter(|host| !host.starts_with('*')).into_iter().collect();
        }
        let status = self.ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref());
        let points = status.into_iter().flat_map(|status| status.ingress.iter().flatten());
        points.filter_map(|point| point.ip.as_deref().or(point.hostname.as_deref())).collect()
    }
}

impl Port<'_> {
    fn number(self, of: impl FnOnce(&ServicePort) -> Option<i32>) -> Option<u16> {
        match self {
            Self::Number(number) => Some(number),
            Self::Of(port) => of(port)?.try_into().ok(),
            Self::None => Some(0),
        }
    }
}

fn has_selector(spec: &ServiceSpec) -> bool {
    spec.selector.as_ref().is_some_and(|selector| !selector.is_empty())
}

fn covers(pattern: &str, host: &str) -> bool {
    pattern == host
        || host.split_once('.').is_some_and(|(_, parent)| pattern.strip_prefix("*.") == Some(parent))
}

/// One target per endpoint that serves the port. A dual-stack pod counts once, in the Service's primary family.
fn endpoints<'a>(slices: &[&'a EndpointSlice], spec: &ServiceSpec, port: Port<'_>) -> Vec<Target<'a>> {
    let family = spec.ip_families.iter().flatten().next().filter(|_| has_selector(spec));
    let mut targets = BTreeMap::<&str, Target<'a>>::new();
    for slice in slices.iter().filter(|slice| family.is_none_or(|family| *family == slice.address_type)) {
        let port = port.number(|wanted| {
            let name = wanted.name.as_deref().unwrap_or_default();
            slice.ports.iter().flatten().find(|port| port.name.as_deref().unwrap_or_default() == name)?.port
        });
        let Some(port) = port else { continue };
        for endpoint in &slice.endpoints {
            let Some(address) = endpoint.addresses.first() else { continue };
            let ready = endpoint.conditions.as_ref().and_then(|conditions| conditions.ready).unwrap_or(true);
            // If an address appears twice, prefer the ready endpoint.
            // This happens briefly when it moves between slices or a new pod reuses it.
            if ready || !targets.contains_key(address.as_str()) {
                let target =
                    Target { identity: address, address, port, ready: Some(ready), endpoint: Some(endpoint) };
                targets.insert(address, target);
            }
        }
    }
    targets.into_values().collect()
}

fn node_address(node: &Node, preference: NodeAddressType) -> Option<&str> {
    let addresses = node.status.as_ref()?.addresses.as_ref()?;
    let of =
        |kind| addresses.iter().find(|address| address.type_ == kind).map(|found| found.address.as_str());
    match preference {
        NodeAddressType::ExternalFirst => of("ExternalIP").or_else(|| of("InternalIP")),
        NodeAddressType::ExternalOnly => of("ExternalIP"),
        NodeAddressType::InternalOnly => of("InternalIP"),
    }
}
