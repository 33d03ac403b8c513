//! Converts virtual services to routers, splitters and redirects, and virtual node backends to intentions.

use super::{
    ALLOWED_BYTES, Allowed, GROUP, matches,
    nodes::{self, Nodes},
    references::{Directory, ServiceNames, aws_name, host_service},
    routes::{self, Route},
    spec,
    unresolved::Incomplete,
};
use crate::{
    Context,
    budget::LOOKUP_STEPS,
    names::{Name, percentages},
    object::{AWS_CLI, Object},
    validate::{UNAVAILABLE, respond},
};
use service_config::is_http;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use types::{
    Str,
    entry::{self, Nanos, PassiveHealthCheck, Redirect, RouteHttpMatch, RouteMatch, Split, UpstreamSettings},
    names::DEFAULT,
};

pub(super) struct Service<'a> {
    pub object: &'a Object,
    pub name: Name,
    /// The host name that callers use in App Mesh.
    pub host: String,
    pub port: Option<u32>,
    pub protocol: Str,
    pub routes: Vec<Route<'a>>,
    /// For each HTTP route, its service and subset; `None` if it has no target.
    pub destinations: Vec<Option<(Name, Str)>>,
}

pub(super) struct Services<'a> {
    pub directory: Directory<'a>,
    /// The virtual services, in the same order as `Directory::objects`.
    pub all: Vec<Service<'a>>,
}

impl Service<'_> {
    fn targets(&self) -> impl Iterator<Item = usize> {
        self.routes.iter().flat_map(|route| &route.targets).map(|(node, _)| *node)
    }
}

pub(super) fn convert<'a>(cx: &mut Context<'a>, nodes: &Nodes<'a>, names: &mut ServiceNames) -> Services<'a> {
    let directory = Directory::new(cx, "VirtualService");
    let mut all = read(cx, &directory, nodes);
    name(cx, &mut all, nodes, names);
    all.iter_mut().for_each(|service| settle_protocol(cx, service, nodes));
    // Find the services that some route targets. They must not get a splitter or redirect, because it would also divert that route's
    // traffic.
    let mut shared = HashSet::new();
    for service in &all {
        for route in &service.routes {
            let is_own = |name: &Name| *name == service.name && matches::matches_all(&route.conditions);
            let targets = route.targets.iter().map(|(node, _)| &nodes.all[*node]);
            shared.extend(
                targets
                    .filter(|node| node.subset.is_empty() && !is_own(&node.service))
                    .map(|node| &node.service),
            );
        }
    }
    for service in all.iter_mut().filter(|service| !service.protocol.is_empty()) {
        cx.entries.defaults(&service.name, service.object).protocol = service.protocol.clone();
        let is_shared = shared.contains(&service.name);
        match service.routes.first() {
            Some(route) if route.is_tcp => tcp(cx, service, route, nodes, is_shared),
            _ if is_http(&service.protocol) => router(cx, service, nodes, names, is_shared),
            _ => {}
        }
    }
    Services { directory, all }
}

fn read<'a>(cx: &Context<'a>, directory: &Directory<'a>, nodes: &Nodes<'a>) -> Vec<Service<'a>> {
    let routers = Directory::new(cx, "VirtualRouter");
    let mut documents = vec![Vec::new(); routers.objects.len()];
    for route in cx.objects(AWS_CLI, "Route") {
        match routers.by_aws_name(&route.scope[0], &route.scope[1]) {
            Some(router) => documents[router].push(route),
            None => route.root().lost("its virtual router is not in the input"),
        }
    }
    let incomplete = Incomplete::new(cx, "Route");
    let mut unused: BTreeSet<usize> = (0..routers.objects.len()).collect();
    let service = |object: &&'a Object| {
        let provider = spec(object).get("provider");
        let (mut port, mut protocol, mut routes) = (None, Str::default(), Vec::new());
        if let Some(field) = provider.get("virtualNode").present() {
            if let Some(node) = nodes.directory.find(&field, "the service is left out") {
                let (is_tcp, conditions) = (!is_http(&nodes.all[node].protocol), RouteHttpMatch::default());
                routes.push(Route {
                    field,
                    is_tcp,
                    conditions,
                    policy: routes::default_policy(),
                    targets: vec![(node, 1)],
                });
                port = nodes.all[node].port;
            }
        } else if let Some(field) = provider.get("virtualRouter").present() {
            if let Some(i) = routers.find(&field, "the service is left out") {
                unused.remove(&i);
                (port, protocol, routes) = routes::read(routers.objects[i], &documents[i], nodes);
                if incomplete.closes(routers.objects[i]) {
                    routes.clear();
                }
            }
        } else if provider.is_converted() {
            provider.ignored("without a provider, the service led nowhere");
        }
        Service {
            object,
            name: object.id(),
            host: aws_name(object),
            port,
            protocol,
            routes,
            destinations: Vec::new(),
        }
    };
    let all = directory.objects.iter().map(service).collect();
    for i in unused {
        documents[i]
            .iter()
            .chain([&routers.objects[i]])
            .for_each(|object| object.root().ignored("no virtual service in the input uses the router"));
    }
    all
}

