//! Attaches routes to listeners, and builds their statuses.

use super::{
    changes::Desired,
    class::{self, CONTROLLER, Classes},
    gateway::{Gateway, Gateways},
    hostnames::{covers, intersect},
    keys::{Key, Kind},
    listener_sets,
    listeners::{Listener, Section},
    object::{Malformed, Object},
    route_entries::TcpRoutes,
    rules::{self, Callers, Rules},
    service_routes,
    snapshot::Snapshot,
    sources::Hold,
    spec::{
        meta::Reference,
        route::RouteSpec,
        status::{ParentStatus, Status},
    },
    status::{Condition, Problem, Statuses},
    workload,
};
use std::collections::{BTreeMap, BTreeSet};

/// Parent references of a route, each with the status conditions to report for it.
type Reports<'a> = Vec<(&'a Reference, [Condition; 3])>;

pub(super) struct Route<'a> {
    pub(super) key: &'a Key,
    pub(super) object: &'a Object,
    hostnames: Vec<&'a str>,
    pub(super) rules: Rules,
}

pub(super) fn attach(
    gateways: &mut Gateways<'_>,
    classes: &Classes<'_>,
    desired: &mut Desired<'_>,
    statuses: &mut Statuses<'_>,
) {
    let (snapshot, mut tcp_routes) = (desired.snapshot, TcpRoutes::new());
    let mut of_services = service_routes::attach(desired);
    for object in Kind::ROUTES.into_iter().flat_map(|kind| snapshot.by_age(kind)) {
        let key = &object.key;
        let mut reports = of_services.remove(key).unwrap_or_default();
        reports.extend(match object.content() {
            Ok(spec) => attach_to_gateways(object, spec, gateways, &mut tcp_routes, desired),
            Err(malformed) => refuse(object, malformed, gateways, desired),
        });
        let is_foreign = |item: &ParentStatus| {
            let gateway = gateway_of(snapshot, key, &item.parent_ref);
            item.controller_name != CONTROLLER
                || gateway.is_some_and(|gateway| class::is_left_alone(snapshot, classes, &gateway))
                || service_routes::is_foreign(desired.release, key, &item.parent_ref)
        };
        report(object, reports, &is_foreign, statuses);
    }
}

fn attach_to_gateways<'a>(
    object: &'a Object,
    spec: &'a RouteSpec,
    gateways: &mut Gateways<'_>,
    tcp_routes: &mut TcpRoutes<'a>,
    desired: &mut Desired<'_>,
) -> Reports<'a> {
    let key = &object.key;
    let mut references = BTreeMap::<Key, Vec<&Reference>>::new();
    for reference in &spec.parent_refs {
        if let Some(gateway) =
            gateway_of(desired.snapshot, key, reference).filter(|gateway| gateways.contains_key(gateway))
        {
            references.entry(gateway).or_default().push(reference);
        }
    }
    let mut reports = Reports::new();
    if references.is_empty() {
        return reports;
    }
    let rules = rules::translate(&mut desired.backends, key, spec, Callers::Gateway);
    if rules.has_malformed_input() {
        desired.sources.hold(key, Hold::Closed);
    }
    let route = Route { key, object, hostnames: spec.hostnames.iter().map(String::as_str).collect(), rules };
    for (gateway, references) in references {
        if let Some(gateway) = gateways.get_mut(&gateway) {
            reports.extend(route.attach(gateway, &references, tcp_routes, desired));
        }
    }
    reports
}

/// Makes the config entries of a malformed route deny all requests. Returns status conditions that report the decoding error for each of
/// the route's current and previous parents.
fn refuse<'a>(
    object: &'a Object,
    malformed: &'a Malformed,
    gateways: &Gateways<'_>,
    desired: &mut Desired<'_>,
) -> Reports<'a> {
    let key = &object.key;
    desired.sources.hold(key, Hold::Closed);
    let is_ours = |reference: &&Reference| match service_routes::parent_of(key, reference) {
        Some(_) => !service_routes::is_foreign(desired.release, key, reference),
        None => gateway_of(desired.snapshot, key, reference)
            .is_some_and(|gateway| gateways.contains_key(&gateway)),
    };
    let earlier = object.status.parents.iter().flatten().map(|item| &item.parent_ref);
    let references = malformed.links.parent_refs.iter().flatten().chain(earlier).filter(is_ours);
    let problem = Problem::malformed("UnsupportedValue", &malformed.message);
    references.map(|reference| (reference, Condition::refused(&problem))).collect()
}

