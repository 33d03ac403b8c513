//! Applies the flags and defaults of `connect gateway` to the proxy's configuration. Does no I/O.

use crate::{fallback::table::HostPort, routes::Routes};
use proxy_plan::{Address, Balancer, Cluster, Discovery, Ejection, Group, Listener, Resource, Str};
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

/// The base ejection time, which is multiplied by the number of a backend's recent failures.
const EJECTION_TIME: Duration = Duration::from_secs(5);

pub(crate) struct Overrides {
    /// The addresses that the gateway has bound. They replace the listener addresses in the proxy's configuration.
    pub(crate) listen: Vec<SocketAddr>,
    /// This gateway's own addresses. A remote backend at any of these addresses would cause a routing loop.
    pub(crate) own: BTreeSet<HostPort>,
    pub(crate) connect_timeout: Option<Duration>,
}

impl Overrides {
    /// Applies the overrides to `plans` and returns the resulting routes. Adds a message to `omitted` for each item that it removes.
    pub(crate) fn apply(&self, plans: &mut Vec<Resource>, omitted: &mut BTreeSet<String>) -> Routes {
        let routes = Routes::of(plans);
        let omitted_before = omitted.len();
        let mut remove_loops = |cluster: &Str, groups: &mut [Group]| {
            let is_remote = routes.by_cluster.get(cluster).is_some_and(|route| route.kind.is_remote());
            for group in groups.iter_mut().filter(|_| is_remote) {
                let loops = group.endpoints.extract_if(.., |one| {
                    self.own.iter().any(|own| own.host == one.host && own.port == one.port)
                });
                omitted.extend(loops.map(|one| {
                    format!("a backend of {cluster} has this gateway's own address, {}", one.host)
                }));
            }
        };
        let mut template = None;
        for mut plan in std::mem::take(plans) {
            match plan {
                Resource::Listener(listener) => {
                    template.get_or_insert(listener);
                    continue;
                }
                Resource::Cluster(ref mut cluster) => {
                    self.tune(cluster);
                    if let Discovery::Dns { groups, .. } = &mut cluster.discovery {
                        remove_loops(&cluster.name, groups);
                    }
                }
                Resource::Endpoints(ref mut found) => remove_loops(&found.cluster, &mut found.groups),
                Resource::Routes(_) | Resource::Secret(_) => {}
            }
            plans.push(plan);
        }
        if let Some(template) = template {
            plans.extend(self.listen.iter().map(|at| {
                let address = Address::Tcp(at.ip().to_string().into(), at.port());
                Resource::Listener(Box::new(Listener {
                    name: format!("default:{at}").into(),
                    address,
                    dual_stack: false,
                    ..Listener::clone(&template)
                }))
            }));
        }
        if omitted.len() == omitted_before { routes } else { Routes::of(plans) }
    }

    /// Applies defaults that suit few, long-lived tunnels: prefer the less busy backend, and eject a backend after one failure.
    fn tune(&self, cluster: &mut Cluster) {
        cluster.connect_timeout = self.connect_timeout.or(cluster.connect_timeout);
        if cluster.tls.is_some() {
            return;
        }
        cluster.panic_percent.get_or_insert(0);
        cluster.balancer.get_or_insert(Balancer::LeastRequest(None));
        if let Some(ejection) = cluster.ejection.as_mut().filter(|ejection| **ejection == Ejection::default())
        {
            ejection.failures = Some(1);
            ejection.base_time = Some(EJECTION_TIME);
        }
    }
}
