//! Converts the routes attached to gateways to `http-route` and `tcp-route` entries.

use super::{
    Converter,
    gateway::host_within,
    gateway_order::{Rank, Ranked},
    route::{Action, Backend, Route},
};
use crate::{
    budget::{LOOKUP_STEPS, size},
    names::{Name, regex_literal},
    object::{Field, Object},
};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{
        EntryBody, EntryKind, HeaderMatch, HeaderModifiers, HttpFilters, HttpMatch, HttpNamedMatch,
        HttpPathMatch, HttpResponseFilters, HttpRule, HttpService, Nanos, Redirect, ResourceReference,
        RetryFilter, RouteHeaderFilter, RouteHttpMatch, TcpService, TimeoutFilter, UrlRewrite,
    },
};

/// An `http-route` entry that has not been given a name yet.
struct Draft {
    hostnames: Vec<Str>,
    rules: Vec<HttpRule>,
    /// For each rule, the position of each of its matches in Istio's evaluation order.
    ranks: Vec<Vec<Rank>>,
    parents: Vec<ResourceReference>,
    gateways: BTreeSet<usize>,
}

/// The routes that one input object attaches to one gateway listener.
pub(crate) struct Binding<'a> {
    gateway: usize,
    /// The index of the listener. `None` stands for all of the gateway's listeners, which requires that they have the same hosts.
    listener: Option<usize>,
    /// Host names and patterns.
    hosts: Vec<String>,
    /// The routes in order. The first match wins.
    routes: Vec<Route<'a>>,
}

impl<'a> Binding<'a> {
    pub fn new(gateway: usize, listener: Option<usize>, hosts: Vec<String>, routes: Vec<Route<'a>>) -> Self {
        Self { gateway, listener, hosts, routes }
    }
}

pub(super) fn path_of(http: &RouteHttpMatch) -> (&'static str, &str) {
    let given = [("exact", &http.path_exact), ("regex", &http.path_regex), ("prefix", &http.path_prefix)];
    given.into_iter().find(|(_, path)| !path.is_empty()).map_or(("prefix", "/"), |(how, path)| (how, path))
}

pub(crate) fn named_match(name: &Str, options: &[(&str, &Str)], invert: bool) -> HttpNamedMatch {
    let given = options.iter().find(|(_, value)| !value.is_empty());
    let (matching, value) = given.map_or(("present", ""), |(how, value)| (*how, value.as_str()));
    HttpNamedMatch {
        matching: matching.into(),
        name: name.clone(),
        value: value.into(),
        invert,
        ..Default::default()
    }
}

pub(crate) fn http_match(http: &RouteHttpMatch) -> HttpMatch {
    let (how, path) = path_of(http);
    let header = |h: &HeaderMatch| {
        named_match(&h.name, &[("exact", &h.exact), ("prefix", &h.prefix), ("regex", &h.regex)], h.invert)
    };
    let query = http.query_param.iter();
    HttpMatch {
        path: HttpPathMatch {
            matching: how.into(),
            value: path.into(),
            case_insensitive: http.case_insensitive,
            ..Default::default()
        },
        method: http.methods.first().cloned().unwrap_or_default(),
        headers: http.header.iter().map(header).collect(),
        query: query
            .map(|q| named_match(&q.name, &[("exact", &q.exact), ("regex", &q.regex)], false))
            .collect(),
        ..Default::default()
    }
}

fn header_filters(changes: Option<&HeaderModifiers>) -> Vec<RouteHeaderFilter> {
    let filter = |HeaderModifiers { add, set, remove, .. }| RouteHeaderFilter {
        add,
        remove,
        set,
        ..Default::default()
    };
    changes.cloned().map(filter).into_iter().collect()
}

/// A header match on the request's host, for patterns that a route's `Hostnames` cannot express.
pub(super) fn host_condition(patterns: &[&String]) -> HeaderMatch {
    let each: Vec<_> = patterns.iter().map(|pattern| regex_literal(pattern).replace(r"\*", ".+")).collect();
    let regex = format!("(?i)(?:{})(?::[0-9]+)?", each.join("|")).into();
    HeaderMatch { name: ":authority".into(), regex, ..HeaderMatch::default() }
}

fn is_same_rule(a: &Route<'_>, b: &Route<'_>) -> bool {
    a.number == b.number && a.action == b.action
}