/// Updates a route's `status.parents`, keeping the order of its items. Controllers that each moved their own items to the end would rewrite
/// the status forever.
fn report(
    route: &Object,
    reports: Reports<'_>,
    is_foreign: &dyn Fn(&ParentStatus) -> bool,
    statuses: &mut Statuses<'_>,
) {
    let mut parents = route.status.parents.clone().unwrap_or_default();
    parents.retain(|item| {
        is_foreign(item) || reports.iter().any(|(reference, _)| item.parent_ref == **reference)
    });
    for (reference, conditions) in reports {
        let index = parents.iter().position(|item| !is_foreign(item) && item.parent_ref == *reference);
        let old = index.and_then(|i| parents[i].conditions.as_deref());
        let item = ParentStatus {
            parent_ref: reference.clone(),
            controller_name: CONTROLLER.to_owned(),
            conditions: Some(statuses.conditions(route, old, &conditions)),
            ..ParentStatus::default()
        };
        match index {
            Some(i) => parents[i] = item,
            None => parents.push(item),
        }
    }
    statuses.set(route, Status { parents: Some(parents), ..Status::default() });
}

/// The Gateway or ListenerSet that a parent reference of a route names.
fn parent_of(route: &Key, reference: &Reference) -> Option<Key> {
    let mut kinds = [Kind::Gateway, Kind::ListenerSet].into_iter();
    kinds.find(|kind| reference.is(*kind, Kind::Gateway)).map(|kind| reference.target(kind, route))
}

/// Returns the Gateway that a parent reference resolves to, directly or through a ListenerSet.
fn gateway_of(snapshot: &Snapshot, route: &Key, reference: &Reference) -> Option<Key> {
    let parent = parent_of(route, reference)?;
    match parent.kind == Kind::Gateway {
        true => Some(parent),
        false => listener_sets::parent(snapshot.get(&parent)?),
    }
}

/// Explains why none of a route's listeners is served. Does not copy the listeners' status messages, which may name objects that the
/// route's owner cannot read.
fn not_served<'l>(
    gateway: &Gateway<'_>,
    listeners: impl Iterator<Item = &'l Listener<'l>>,
    snapshot: &Snapshot,
) -> Option<Problem> {
    if let Err(problem) = &gateway.config {
        return Some(Problem::new("Pending", format!("{} is not accepted: {}", gateway.key, problem.reason)));
    }
    let cause = |listener: &Listener<'_>| match listener.problem() {
        Some(problem) => Some(format!("listener {} is not served: {}", listener.name, problem.reason)),
        None => Some(listener.unmounted()?.message),
    };
    if let Some(causes) = listeners.map(cause).collect::<Option<Vec<_>>>() {
        return Some(Problem::new("Pending", causes.join("; ")));
    }
    let is_ready = workload::has_ready_pod(gateway, snapshot);
    (!is_ready).then(|| Problem::new("Pending", format!("{} has no ready pod", gateway.key)))
}

