//! Chooses a pod's service name and primary Service.

use super::{
    cluster::{KubeService, ServiceType},
    workload::Workload,
};
use types::Str;

/// Picks the pod's primary Service from the Services that select it.
/// The primary Service's cluster IP and name represent the pod in the mesh.
pub(super) fn primary<'a>(
    pod: &Workload,
    name: Option<&Str>,
    selecting: &[&'a KubeService],
) -> Option<&'a KubeService> {
    if let Some(wanted) = &pod.kubernetes_service {
        return selecting.iter().copied().find(|service| service.name == *wanted);
    }
    selecting.iter().copied().min_by_key(|service| {
        (
            Some(&service.name) != name,
            service.name != pod.service_account,
            service.name != pod.first_container,
            service.cluster_ips.is_empty(),
            service.kind != ServiceType::ClusterIp,
            &service.name,
        )
    })
}

/// Returns the service name of a single-service pod. With ACLs, it defaults to the ServiceAccount name, because login grants the service
/// identity of that name.
pub(super) fn name(pod: &Workload, selecting: &[&KubeService], acls: bool) -> Str {
    let explicit =
        pod.names.first().or(acls.then_some(&pod.service_account)).or(pod.kubernetes_service.as_ref());
    if let Some(name) = explicit {
        return name.clone();
    }
    let names_match = pod.first_container == pod.service_account || pod.first_container == pod.pod.name;
    match primary(pod, None, selecting) {
        // A NodePort or LoadBalancer Service, like `dashboard-nodeport`, is rarely named after the application. Prefer the first
        // container's name to such a Service's name, provided that the pod or its ServiceAccount has that name too.
        Some(service) if service.kind == ServiceType::ClusterIp || !names_match => service.name.clone(),
        _ => pod.first_container.clone(),
    }
}
