//! Enumerates the services to which a config entry sends traffic.

use super::{
    ConfigEntry, EntryBody, ExternalService, Failover, FailoverTarget, Redirect, RouteDestination,
    ServiceRef, Split,
};
use crate::names::fold;
use std::{collections::BTreeSet, fmt};

/// A reference from an entry to a service, as written. Empty fields are inherited from the referring entry.
#[derive(Clone, Copy, Debug)]
pub struct ServiceLink<'a> {
    /// The field that contains the reference.
    pub field: LinkField<'a>,
    /// Name of the service.
    pub service: &'a str,
    /// Subset of its instances.
    pub subset: &'a str,
    /// Namespace of the service.
    pub namespace: &'a str,
    /// Partition of the service.
    pub partition: &'a str,
}

/// A field that refers to a service. It is displayed as its path in the API, such as `Routes[0].Destination.Splits[1]`.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "fields are the indexes and keys on the path, and the record at its end")]
pub enum LinkField<'a> {
    /// The destination of a route. A route without a destination leads to the router's own service.
    Route { route: usize, destination: Option<&'a RouteDestination> },
    /// A weighted split in the destination of a `service-router` route.
    RouteSplit { route: usize, index: usize, split: &'a Split },
    /// A request mirror in a `service-router` route.
    RouteMirror { route: usize, index: usize },
    /// A weighted split in a `service-splitter` entry.
    Split { index: usize, split: &'a Split },
    /// The redirect of a resolver.
    Redirect(&'a Redirect),
    /// A target named directly in a `service-resolver` failover block, rather than in that block's `Targets` list.
    Failover { key: &'a str, failover: &'a Failover },
    /// A target of a failover.
    FailoverTarget { key: &'a str, index: usize, target: &'a FailoverTarget },
    /// A service of an ingress gateway's listener.
    ListenerService { listener: usize, index: usize },
    /// A service of a terminating gateway.
    LinkedService { index: usize },
    /// A service of an HTTP route's rule.
    RuleService { rule: usize, index: usize },
    /// A mirror of an HTTP route's rule.
    RuleMirror { rule: usize, index: usize },
    /// A service of a TCP route.
    TcpService { index: usize },
}

impl fmt::Display for LinkField<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route { route, .. } => write!(f, "Routes[{route}].Destination"),
            Self::RouteSplit { route, index, .. } => write!(f, "Routes[{route}].Destination.Splits[{index}]"),
            Self::RouteMirror { route, index } => write!(f, "Routes[{route}].Destination.Mirrors[{index}]"),
            Self::Split { index, .. } => write!(f, "Splits[{index}]"),
            Self::Redirect(_) => f.write_str("Redirect"),
            Self::Failover { key, .. } => write!(f, "Failover[{key}]"),
            Self::FailoverTarget { key, index, .. } => write!(f, "Failover[{key}].Targets[{index}]"),
            Self::ListenerService { listener, index } => write!(f, "Listeners[{listener}].Services[{index}]"),
            Self::LinkedService { index } | Self::TcpService { index } => write!(f, "Services[{index}]"),
            Self::RuleService { rule, index } => write!(f, "Rules[{rule}].Services[{index}]"),
            Self::RuleMirror { rule, index } => write!(f, "Rules[{rule}].Filters.Mirrors[{index}]"),
        }
    }
}

impl<'a> ServiceLink<'a> {
    fn own(field: LinkField<'a>) -> Self {
        Self { field, service: "", subset: "", namespace: "", partition: "" }
    }

    fn of_gateway(field: LinkField<'a>, to: &'a ServiceRef) -> Self {
        Self { field, service: &to.name, subset: "", namespace: &to.namespace, partition: &to.partition }
    }
}

/// A [`ServiceLink`] from any record with the fields `service`, `service_subset`, `namespace` and `partition`.
macro_rules! link {
    ($field:expr, $to:expr) => {
        ServiceLink {
            field: $field,
            service: &$to.service,
            subset: &$to.service_subset,
            namespace: &$to.namespace,
            partition: &$to.partition,
        }
    };
}

