//! Converts VirtualService routes, both between services and at gateways.

use super::{
    Converter, NETWORKING, exported_to,
    gateway::{Gateway, Protocol, common_hosts},
    gateway_route::Binding,
    redirect::{Arrival, derive_port},
    route::{Action, Backend, Route, matches_of},
    router::Router,
    server::Servers,
    superseded,
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS},
    cluster,
    names::{Name, meta_key},
    object::{Field, Labels, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::entry::RouteCaller;

/// The conditions of a match that choose where a route applies (gateways,
/// calling workloads and port), as opposed to which requests it matches.
#[derive(Clone, Default)]
pub(super) struct Audience<'a> {
    port: Option<(u32, Field<'a>)>,
    /// The match's gateways, which override the VirtualService's.
    gateways: Vec<Option<Name>>,
    labels: Labels<'a>,
    namespace: Option<&'a str>,
    /// Whether a condition that cannot be evaluated counts as met.
    lenient: bool,
}

/// Parses a list of Gateway references. The reserved name `mesh` becomes `None`.
fn gateways(list: &Field<'_>) -> Vec<Option<Name>> {
    let here = list.object.namespace.as_str();
    let reference = |text: &str| match (text.split_once('/'), text.split_once('.')) {
        _ if text == "mesh" => None,
        (Some((namespace, name)), _) => {
            Some(Name::new(if namespace == "." { here } else { namespace }, name))
        }
        (_, Some((name, rest))) => Some(Name::new(rest.split('.').next().unwrap_or(rest), name)),
        _ => Some(Name::new(here, text)),
    };
    list.strings().into_iter().map(reference).collect()
}

impl<'a> Audience<'a> {
    pub fn read(item: &Field<'a>, lenient: bool) -> Self {
        let port = item.get("port");
        Self {
            port: port.u32().filter(|number| *number != 0).map(|number| (number, port)),
            gateways: gateways(&item.get("gateways")),
            labels: item.get("sourceLabels").labels(),
            namespace: item.get("sourceNamespace").str().filter(|namespace| !namespace.is_empty()),
            lenient,
        }
    }

    /// Returns the number of gateway and label conditions.
    pub fn conditions(&self) -> usize {
        self.gateways.len() + self.labels.len()
    }

    /// The estimated memory use.
    pub fn bytes(&self) -> usize {
        let text: usize = self.labels.iter().map(|(key, value)| key.len() + value.len()).sum();
        size_of::<Self>() + 2 * ITEM_BYTES * self.conditions() + text
    }

    /// Whether a delegate VirtualService's conditions contradict the root VirtualService's conditions.
    pub fn contradicts(&self, root: &Self) -> bool {
        self.port.as_ref().zip(root.port.as_ref()).is_some_and(|(a, b)| a.0 != b.0)
            || self.namespace.zip(root.namespace).is_some_and(|(a, b)| a != b)
            || root.labels.iter().any(|(key, value)| self.labels.get(key).is_some_and(|own| own != value))
            || (!root.gateways.is_empty() && self.gateways.iter().any(|own| !root.gateways.contains(own)))
    }

    /// Combines the conditions of a delegate and its root VirtualService. `None` if they contradict each other.
    pub fn within(&self, root: &Self) -> Option<Self> {
        (!self.contradicts(root)).then(|| Self {
            port: self.port.clone().or_else(|| root.port.clone()),
            gateways: if self.gateways.is_empty() { root } else { self }.gateways.clone(),
            labels: root.labels.clone().into_iter().chain(self.labels.clone()).collect(),
            namespace: self.namespace.or(root.namespace),
            lenient: self.lenient,
        })
    }

    /// Whether the match applies on all of `ports`, which is empty if the ports are unknown.
    fn holds_on(&self, ports: &[u32]) -> bool {
        let Some((wanted, field)) = &self.port else { return true };
        if !ports.is_empty() && ports.iter().all(|port| port == wanted) {
            return true;
        }
        if !ports.is_empty() && !ports.contains(wanted) {
            return false;
        }
        let result = if self.lenient { "applies on any port" } else { "is left out" };
        field.lost(format!("the input does not show that this is the only port, so the match {result}"));
        self.lenient
    }

    fn holds_at(&self, reference: &Name, gateway: &Gateway<'_>, port: u32) -> bool {
        let applies = (self.gateways.is_empty() || self.gateways.contains(&Some(reference.clone())))
            && cluster::matches(&self.labels, &gateway.labels)
            && self
                .namespace
                .is_none_or(|namespace| gateway.accounts.iter().any(|a| a.namespace == namespace));
        applies && self.holds_on(Some(port).filter(|port| *port != 0).as_slice())
    }

    /// Returns the matching callers in the namespaces that the VirtualService is exported to. An empty list means all callers, and
    /// `None` means no callers.
    fn callers(&self, exported: Option<&[&str]>) -> Option<Vec<RouteCaller>> {
        if !self.gateways.is_empty() && !self.gateways.contains(&None) {
            return None;
        }
        let caller = |namespace: &str| RouteCaller {
            namespace: namespace.into(),
            meta: self.labels.iter().map(|(key, value)| (meta_key(key).into(), (*value).into())).collect(),
            ..RouteCaller::default()
        };
        match (exported, self.namespace) {
            (None, None) if self.labels.is_empty() => Some(Vec::new()),
            (None, own) => Some(vec![caller(own.unwrap_or_default())]),
            (Some(all), own) => {
                let namespaces = all.iter().filter(|namespace| own.is_none_or(|own| own == **namespace));
                Some(namespaces.map(|namespace| caller(namespace)).collect())
                    .filter(|c: &Vec<_>| !c.is_empty())
            }
        }
    }
}

/// One match of a `tcp` or `tls` route.
struct Stream<'a> {
    field: Field<'a>,
    audience: Audience<'a>,
    /// The `sniHosts` of a `tls` match; `None` for a `tcp` route.
    server_names: Option<Vec<String>>,
    backends: Vec<Backend>,
}