/// Assigns a service name to each virtual service. It shares the name of a virtual node's service if it routes to that service, or if both
/// are the same Kubernetes Service.
fn name(cx: &Context<'_>, all: &mut [Service<'_>], nodes: &Nodes<'_>, names: &mut ServiceNames) {
    let mut wanted: Vec<_> =
        all.iter_mut().map(|s| (host_service(cx, &s.host, &s.object.namespace), s)).collect();
    wanted.sort_by_key(|((_, is_kubernetes), _)| !is_kubernetes);
    let mut routed = HashSet::new();
    for ((name, is_kubernetes), service) in wanted {
        let leads_there = || service.targets().any(|node| nodes.all[node].service == name);
        let joins = nodes.by_service.contains_key(&name)
            && (is_kubernetes || leads_there())
            && routed.insert(name.clone());
        service.name = if joins { name.clone() } else { names.unique(&name, &service.host) };
        if !is_kubernetes || service.name != name {
            let (root, Name { namespace, name }) = (service.object.root(), &service.name);
            let field = if service.object.group == GROUP {
                root.at("spec.awsName")
            } else {
                root.get("virtualServiceName")
            };
            let scope = if namespace == DEFAULT { String::new() } else { format!(".{namespace}.ns") };
            field.todo(format!(
                "callers reach it as {name}.virtual{scope}.consul or by an upstream, no longer as {}",
                service.host
            ));
        }
    }
}

/// Chooses one protocol for a virtual service, as a discovery chain requires. It comes from the service's own virtual nodes, or else from
/// its first route target.
fn settle_protocol(cx: &Context<'_>, service: &mut Service<'_>, nodes: &Nodes<'_>) {
    let first = || {
        service.targets().map(|node| nodes.all[node].protocol.clone()).find(|protocol| !protocol.is_empty())
    };
    if let Some(protocol) = nodes::protocol(cx, &service.name).or_else(first) {
        service.protocol = protocol;
    }
    let protocol = &service.protocol;
    service.routes.retain_mut(|route| {
        if !route.is_tcp && !is_http(protocol) {
            route.field.lost("the service's protocol is tcp, so the route is left out");
            return false;
        }
        route.targets.retain(|(node, _)| {
            let node = &nodes.all[*node];
            let fits = node.protocol == *protocol && !protocol.is_empty();
            if !fits {
                route.field.lost(format!(
                    "{} has no listener with the service's protocol, so it gets no traffic",
                    node.object.title()
                ));
            }
            fits
        });
        true
    });
    // Drop a TCP route if the service also has HTTP routes. If there is one, it is the last in the list.
    if service.routes.len() > 1
        && let Some(route) = service.routes.pop_if(|route| route.is_tcp)
    {
        route.field.lost("a router cannot have both HTTP and TCP routes");
    }
    if let Some(route) = service.routes.first_mut().filter(|route| route.is_tcp && route.targets.len() > 1) {
        route
            .field
            .at("action.weightedTargets")
            .lost("TCP connections cannot be split, so the largest target gets all");
        route.targets.sort_by_key(|(_, weight)| std::cmp::Reverse(*weight));
        route.targets.truncate(1);
    }
}

fn tcp<'a>(
    cx: &mut Context<'a>,
    service: &Service<'a>,
    route: &Route<'a>,
    nodes: &Nodes<'a>,
    is_shared: bool,
) {
    let Some(node) = route.targets.first().map(|(node, _)| &nodes.all[*node]) else { return };
    if node.service == service.name && node.subset.is_empty() {
        return;
    }
    if is_shared
        || (node.service != service.name
            && cx.entries.get(entry::EntryKind::ServiceResolver, &service.name).is_some())
    {
        return route.field.lost(format!(
            "{} is also a node's service, so its connections cannot go to {}",
            service.name,
            node.object.title()
        ));
    }
    let resolver = cx.entries.resolver(&service.name, route.field.object);
    if node.service == service.name {
        resolver.default_subset = node.subset.clone();
    } else {
        resolver.redirect = Some(redirect(&node.service, &node.subset, &service.name));
    }
}

pub(super) fn redirect(to: &Name, subset: &Str, from: &Name) -> Redirect {
    Redirect {
        service: to.name.clone(),
        service_subset: subset.clone(),
        namespace: to.namespace_from(&from.namespace),
        ..Default::default()
    }
}