impl ConfigEntry {
    /// Returns all references to mesh services as traffic targets. This includes services in other datacenters and peers, and targets that
    /// receive no traffic, such as a split of weight 0.
    pub fn service_links(&self) -> Vec<ServiceLink<'_>> {
        let mut out = Vec::new();
        match &self.body {
            EntryBody::ServiceRouter(router) => {
                for (route, destination) in router.routes.iter().map(|r| r.destination.as_ref()).enumerate() {
                    let field = LinkField::Route { route, destination };
                    let Some(to) = destination else {
                        out.push(ServiceLink::own(field));
                        continue;
                    };
                    for (index, split) in to.splits.iter().enumerate() {
                        out.push(link!(LinkField::RouteSplit { route, index, split }, split));
                    }
                    for (index, mirror) in to.policy.mirrors.iter().enumerate() {
                        out.push(link!(LinkField::RouteMirror { route, index }, mirror));
                    }
                    out.push(link!(field, to));
                }
            }
            EntryBody::ServiceSplitter(splitter) => {
                for (index, split) in splitter.splits.iter().enumerate() {
                    out.push(link!(LinkField::Split { index, split }, split));
                }
            }
            EntryBody::ServiceResolver(resolver) => {
                if let Some(redirect) = &resolver.redirect {
                    out.push(link!(LinkField::Redirect(redirect), redirect));
                }
                for (key, failover) in &resolver.failover {
                    let key = key.as_str();
                    for (index, target) in failover.targets.iter().enumerate() {
                        out.push(link!(LinkField::FailoverTarget { key, index, target }, target));
                    }
                    out.push(ServiceLink {
                        field: LinkField::Failover { key, failover },
                        service: &failover.service,
                        subset: &failover.service_subset,
                        namespace: &failover.namespace,
                        partition: "",
                    });
                }
            }
            EntryBody::IngressGateway(gateway) => {
                for (listener, services) in gateway.listeners.iter().map(|l| &l.services).enumerate() {
                    for (index, to) in services.iter().enumerate() {
                        out.push(ServiceLink::of_gateway(
                            LinkField::ListenerService { listener, index },
                            &to.name,
                        ));
                    }
                }
            }
            EntryBody::TerminatingGateway(gateway) => {
                for (index, to) in gateway.services.iter().enumerate() {
                    out.push(ServiceLink::of_gateway(LinkField::LinkedService { index }, &to.name));
                }
            }
            EntryBody::HttpRoute(route) => {
                for (rule, body) in route.rules.iter().enumerate() {
                    for (index, to) in body.services.iter().enumerate() {
                        out.push(ServiceLink::of_gateway(LinkField::RuleService { rule, index }, &to.name));
                    }
                    for (index, mirror) in body.filters.policy.mirrors.iter().enumerate() {
                        out.push(link!(LinkField::RuleMirror { rule, index }, mirror));
                    }
                }
            }
            EntryBody::TcpRoute(route) => {
                for (index, to) in route.services.iter().enumerate() {
                    out.push(ServiceLink::of_gateway(LinkField::TcpService { index }, &to.name));
                }
            }
            EntryBody::ServiceDefaults(_)
            | EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceIntentions(_)
            | EntryBody::ExportedServices(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::ApiGateway(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_)
            | EntryBody::FileSystemCertificate(_) => {}
        }
        let external: BTreeSet<_> = self.body.external_services().iter().map(|s| fold(&s.name)).collect();
        if !external.is_empty() {
            out.retain(|to| {
                !(to.namespace.is_empty() && to.partition.is_empty() && external.contains(&fold(to.service)))
            });
        }
        out
    }
}

impl EntryBody {
    /// The services of a gateway's route that are outside the mesh.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only routes have such services")]
    pub fn external_services(&self) -> &[ExternalService] {
        match self {
            Self::HttpRoute(route) => &route.external_services,
            Self::TcpRoute(route) => &route.external_services,
            _ => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::entry::{ConfigEntry, EntryKind};

    #[test]
    fn every_field_that_refers_to_a_service_is_listed() {
        let mut fields = Vec::new();
        for kind in EntryKind::ALL.iter().copied() {
            let entry = ConfigEntry { body: kind.sample(), ..ConfigEntry::new(kind, "web") };
            for link in entry.service_links() {
                assert!(!link.service.is_empty() && !link.namespace.is_empty(), "{kind}: {link:?}");
                let path = link.field.to_string();
                let names: Vec<&str> = path.split(['[', ']']).step_by(2).collect();
                fields.push(format!("{kind} {}", names.concat()));
            }
        }
        let expected = [
            "service-resolver Redirect",
            "service-resolver Failover.Targets",
            "service-resolver Failover",
            "service-splitter Splits",
            "service-router Routes.Destination.Splits",
            "service-router Routes.Destination.Mirrors",
            "service-router Routes.Destination",
            "ingress-gateway Listeners.Services",
            "terminating-gateway Services",
            "http-route Rules.Services",
            "http-route Rules.Filters.Mirrors",
            "tcp-route Services",
        ];
        assert_eq!(fields, expected);
    }
}