struct VirtualService<'a> {
    object: &'a Object,
    exported: Option<Vec<&'a str>>,
    http: Vec<(Route<'a>, Audience<'a>)>,
    streams: Vec<Stream<'a>>,
}

impl VirtualService<'_> {
    /// Charges the import's work budget for selecting the routes of one host or listener, at `steps` per condition.
    fn visit(&self, steps: usize) -> bool {
        let audiences = self
            .http
            .iter()
            .map(|(_, audience)| audience)
            .chain(self.streams.iter().map(|stream| &stream.audience));
        self.object.work(1, 1)
            && self.object.work(audiences.map(|audience| 1 + audience.conditions()).sum(), steps)
    }
}

impl<'a> Converter<'_, 'a> {
    pub(super) fn virtual_services(&mut self, servers: &Servers) {
        let mut objects = self.by_age(NETWORKING, "VirtualService");
        // Sort VirtualServices with a restricted `exportTo` first, because they take precedence over globally exported ones.
        objects.sort_by_key(|object| exported_to(object).is_none());
        let (delegates, roots): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(|object| object.spec().get("hosts").items().is_empty());
        let (mut winners, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for object in roots {
            let spec = object.spec();
            let (http, streams) = (self.http_routes(&spec), self.streams(&spec));
            let service = VirtualService { object, exported: exported_to(object), http, streams };
            let list = spec.get("gateways");
            let mut targets: BTreeSet<_> = gateways(&list).into_iter().collect();
            if targets.is_empty() && list.is_converted() {
                targets.insert(None);
            }
            let mut bindings = Vec::new();
            for target in targets.into_iter().take_while(|_| object.work(1, 1)) {
                let Some(reference) = target else {
                    spec.get("hosts")
                        .items()
                        .iter()
                        .for_each(|host| self.route_host(&service, host, &mut winners));
                    continue;
                };
                let gateway = servers.get(&reference).copied().unwrap_or_else(|| {
                    let text = format!(
                        "Gateway {reference} is not in the input; check Parents, or import them together"
                    );
                    list.todo(text);

                    *missing
                        .entry(reference.clone())
                        .or_insert_with(|| self.add_placeholder(object, &reference))
                });
                self.route_gateway(&service, &reference, gateway, &mut bindings);
            }
            self.write_http_routes(object, bindings, "http");
        }
        for object in delegates.into_iter().filter(|object| !object.spec().get("http").is_converted()) {
            object
                .spec()
                .differs("it has no hosts, so only a VirtualService that delegates to it gives it effect");
        }
    }

    fn streams(&mut self, spec: &Field<'a>) -> Vec<Stream<'a>> {
        let mut out = Vec::new();
        for (key, is_tls) in [("tls", true), ("tcp", false)] {
            for field in spec.get(key).items() {
                let backends = self.backends(&field.get("route"), false).unwrap_or_default();
                let bytes: usize = backends.iter().map(Backend::bytes).sum();
                out.extend(matches_of(&field, "match", false, |item| {
                    let names = is_tls.then(|| item.get("sniHosts").strings());
                    let server_names =
                        names.map(|names| names.iter().map(|name| name.to_ascii_lowercase()).collect());
                    let audience = Audience::read(item, false);
                    if !spec.object.reserve(1, size_of::<Stream<'_>>() + bytes + audience.bytes()) {
                        return Vec::new();
                    }
                    vec![Stream { field: field.clone(), audience, server_names, backends: backends.clone() }]
                }));
            }
        }
        out
    }

    /// Converts the routes for calls to one host. `winners` maps each service to the VirtualService that applies to all its callers.
    fn route_host(
        &mut self,
        source: &VirtualService<'a>,
        host: &Field<'a>,
        winners: &mut BTreeMap<Name, &'a Object>,
    ) {
        let (text, object) = (host.str().unwrap_or_default(), source.object);
        let Some(service) = self.service(text, &object.namespace) else {
            if let Some(external) = self.hosts.get_mut(&text.to_ascii_lowercase()) {
                external.routed = true;
            }
            return host.lost("calls from the mesh can be routed only for a service of the mesh");
        };
        if let Some(winner) = winners.get(&service) {
            return if std::ptr::eq(*winner, object) { host.skip() } else { superseded(host, winner) };
        }
        let (ports, namespaces) = (self.ports(&service).iter(), source.exported.as_ref().map_or(1, Vec::len));
        if !source.visit(ports.len() + 4 * LOOKUP_STEPS * namespaces) {
            return;
        }
        let (ports, exported) = (ports.map(|port| port.port).collect::<Vec<_>>(), source.exported.as_deref());
        let callers =
            |audience: &Audience<'a>| audience.callers(exported).filter(|_| audience.holds_on(&ports));
        let route = |(route, audience): &(Route<'a>, Audience<'a>)| {
            if !object.has_room(namespaces * audience.bytes()) || !object.work(1, 1) {
                return None;
            }
            // Charge the budget for two copies of the route: this clone, and the copy in the router entry.
            Some(Route { callers: callers(audience)?, ..route.clone() }).filter(|route| route.reserve(2))
        };
        let mut own: Vec<_> = source.http.iter().filter_map(route).collect();
        let arrival = Arrival { tls: Some(false), port: ports.first().copied().filter(|_| ports.len() == 1) };
        own.iter_mut().for_each(|route| derive_port(route, arrival));
        if exported.is_none() {
            winners.insert(service.clone(), object);
        }
        if !object.work(1, 1) {
            return;
        }
        let is_for_mesh = |audience: &Audience<'a>| audience.callers(exported).is_some();
        let has_http = source.http.iter().any(|(_, audience)| is_for_mesh(audience))
            || (source.http.is_empty() && object.spec().get("http").exists());
        let streams = source.streams.iter().filter_map(|stream| Some((stream, callers(&stream.audience)?)));
        let mut routed = self.routers.contains_key(&service);
        for (Stream { field, server_names, backends, .. }, callers) in streams {
            if routed || (has_http && self.protocol(&service) != Some("tcp")) {
                field.lost(format!(
                    "{service} has other routes, and a service has one protocol and one TCP route"
                ));
            } else if !callers.is_empty() {
                field.lost("TCP connections cannot be routed by caller");
            } else if let Some(backend) = self.tcp_backend(backends.clone(), field) {
                if server_names.is_some() {
                    field.differs("it applies whatever the server name is");
                }
                self.routers.insert(service.clone(), Router::Tcp(field.clone(), backend));
                routed = true;
            }
        }
        if !has_http {
            return;
        }
        if let Some(callers) = exported.and_then(|_| Audience::default().callers(exported))
            && !own.iter().any(|route| route.callers == callers && route.http == Default::default())
        {
            own.push(Route {
                callers,
                ..Route::new(&object.spec(), 0, Default::default(), Action::status(404))
            });
        }
        let empty = Router::Http { origin: object, routes: Vec::new(), protocol: "http", complete: false };
        match self.routers.entry(service).or_insert(empty) {
            Router::Http { routes, complete, .. } => {
                routes.extend(own);
                *complete = exported.is_none();
            }
            Router::Tcp(..) => host.differs("it has only TCP ports, so no HTTP route applies to it"),
        }
    }

    fn route_gateway(
        &mut self,
        source: &VirtualService<'a>,
        reference: &Name,
        index: usize,
        out: &mut Vec<Binding<'a>>,
    ) {
        let (gateway, object) = (&self.gateways[index], source.object);
        let (spec, here) = (object.spec(), object.namespace.as_str());
        if !object.work(source.exported.as_ref().map_or(1, Vec::len), gateway.accounts.len()) {
            return;
        }
        let sees = |namespace: &&str| {
            gateway.accounts.iter().any(|account| account.namespace == *namespace)
                || (!gateway.has_pods && reference.namespace == *namespace)
        };
        if source.exported.as_ref().is_some_and(|namespaces| !namespaces.iter().any(sees)) {
            return spec.get("exportTo").differs(format!(
                "the pods of Gateway {reference} seem to run elsewhere, so it gets no route"
            ));
        }
        let qualified = |host: &str| match host == "*" || host.contains('.') {
            true => host.to_ascii_lowercase(),
            false => format!("{host}.{here}.svc.cluster.local"),
        };
        let hosts: Vec<String> = spec.get("hosts").strings().into_iter().map(qualified).collect();
        let (before, mut streams) = (out.len(), Vec::new());
        for (listener_index, listener) in gateway.listeners_of(reference) {
            let names: usize =
                source.streams.iter().map(|stream| stream.server_names.as_ref().map_or(1, Vec::len)).sum();
            let patterns = listener.hosts.len() + hosts.len();
            if !(source.visit(LOOKUP_STEPS + gateway.accounts.len())
                && object.work(patterns, listener.hosts.len().min(hosts.len()) + names + LOOKUP_STEPS))
            {
                return;
            }
            let hosts = common_hosts(&listener.hosts_for(here), &hosts);
            let host_bytes = ITEM_BYTES + hosts.iter().map(|host| ITEM_BYTES + host.len()).sum::<usize>();
            let holds = |audience: &Audience<'a>| audience.holds_at(reference, gateway, listener.port());
            if hosts.is_empty() || listener.redirects {
                continue;
            }
            if listener.serves(Protocol::Http) {
                let routes = source.http.iter().filter(|(_, audience)| holds(audience));
                let routes = routes.take_while(|(route, _)| route.reserve(2));
                let mut routes: Vec<_> = routes.map(|(route, _)| route.clone()).collect();
                let tls = listener.protocol.map(|_| !listener.entry.tls.certificates.is_empty());
                let arrival = Arrival { tls, port: listener.protocol.map(|_| listener.port()) };
                routes.iter_mut().for_each(|route| derive_port(route, arrival));
                object.reserve(1, host_bytes);
                out.extend(
                    (!routes.is_empty())
                        .then(|| Binding::new(index, Some(listener_index), hosts.clone(), routes)),
                );
            }
            for stream in &source.streams {
                let protocol =
                    if stream.server_names.is_some() { Protocol::Passthrough } else { Protocol::Tcp };
                let names = stream
                    .server_names
                    .as_ref()
                    .map_or_else(|| hosts.clone(), |names| common_hosts(&hosts, names));
                if listener.serves(protocol)
                    && !names.is_empty()
                    && holds(&stream.audience)
                    && object.reserve(1, host_bytes)
                {
                    streams.push((listener_index, stream, names, protocol));
                }
            }
        }
        if out.len() == before && streams.is_empty() {
            spec.get("gateways")
                .differs(format!("no listener of Gateway {reference} takes any of its routes"));
        }
        for (listener_index, stream, names, protocol) in streams {
            if !object.work(stream.backends.len(), LOOKUP_STEPS) {
                return;
            }
            let names = if protocol == Protocol::Passthrough { names } else { Vec::new() };
            self.write_tcp_route(&stream.field, (index, listener_index), names, stream.backends.clone());
        }
    }
}
