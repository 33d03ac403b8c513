//! Attaches routes to listeners, and makes their statuses.

use super::{
    CONTROLLER,
    changes::Desired,
    class::{Class, Classes},
    gateway::{Gateway, Gateways},
    hostnames::{covers, intersect},
    listener_sets,
    listeners::Listener,
    route_entries::TcpRoutes,
    rules::{self, Callers, Rules},
    service_routes,
    snapshot::{Key, Kind, Snapshot, items, text},
    status::{Condition, Problem, Statuses},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Route<'a> {
    pub(super) key: &'a Key,
    pub(super) object: &'a Value,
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
    for (key, object) in [Kind::HTTPRoute, Kind::GRPCRoute, Kind::TCPRoute, Kind::TLSRoute]
        .into_iter()
        .flat_map(|kind| snapshot.by_age(kind))
    {
        let parent = |reference: &Value| gateway_of(snapshot, &parent_of(key, reference)?);
        let mut references = BTreeMap::<Key, Vec<&Value>>::new();
        for reference in items(&object["spec"]["parentRefs"]) {
            if let Some(gateway) = parent(reference).filter(|gateway| gateways.contains_key(gateway)) {
                references.entry(gateway).or_default().push(reference);
            }
        }
        let mut conditions = of_services.remove(key).unwrap_or_default();
        if !references.is_empty() {
            let hostnames = items(&object["spec"]["hostnames"]).iter().map(text).collect();
            let rules = rules::translate(&mut desired.backends, key, object, Callers::Gateway);
            let route = Route { key, object, hostnames, rules };
            for (gateway, references) in references {
                if let Some(gateway) = gateways.get_mut(&gateway) {
                    conditions.extend(route.attach(gateway, &references, &mut tcp_routes, desired));
                }
            }
        }
        let is_foreign = |item: &Value| {
            let gateway = parent(&item["parentRef"]).and_then(|gateway| snapshot.objects.get(&gateway));
            let class = gateway.and_then(|gateway| classes.get(text(&gateway["spec"]["gatewayClassName"])));
            item["controllerName"] != CONTROLLER
                || matches!(class, Some(Class::OfAnotherRelease))
                || service_routes::is_foreign(desired.release, key, &item["parentRef"])
        };
        // Items keep their places. Controllers that each move their own to the end would never stop writing.
        let mut parents = items(&object["status"]["parents"]).to_vec();
        parents.retain(|item| is_foreign(item) || conditions.iter().any(|(r, _)| item["parentRef"] == **r));
        for (reference, conditions) in conditions {
            let place = parents.iter().position(|item| !is_foreign(item) && item["parentRef"] == *reference);
            let old = place.map_or(&Value::Null, |i| &parents[i]["conditions"]);
            let conditions = statuses.conditions(object, old, &conditions);
            let item =
                json!({ "parentRef": reference, "controllerName": CONTROLLER, "conditions": conditions });
            match place {
                Some(i) => parents[i] = item,
                None => parents.push(item),
            }
        }
        statuses.set(key, object, json!({ "parents": parents }));
    }
}

/// The Gateway or ListenerSet that a parent reference of a route names.
fn parent_of(route: &Key, reference: &Value) -> Option<Key> {
    let mut kinds = [Kind::Gateway, Kind::ListenerSet].into_iter();
    kinds.find(|kind| kind.is_named_by(reference, Kind::Gateway)).map(|kind| route.target(kind, reference))
}

/// The Gateway that serves the listeners of a parent.
fn gateway_of(snapshot: &Snapshot, parent: &Key) -> Option<Key> {
    match parent.kind == Kind::Gateway {
        true => Some(parent.clone()),
        false => listener_sets::parent(parent, snapshot.objects.get(parent)?),
    }
}

impl<'a> Route<'a> {
    /// Attaches the route to one Gateway. Returns the conditions for each of its references to that Gateway.
    fn attach<'r>(
        &self,
        gateway: &mut Gateway<'_>,
        references: &[&'r Value],
        tcp_routes: &mut TcpRoutes<'a>,
        desired: &mut Desired<'_>,
    ) -> Vec<(&'r Value, [Condition; 3])> {
        let selected: Vec<_> = references.iter().map(|r| self.select(gateway, r, desired.snapshot)).collect();
        let attached: BTreeSet<usize> = selected.iter().flatten().flatten().copied().collect();
        if self.rules.rejected.is_none() {
            attached.iter().for_each(|i| gateway.listeners[*i].attached_routes += 1);
        }
        let gateway = &*gateway;
        let mut hosts = BTreeMap::<u16, BTreeSet<&str>>::new();
        for listener in attached.iter().map(|i| &gateway.listeners[*i]) {
            if gateway.config.is_ok() && listener.problem().is_none() {
                hosts.entry(listener.port).or_default().extend(self.hosts(gateway, listener));
            }
        }
        let mut problems = BTreeMap::new();
        for (port, hosts) in hosts {
            let written = match self.key.kind {
                Kind::HTTPRoute | Kind::GRPCRoute => self.write_http(gateway, port, &hosts, desired),
                _ => self.write_tcp(gateway, port, hosts, tcp_routes, desired),
            };
            problems.extend(written.err().map(|problem| (port, problem)));
        }
        let conditions = |selected: Result<Vec<usize>, Problem>| {
            let listeners = || selected.iter().flatten().map(|i| &gateway.listeners[*i]);
            let problem = listeners().find_map(|listener| problems.get(&listener.port));
            let rejected = selected.as_ref().err().or(self.rules.rejected.as_ref());
            let rejected = rejected.or(problem.filter(|problem| problem.reason == "NotAllowedByListeners"));
            let wrong_protocol = problem.filter(|problem| problem.reason == "UnsupportedProtocol");
            let is_served =
                gateway.config.is_ok() && listeners().any(|listener| listener.problem().is_none());
            let not_served = (!is_served).then(|| Problem::new("Pending", "the listener is not served"));
            [
                Condition::unless("Accepted", rejected),
                Condition::unless("ResolvedRefs", self.rules.unresolved.as_ref().or(wrong_protocol)),
                Condition::unless("Programmed", rejected.or(problem).or(not_served.as_ref())),
            ]
        };
        references.iter().copied().zip(selected.into_iter().map(conditions)).collect()
    }

    /// The positions of the listeners that a parent reference attaches to.
    fn select(
        &self,
        gateway: &Gateway<'_>,
        reference: &Value,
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
            reference["sectionName"].as_str().is_none_or(|name| name == listener.name)
                && reference["port"].as_u64().is_none_or(|port| port == u64::from(listener.port))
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

    /// The route's hostnames on a listener, without those that belong to a more specific listener on the same port.
    fn hosts<'h>(&'h self, gateway: &Gateway<'_>, listener: &Listener<'h>) -> Vec<&'h str> {
        let narrower = gateway.listeners.iter().filter(|other| {
            other.port == listener.port
                && other.has_its_hostname()
                && other.hostname != listener.hostname
                && covers(listener.hostname, other.hostname)
        });
        let mut hosts = intersect(listener.hostname, &self.hostnames);
        hosts.retain(|host| !narrower.clone().any(|other| covers(other.hostname, host)));
        hosts
    }
}
