//! Determines which of a pod's Services are routed through the mesh, and warns about the others.

use super::{
    cluster::{Cluster, KubeService, ServiceType},
    ignored::IgnoredField,
    naming,
    rows::Notice,
    virtual_ips::{Claim, Rank},
    workload::{Health, Workload},
};
use crate::annotations::PREFIX;
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// A Service setting that does not work in the mesh.
#[derive(Debug)]
pub(crate) struct ServiceProblem {
    pub(crate) service: Str,
    pub(crate) problem: String,
    pub(crate) remedy: String,
}

impl Cluster {
    /// The ports that bypass the proxy, each with a NodePort or LoadBalancer Service that targets it.
    pub(crate) fn exposed_ports(&self, pod: &Workload) -> BTreeMap<u16, &Str> {
        if !(pod.transparent && self.settings.exclude_exposed_ports) {
            return BTreeMap::new();
        }
        let mut exposed = BTreeMap::new();
        for service in
            self.selecting(pod).into_iter().filter(|service| service.kind != ServiceType::ClusterIp)
        {
            exposed.extend(service.ports.iter().filter_map(|port| Some((port.target(pod)?, &service.name))));
        }
        exposed
    }

    /// Returns the mesh service name that this pod would get if it were new. Also returns the Kubernetes Service whose cluster IP routes to
    /// that mesh service.
    pub(crate) fn entry_point(&self, pod: &Workload) -> Option<(Str, Option<Str>)> {
        if !pod.transparent || pod.names.len() > 1 || pod.gateway.is_some() {
            return None;
        }
        let selecting = self.selecting(pod);
        let name = naming::name(pod, &selecting, self.settings.acls);
        let primary =
            naming::primary(pod, Some(&name), &selecting).filter(|service| service.ipv4().is_some());
        Some((name, primary.map(|service| service.name.clone())))
    }

    /// Returns the headless Services whose target ports are redirected to the pod's proxy.
    pub(crate) fn headless(&self, pod: &Workload) -> Vec<&Str> {
        let exposed = self.exposed_ports(pod).into_keys().collect();
        let services = self.selecting(pod).into_iter().filter(|service| service.cluster_ips.is_empty());
        let services = services.filter(|service| redirected(pod, service, &exposed).next().is_some());
        services.map(|service| &service.name).collect()
    }

    pub(crate) fn is_selected_by(&self, pod: &Workload, service: &str) -> bool {
        self.selecting(pod).iter().any(|selecting| selecting.name == service)
    }

    /// Reports the fields of the pod's Services that have no effect on mesh traffic.
    pub(crate) fn ignored_fields(&self, pod: &Workload) -> Vec<ServiceProblem> {
        let Some((name, _)) = self.entry_point(pod) else { return Vec::new() };
        let selecting = self.selecting(pod);
        let Some(primary) = naming::primary(pod, Some(&name), &selecting) else { return Vec::new() };
        let exposed = self.exposed_ports(pod).into_keys().collect();
        Services { pod, name: &name, primary, selecting: &selecting, exposed }.ignored_fields()
    }

    /// Reports Service target ports that the pod's proxy does not forward to.
    pub(crate) fn unserved_ports(&self, pod: &Workload) -> Vec<ServiceProblem> {
        let exposed = self.exposed_ports(pod).into_keys().collect();
        let services = self.selecting(pod).into_iter().filter(|_| pod.transparent);
        services.flat_map(|service| unserved(pod, service, &exposed)).collect()
    }
}

/// Returns the target ports of a Service that are redirected to the proxy.
fn redirected(pod: &Workload, service: &KubeService, exposed: &BTreeSet<u16>) -> impl Iterator<Item = u16> {
    let targets = service.ports.iter().filter_map(|port| port.target(pod));
    targets.filter(|port| pod.redirects(*port) && !exposed.contains(port))
}

fn unserved(
    pod: &Workload,
    service: &KubeService,
    exposed: &BTreeSet<u16>,
) -> impl Iterator<Item = ServiceProblem> {
    let targets: BTreeSet<_> = redirected(pod, service, exposed).collect();
    targets.into_iter().filter(|target| pod.ports.iter().all(|port| port.number != *target)).map(|port| {
        let outcome = pod.ports.first().map_or("no port".to_owned(), |port| format!("port {} instead", port.number));
        ServiceProblem {
            service: service.name.clone(),
            problem: format!(
                "Service {} targets port {port}, which is not a mesh port of the pod, so calls through the mesh reach {outcome}.",
                service.name
            ),
            remedy: format!("List port {port} in the pod annotation {PREFIX}connect-service-port."),
        }
    })
}

