//! Gateway routes as `http-route` entries.

use super::{
    Gateway,
    order::{Order, Outcome},
    paths::{self, PathKind, Paths},
};
use crate::{
    Context,
    app_mesh::{
        ALLOWED_BYTES, Allowed, matches,
        nodes::Nodes,
        references::ServiceNames,
        routes::{Route, check_port},
        services::{Service, Services, redirect},
        spec,
    },
    budget::{LOOKUP_STEPS, size},
    names::{Name, regex_literal},
    object::{Field, Object},
    validate::{UNAVAILABLE, respond},
};
use service_config::is_http;
use std::{cmp::Reverse, collections::HashMap};
use types::{
    Str,
    entry::{
        HeaderMatch, HttpFilters, HttpMatch, HttpRule, HttpService, Nanos, RegexRewrite, ResourceReference,
        RetryFilter, RouteHttpMatch, TimeoutFilter, UrlRewrite,
    },
};

struct GatewayRoute<'a> {
    /// The protocol-specific spec, such as `httpRoute`.
    field: Field<'a>,
    priority: Option<u32>,
    /// The hostname to match. Empty matches any host.
    host: Str,
    /// The listener port to match. 0 matches every listener.
    port: u32,
    conditions: RouteHttpMatch,
    paths: Vec<Paths>,
}

fn read(object: &Object) -> Option<GatewayRoute<'_>> {
    let (spec, kinds) = (spec(object), ["httpRoute", "http2Route", "grpcRoute"]);
    let priority = spec.get("priority").u32();
    let Some((kind, field)) = kinds.into_iter().find_map(|kind| Some((kind, spec.get(kind).present()?)))
    else {
        return spec.malformed(&format!("one of {}", kinds.join(", ")));
    };
    let (matched, grpc) = (field.get("match"), kind == "grpcRoute");
    let mut conditions = matches::read(&matched, grpc);
    if let Some(suffix) = matched.at("hostname.suffix").str() {
        let regex = format!("(?i).+{}(:[0-9]+)?", regex_literal(suffix)).into();
        conditions.header.push(HeaderMatch { name: ":authority".into(), regex, ..Default::default() });
    }
    let (host, port) = (
        matched.at("hostname.exact").text().to_ascii_lowercase().into(),
        matched.get("port").u32().unwrap_or(0),
    );
    let rewrite = field.at("action.rewrite");
    let paths = paths::paths(&conditions, &rewrite, grpc);
    rewrite.at("hostname.defaultTargetHostname").word(&["ENABLED", "DISABLED"]);
    // Require the match and rewrite to convert fully, because a lost rewrite would expose other paths of the service.
    if !matched.is_converted() || !rewrite.is_converted() {
        field.at("action.target").skip();
        field.differs("a condition or a rewrite is lost, so the route is left out");
        return None;
    }
    Some(GatewayRoute { field, priority, host, port, conditions, paths })
}

pub(super) struct Converter<'c, 'a> {
    pub cx: &'c mut Context<'a>,
    pub nodes: &'c Nodes<'a>,
    pub services: &'c Services<'a>,
    pub names: &'c mut ServiceNames,
    pub allowed: &'c mut Allowed<'a>,
    pub route_names: ServiceNames,
    /// Synthetic services that redirect to subsets, because a rule cannot reference a subset directly.
    pub subset_services: HashMap<(Name, Str), Name>,
}

