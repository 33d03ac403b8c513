//! The Kubernetes Gateway API: Gateways, and which routes attach to their listeners or to Services.

mod listener;
mod rule;
#[cfg(test)]
mod tests;

pub(crate) use rule::precedence;

use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    istio::{
        Converter,
        gateway::{Protocol, common_hosts},
        gateway_route::Binding,
        route::{Action, Route},
        router::Router,
    },
    names::Name,
    object::{Field, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::RouteCaller;

pub(crate) const GROUP: &str = "gateway.networking.k8s.io";

const ROUTE_KINDS: [(&str, Protocol); 4] = [
    ("HTTPRoute", Protocol::Http),
    ("GRPCRoute", Protocol::Http),
    ("TLSRoute", Protocol::Passthrough),
    ("TCPRoute", Protocol::Tcp),
];

pub(crate) fn is_waypoint(gateway: &Object) -> bool {
    gateway.spec().get("gatewayClassName").text().contains("waypoint")
}

/// The cross-namespace references that ReferenceGrants allow: the kind and namespace of the referrer, then the kind and name of the
/// target. An empty name is a wildcard.
struct Grants<'a>(BTreeSet<(&'a str, &'a str, &'a str, Name)>);

impl<'a> Grants<'a> {
    fn read(objects: &'a [Object]) -> Self {
        let mut grants = BTreeSet::new();
        for object in objects {
            let text = |item: &Field<'a>, key: &str| item.get(key).str().unwrap_or_default();
            for (from, to) in object
                .spec()
                .get("from")
                .items()
                .iter()
                .flat_map(|from| object.spec().get("to").items().into_iter().map(move |to| (from, to)))
            {
                if !object.reserve(1, 2 * ITEM_BYTES) {
                    break;
                }
                let target = Name::new(&object.namespace, text(&to, "name"));
                let grant = (text(from, "kind"), text(from, "namespace"), text(&to, "kind"), target);
                let groups = (text(from, "group"), text(&to, "group"));
                if groups == (GROUP, "") && to.is_converted() {
                    grants.insert(grant);
                }
            }
        }
        Self(grants)
    }

    fn allows(&self, from: &'a Object, kind: &'a str, target: &Name) -> bool {
        let has = |name: Name| self.0.contains(&(from.kind.as_str(), from.namespace.as_str(), kind, name));
        from.namespace == target.namespace || has(target.clone()) || has(Name::new(&target.namespace, ""))
    }
}

struct Routes<'r, 'c, 'a> {
    to: &'r mut Converter<'c, 'a>,
    grants: Grants<'a>,
    /// The index of the API gateway for each Gateway; `None` if it was not converted.
    gateways: BTreeMap<Name, Option<usize>>,
    /// The routes of each Service, with their protocol.
    services: BTreeMap<Name, (Vec<Route<'a>>, &'static str)>,
}

pub(crate) fn convert(to: &mut Converter<'_, '_>) {
    let grants = Grants::read(to.cx.objects(GROUP, "ReferenceGrant"));
    let mut routes = Routes { to, grants, gateways: BTreeMap::new(), services: BTreeMap::new() };
    for object in routes.to.cx.objects(GROUP, "Gateway") {
        let index = routes.gateway(object);
        routes.gateways.insert(object.id(), index);
    }
    for object in routes.to.cx.objects(GROUP, "GatewayClass") {
        object.spec().ignored("the chart installs the class consul");
    }
    for (kind, protocol) in ROUTE_KINDS {
        routes.to.by_age(GROUP, kind).into_iter().for_each(|object| routes.route(object, protocol));
    }
    routes.write_services();
}

/// Returns the target of a reference. The namespace defaults to the referrer's.
pub(crate) fn referenced(reference: &Field<'_>) -> Name {
    let namespace = reference.get("namespace").str().unwrap_or(&reference.object.namespace);
    Name::new(namespace, &reference.get("name").text())
}

impl<'a> Routes<'_, '_, 'a> {
    fn route(&mut self, object: &'a Object, protocol: Protocol) {
        let spec = object.spec();
        let hostnames = spec.get("hostnames");
        let mut hosts: Vec<_> = hostnames.strings().iter().map(|host| host.to_ascii_lowercase()).collect();
        if hosts.is_empty() && hostnames.is_converted() {
            hosts.push("*".to_owned());
        }
        let (parents, mut bindings) = (spec.get("parentRefs").items(), Vec::new());
        if parents.is_empty() {
            return spec.ignored("it has no parent");
        }
        let application = if object.kind == "GRPCRoute" { "grpc" } else { "http" };
        for parent in parents {
            parent.get("group").skip();
            match parent.get("kind").str().unwrap_or("Gateway") {
                "Service" => self.attach_to_service(&parent, protocol, application),
                "Gateway" => bindings.extend(self.attach_to_gateway(&parent, protocol, &hosts)),
                _ => parent.lost("only a Gateway or a Service can be a parent"),
            }
        }
        self.to.write_http_routes(object, bindings, application);
    }