fn router<'a>(
    cx: &mut Context<'a>,
    service: &mut Service<'a>,
    nodes: &Nodes<'a>,
    names: &mut ServiceNames,
    is_shared: bool,
) {
    let own = &service.name;
    for route in &service.routes {
        let origin = route.field.object;
        let destination = match route.targets[..] {
            [] => None,
            [(node, _)] => Some((nodes.all[node].service.clone(), nodes.all[node].subset.clone())),
            _ => {
                let is_own = matches::matches_all(&route.conditions) && !is_shared;
                let name = if is_own {
                    own.clone()
                } else {
                    names.numbered(&Name::new(&own.namespace, &format!("{}-split", own.name)))
                };
                cx.entries.defaults(&name, origin).protocol = service.protocol.clone();
                let weights: Vec<u32> = route.targets.iter().map(|(_, weight)| *weight).collect();
                for ((node, _), weight) in route.targets.iter().zip(percentages(&weights)) {
                    let node = &nodes.all[*node];
                    let (service, namespace) = node.service.relative_to(&name);
                    let split = Split {
                        weight,
                        service,
                        namespace,
                        service_subset: node.subset.clone(),
                        ..Default::default()
                    };
                    cx.entries.splitter(&name, origin).splits.push(split);
                }
                Some((name, Str::default()))
            }
        };
        let mut to = route.policy.clone();
        match &destination {
            Some((name, subset)) => {
                ((to.service, to.namespace), to.service_subset) = (name.relative_to(own), subset.clone());
            }
            None => to = entry::RouteDestination { policy: respond(UNAVAILABLE), ..Default::default() },
        }
        let http =
            Some(route.conditions.clone()).filter(|conditions| *conditions != RouteHttpMatch::default());
        let matches = http.map(|http| RouteMatch { http: Some(http), ..Default::default() });
        cx.entries.router(own, origin).routes.push(entry::Route {
            matches,
            destination: Some(to),
            ..Default::default()
        });
        service.destinations.push(destination);
    }
    let router = cx.entries.router(own, service.object);
    if !service.routes.last().is_some_and(|route| matches::matches_all(&route.conditions)) {
        router.unmatched = 404;
    }
}

/// Records in `allowed` that each virtual node may call its backends.
pub(super) fn backends<'a>(
    cx: &mut Context<'a>,
    nodes: &Nodes<'a>,
    services: &Services<'a>,
    allowed: &mut Allowed<'a>,
) {
    let groups = Directory::new(cx, "BackendGroup");
    for (caller, members) in &nodes.by_service {
        let of_node = |i: &usize| {
            (nodes.all[*i].object, nodes::backends(nodes.all[*i].object, &services.directory, &groups))
        };
        let own: Vec<_> = members.iter().map(of_node).collect();
        let all: BTreeMap<usize, &Object> =
            own.iter().flat_map(|(node, backends)| backends.iter().map(|i| (*i, *node))).collect();
        for (node, _) in own.iter().filter(|(_, backends)| backends.len() < all.len()) {
            node.spec().get("backends").differs(format!(
                "the nodes of {caller} share one identity, so each can call the backends of all"
            ));
        }
        for (service, node) in all.into_iter().map(|(i, node)| (&services.all[i], node)) {
            if !node.work(service.routes.iter().map(|route| 1 + route.targets.len()).sum(), LOOKUP_STEPS) {
                return;
            }
            let targets: BTreeSet<&Name> =
                service.targets().map(|target| &nodes.all[target].service).collect();
            // Add an intention from the caller to each target service. Also add one to the virtual service itself, because a transparent
            // proxy routes only to services that it may call.
            let in_front = !targets.is_empty() && !nodes.by_service.contains_key(&service.name);
            if !in_front && !targets.is_empty() && !targets.contains(&service.name) {
                service.object.spec().get("provider").todo(format!(
                    "it does not lead to the node of {}, so callers are not allowed there and need an explicit upstream", service.name
                ));
            }
            for callee in targets.into_iter().chain(in_front.then_some(&service.name)) {
                if allowed.entry(callee.clone()).or_default().insert(caller.clone(), node).is_none() {
                    node.reserve(1, ALLOWED_BYTES);
                }
            }
            passive_health_check(cx, (caller, node), service, nodes);
        }
    }
    for group in &groups.objects {
        if group.is_read() {
            _ = spec(group);
        } else {
            group.root().ignored("no virtual node in the input uses it");
        }
    }
}

/// Copies outlier detection to the caller's upstream configuration, if all the service's nodes have the same settings.
fn passive_health_check<'a>(
    cx: &mut Context<'a>,
    (caller, origin): (&Name, &'a Object),
    service: &Service<'_>,
    nodes: &Nodes<'_>,
) {
    let mut all = service.targets().map(|node| nodes.all[node].outlier_detection.as_ref());
    let Some(first) = all.next().flatten().filter(|first| all.all(|other| other == Some(first))) else {
        return;
    };
    let check = PassiveHealthCheck {
        interval: Nanos(first.interval.0),
        max_failures: first.max_failures.unwrap_or_default(),
        enforcing_consecutive_5xx: None,
        max_ejection_percent: first.max_ejection_percent,
        base_ejection_time: Some(Nanos(first.base_ejection_time.0)).filter(|time| time.0 > 0),
        ..Default::default()
    };
    let upstream = UpstreamSettings {
        name: service.name.reference_from(&caller.namespace),
        passive_health_check: Some(check),
        ..Default::default()
    };
    origin.reserve(2, size_of::<UpstreamSettings>());
    cx.entries.defaults(caller, origin).upstream_config.get_or_insert_default().overrides.push(upstream);
}