impl<'a> Route<'a> {
    /// Attaches the route to one Gateway. Returns the conditions for each of its references to that Gateway.
    fn attach<'r>(
        &self,
        gateway: &mut Gateway<'_>,
        references: &[&'r Reference],
        tcp_routes: &mut TcpRoutes<'a>,
        desired: &mut Desired<'_>,
    ) -> Reports<'r> {
        let selected: Vec<_> = references.iter().map(|r| self.select(gateway, r, desired.snapshot)).collect();
        let attached: BTreeSet<usize> = selected.iter().flatten().flatten().copied().collect();
        if self.rules.rejected.is_none() {
            attached.iter().for_each(|i| gateway.listeners[*i].attached_routes += 1);
        }
        let gateway = &*gateway;
        let mut hosts = BTreeMap::<Section, BTreeSet<&str>>::new();
        for listener in attached.iter().map(|i| &gateway.listeners[*i]) {
            if gateway.config.is_ok() && listener.problem().is_none() {
                hosts.entry(listener.section()).or_default().extend(self.hosts(gateway, listener));
            }
        }
        let mut problems = BTreeMap::new();
        for (section, hosts) in hosts {
            let written = match self.key.kind {
                Kind::HTTPRoute | Kind::GRPCRoute => self.write_http(gateway, section.port, &hosts, desired),
                _ => self.write_tcp(gateway, section, hosts, tcp_routes, desired),
            };
            problems.extend(written.err().map(|problem| (section, problem)));
        }
        let conditions = |selected: Result<Vec<usize>, Problem>| {
            let listeners = || selected.iter().flatten().map(|i| &gateway.listeners[*i]);
            let problem = listeners().find_map(|listener| problems.get(&listener.section()));
            let rejected = selected.as_ref().err().or(self.rules.rejected.as_ref());
            let rejected = rejected.or(problem.filter(|problem| problem.reason == "NotAllowedByListeners"));
            let wrong_protocol = problem.filter(|problem| problem.reason == "UnsupportedProtocol");
            // Prefer reporting an unreachable backend: a missing service also causes a protocol error, which is only a symptom.
            let unreachable = self.rules.unreachable.as_ref();
            let not_served = not_served(gateway, listeners(), desired.snapshot);
            [
                Condition::unless("Accepted", rejected),
                Condition::unless(
                    "ResolvedRefs",
                    self.rules.unresolved.as_ref().or(unreachable).or(wrong_protocol),
                ),
                Condition::unless("Programmed", rejected.or(unreachable).or(problem).or(not_served.as_ref())),
            ]
        };
        references.iter().copied().zip(selected.into_iter().map(conditions)).collect()
    }

    /// The positions of the listeners that a parent reference attaches to.
    fn select(
        &self,
        gateway: &Gateway<'_>,
        reference: &Reference,
        snapshot: &Snapshot,
    ) -> Result<Vec<usize>, Problem> {
        let mut selected: Vec<usize> = (0..gateway.listeners.len()).collect();
        let mut narrow = |reason, message: &str, keep: &dyn Fn(&Listener<'_>) -> bool| {
            selected.retain(|i| keep(&gateway.listeners[*i]));
            if selected.is_empty() { Err(Problem::new(reason, message)) } else { Ok(()) }
        };
        narrow("NotAllowedByListeners", "the Gateway's entries are external", &|_| {
            !gateway.has_external_entries()
        })?;
        let parent = parent_of(self.key, reference);
        narrow("NoMatchingParent", "the ListenerSet is not attached to its Gateway", &|listener| {
            Some(listener.owner) == parent.as_ref()
        })?;
        narrow("NoMatchingParent", "no listener has this sectionName and port", &|listener| {
            reference.section_name.as_deref().is_none_or(|name| name == listener.name)
                && reference.port.is_none_or(|port| port == listener.port)
        })?;
        narrow(
            "NotAllowedByListeners",
            "no listener allows this kind of route from this namespace",
            &|listener| {
                listener.supports(self.key.kind) && listener.admits_routes_of(snapshot, &self.key.namespace)
            },
        )?;
        narrow("NoMatchingListenerHostname", "no listener serves a hostname of the route", &|listener| {
            !self.hosts(gateway, listener).is_empty()
        })?;
        Ok(selected)
    }

    /// Returns the route's hostnames on a listener, excluding hostnames that belong to a more specific listener on the same port.
    fn hosts<'h>(&'h self, gateway: &Gateway<'_>, listener: &Listener<'h>) -> Vec<&'h str> {
        let narrower = gateway.listeners.iter().filter(|other| {
            other.port == listener.port
                && other.reserves_hostname()
                && other.hostname != listener.hostname
                && covers(listener.hostname, other.hostname)
        });
        let mut hosts = intersect(listener.hostname, &self.hostnames);
        hosts.retain(|host| !narrower.clone().any(|other| covers(other.hostname, host)));
        hosts
    }
}