impl<'a> Converter<'_, 'a> {
    pub fn convert(&mut self, gateway: &Gateway<'a>, objects: &[&'a Object]) {
        let mut routes: Vec<GatewayRoute<'a>> = objects.iter().filter_map(|object| read(object)).collect();
        routes.sort_by_cached_key(|route| {
            let (kind, path) = paths::path(&route.conditions);
            let specific = (
                !route.host.is_empty(),
                kind == PathKind::Exact,
                path.len(),
                matches::conditions(&route.conditions),
                route.port != 0,
            );
            (route.priority.unwrap_or(u32::MAX), Reverse(specific))
        });
        let (mut order, any_host) = (Order::default(), routes.iter().any(|route| route.host.is_empty()));
        for route in &routes {
            let object = route.field.object;
            if !object.work(gateway.listeners.len(), 1) {
                return;
            }
            let Some(listener) = gateway
                .listeners
                .iter()
                .find(|listener| route.port == 0 || listener.port == i64::from(route.port))
            else {
                route.field.lost("its gateway has no listener for it");
                continue;
            };
            let name =
                self.route_names.unique(&object.id(), &format!("{}-{}", gateway.name.name, object.name));
            let rules = self.rules(gateway, route, &name, &mut order);
            if rules.is_empty() {
                route.field.ignored("a route with a higher priority takes all its requests");
                continue;
            }
            let entry = self.cx.entries.http_route(&name, object);
            entry.rules = rules;
            entry.parents.push(ResourceReference {
                kind: "api-gateway".into(),
                name: gateway.name.name.clone(),
                section_name: if route.port == 0 || gateway.listeners.len() == 1 {
                    Str::default()
                } else {
                    listener.name.clone()
                },
                namespace: gateway.name.namespace_from(&name.namespace),
                ..Default::default()
            });
            if !route.host.is_empty() {
                entry.hostnames.push(route.host.clone());
                if any_host {
                    route.field.at("match.hostname").differs(
                        "requests for this host no longer fall back to the routes without a hostname",
                    );
                }
            }
        }
    }

    fn rules(
        &mut self,
        gateway: &Gateway<'a>,
        route: &GatewayRoute<'a>,
        name: &Name,
        order: &mut Order,
    ) -> Vec<HttpRule> {
        let (target, services) = (route.field.at("action.target"), self.services);
        let service = services
            .directory
            .find(&target.get("virtualService"), "the route answers 503")
            .map(|i| &services.all[i]);
        let service = service
            .filter(|service| check_port(&target.get("port"), service.port, "the route answers 503"))
            .filter(|service| {
                let is_routed =
                    is_http(&service.protocol) && service.destinations.len() == service.routes.len();
                if !is_routed {
                    target.lost("the virtual service has no HTTP routes, so the route answers 503");
                }
                is_routed
            });
        target.get("port").skip();
        let mut rules = Vec::<HttpRule>::new();
        let mut is_next = |paths: &Paths, conditions: &[&RouteHttpMatch]| {
            let matched = paths.to_match(conditions);
            // Charge the budget for looking up every prefix of the path.
            let (object, length) = (route.field.object, matched.path.value.len());
            let bytes = size_of::<HttpRule>() + size_of::<HttpMatch>() + 2 * size(&matched);
            (object.reserve(1, bytes) && object.work(4 * length, LOOKUP_STEPS + length / 32)).then_some(())?;
            let outcome = order.add(&name.name, (&route.host, route.port), &matched);
            if outcome == Outcome::Overtakes {
                route.field.get("match").differs("the most specific match wins, so it takes requests that a route with a higher priority had");
            }
            (outcome != Outcome::Unreachable).then_some(matched)
        };
        let mut push = |matched, rule: HttpRule| match rules.last_mut() {
            Some(last) if last.filters == rule.filters && last.services == rule.services => {
                last.matches.push(matched);
            }
            _ => rules.push(HttpRule { matches: vec![matched], ..rule }),
        };
        let behind = service.into_iter().flat_map(|service| {
            service.routes.iter().zip(&service.destinations).map(move |pair| (service, pair))
        });
        let mut complete = vec![false; route.paths.len()];
        for (service, (inner, destination)) in behind {
            if !route.field.object.work(route.paths.len() + inner.targets.len(), 4 * LOOKUP_STEPS) {
                break;
            }
            let (outer_methods, methods) = (&route.conditions.methods, &inner.conditions.methods);
            for (outer, complete) in route.paths.iter().zip(&mut complete).filter(|(_, complete)| !**complete)
            {
                let Ok(paths) = outer.within(&inner.conditions) else {
                    inner.field.get("match").lost(format!("a regular expression cannot be combined with the path of {}, whose requests skip this route", route.field.object.title()));
                    continue;
                };
                let paths = paths
                    .filter(|_| outer_methods.is_empty() || methods.is_empty() || outer_methods == methods);
                let Some(paths) = paths else { continue };
                *complete = matches::conditions(&inner.conditions) == 0
                    && (paths.kind, &paths.value) == (outer.kind, &outer.value);
                let Some(matched) = is_next(&paths, &[&route.conditions, &inner.conditions]) else {
                    continue;
                };
                let Some(destination) = destination else {
                    push(matched, answer(UNAVAILABLE));
                    continue;
                };
                for (node, _) in &inner.targets {
                    let callers = self.allowed.entry(self.nodes.all[*node].service.clone()).or_default();
                    if callers.insert(gateway.name.clone(), route.field.object).is_none() {
                        route.field.object.reserve(1, ALLOWED_BYTES);
                    }
                }
                let to =
                    self.backend(service, destination, route.field.object).reference_from(&name.namespace);
                let services = vec![HttpService { name: to, ..Default::default() }];
                push(
                    matched,
                    HttpRule {
                        filters: filters(route, &paths, service, inner),
                        services,
                        ..Default::default()
                    },
                );
            }
        }
        // Return an error for requests that match none of the virtual router's routes,
        // so that they do not fall through to a broader gateway route.
        for (paths, _) in route.paths.iter().zip(complete).filter(|(_, complete)| !complete) {
            if let Some(matched) = is_next(paths, &[&route.conditions]) {
                push(matched, answer(if service.is_some() { 404 } else { UNAVAILABLE }));
            }
        }
        rules
    }

    fn backend(&mut self, service: &Service<'a>, destination: &(Name, Str), origin: &'a Object) -> Name {
        let (to, subset) = destination;
        if subset.is_empty() {
            return to.clone();
        }
        let stem = if subset.starts_with(to.name.as_str()) {
            subset.to_string()
        } else {
            format!("{}-{subset}", to.name)
        };
        let name = self
            .subset_services
            .entry(destination.clone())
            .or_insert_with(|| self.names.unique(&Name::new(&to.namespace, &stem), &stem));
        self.cx.entries.defaults(name, origin).protocol = service.protocol.clone();
        self.cx.entries.resolver(name, origin).redirect = Some(redirect(to, subset, name));
        name.clone()
    }
}

