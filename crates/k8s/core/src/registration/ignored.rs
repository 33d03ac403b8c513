//! Service fields that kube-proxy implements, and that therefore have no effect on mesh traffic.

use k8s_openapi::api::core::v1::Service;

const TOPOLOGY_ANNOTATIONS: [&str; 2] =
    ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];

/// A Service field that has no effect on mesh traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IgnoredField {
    InternalTrafficPolicy,
    SessionAffinity,
    TrafficDistribution,
    TopologyMode,
    PublishNotReadyAddresses,
    ExternalIps,
}

impl IgnoredField {
    /// Returns the ignored fields that a Service sets. A headless Service has none, because it does not use kube-proxy.
    pub(super) fn all(service: &Service) -> Vec<Self> {
        let Some(spec) = service.spec.as_ref().filter(|spec| spec.cluster_ip.as_deref() != Some("None"))
        else {
            return Vec::new();
        };
        let mut modes =
            TOPOLOGY_ANNOTATIONS.iter().filter_map(|key| service.metadata.annotations.as_ref()?.get(*key));
        let fields = [
            (Self::InternalTrafficPolicy, spec.internal_traffic_policy.as_deref() == Some("Local")),
            (Self::SessionAffinity, spec.session_affinity.as_deref() == Some("ClientIP")),
            (Self::TrafficDistribution, spec.traffic_distribution.is_some()),
            (Self::TopologyMode, modes.any(|mode| mode.eq_ignore_ascii_case("auto"))),
            (Self::PublishNotReadyAddresses, spec.publish_not_ready_addresses == Some(true)),
            (Self::ExternalIps, spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty())),
        ];
        fields.into_iter().filter_map(|(field, is_set)| is_set.then_some(field)).collect()
    }

    /// Describes the ignored field for a warning, worded to follow "The Service has".
    pub(super) fn problem(self) -> &'static str {
        match self {
            Self::InternalTrafficPolicy => {
                "internalTrafficPolicy: Local, but calls through the mesh reach all nodes"
            }
            Self::SessionAffinity => "sessionAffinity: ClientIP, which calls through the mesh ignore",
            Self::TrafficDistribution => "a trafficDistribution, which calls through the mesh ignore",
            Self::TopologyMode => "topology-aware routing, which calls through the mesh ignore",
            Self::PublishNotReadyAddresses => {
                "publishNotReadyAddresses, but calls through the mesh go to ready pods"
            }
            Self::ExternalIps => "externalIPs, whose clients are redirected to the mTLS listener",
        }
    }

    pub(super) fn remedy(self) -> &'static str {
        match self {
            Self::InternalTrafficPolicy => "To keep calls on the node, leave its pods out of the mesh.",
            Self::SessionAffinity => "Use a ServiceResolver whose loadBalancer hashes sourceIP instead.",
            Self::TrafficDistribution | Self::TopologyMode => {
                "Use prioritizeByLocality in a ServiceResolver instead."
            }
            Self::PublishNotReadyAddresses => "Use a headless Service and dialedDirectly instead.",
            Self::ExternalIps => "Use a gateway, or a NodePort or LoadBalancer Service.",
        }
    }
}