    fn attach_to_gateway(
        &mut self,
        parent: &Field<'a>,
        protocol: Protocol,
        hosts: &[String],
    ) -> Vec<Binding<'a>> {
        let (object, name) = (parent.object, referenced(parent));
        let (section, port) = (parent.get("sectionName").str(), parent.get("port").u32());
        let index = match self.gateways.get(&name) {
            _ if !parent.is_converted() => return Vec::new(),
            Some(Some(index)) => *index,
            Some(None) => {
                parent.lost(format!("Gateway {name} is not converted"));
                return Vec::new();
            }
            None if port.is_some() && section.is_none() => {
                parent.lost(format!(
                    "Gateway {name} is not in the input, so the listeners of the port are unknown"
                ));
                return Vec::new();
            }
            None => {
                parent.todo(format!(
                    "Gateway {name} is not in the input; check that its listeners allow this route"
                ));
                let index = self.to.add_placeholder(object, &name);
                self.to.gateways[index].listeners[0].entry.name = section.unwrap_or_default().into();
                index
            }
        };
        let gateway = &self.to.gateways[index];
        let host_bytes: usize = hosts.iter().map(|host| ITEM_BYTES + host.len()).sum();
        let attached =
            gateway.listeners.iter().enumerate().take_while(|_| object.work(1, 1)).filter(|(_, listener)| {
                let is_meant = section
                    .is_none_or(|section| listener.field.get("name").str() == Some(section))
                    && port.is_none_or(|port| listener.port() == port);
                listener.protocol.is_none()
                    || (listener.serves(protocol) && is_meant && self.admits(&listener.field, object))
            });
        let attached =
            attached.take_while(|_| object.reserve(1, host_bytes)).map(|(listener_index, listener)| {
                (listener_index, common_hosts(&listener.hosts_for(&object.namespace), hosts))
            });
        let mut attached: Vec<_> = attached.filter(|(_, hosts)| !hosts.is_empty()).collect();
        if attached.is_empty() {
            parent.lost(format!("no listener of Gateway {name} accepts it"));
            return Vec::new();
        }
        if protocol != Protocol::Http {
            for (field, backends) in self.stream_rules(object, true) {
                for (listener_index, names) in &attached {
                    if !object.work(names.len() + backends.len(), LOOKUP_STEPS) {
                        return Vec::new();
                    }
                    let names = if protocol == Protocol::Passthrough { names.clone() } else { Vec::new() };
                    self.to.write_tcp_route(&field, (index, *listener_index), names, backends.clone());
                }
            }
            return Vec::new();
        }
        let listeners = &gateway.listeners;
        let routes = self.http_rules(object, true);
        let redirects = routes.iter().any(|route| route.action.settings.policy.redirect.is_some());
        let is_whole = section.is_none()
            && (!redirects || listeners.len() == 1 || listeners.iter().all(|l| matches!(l.port(), 80 | 443)))
            && attached.len() == listeners.len()
            && attached.iter().all(|(listener_index, hosts)| {
                *hosts == attached[0].1
                    && listeners[*listener_index].entry.hostname == listeners[0].entry.hostname
            });
        attached.truncate(if is_whole { 1 } else { usize::MAX });
        let at = |listener_index: usize| {
            let mut routes = routes.clone();
            routes
                .iter_mut()
                .for_each(|route| rule::derive_redirect_port(route, listeners[listener_index].port()));
            routes
        };
        attached
            .into_iter()
            .take_while(|_| routes.iter().all(|route| route.reserve(2)))
            .map(|(listener_index, hosts)| {
                Binding::new(index, (!is_whole).then_some(listener_index), hosts, at(listener_index))
            })
            .collect()
    }

    fn attach_to_service(&mut self, parent: &Field<'a>, protocol: Protocol, application: &'static str) {
        let (object, service) = (parent.object, referenced(parent));
        let ports = self.to.cx.cluster.services.get(&service).map_or(&[][..], |known| &known.ports);
        if (parent.get("port").u32().is_some() | parent.get("sectionName").str().is_some()) && ports.len() > 1
        {
            parent.differs(format!("{service} has several ports, and routes apply to its default port"));
        }
        if self.to.routers.contains_key(&service) {
            return parent.lost(format!("another object routes the calls to {service}"));
        }
        // A route outside the Service's namespace is a consumer route, which applies only to callers in the route's namespace.
        let is_consumer = service.namespace != object.namespace;
        if protocol == Protocol::Http {
            let caller = is_consumer.then(|| RouteCaller {
                namespace: object.namespace.as_str().into(),
                ..RouteCaller::default()
            });
            let routes = self.http_rules(object, false).into_iter().take_while(|route| route.reserve(1));
            let port = parent.get("port").u32().or(ports.first().map(|first| first.port));
            let routes = routes.map(|mut route| {
                rule::derive_redirect_port(&mut route, port.unwrap_or_default());
                Route { callers: caller.iter().cloned().collect(), ..route }
            });
            self.services.entry(service).or_insert((Vec::new(), application)).0.extend(routes);
        } else if is_consumer || self.services.contains_key(&service) {
            parent.lost("a TCP route applies to all callers, and excludes HTTP routes");
        } else if let Some((field, backends)) = self.stream_rules(object, false).into_iter().next()
            && let Some(backend) = self.to.tcp_backend(backends, &field)
        {
            self.to.routers.insert(service, Router::Tcp(field, backend));
        }
    }

    fn write_services(self) {
        for (service, (mut routes, protocol)) in self.services {
            let Some(origin) = routes.first().map(|route| route.field.object) else { continue };
            // Add a catch-all 404 route for each namespace that has consumer routes. Consumer routes replace the Service's own (producer)
            // routes, so unmatched requests must not fall through to those.
            let consumers: BTreeMap<_, _> =
                routes.iter().filter_map(|r| Some((r.callers.first()?.namespace.clone(), r))).collect();
            let closing = |route: &Route<'a>| Route {
                http: Default::default(),
                action: Action::status(404),
                ..route.clone()
            };
            let closing: Vec<_> = consumers.into_values().map(closing).collect();
            routes.extend(closing);
            routes.sort_by_key(|route| (route.callers.is_empty(), precedence(route)));
            let complete = routes.iter().any(|route| route.callers.is_empty());
            self.to.routers.insert(service, Router::Http { origin, routes, protocol, complete });
        }
    }
}
