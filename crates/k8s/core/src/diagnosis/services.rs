//! Checks a transparent proxy pod against the Services that select it, using the registration controller's rules.

use super::{
    Finding, fields,
    objects::Defaults,
    pods,
    sidecars::{self, RECREATE},
};
use crate::{
    annotations::PREFIX,
    inject::{hook_ports, is_own_container, unmoved_probe_ports},
    install::Install,
    registration::{Cluster, KubeService, PodRef, Settings, Workload},
};
use k8s_openapi::api::core::v1::{Pod, Service};
use std::collections::BTreeMap;

/// The Services of a cluster, or of a set of manifests.
#[derive(Debug)]
pub struct Services(Cluster);

impl Services {
    /// Indexes the Services, keeping only the fields that registrations depend on.
    pub fn new(install: &Install, services: impl IntoIterator<Item = Service>) -> Self {
        let mut all = Self(Cluster::new(Settings::for_services(install)));
        all.extend(services);
        all
    }

    /// Adds Services, replacing existing Services with the same name.
    pub fn extend(&mut self, services: impl IntoIterator<Item = Service>) {
        for service in services {
            let [namespace, name] = [&service.metadata.namespace, &service.metadata.name]
                .map(|text| text.as_deref().unwrap_or_default());
            self.0.set_service(&format!("{namespace}/{name}"), KubeService::of(&service));
        }
    }

    /// Reports ports that still bypass the proxy although no Service exposes them, and newly exposed ports that do not bypass it yet.
    pub fn bypassed_ports(&self, pod: &Pod) -> Vec<Finding> {
        let installed = match sidecars::installed(pod) {
            Some(Ok(installed)) => installed.exposed_ports,
            Some(Err(too_old)) => return vec![*too_old],
            None => return Vec::new(),
        };
        // Invalid annotations are reported separately.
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

    /// Warns about each Service that selects only some pods of a mesh service. In the mesh, its cluster IP also routes to the other pods.
    pub fn partial_selectors(&self, pods: &[Pod]) -> Vec<Finding> {
        let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
        for pod in pods {
            let Ok(workload) = Workload::from_pod(pod) else { continue };
            let Some((name, primary)) = self.0.entry_point(&workload) else { continue };
            groups.entry((pods::names(pod).0, name)).or_default().entry(primary).or_insert((pod, workload));
        }
        let mut findings = Vec::new();
        for ((namespace, name), by_primary) in groups.iter().filter(|(_, by_primary)| by_primary.len() > 1) {
            for service in by_primary.keys().flatten() {
                let unselected = by_primary.values().find(|(_, pod)| !self.0.is_selected_by(pod, service));
                findings.extend(unselected.map(|(pod, _)| {
                    Finding::warning(
                        &format!("Service {namespace}/{service}"),
                        format!(
                            "Service {service} does not select pod {}, but calls through the mesh reach every instance of service {name}.",
                            pods::names(pod).1
                        ),
                        "Give those pods another service name, or route with the subsets of a ServiceResolver.",
                    )
                }));
            }
        }
        findings
    }

    /// Warns about each headless Service of the pod, unless a ServiceDefaults or ProxyDefaults resource allows dialing the pod directly.
    pub fn undialable(
        &self,
        pod: &Pod,
        service_defaults: &[Defaults],
        proxy_defaults: &[Defaults],
    ) -> Vec<Finding> {
        let Ok(workload) = Workload::from_pod(pod) else { return Vec::new() };
        let Some((name, _)) = self.0.entry_point(&workload) else { return Vec::new() };
        let own = service_defaults.iter().filter(|defaults| defaults.metadata.name.as_deref() == Some(&name));
        let mut defaults = own.chain(proxy_defaults);
        let headless = self.0.headless(&workload);
        if headless.is_empty() || defaults.any(Defaults::is_dialed_directly) {
            return Vec::new();
        }
        let warning = |service| {
            Finding::warning(
                &format!("Service {}/{service}", pods::names(pod).0),
                format!(
                    "Service {service} is headless, and no resource lets calls to the addresses of its pods use the mesh."
                ),
                format!("Set transparentProxy.dialedDirectly in the ServiceDefaults {name}."),
            )
        };
        headless.into_iter().map(warning).collect()
    }

    /// A warning for each HTTP lifecycle hook and probe that the kubelet sends to the mTLS listener.
    pub fn kubelet_requests(&self, pod: &Pod) -> Vec<Finding> {
        let Ok(workload) = Workload::from_pod(pod) else { return Vec::new() };
        let (exposed, mut findings) = (self.0.exposed_ports(&workload), Vec::new());
        let is_redirected = |port: &u16| workload.redirects(*port) && !exposed.contains_key(port);
        for container in pods::containers(pod).filter(|container| is_own_container(container)) {
            findings.extend(unmoved_probe_ports(container).filter(is_redirected).map(|port| {
                Finding::warning(
                    &sidecars::object(&PodRef::of(pod)),
                    format!("A probe of container {:?} reaches the mTLS listener instead of port {port}.", container.name),
                    format!("Use an exec probe, or recreate the pod with {PREFIX}transparent-proxy-overwrite-probes on."),
                )
            }));
            findings.extend(hook_ports(container).filter(is_redirected).map(|port| {
                Finding::warning(
                    &sidecars::object(&PodRef::of(pod)),
                    format!(
                        "The HTTP hook of container {:?} fails, because port {port} accepts only mTLS.",
                        container.name
                    ),
                    "Call the application from an exec hook instead.",
                )
            }));
        }
        findings
    }

    /// Warns about each field of an injected pod or its Services that behaves differently in the mesh. Used by the webhook, `check` and
    /// `status`. The caller must have set the pod's namespace and applied the LimitRange defaults.
    pub fn changed_fields(&self, pod: &Pod) -> Vec<Finding> {
        let Ok(workload) = Workload::from_pod(pod) else { return Vec::new() };
        let exposed = self.0.exposed_ports(&workload);
        let mut findings =
            fields::changed(pod, &|port| workload.redirects(port) && !exposed.contains_key(&port));
        for found in self.0.unserved_ports(&workload).into_iter().chain(self.0.ignored_fields(&workload)) {
            let object = format!("Service {}/{}", pods::names(pod).0, found.service);
            findings.push(Finding::warning(&object, found.problem, found.remedy));
        }
        findings
    }
}
