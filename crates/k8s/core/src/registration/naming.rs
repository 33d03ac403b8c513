//! Chooses the service name of a pod, and the Service that stands for it.

use super::{
    cluster::{KubeService, ServiceType},
    workload::Workload,
};
use types::Str;

/// The Service among those that select `pod` whose cluster IP and name represent it.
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

/// The name of a pod with a single service. With ACLs, the login gives it the identity of its ServiceAccount, so no other default works.
pub(super) fn name(pod: &Workload, selecting: &[&KubeService], acls: bool) -> Str {
    let given =
        pod.names.first().or(acls.then_some(&pod.service_account)).or(pod.kubernetes_service.as_ref());
    if let Some(name) = given {
        return name.clone();
    }
    let named_alike = pod.first_container == pod.service_account || pod.first_container == pod.pod.name;
    match primary(pod, None, selecting) {
        // A node port or load balancer, such as `dashboard-nodeport`, exposes a service rather than naming it.
        Some(service) if service.kind == ServiceType::ClusterIp || !named_alike => service.name.clone(),
        _ => pod.first_container.clone(),
    }
}