impl<'a> Converter<'_, 'a> {
    /// Writes one `http-route` for each distinct set of hosts and rules that an object has.
    pub fn write_http_routes(
        &mut self,
        object: &'a Object,
        bindings: Vec<Binding<'a>>,
        protocol: &'static str,
    ) {
        let (mut entries, position) = (Vec::<Draft>::new(), self.ranked.len());
        for mut binding in bindings {
            let gateway = &self.gateways[binding.gateway];
            let parent = gateway.parent(binding.listener, &object.namespace);
            let listener = &gateway.listeners[binding.listener.unwrap_or_default()];
            let (port, served) = (listener.port(), listener.entry.hostname.clone());
            if !listener.redirects {
                let redirected: Vec<_> = gateway
                    .on_port(port)
                    .take_while(|_| object.work(1, 1))
                    .filter(|l| l.redirects)
                    .flat_map(|l| &l.hosts)
                    .collect();
                if !object.work(redirected.len(), binding.hosts.len()) {
                    return;
                }
                binding.hosts.retain(|host| !redirected.iter().any(|(_, other)| other == host));
            }
            let gateway = &mut self.gateways[binding.gateway];
            let routes = gateway.order.arrange(object, binding.routes);
            for (i, listener) in gateway
                .listeners
                .iter()
                .enumerate()
                .skip(binding.listener.unwrap_or_default())
                .take(if binding.listener.is_some() { 1 } else { usize::MAX })
            {
                for host in binding.hosts.iter().take_while(|host| object.work(1 + host.len(), LOOKUP_STEPS))
                {
                    gateway.order.add((listener.port(), i), host, position, &routes);
                }
            }
            // Group the hosts by wildcard pattern length, with 0 for exact names. Patterns of different lengths need separate rules,
            // because a longer one takes precedence.
            let mut by_length = BTreeMap::<usize, Vec<&String>>::new();
            for host in &binding.hosts {
                by_length.entry(if host.contains('*') { host.len() } else { 0 }).or_default().push(host);
            }
            for (length, hosts) in by_length {
                let is_whole =
                    hosts.iter().any(|p| host_within(if served.is_empty() { "*" } else { &served }, p));
                let (hostnames, condition) = match length {
                    0 => (hosts.into_iter().map(Str::from).collect(), None),
                    _ => (Vec::new(), (!is_whole).then(|| host_condition(&hosts))),
                };
                let bytes =
                    size_of::<HttpRule>() + size_of::<HttpMatch>() + size_of::<Rank>() + size(&condition);
                if !object.reserve(routes.len(), bytes) {
                    return;
                }
                let rules = self.rules(&routes, condition.as_ref(), &object.namespace, protocol);
                let rank = |route| Rank::new(length, position, route);
                let ranks: Vec<Vec<_>> =
                    routes.chunk_by(is_same_rule).map(|same| same.iter().map(rank).collect()).collect();
                let earlier = entries.iter().map(|draft| {
                    1 + draft.parents.len() + if draft.hostnames == hostnames { rules.len() } else { 0 }
                });
                if !object.work(earlier.sum(), LOOKUP_STEPS) {
                    return;
                }
                match entries
                    .iter_mut()
                    .find(|d| d.hostnames == hostnames && d.rules == rules && d.ranks == ranks)
                {
                    Some(draft) if draft.parents.contains(&parent) => {}
                    Some(draft) => {
                        draft.parents.push(parent.clone());
                        draft.gateways.insert(binding.gateway);
                    }
                    None => {
                        let (parents, gateways) = (vec![parent.clone()], [binding.gateway].into());
                        entries.push(Draft { hostnames, rules, ranks, parents, gateways });
                    }
                }
            }
        }
        for Draft { hostnames, rules, ranks, parents, gateways } in entries {
            let name = self.unused_name(EntryKind::HttpRoute, &object.id());
            let entry = self.cx.entries.http_route(&name, object);
            (entry.hostnames, entry.rules, entry.parents) = (hostnames, rules, parents);
            self.ranked.push(Ranked { name, origin: object, gateways, ranks });
        }
    }

    fn rules(
        &mut self,
        routes: &[Route<'a>],
        host: Option<&HeaderMatch>,
        namespace: &str,
        protocol: &'static str,
    ) -> Vec<HttpRule> {
        let rule = |same: &[Route<'a>]| {
            let mut route = same[0].clone();
            let protocol =
                self.http_protocol(route.action.backends.iter().map(|b| &b.service)).unwrap_or(protocol);
            self.settle_route(&mut route, protocol);
            let matches = same.iter().map(|route| {
                let mut http = route.http.clone();
                http.header.extend(host.cloned());
                http_match(&http)
            });
            HttpRule { matches: matches.collect(), ..self.rule(route.action, namespace, route.field.object) }
        };
        routes.chunk_by(is_same_rule).map(rule).collect()
    }

    fn rule(
        &mut self,
        Action { backends, settings, .. }: Action,
        namespace: &str,
        origin: &'a Object,
    ) -> HttpRule {
        let mut policy = Box::new(settings.policy);
        policy
            .mirrors
            .iter_mut()
            .filter(|m| m.namespace == namespace)
            .for_each(|m| m.namespace = Str::default());
        let timeout =
            TimeoutFilter { request_timeout: Nanos(settings.request_timeout.0), ..TimeoutFilter::default() };
        let filters = HttpFilters {
            headers: header_filters(settings.request_headers.as_ref()),
            url_rewrite: Some(settings.prefix_rewrite)
                .filter(|path| !path.is_empty())
                .map(|path| UrlRewrite { path, ..Default::default() }),
            retry_filter: (settings.num_retries > 0).then_some(RetryFilter {
                num_retries: settings.num_retries,
                retry_on: settings.retry_on,
                retry_on_status_codes: settings.retry_on_status_codes,
                retry_on_connect_failure: false,
                ..Default::default()
            }),
            timeout_filter: (!backends.is_empty()).then_some(timeout),
            jwt: None,
            policy,
            ..Default::default()
        };
        let service = |backend: &Backend| HttpService {
            name: self.gateway_target(backend, origin).reference_from(namespace),
            weight: if backends.len() > 1 { backend.weight.into() } else { 0 },
            filters: HttpFilters {
                headers: header_filters(backend.request_headers.as_ref()),
                ..HttpFilters::default()
            },
            response_filters: HttpResponseFilters {
                headers: header_filters(backend.response_headers.as_ref()),
                ..Default::default()
            },
            ..Default::default()
        };
        HttpRule {
            filters,
            response_filters: HttpResponseFilters {
                headers: header_filters(settings.response_headers.as_ref()),
                ..Default::default()
            },
            matches: Vec::new(),
            services: backends.iter().map(service).collect(),
            ..Default::default()
        }
    }

    /// Returns the service for a gateway route's backend. A route cannot reference a subset, so each subset gets a service that
    /// redirects to it.
    fn gateway_target(&mut self, Backend { service, subset, .. }: &Backend, origin: &'a Object) -> Name {
        if subset.is_empty() {
            self.reached_whole.insert(service.clone());
            return service.clone();
        }
        let redirect = Some(Redirect {
            service: service.name.clone(),
            service_subset: subset.clone(),
            ..Redirect::default()
        });
        let is_taken = |name: &Name| match self.cx.entries.get(EntryKind::ServiceResolver, name) {
            Some(EntryBody::ServiceResolver(existing)) => existing.redirect != redirect,
            _ => self.services.contains(name),
        };
        let name = self
            .numbered(&Name::new(&service.namespace, &format!("{}-subset-{subset}", service.name)), is_taken);
        self.cx.entries.defaults(&name, origin).protocol = self.protocol(service).unwrap_or_default().into();
        self.cx.entries.resolver(&name, origin).redirect = redirect;
        name
    }

    /// Writes a `tcp-route` for the server names that no earlier route uses. An empty list or `*` matches all names.
    pub fn write_tcp_route(
        &mut self,
        field: &Field<'a>,
        (index, listener): (usize, usize),
        mut names: Vec<String>,
        backends: Vec<Backend>,
    ) {
        let Some(backend) = self.tcp_backend(backends, field) else { return };
        let (gateway, object) = (&mut self.gateways[index], field.object);
        let port = gateway.listeners[listener].port();
        if names.is_empty() || names.iter().any(|name| name == "*") {
            names = vec!["*".to_owned()];
        }
        let given = names.len();
        names.retain(|name| gateway.streams.insert((port, name.clone())) || port == 0);
        if names.len() < given {
            field.differs(format!("an earlier route takes the same connections on port {port}"));
        }
        if names.is_empty() {
            return;
        }
        let parent = gateway.parent(Some(listener), &object.namespace);
        let service = self.gateway_target(&backend, object).reference_from(&object.namespace);
        let name = self.unused_name(EntryKind::TcpRoute, &object.id());
        let entry = self.cx.entries.tcp_route(&name, object);
        entry.server_names = names.into_iter().filter(|name| name != "*").map(Str::from).collect();
        (entry.parents, entry.services) =
            (vec![parent], vec![TcpService { name: service, ..Default::default() }]);
    }
}
