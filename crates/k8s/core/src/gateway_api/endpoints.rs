//! Summaries of pods and EndpointSlices for resolving backends. A cluster has many of both, so the full objects are not kept.

use super::keys::{Key, Kind};
use crate::{
    annotations::{Annotations, MANAGED_BY},
    inject::is_injected,
    registration::Workload,
};
use k8s_openapi::api::{core::v1::Pod, discovery::v1::EndpointSlice};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};
use types::Str;

/// The instance metadata service of EC2, whose IPv6 address is not link-local.
const METADATA_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);

/// All pods and EndpointSlices of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Endpoints {
    /// The pods.
    pub pods: Vec<Arc<PodSummary>>,
    /// The slices.
    pub slices: Vec<Arc<Slice>>,
}

/// The fields of a pod that determine how a gateway reaches it.
#[derive(Debug, PartialEq, Eq)]
pub struct PodSummary {
    pub(super) namespace: Str,
    /// Empty once the pod has terminated, because its addresses may be reused.
    pub(super) addresses: Vec<IpAddr>,
    /// Whether the pod has a proxy, or is registered as if it had one.
    pub(super) is_member: bool,
    /// The pod's `connect-inject` annotation. An invalid value counts as true.
    pub(super) wants_sidecar: Option<bool>,
    /// The pod's named mesh ports, excluding the default port.
    pub(super) other_ports: Vec<u16>,
    pub(super) is_transparent: bool,
}

impl PodSummary {
    /// Extracts the fields of a pod that the gateway controller needs.
    pub fn of(pod: &Pod) -> Self {
        let annotations = Annotations(pod.metadata.annotations.as_ref());
        let live = pod.status.iter().filter(|s| !matches!(s.phase.as_deref(), Some("Succeeded" | "Failed")));
        let texts = live.flat_map(|s| s.pod_ips.iter().flatten().map(|item| &item.ip).chain(&s.pod_ip));
        let addresses: BTreeSet<_> = texts.filter_map(|text| parse_address(text)).collect();
        let workload = annotations.text("connect-service-port").and_then(|_| Workload::from_pod(pod).ok());
        Self {
            namespace: Str::new(pod.metadata.namespace.as_deref().unwrap_or_default()),
            addresses: addresses.into_iter().collect(),
            is_member: is_injected(pod)
                || Annotations(pod.metadata.labels.as_ref()).text(MANAGED_BY).is_some(),
            wants_sidecar: annotations.boolean("connect-inject").unwrap_or(Some(true)),
            other_ports: workload.as_ref().map(Workload::other_ports).unwrap_or_default(),
            is_transparent: annotations.text("transparent-proxy-status") == Some("enabled"),
        }
    }
}

/// An EndpointSlice.
#[derive(Debug, PartialEq, Eq)]
pub struct Slice {
    pub(super) service: Key,
    /// The target port of each TCP port of the Service, by port name.
    ports: Vec<(Str, u16)>,
    pub(super) endpoints: Vec<Endpoint>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) address: IpAddr,
    pub(super) is_ready: bool,
    pub(super) is_pod: bool,
}

impl Slice {
    /// Converts an EndpointSlice, skipping endpoints that have no IP address.
    pub fn of(slice: &EndpointSlice) -> Self {
        let name = slice.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/service-name"));
        let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
        let tcp =
            slice.ports.iter().flatten().filter(|port| port.protocol.as_deref().is_none_or(|p| p == "TCP"));
        let ports = tcp.filter_map(|port| {
            let number = u16::try_from(port.port?).ok().filter(|number| *number != 0)?;
            Some((Str::new(port.name.as_deref().unwrap_or_default()), number))
        });
        let endpoints = slice.endpoints.iter().filter_map(|endpoint| {
            Some(Endpoint {
                address: parse_address(endpoint.addresses.first()?)?,
                is_ready: endpoint
                    .conditions
                    .as_ref()
                    .and_then(|conditions| conditions.ready)
                    .unwrap_or(true),
                is_pod: endpoint.target_ref.as_ref().is_some_and(|to| to.kind.as_deref() == Some("Pod")),
            })
        });
        Self {
            service: Key::new(Kind::Service, namespace, name.map_or("", String::as_str)),
            ports: ports.collect(),
            endpoints: endpoints.collect(),
        }
    }

    pub(super) fn target(&self, name: &str) -> Option<u16> {
        self.ports.iter().find(|(own, _)| own == name).map(|(_, number)| *number)
    }
}

/// Parses an IP address. An IPv4-mapped IPv6 address becomes IPv4, so that equal addresses compare equal.
pub(super) fn parse_address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Whether a backend may have this address. Excludes virtual IPs, and addresses that lead to the gateway's own pod or node.
pub(super) fn is_routable(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => !(v4.is_loopback() || v4.is_link_local() || matches!(v4.octets()[0], 0 | 224..)),
        IpAddr::V6(v6) => {
            !(v6.is_loopback()
                || v6.is_unspecified()
                || v6.is_multicast()
                || v6.is_unicast_link_local()
                || v6 == METADATA_V6)
        }
    }
}

/// How a change to a pod or EndpointSlice affects a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// The change may affect a mesh backend, whose instances the servers already track in the catalog.
    Mesh,
    /// The change may alter the addresses that the gateway sends requests to.
    Addresses,
}

/// The Services and endpoint addresses that a plan depends on.
#[derive(Debug, Default)]
pub struct WatchedEndpoints {
    pub(super) services: BTreeMap<Key, Impact>,
    pub(super) addresses: BTreeMap<IpAddr, Impact>,
}

impl WatchedEndpoints {
    /// Whether no route has a Service as its backend.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Returns the impact of a change to the pod, or `None` if the plan does not depend on it.
    pub fn of_pod(&self, pod: &PodSummary) -> Option<Impact> {
        pod.addresses.iter().filter_map(|address| self.addresses.get(address)).max().copied()
    }

    /// Returns the impact of a change to the slice, or `None` if the plan does not depend on it.
    pub fn of_slice(&self, slice: &Slice) -> Option<Impact> {
        self.services.get(&slice.service).copied()
    }
}
