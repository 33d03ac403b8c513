//! The services and subsets that entries send traffic to.

use super::{Linter, Problem, qualified};
use service_config::View;
use types::{
    Str, Tenancy,
    entry::{EntryBody, Mirror, RouteDestination, ServiceRef, ServiceResolver, ServiceRouter, Split},
};

/// Instances of a service in the local datacenter.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Target {
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// The service's name.
    pub service: Str,
    /// The filter of a subset; empty for all instances.
    pub filter: Str,
}

/// A field that names a service. Empty parts are those of the entry.
struct Reference<'a> {
    field: String,
    service: &'a str,
    subset: &'a str,
    namespace: &'a str,
    partition: &'a str,
    /// The first kind of entry that applies to its traffic.
    enters: Step,
}

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Step {
    Router,
    Splitter,
    Resolver,
}

/// A [`Reference`] from any record with the fields `service`, `service_subset`, `namespace` and `partition`.
macro_rules! reference {
    ($field:expr, $to:expr, $enters:expr) => {
        Reference {
            field: $field,
            service: &$to.service,
            subset: &$to.service_subset,
            namespace: &$to.namespace,
            partition: &$to.partition,
            enters: $enters,
        }
    };
}

impl Linter<'_> {
    pub(super) fn targets(&mut self) {
        for reference in references(&self.entry.body) {
            self.follow(&reference);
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
        references(&self.entry.body).iter().any(|to| self.view_of(to).is_none())
    }

    fn view_of(&self, to: &Reference<'_>) -> Option<View<'_>> {
        let owner = self.entry.tenancy.named(to.partition, to.namespace);
        self.partitions.contains(owner.partition()).then(|| self.view.of(&owner))
    }

    fn follow(&mut self, to: &Reference<'_>) {
        let service = if to.service.is_empty() { &self.entry.name } else { to.service };
        let Some(view) = self.view_of(to) else { return };
        let name = qualified(view.tenancy(), service);
        if !to.subset.is_empty() {
            let resolver = view.resolver(service);
            if !resolver.is_some_and(|r| r.redirect.is_some() || r.subsets.contains_key(to.subset)) {
                let message = format!("no service-resolver defines the subset {:?} of {name:?}", to.subset);
                self.add(Problem::MissingTarget, &to.field, message);
            }
        } else if needs_instances(&view, service, to.enters) {
            let target =
                Target { tenancy: view.tenancy().clone(), service: service.into(), filter: Str::default() };
            let message = format!("the service {name:?} has no instance in the mesh");
            let finding = self.finding(Problem::MissingTarget, &to.field, message);
            self.report.targets.entry(target).or_default().push(finding);
        }
    }
}

/// Whether traffic for a service ends at its own instances. Otherwise its entries lead on, and are checked in turn.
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

#[expect(clippy::wildcard_enum_match_arm, reason = "only these kinds route traffic")]
fn references(body: &EntryBody) -> Vec<Reference<'_>> {
    let mut out = Vec::new();
    match body {
        EntryBody::ServiceRouter(router) => of_router(&mut out, router),
        EntryBody::ServiceSplitter(splitter) => of_splits(&mut out, "", &splitter.splits, false),
        EntryBody::ServiceResolver(resolver) => of_resolver(&mut out, resolver),
        EntryBody::IngressGateway(gateway) => {
            for (i, listener) in gateway.listeners.iter().enumerate() {
                of_gateway(&mut out, &format!("Listeners[{i}]."), listener.services.iter().map(|s| &s.name));
            }
        }
        EntryBody::HttpRoute(route) => {
            for (i, rule) in route.rules.iter().enumerate() {
                of_gateway(&mut out, &format!("Rules[{i}]."), rule.services.iter().map(|s| &s.name));
                of_mirrors(&mut out, &format!("Rules[{i}].Filters."), &rule.filters.policy.mirrors);
            }
        }
        EntryBody::TcpRoute(route) => of_gateway(&mut out, "", route.services.iter().map(|s| &s.name)),
        _ => {}
    }
    out
}

/// Requests that match no route are not followed: a service without instances often has routes for some paths only.
fn of_router<'a>(out: &mut Vec<Reference<'a>>, router: &'a ServiceRouter) {
    let forwards = |to: &RouteDestination| {
        to.splits.is_empty() && to.policy.redirect.is_none() && to.policy.direct_response.is_none()
    };
    for (i, route) in router.routes.iter().enumerate() {
        let field = format!("Routes[{i}].Destination");
        let Some(to) = &route.destination else {
            out.push(Reference {
                field,
                service: "",
                subset: "",
                namespace: "",
                partition: "",
                enters: Step::Splitter,
            });
            continue;
        };
        of_splits(out, &format!("{field}."), &to.splits, true);
        of_mirrors(out, &format!("{field}."), &to.policy.mirrors);
        out.extend(forwards(to).then(|| reference!(field, to, Step::Splitter)));
    }
}

fn of_splits<'a>(out: &mut Vec<Reference<'a>>, parent: &str, splits: &'a [Split], in_route: bool) {
    for (i, split) in splits.iter().enumerate().filter(|(_, split)| split.weight.0 > 0) {
        let enters = if in_route || !split.service.is_empty() { Step::Splitter } else { Step::Resolver };
        out.push(reference!(format!("{parent}Splits[{i}]"), split, enters));
    }
}

fn of_mirrors<'a>(out: &mut Vec<Reference<'a>>, parent: &str, mirrors: &'a [Mirror]) {
    out.extend(
        mirrors
            .iter()
            .enumerate()
            .map(|(i, m)| reference!(format!("{parent}Mirrors[{i}]"), m, Step::Resolver)),
    );
}

/// Targets in other datacenters and at peers are left out.
fn of_resolver<'a>(out: &mut Vec<Reference<'a>>, resolver: &'a ServiceResolver) {
    let local = resolver
        .redirect
        .iter()
        .filter(|r| r.datacenter.is_empty() && r.peer.is_empty() && r.sameness_group.is_empty());
    out.extend(local.map(|r| reference!("Redirect".to_owned(), r, Step::Resolver)));
    for (key, f) in &resolver.failover {
        let local =
            f.targets.iter().enumerate().filter(|(_, t)| t.datacenter.is_empty() && t.peer.is_empty());
        out.extend(
            local.map(|(i, t)| reference!(format!("Failover[{key}].Targets[{i}]"), t, Step::Resolver)),
        );
        if f.targets.is_empty() && f.datacenters.is_empty() && f.sameness_group.is_empty() {
            let (service, subset, namespace) = (&f.service, &f.service_subset, &f.namespace);
            let field = format!("Failover[{key}]");
            out.push(Reference { field, service, subset, namespace, partition: "", enters: Step::Resolver });
        }
    }
}

fn of_gateway<'a>(
    out: &mut Vec<Reference<'a>>,
    parent: &str,
    services: impl Iterator<Item = &'a ServiceRef>,
) {
    out.extend(services.enumerate().map(|(i, to)| Reference {
        field: format!("{parent}Services[{i}]"),
        service: &to.name,
        subset: "",
        namespace: &to.namespace,
        partition: &to.partition,
        enters: Step::Router,
    }));
}
