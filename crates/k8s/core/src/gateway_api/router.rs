//! Makes a `service-router` entry of the translated rules of a Service's routes.

use super::{
    class::Release,
    filters, matches,
    rules::{INVALID, Rule, Rules, failure_status},
    snapshot::{Key, Kind, ROUTER_KIND, without_nulls},
    status::Problem,
};
use entries::Refusal;
use mesh::Precedence;
use serde_json::{Value, json};
use service_config::api_gateway;
use std::{cmp::Reverse, collections::BTreeSet};
use types::entry::{
    ConfigEntry, Decimal, DirectResponse, EntryBody, EntryKind, Fault, FaultAbort, HttpRule, HttpService,
    Route, RouteCaller, RouteDestination, RouteHttpMatch, RouteMatch, ServiceRouter,
};

/// The status for requests that match no rule.
const NOT_FOUND: u32 = 404;

/// What one route adds to the router of a Service.
pub(super) struct Part {
    /// The Consul namespace of the callers that it is limited to.
    consumer: Option<String>,
    routes: Vec<(Precedence, Route)>,
    /// Why the route is not accepted. All its requests fail then.
    pub(super) rejected: Option<Problem>,
    pub(super) unresolved: Option<Problem>,
    /// The Services that it sends requests to.
    pub(super) services: BTreeSet<Key>,
}

impl Part {
    /// `port` is that of the Service, if the route names one.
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
            read(&namespace, rule).map(|rule| destination(route.kind, rule))
        };
        let ranked = |(rule, to): (&Rule, RouteDestination)| {
            let http = api_gateway::matches(&matches::typed(&rule.entry["Matches"][0]));
            (Precedence::of_gateway_api("", &rule.ranked), route_of(consumer.as_deref(), http, to))
        };
        let translated = rules.rules.iter().map(destination).collect::<Result<Vec<_>, _>>().and_then(|all| {
            let routes: Vec<_> = rules.rules.iter().zip(all).map(ranked).collect();
            let alone = encode(&service.name, routes.iter().map(|(_, route)| route.clone()).collect(), 0);
            entries::read(&alone).map(|_| routes)
        });
        let mut rejected = rules.rejected;
        let routes = translated.unwrap_or_else(|refusal| {
            rejected.get_or_insert_with(|| Problem::new("UnsupportedValue", refusal.to_string()));
            rules.rules.iter().map(|rule| ranked((rule, response(failure_status(route.kind))))).collect()
        });
        Self { consumer, routes, rejected, unresolved: rules.unresolved, services: rules.services }
    }
}

/// The router of a service with these routes, the oldest first.
pub(super) fn entry(name: &str, parts: &[&Part]) -> Value {
    // The routes of a consumer replace those of the Service's own namespace, also for requests that they do not match.
    let consumers: BTreeSet<_> = parts.iter().filter_map(|part| part.consumer.as_deref()).collect();
    let mut routes = Vec::new();
    for consumer in consumers {
        routes.extend(ordered(parts, Some(consumer)));
        let all = RouteHttpMatch { path_prefix: "/".into(), ..RouteHttpMatch::default() };
        routes.push(route_of(Some(consumer), all, response(NOT_FOUND)));
    }
    routes.extend(ordered(parts, None));
    let has_own = parts.iter().any(|part| part.consumer.is_none());
    encode(name, routes, if has_own { NOT_FOUND } else { 0 })
}

/// The `stored` router, except that the requests of rejected routes fail. `None` if no route is rejected.
pub(super) fn closed(name: &str, parts: &[&Part], stored: Option<&Value>) -> Option<Value> {
    let rejected = parts.iter().filter(|part| part.rejected.is_some());
    let mut routes: Vec<_> = rejected.flat_map(|part| &part.routes).map(|(_, route)| route.clone()).collect();
    if routes.is_empty() {
        return None;
    }
    let mut old = match stored.map(api::entry::decode).transpose().ok()?.map(|entry| entry.body) {
        Some(EntryBody::ServiceRouter(router)) => router,
        _ => Box::default(),
    };
    old.routes.retain(|route| !routes.contains(route));
    routes.append(&mut old.routes);
    Some(encode(name, routes, old.unmatched))
}

fn ordered(parts: &[&Part], consumer: Option<&str>) -> Vec<Route> {
    let parts = parts.iter().filter(|part| part.consumer.as_deref() == consumer);
    let mut routes: Vec<_> = parts.flat_map(|part| &part.routes).collect();
    routes.sort_by_key(|(rank, _)| Reverse(*rank));
    routes.into_iter().map(|(_, route)| route.clone()).collect()
}

fn encode(name: &str, routes: Vec<Route>, unmatched: u32) -> Value {
    let body =
        EntryBody::ServiceRouter(Box::new(ServiceRouter { routes, unmatched, ..ServiceRouter::default() }));
    let mut bytes = Vec::new();
    api::entry::encode(&mut bytes, &ConfigEntry { body, ..ConfigEntry::new(EntryKind::ServiceRouter, name) });
    let all: Value = serde_json::from_slice(&bytes).expect("an encoded entry is JSON");
    without_nulls(
        json!({ "Kind": ROUTER_KIND, "Name": name, "Routes": all["Routes"], "Unmatched": all["Unmatched"] }),
    )
}

/// Reads a rule of an `http-route` in the router's namespace.
fn read(namespace: &str, rule: Value) -> Result<HttpRule, Refusal> {
    let entry = json!({ "Kind": "http-route", "Name": "route", "Namespace": namespace, "Rules": [rule] });
    let rule = match entries::read(&without_nulls(entry))?.body {
        EntryBody::HttpRoute(mut route) => route.rules.pop(),
        _ => None,
    };
    Ok(rule.expect("the entry is an http-route with one rule"))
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
        // Two ports of a Service may lead to one destination, which can have only one split.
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
        // A split cannot respond, so a fault takes the share of invalid backends.
        let (status, percent) =
            (failure_status(kind), Some(Decimal((Decimal::HUNDRED.0 * invalid / total).max(1))));
        let abort = FaultAbort { status, percent, ..FaultAbort::default() };
        if to.policy.fault.get_or_insert_with(Fault::default).abort.replace(abort).is_some() {
            return response(status);
        }
    }
    to
}
