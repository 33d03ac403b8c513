//! The services and subsets that entries send traffic to.

use super::{Linter, Problem, qualified};
use service_config::View;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, LinkField, RouteDestination, ServiceLink},
};

/// A service or subset in the local datacenter to which a config entry sends traffic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Target {
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// The service's name.
    pub service: Str,
    /// The filter of a subset; empty for all instances.
    pub filter: Str,
}

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Step {
    Router,
    Splitter,
    Resolver,
}

impl Linter<'_> {
    pub(super) fn targets(&mut self) {
        for (to, enters) in local_links(self.entry) {
            self.follow(&to, enters);
        }
        let EntryBody::ServiceResolver(resolver) = &self.entry.body else { return };
        for (name, subset) in resolver.subsets.iter().filter(|_| resolver.redirect.is_none()) {
            let message = format!("no instance in the mesh matches {:?}", subset.filter.as_str());
            let finding = self.finding(Problem::EmptySubset, &format!("Subsets[{name}]"), message);
            let (tenancy, service) = (self.entry.tenancy.clone(), self.entry.name.clone());
            let target = Target { tenancy, service, filter: subset.filter.clone() };
            self.report.targets.entry(target).or_default().push(finding);
        }
    }

    /// Whether the entry refers to a partition whose entries are not known.
    pub(super) fn leaves_partitions(&self) -> bool {
        local_links(self.entry).any(|(to, _)| self.view_of(&to).is_none())
    }

    fn view_of(&self, to: &ServiceLink<'_>) -> Option<View<'_>> {
        let owner = self.entry.tenancy.named(to.partition, to.namespace);
        self.partitions.contains(owner.partition()).then(|| self.view.of(&owner))
    }

    fn follow(&mut self, to: &ServiceLink<'_>, enters: Step) {
        let service = if to.service.is_empty() { &self.entry.name } else { to.service };
        let Some(view) = self.view_of(to) else { return };
        let name = qualified(view.tenancy(), service);
        if !to.subset.is_empty() {
            let resolver = view.resolver(service);
            if !resolver.is_some_and(|r| r.redirect.is_some() || r.subsets.contains_key(to.subset)) {
                let message = format!("no service-resolver defines the subset {:?} of {name:?}", to.subset);
                self.add(Problem::MissingTarget, &to.field.to_string(), message);
            }
        } else if needs_instances(&view, service, enters) {
            let target =
                Target { tenancy: view.tenancy().clone(), service: service.into(), filter: Str::default() };
            let message = format!("the service {name:?} has no instance in the mesh");
            let finding = self.finding(Problem::MissingTarget, &to.field.to_string(), message);
            self.report.targets.entry(target).or_default().push(finding);
        }
    }
}

/// Whether `service` needs instances of its own to serve traffic that enters its discovery chain at the step `enters`. It needs none if it
/// is external, or if a router, splitter or resolver can send the traffic elsewhere.
fn needs_instances(view: &View<'_>, service: &str, enters: Step) -> bool {
    let external = view.defaults(service).is_some_and(|d| {
        let lambda = d.envoy_extensions.iter().any(|e| e.name == "builtin/aws/lambda");
        d.destination.is_some() || !d.external_sni.is_empty() || lambda
    });
    let leads_on = (enters == Step::Router && view.router(service).is_some())
        || (enters <= Step::Splitter && view.splitter(service).is_some())
        || view.resolver(service).is_some_and(|r| r.redirect.is_some() || !r.failover.is_empty());
    !(external || leads_on || service == "*")
}

/// Returns an entry's references to services in the local datacenter, each with the discovery chain step at which traffic enters.
///
/// A router's implicit default route is not counted, because a router is often defined for a virtual service that has no instances.
fn local_links(entry: &ConfigEntry) -> impl Iterator<Item = (ServiceLink<'_>, Step)> {
    entry.service_links().into_iter().filter_map(|to| Some((to, first_step(to.field)?)))
}

/// Returns the discovery chain step at which traffic sent through `field` enters. `None` if it reaches no local mesh instances.
fn first_step(field: LinkField<'_>) -> Option<Step> {
    let forwards = |to: &RouteDestination| {
        to.splits.is_empty() && to.policy.redirect.is_none() && to.policy.direct_response.is_none()
    };
    match field {
        LinkField::Route { destination, .. } => destination.is_none_or(forwards).then_some(Step::Splitter),
        LinkField::RouteSplit { split, .. } => (split.weight.0 > 0).then_some(Step::Splitter),
        LinkField::Split { split, .. } => (split.weight.0 > 0).then_some(if split.service.is_empty() {
            Step::Resolver
        } else {
            Step::Splitter
        }),
        LinkField::RouteMirror { .. } | LinkField::RuleMirror { .. } => Some(Step::Resolver),
        LinkField::Redirect(to) => {
            (to.datacenter.is_empty() && to.peer.is_empty() && to.sameness_group.is_empty())
                .then_some(Step::Resolver)
        }
        LinkField::Failover { failover: to, .. } => {
            (to.targets.is_empty() && to.datacenters.is_empty() && to.sameness_group.is_empty())
                .then_some(Step::Resolver)
        }
        LinkField::FailoverTarget { target: to, .. } => {
            (to.datacenter.is_empty() && to.peer.is_empty()).then_some(Step::Resolver)
        }
        LinkField::ListenerService { .. } => Some(Step::Router),
        LinkField::RuleService { .. } | LinkField::TcpService { .. } => Some(Step::Splitter),
        LinkField::LinkedService { .. } => None,
    }
}
