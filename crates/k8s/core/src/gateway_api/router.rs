//! Builds a `service-router` entry from the translated rules of a Service's routes.

use super::{
    entry,
    failing::{self, INVALID},
    filters,
    keys::{Key, Kind},
    release::Release,
    rules::{Rule, Rules},
    status::Problem,
};
use mesh::Precedence;
use service_config::api_gateway;
use std::{cmp::Reverse, collections::BTreeSet};
use types::entry::{
    ConfigEntry, Decimal, DirectResponse, EntryBody, Fault, FaultAbort, HttpRule, HttpService, Route,
    RouteCaller, RouteDestination, RouteHttpMatch, RouteMatch, ServiceRouter,
};

/// The status for requests that match no rule.
const NOT_FOUND: u32 = 404;

/// One route's contribution to the router of a Service.
pub(super) struct Part {
    /// For a consumer route, the Consul namespace of the callers that it applies to.
    consumer: Option<String>,
    routes: Vec<(Precedence, Route)>,
    /// Why the route is not accepted. If set, all its requests fail.
    pub(super) rejected: Option<Problem>,
    pub(super) unresolved: Option<Problem>,
    pub(super) services: BTreeSet<Key>,
}

impl Part {
    /// Translates a route's rules for the router of `service`. `port` is the parent Service's port, if the route specifies one.
    pub(super) fn new(
        release: &Release,
        (route, service): (&Key, &Key),
        port: Option<u16>,
        rules: Rules,
    ) -> Self {
        let consumer =
            (route.namespace != service.namespace).then(|| release.namespaces.of(&route.namespace));
        let namespace = release.namespaces.of(&service.namespace);
        let destination = |rule: &Rule| {
            let mut rule = rule.entry.clone();
            if let Some(port) = port {
                filters::derive_redirect_port(&mut rule, port);
            }
            entry::prepared_rules(&namespace, vec![rule])
                .map(|mut one| destination(route.kind, one.remove(0)))
        };
        let ranked = |(rule, to): (&Rule, RouteDestination)| {
            let http = api_gateway::matches(&rule.entry.matches[0]);
            (Precedence::of_gateway_api("", &rule.ranked), route_of(consumer.as_deref(), http, to))
        };
        let translated = rules.rules.iter().map(destination).collect::<Result<Vec<_>, _>>().and_then(|all| {
            let routes: Vec<_> = rules.rules.iter().zip(all).map(ranked).collect();
            let alone = router(routes.iter().map(|(_, route)| route.clone()).collect(), 0);
            entry::prepared(entry::new("", &service.name, alone)).map(|_| routes)
        });
        let mut rejected = rules.rejected;
        let routes = translated.unwrap_or_else(|refusal| {
            rejected.get_or_insert_with(|| Problem::new("UnsupportedValue", refusal.to_string()));
            rules.rules.iter().map(|rule| ranked((rule, response(failing::status(route.kind))))).collect()
        });
        Self {
            consumer,
            routes,
            rejected,
            unresolved: rules.unresolved.or(rules.unreachable),
            services: rules.services,
        }
    }
}

/// Builds a service's router from its routes, which are ordered oldest first.
pub(super) fn body(parts: &[&Part]) -> EntryBody {
    // For callers in a consumer route's namespace, consumer routes replace all producer routes, even for unmatched requests.
    let consumers: BTreeSet<_> = parts.iter().filter_map(|part| part.consumer.as_deref()).collect();
    let mut routes = Vec::new();
    for consumer in consumers {
        routes.extend(ordered(parts, Some(consumer)));
        let all = RouteHttpMatch { path_prefix: "/".into(), ..RouteHttpMatch::default() };
        routes.push(route_of(Some(consumer), all, response(NOT_FOUND)));
    }
    routes.extend(ordered(parts, None));
    let has_own = parts.iter().any(|part| part.consumer.is_none());
    router(routes, if has_own { NOT_FOUND } else { 0 })
}

/// Returns the `stored` service-router with fail-closed rules prepended for each rejected Gateway API route. `None` if there are no such
/// rules.
pub(super) fn closed(parts: &[&Part], stored: Option<&ConfigEntry>) -> Option<EntryBody> {
    let rejected = parts.iter().filter(|part| part.rejected.is_some());
    let mut routes: Vec<_> = rejected.flat_map(|part| &part.routes).map(|(_, route)| route.clone()).collect();
    if routes.is_empty() {
        return None;
    }
    let mut old = match stored.map(|entry| entry.body.clone()) {
        Some(EntryBody::ServiceRouter(router)) => router,
        _ => Box::default(),
    };
    old.routes.retain(|route| !routes.contains(route));
    routes.append(&mut old.routes);
    Some(router(routes, old.unmatched))
}

fn ordered(parts: &[&Part], consumer: Option<&str>) -> Vec<Route> {
    let parts = parts.iter().filter(|part| part.consumer.as_deref() == consumer);
    let mut routes: Vec<_> = parts.flat_map(|part| &part.routes).collect();
    routes.sort_by_key(|(rank, _)| Reverse(*rank));
    routes.into_iter().map(|(_, route)| route.clone()).collect()
}

fn router(routes: Vec<Route>, unmatched: u32) -> EntryBody {
    EntryBody::ServiceRouter(Box::new(ServiceRouter { routes, unmatched, ..ServiceRouter::default() }))
}

fn route_of(consumer: Option<&str>, http: RouteHttpMatch, to: RouteDestination) -> Route {
    let caller =
        consumer.map(|namespace| RouteCaller { namespace: namespace.into(), ..RouteCaller::default() });
    let matches =
        RouteMatch { http: Some(http), callers: caller.into_iter().collect(), ..RouteMatch::default() };
    Route { matches: Some(matches), destination: Some(to), ..Route::default() }
}

fn response(status: u32) -> RouteDestination {
    let mut to = RouteDestination::default();
    to.policy.direct_response = Some(DirectResponse { status, ..DirectResponse::default() });
    to
}

fn destination(kind: Kind, mut rule: HttpRule) -> RouteDestination {
    let (mut valid, mut invalid, mut total) = (Vec::<HttpService>::new(), 0, 0);
    for service in std::mem::take(&mut rule.services) {
        total += service.weight;
        // Merge Service ports that resolve to the same destination, because a destination may appear in only one split.
        let is_same = |other: &HttpService| *other == HttpService { weight: other.weight, ..service.clone() };
        match valid.iter().position(is_same) {
            Some(i) => valid[i].weight += service.weight,
            None if service.name.name == INVALID => invalid += service.weight,
            None => valid.push(service),
        }
    }
    rule.services = valid;
    let mut to = api_gateway::destination(&rule, "");
    if rule.services.len() > 1 {
        to.splits = api_gateway::splitter(&rule).splits;
    }
    if invalid > 0 {
        // A split cannot return a direct response. Use fault injection to abort the share of requests that would go to invalid backends.
        let (status, percent) =
            (failing::status(kind), Some(Decimal((Decimal::HUNDRED.0 * invalid / total).max(1))));
        let abort = FaultAbort { status, percent, ..FaultAbort::default() };
        if to.policy.fault.get_or_insert_with(Fault::default).abort.replace(abort).is_some() {
            return response(status);
        }
    }
    to
}
