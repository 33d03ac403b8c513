//! Routes at gateways, as `http-route` and `tcp-route` entries.

use super::{
    Converter,
    gateway::host_within,
    route::{Action, Backend, Route, are_disjoint, covers, intersection},
};
use crate::{
    budget::{ITEM_BYTES, LOOKUP_STEPS, size},
    names::{Name, regex_literal},
    object::{Field, Object},
};
use std::cmp::Reverse;
use types::{
    Str,
    entry::{
        EntryBody, EntryKind, HeaderMatch, HeaderModifiers, HttpFilters, HttpMatch, HttpNamedMatch,
        HttpPathMatch, HttpResponseFilters, HttpRule, HttpService, Nanos, Redirect, ResourceReference,
        RetryFilter, RouteHeaderFilter, RouteHttpMatch, TcpService, TimeoutFilter, UrlRewrite,
    },
};

/// Most matches that are added to one route to preserve its order.
const ADDED_MATCHES_MAX: usize = 256;

/// The routes that an object has on a listener.
pub(crate) struct Binding<'a> {
    gateway: usize,
    /// `None` for all listeners of the gateway, which then have the same hosts.
    listener: Option<usize>,
    /// Names and patterns.
    hosts: Vec<String>,
    /// The first that matches applies.
    routes: Vec<Route<'a>>,
}

impl<'a> Binding<'a> {
    pub fn new(gateway: usize, listener: Option<usize>, hosts: Vec<String>, routes: Vec<Route<'a>>) -> Self {
        Self { gateway, listener, hosts, routes }
    }
}

fn path_of(http: &RouteHttpMatch) -> (&'static str, &str) {
    let given = [("exact", &http.path_exact), ("regex", &http.path_regex), ("prefix", &http.path_prefix)];
    given.into_iter().find(|(_, path)| !path.is_empty()).map_or(("prefix", "/"), |(how, path)| (how, path))
}

/// The order in which a gateway tries matches: the most specific first, then by rule.
fn gateway_order(route: &Route<'_>) -> impl Ord + use<> {
    let (how, path) = path_of(&route.http);
    (
        Reverse((how == "exact", path.len(), route.http.header.len(), route.http.query_param.len())),
        route.number,
    )
}

/// `earlier`, narrowed to the requests that `later` also matches.
fn overlap<'a>(earlier: &Route<'a>, later: &Route<'a>) -> Option<Route<'a>> {
    let mut out = Route { http: intersection(&earlier.http, &later.http)?, ..earlier.clone() };
    let (before, after) = (path_of(&earlier.http), path_of(&out.http));
    if before != after && !out.action.prefix_rewrite().is_empty() {
        let added = after.1.strip_prefix(before.1).filter(|_| after.0 != "regex")?;
        let rewrite = format!("{}{added}", out.action.prefix_rewrite());
        *out.action.prefix_rewrite() = rewrite.into();
    }
    (gateway_order(&out) <= gateway_order(later)).then_some(out)
}

