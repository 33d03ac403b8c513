//! Compares a pod that has transparent proxy with the Services that select it, by the rules of the registration controller.

use super::{
    Finding, pods,
    sidecars::{self, RECREATE},
};
use crate::{
    install::Install,
    registration::{Cluster, KubeService, PodRef, Settings, Workload},
};
use k8s_openapi::api::core::v1::{Pod, Service};

/// The Services of a cluster, or of a set of manifests.
#[derive(Debug)]
pub struct Services(Cluster);

impl Services {
    /// Keeps only what registrations depend on.
    ///
    /// # Errors
    /// A chart value is invalid.
    pub fn new(install: &Install, services: impl IntoIterator<Item = Service>) -> Result<Self, String> {
        let mut all = Self(Cluster::new(Settings::new(install, "")?));
        all.extend(services);
        Ok(all)
    }

    /// Adds Services, or replaces those of the same names.
    pub fn extend(&mut self, services: impl IntoIterator<Item = Service>) {
        for service in services {
            let [namespace, name] = [&service.metadata.namespace, &service.metadata.name]
                .map(|text| text.as_deref().unwrap_or_default());
            self.0.set_service(&format!("{namespace}/{name}"), KubeService::of(&service));
        }
    }

    /// The ports that bypass the proxy although they no longer should, and those that should but do not.
    pub fn bypassed_ports(&self, pod: &Pod) -> Vec<Finding> {
        let installed = match sidecars::installed(pod) {
            Some(Ok(installed)) => installed.exposed_ports,
            Some(Err(too_old)) => return vec![*too_old],
            None => return Vec::new(),
        };
        // An invalid annotation is a finding of its own.
        let Ok(workload) = Workload::from_pod(pod) else { return Vec::new() };
        let wanted = self.0.exposed_ports(&workload);
        let stale = installed.iter().filter(|port| !wanted.contains_key(port) && workload.redirects(**port));
        let cause = match self.0.settings.exclude_exposed_ports {
            true => "no NodePort or LoadBalancer Service targets it any more",
            false => "connectInject.transparentProxy.excludeExposedPorts is false now",
        };
        let stale = stale.map(|port| {
            format!("Port {port} still bypasses the proxy and its intentions, although {cause}.")
        });
        let missing =
            wanted.iter().filter(|(port, _)| !installed.contains(port) && workload.redirects(**port));
        let missing = missing.map(|(port, service)| {
            format!(
                "Port {port} refuses the clients of Service {service} that are outside the mesh: the pod started before a \
                 NodePort or LoadBalancer Service targeted that port."
            )
        });
        stale
            .chain(missing)
            .map(|problem| Finding::error(&sidecars::object(&PodRef::of(pod)), problem, RECREATE))
            .collect()
    }

    /// A warning for each port that a Service targets and the proxy does not forward to. Replicas get equal findings.
    pub fn unserved_ports(&self, pod: &Pod) -> Vec<Finding> {
        let ports = Workload::from_pod(pod).into_iter().flat_map(|workload| self.0.unserved_ports(&workload));
        let object = |service| format!("Service {}/{service}", pods::names(pod).0);
        ports.map(|port| Finding::warning(&object(port.service), port.problem, port.remedy)).collect()
    }
}
