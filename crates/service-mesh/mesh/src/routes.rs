//! The route tables of a proxy.

mod callee;
mod caller;
#[cfg(test)]
mod tests;

pub(crate) use callee::Callee;
pub(crate) use caller::Caller;
pub use caller::names_service;

use crate::{kind::Kind, plan::routes as plan, resources::Resources};
use proxy_plan::{Filter, Route, RouteTable, Routes, VirtualHost};
use service_config::chain::Chain;
use types::entry::RouteDefaults;

/// The routes of a discovery chain that apply to every caller, in match order. Invalid values are omitted and reported.
pub(crate) fn of_chain(out: &mut Resources, chain: &Chain) -> Vec<Route> {
    reported(out, &chain.service, plan::of_chain(chain, chain.route_defaults.as_ref(), |_| false))
}

/// Like `of_chain`, but includes the routes whose `Callers` match `caller`.
pub(crate) fn for_caller(out: &mut Resources, chain: &Chain, caller: Caller<'_>) -> Vec<Route> {
    let plan =
        plan::of_chain(chain, chain.route_defaults.as_ref(), |wanted| caller.is(wanted, &chain.tenancy));
    reported(out, &chain.service, plan)
}

/// Returns a mesh gateway's routes for requests from peers. The gateway applies the service-router, because the peer's proxies cannot see
/// that entry. Default retries are omitted, because they would multiply with the peer's own retries.
pub(crate) fn for_peers(out: &mut Resources, chain: &Chain) -> Vec<Route> {
    let timeouts = chain.route_defaults.as_ref().map(|d| RouteDefaults {
        request_timeout: d.request_timeout,
        idle_timeout: d.idle_timeout,
        ..RouteDefaults::default()
    });
    reported(out, &chain.service, plan::of_chain(chain, timeouts.as_ref(), |_| false))
}

fn reported(out: &mut Resources, service: &str, (routes, left_out): (Vec<Route>, Vec<String>)) -> Vec<Route> {
    report(out, service, &left_out);
    routes
}

/// Reports that invalid values were omitted from a service's routes, quoting the first.
pub(crate) fn report(out: &mut Resources, service: &str, left_out: &[String]) {
    if let Some(first) = left_out.first() {
        out.report(Kind::Route, service, format!("{} value(s) left out: {first}", left_out.len()));
    }
}

pub(crate) fn any_host(name: &str, routes: Vec<Route>) -> VirtualHost {
    VirtualHost { name: name.into(), domains: vec!["*".into()], routes, ..VirtualHost::default() }
}

pub(crate) fn table(name: &str, hosts: Vec<VirtualHost>) -> RouteTable {
    RouteTable { name: name.into(), hosts, ..RouteTable::default() }
}

/// Builds an inline route table. Cluster validation is disabled unless `has_clusters`, because Envoy would reject a listener whose inline
/// routes name a missing cluster.
pub(crate) fn inline(name: &str, host: &str, routes: Vec<Route>, has_clusters: bool) -> Routes {
    let validate_clusters = (!has_clusters).then_some(false);
    Routes::Inline(Box::new(RouteTable { validate_clusters, ..table(name, vec![any_host(host, routes)]) }))
}

/// Returns the HTTP filters that the routes need, in order. The filters' settings live in the routes, so the listener changes only when a
/// filter is added or removed.
pub(crate) fn filters<'a>(routes: impl Iterator<Item = &'a Route> + Clone) -> Vec<Filter> {
    let cors = routes.clone().any(|route| route.cors.is_some()).then_some(Filter::Cors);
    let fault = routes.clone().any(|route| route.fault.is_some()).then_some(Filter::RouteFault);
    cors.into_iter().chain(fault).collect()
}
