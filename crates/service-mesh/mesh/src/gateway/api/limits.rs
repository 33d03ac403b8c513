//! The circuit breakers and passive health checks of an API gateway's backends.

use super::{Gateway, Port};
use crate::{clusters, resources::Resources, settings::Settings};
use serde_json::json;
use service_config::{api_gateway::Externals, chain::Node, merge::passive_json};
use std::collections::{BTreeMap, BTreeSet};
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, ServiceRef, UpstreamLimits},
    names::fold,
};

/// Returns the services of a route that have limits, each with its port.
fn limited(route: &ConfigEntry) -> Vec<(&ServiceRef, u32, &UpstreamLimits)> {
    match &route.body {
        EntryBody::HttpRoute(b) => {
            let services = b.rules.iter().flat_map(|rule| &rule.services);
            services.filter_map(|s| Some((&s.name, s.port, s.limits.as_ref()?))).collect()
        }
        EntryBody::TcpRoute(b) => {
            b.services.iter().filter_map(|s| Some((&s.name, s.port, s.limits.as_ref()?))).collect()
        }
        _ => Vec::new(),
    }
}

impl Gateway<'_> {
    /// Returns a backend's upstream settings. Each limit is the lowest above 0 in `own`, or else that of the gateway's `Defaults`.
    pub(super) fn limits(&self, own: &[&UpstreamLimits]) -> Settings {
        let defaults = self.body.defaults.as_ref();
        if own.is_empty() && defaults.is_none() {
            return Settings::default();
        }
        let limit = |field: fn(&UpstreamLimits) -> Option<i64>| {
            let set = |limits: &UpstreamLimits| field(limits).filter(|n| *n > 0);
            own.iter().copied().filter_map(set).min().or_else(|| defaults.and_then(set))
        };
        let check =
            own.iter().copied().chain(defaults).find_map(|limits| limits.passive_health_check.as_ref());
        Settings::of(Some(json!({
            "limits": {
                "max_connections": limit(|l| l.max_connections),
                "max_pending_requests": limit(|l| l.max_pending_requests),
                "max_concurrent_requests": limit(|l| l.max_concurrent_requests),
            },
            "passive_health_check": check.map(passive_json),
        })))
    }

    pub(super) fn external_limits(&self, route: &ConfigEntry, name: &str) -> Settings {
        let externals = Externals::of(route);
        let own =
            limited(route).into_iter().filter(|(to, ..)| externals.get(to).is_some_and(|e| e.name == name));
        self.limits(&Vec::from_iter(own.map(|(_, _, limits)| limits)))
    }

    /// Replaces the clusters of the mesh services for which routes set limits. All routes to a service share its clusters, so this runs
    /// after the last listener.
    pub(super) fn apply_route_limits(&self, out: &mut Resources) {
        let merged = &Vec::from_iter(&self.body.listeners);
        let Some(listener) = self.body.listeners.first() else { return };
        let all = Port { listener, merged };
        let http = self.referenced.http_routes().filter(|(_, _, accepted)| *accepted);
        let tcp = self.referenced.tcp_routes().map(|(entry, route)| (entry, &route.parents));
        let routes = http.map(|(entry, route, _)| (entry, &route.parents)).chain(tcp);
        let mut services = BTreeMap::new();
        for (route, _) in routes.filter(|(entry, parents)| self.is_bound(entry, parents, &all)) {
            let externals = Externals::of(route);
            for (to, port, limits) in
                limited(route).into_iter().filter(|(to, ..)| externals.get(to).is_none())
            {
                let key = (to.owner(&route.tenancy), fold(to), port);
                services.entry(key).or_insert_with(|| (&route.tenancy, to, Vec::new())).2.push(limits);
            }
        }
        for ((_, _, port), (from, to, limits)) in services {
            let Some(Ok(mut chain)) = self.chain_to(from, to, port) else { continue };
            let is_used = |node: &Node| matches!(node, Node::Resolver(r) if out.has_cluster(&clusters::name(&chain, &r.target)));
            let used: BTreeSet<Str> =
                chain.nodes.iter().filter(|(_, node)| is_used(node)).map(|(key, _)| key.clone()).collect();
            chain.nodes.retain(|key, _| used.contains(key));
            self.clusters.add_all(out, &chain, &self.limits(&limits));
        }
    }
}