/// Makes routes that apply in order give the same result when the most specific applies. Where a later route would take requests from
/// an earlier one, the earlier gets another match for exactly those requests.
fn preserve_order(routes: Vec<Route<'_>>) -> Vec<Route<'_>> {
    let (mut out, mut added, mut weight) = (Vec::<(usize, Route<'_>)>::new(), 0, 0);
    for (rank, route) in routes.into_iter().enumerate() {
        let mut pending = vec![(rank, route)];
        let start = out.len();
        'next: while let Some((rank, route)) = pending.pop() {
            // It is compared with each earlier route three times.
            if !route.field.object.work(weight, 3 * route.weight()) {
                return Vec::new();
            }
            weight += route.weight();
            if out.iter().any(|(r, earlier)| *r < rank && covers(&earlier.http, &route.http)) {
                continue;
            }
            let order = gateway_order(&route);
            for (r, earlier) in out.iter().filter(|(r, earlier)| *r < rank && order < gateway_order(earlier))
            {
                if are_disjoint(&earlier.http, &route.http) || earlier.action == route.action {
                    continue;
                }
                let path = earlier.field.path();
                match overlap(earlier, &route).filter(|_| added < ADDED_MATCHES_MAX) {
                    Some(both) if !both.reserve(2) => return Vec::new(),
                    Some(both) => {
                        added += 1;
                        pending.push((*r, both));
                    }
                    None if earlier.action.blocks() => {
                        route.field.lost(format!(
                            "a match is left out, because it would take requests that {path} stops"
                        ));
                        out.truncate(start);
                        break 'next;
                    }
                    None => route.field.differs(format!(
                        "it is more specific than {path}, so it gets the requests that match both"
                    )),
                }
            }
            if !out.iter().any(|(_, other)| other.number == route.number && other.http == route.http) {
                out.push((rank, route));
            }
        }
    }
    out.sort_by_key(|(rank, route)| (route.number, *rank));
    out.into_iter().map(|(_, route)| route).collect()
}

fn named_match(name: &Str, options: &[(&str, &Str)], invert: bool) -> HttpNamedMatch {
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

fn http_match(http: &RouteHttpMatch) -> HttpMatch {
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

/// A condition on the host, for patterns that `Hostnames` cannot hold.
fn host_condition(patterns: &[&String]) -> HeaderMatch {
    let each: Vec<_> = patterns.iter().map(|pattern| regex_literal(pattern).replace(r"\*", ".+")).collect();
    let regex = format!("(?i)(?:{})(?::[0-9]+)?", each.join("|")).into();
    HeaderMatch { name: ":authority".into(), regex, ..HeaderMatch::default() }
}

impl<'a> Converter<'_, 'a> {
    /// Writes one `http-route` for each distinct set of hosts and rules that an object has.
    pub fn write_http_routes(
        &mut self,
        object: &'a Object,
        bindings: Vec<Binding<'a>>,
        protocol: &'static str,
    ) {
        let mut entries = Vec::<(Vec<Str>, Vec<HttpRule>, Vec<ResourceReference>)>::new();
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
            self.report_rivals(&binding, port, object);
            let routes = preserve_order(binding.routes);
            let (patterns, names): (Vec<_>, Vec<_>) =
                binding.hosts.iter().partition(|host| host.contains('*'));
            let mut parts = Vec::new();
            if !names.is_empty() {
                parts.push((names.into_iter().map(Str::from).collect(), None));
            }
            if !patterns.is_empty() {
                let is_whole =
                    patterns.iter().any(|p| host_within(if served.is_empty() { "*" } else { &served }, p));
                parts.push((Vec::new(), (!is_whole).then(|| host_condition(&patterns))));
            }
            for (hostnames, condition) in parts {
                let bytes = size_of::<HttpRule>() + size_of::<HttpMatch>() + size(&condition);
                if !object.reserve(routes.len(), bytes) {
                    return;
                }
                let rules = self.rules(&routes, condition.as_ref(), &object.namespace, protocol);
                let earlier = entries.iter().map(|(hosts, _, parents)| {
                    1 + parents.len() + if *hosts == hostnames { rules.len() } else { 0 }
                });
                if !object.work(earlier.sum(), LOOKUP_STEPS) {
                    return;
                }
                match entries.iter_mut().find(|(h, r, _)| *h == hostnames && *r == rules) {
                    Some((.., parents)) if parents.contains(&parent) => {}
                    Some((.., parents)) => parents.push(parent.clone()),
                    None => entries.push((hostnames, rules, vec![parent.clone()])),
                }
            }
        }
        for (hostnames, rules, parents) in entries {
            let name = self.unused_name(EntryKind::HttpRoute, &object.id());
            let entry = self.cx.entries.http_route(&name, object);
            (entry.hostnames, entry.rules, entry.parents) = (hostnames, rules, parents);
        }
    }

    /// Reports matches that tie with those of another object. Istio breaks a tie by method or age, a gateway by name.
    fn report_rivals(&mut self, binding: &Binding<'a>, port: u32, object: &'a Object) {
        let seen = &mut self.gateways[binding.gateway].matches;
        for (host, route) in
            binding.hosts.iter().flat_map(|host| binding.routes.iter().map(move |r| (host, r)))
        {
            let (how, path) = path_of(&route.http);
            let rivals = seen.entry((port, host.clone(), format!("{how} {path}"))).or_default();
            // A new list has room for four.
            let bytes = 4 * size_of::<RouteHttpMatch>() + size(&route.http) + host.len() + 2 * ITEM_BYTES;
            if !(object.reserve(1, bytes) && object.work(rivals.len() + LOOKUP_STEPS, route.weight().pow(2)))
            {
                return;
            }
            let ties = |(other, owner): &&(RouteHttpMatch, &Object)| {
                let counts = |http: &RouteHttpMatch| (http.header.len(), http.query_param.len());
                let is_tie =
                    counts(other) == counts(&route.http) || other.methods.len() != route.http.methods.len();
                !std::ptr::eq(*owner, object) && is_tie && !are_disjoint(other, &route.http)
            };
            match rivals.iter().find(ties) {
                Some((_, owner)) => route.field.differs(format!(
                    "{} matches some of the same requests; neither methods nor age decide between them",
                    owner.title()
                )),
                None => rivals.push((route.http.clone(), object)),
            }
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
        routes.chunk_by(|a, b| a.number == b.number && a.action == b.action).map(rule).collect()
    }

    fn rule(
        &mut self,
        Action { backends, settings }: Action,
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

    /// The service that a gateway's route names. It cannot name a subset, so each subset gets a service that redirects to it.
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

    /// Writes a `tcp-route` for those of the server names that no earlier route has. No name, or `*`, stands for all.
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