/// The Services that select a single-service pod with transparent proxy.
pub(super) struct Services<'a> {
    pub(super) pod: &'a Workload,
    pub(super) name: &'a Str,
    pub(super) primary: &'a KubeService,
    pub(super) selecting: &'a [&'a KubeService],
    /// The ports that bypass the proxy for a NodePort or LoadBalancer Service.
    pub(super) exposed: BTreeSet<u16>,
}

impl Services<'_> {
    /// Returns the cluster IPs that the pod claims as virtual IPs, and a warning for each Service that does not work in the mesh.
    pub(super) fn resolve(&self) -> (Vec<Claim>, Vec<Notice>) {
        let rank = if self.primary.name == *self.name { Rank::SameName } else { Rank::Primary };
        let mut claims = Vec::from_iter(self.primary.ipv4().map(|ip| Claim { ip: ip.clone(), rank }));
        let mut notices = Vec::from_iter(self.check_primary());
        for service in self.selecting.iter().filter(|service| service.name != self.primary.name) {
            // Skip Services that bypass the proxy, and headless Services, which are addressed by pod IP.
            let is_redirected = service.kind == ServiceType::ClusterIp
                && redirected(self.pod, service, &self.exposed).next().is_some();
            let Some(ip) = service.ipv4().filter(|_| is_redirected) else { continue };
            match self.check_alias(service) {
                Ok(()) => claims.push(Claim { ip: ip.clone(), rank: Rank::Alias }),
                Err(why) => notices.push(self.notice(
                    "MeshServiceUnreachable",
                    format!(
                        "Service {} is not routed through the mesh, because {why}. Call Service {} instead.",
                        service.name, self.primary.name
                    ),
                )),
            }
        }
        for ServiceProblem { problem, remedy, .. } in self.ignored_fields() {
            notices.push(self.notice("MeshServiceField", format!("{problem} {remedy}")));
        }
        notices.retain(|_| self.pod.health != Health::Terminating);
        (claims, notices)
    }

    fn ignored_fields(&self) -> Vec<ServiceProblem> {
        let mut problems = Vec::new();
        for service in self.selecting {
            let is_redirected = redirected(self.pod, service, &self.exposed).next().is_some();
            // Report the primary Service even if its ports bypass the proxy, because mesh pods still call it through the mesh.
            let is_primary = service.name == self.primary.name;
            let applies =
                |field: &&IgnoredField| is_redirected || (is_primary && **field != IgnoredField::ExternalIps);
            problems.extend(service.ignored.iter().filter(applies).map(|field| ServiceProblem {
                service: service.name.clone(),
                problem: format!("Service {} has {}.", service.name, field.problem()),
                remedy: field.remedy().to_owned(),
            }));
        }
        problems
    }

    fn check_primary(&self) -> Option<Notice> {
        let service = &self.primary.name;
        if self.primary.ipv4().is_none() && !self.primary.cluster_ips.is_empty() {
            let message = format!(
                "Service {service} is not routed through the mesh, because it has no IPv4 cluster IP. Add IPv4 to its ipFamilies."
            );
            return Some(self.notice("MeshServiceUnreachable", message));
        }
        let ServiceProblem { problem, remedy, .. } =
            unserved(self.pod, self.primary, &self.exposed).next()?;
        Some(self.notice("MeshServicePort", format!("{problem} {remedy}")))
    }

    /// Checks whether the cluster IP of an additional Kubernetes Service can also be a virtual IP of the mesh service. A virtual IP routes
    /// to the default port of any instance, so the Service must select all instances and target only that port.
    fn check_alias(&self, service: &KubeService) -> Result<(), String> {
        if !service.covers(self.primary) {
            return Err(format!("it may select only some instances of service {}", self.name));
        }
        let default = self.pod.ports.first().map(|port| port.number);
        match service.ports.iter().all(|port| port.target(self.pod) == default) {
            true => Ok(()),
            false => Err(format!("it targets another port than the default port of service {}", self.name)),
        }
    }

    fn notice(&self, reason: &'static str, message: String) -> Notice {
        Notice { pod: self.pod.pod.clone(), warning: true, reason, message }
    }
}