fn answer(status: u32) -> HttpRule {
    HttpRule {
        filters: HttpFilters { policy: Box::new(respond(status)), ..Default::default() },
        ..Default::default()
    }
}

fn filters(route: &GatewayRoute<'_>, paths: &Paths, service: &Service<'_>, inner: &Route<'_>) -> HttpFilters {
    let to = &inner.policy;
    let mut out = HttpFilters { policy: Box::new(to.policy.clone()), ..Default::default() };
    match (paths.rewrite.clone(), paths.kind) {
        (Some(path), PathKind::Regex) => {
            out.policy.path_regex_rewrite = Some(RegexRewrite {
                pattern: "^.*$".into(),
                substitution: path.replace('\\', r"\\").into(),
                ..Default::default()
            });
        }
        (path, _) => out.url_rewrite = path.map(|path| UrlRewrite { path, ..Default::default() }),
    }
    if route.field.at("action.rewrite.hostname.defaultTargetHostname").word(&["ENABLED", "DISABLED"])
        != Some("DISABLED")
    {
        out.policy.host_rewrite = service.host.as_str().into();
    }
    out.retry_filter = (to.num_retries > 0).then(|| RetryFilter {
        num_retries: to.num_retries,
        retry_on: to.retry_on.clone(),
        retry_on_status_codes: to.retry_on_status_codes.clone(),
        retry_on_connect_failure: false,
        ..Default::default()
    });
    let timeouts = TimeoutFilter {
        request_timeout: Nanos(to.request_timeout.0),
        idle_timeout: Nanos(to.idle_timeout.0),
        ..Default::default()
    };
    out.timeout_filter = (timeouts != TimeoutFilter::default()).then_some(timeouts);
    out
}
