//! The backends of API gateway rules.
//!
//! A discovery chain can only target the default port of a mesh service. Other backends get their clusters here, and are represented
//! by placeholders in the chain.

use super::Gateway;
use crate::{clusters, resources::Resources, sidecar::named_ports::Called};
use service_config::{
    View,
    api_gateway::{Externals, backends, destination, matches, splitter},
    chain::{Chain, Node, Overrides, Request, compile},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{
        ConfigEntry, EntryBody, HttpMatch, HttpRule, Mirror, Route, RouteMatch, ServiceDefaults, ServiceRef,
        ServiceRouter,
    },
    names::fold,
    query::QueryResult,
};

/// The cluster name for an `Unresolved` service. The cluster is never created.
pub(super) const UNRESOLVED: &str = "unresolved~";

/// One `Matches` item of an `http-route` rule, compiled together with the rule's backends.
pub(super) struct Served {
    pub(super) chain: Chain,
    pub(super) http2: bool,
    /// Maps each placeholder service in `chain` to the cluster of the backend that it stands for.
    placeholders: BTreeMap<Str, String>,
}

impl Served {
    pub(super) fn has_unresolved(&self) -> bool {
        self.placeholders.values().any(|cluster| cluster == UNRESOLVED)
    }

    /// Returns the discovery chain without its placeholder targets. Each placeholder stands for a backend that already has its own cluster.
    pub(super) fn without_placeholders(self) -> Chain {
        let Self { mut chain, placeholders, .. } = self;
        let is_placeholder =
            |id| chain.targets.get(id).is_some_and(|target| placeholders.contains_key(&target.service));
        let keys = chain
            .nodes
            .iter()
            .filter(|(_, node)| matches!(node, Node::Resolver(r) if is_placeholder(&r.target)));
        let keys: BTreeSet<Str> = keys.map(|(key, _)| key.clone()).collect();
        chain.nodes.retain(|key, _| !keys.contains(key));
        chain
    }
}

fn entry(name: &str, tenancy: &Tenancy, body: EntryBody) -> Arc<ConfigEntry> {
    let mut out = ConfigEntry::new(body.kind(), name);
    (out.tenancy, out.body) = (tenancy.clone(), body);
    Arc::new(out)
}

/// Removes a router's default route and its target, so that a request which matches no rule is answered 404.
fn without_catch_all(mut chain: Chain) -> Chain {
    if let Some(Node::Router(routes)) = chain.nodes.get_mut(&chain.start)
        && let Some(last) = routes.pop()
    {
        chain.nodes.remove(&last.next);
    }
    chain
}

impl Gateway<'_> {
    /// Returns the discovery chain to a mesh service's port. `port` is the number that mesh clients dial, or 0 for the default port.
    pub(super) fn chain_to(
        &self,
        from: &Tenancy,
        to: &ServiceRef,
        port: u32,
    ) -> Option<Result<Chain, String>> {
        let (owner, datacenter, overrides) = (&to.owner(from), &Str::default(), &Overrides::default());
        let called = Called { owner, service: to, datacenter, overrides };
        self.clusters.chain_to_port(called, &self.port_name(from, to, port)?)
    }

    /// Returns the name of a port (empty for the default port), or `None` until the service's instances are loaded.
    fn port_name(&self, from: &Tenancy, to: &ServiceRef, port: u32) -> Option<Str> {
        if port == 0 {
            return Some(Str::default());
        }
        let (owner, datacenter, overrides) = (&to.owner(from), &Str::default(), &Overrides::default());
        self.clusters.dialed_port(Called { owner, service: to, datacenter, overrides }, port)
    }

    /// Compiles one match of a rule. Returns `None` until its services' entries and ports are loaded.
    pub(super) fn serve(
        &self,
        out: &mut Resources,
        (route, externals): (&ConfigEntry, &Externals<'_>),
        m: &HttpMatch,
        rule: &HttpRule,
    ) -> Option<Result<Served, String>> {
        let tenancy = &route.tenancy;
        let in_mesh = || backends(rule).filter(|service| externals.get(service).is_none());
        let services: BTreeSet<(Tenancy, Str)> = in_mesh().map(|s| (s.owner(tenancy), fold(&s))).collect();
        // Request all inputs before checking any, so that they load concurrently.
        let read = |(tenancy, service): (Tenancy, Str)| self.clusters.inputs.chain_parts(&tenancy, &service);
        let answers: Vec<_> = services.into_iter().map(read).collect();
        let ports: Vec<_> = rule.services.iter().map(|s| self.port_name(tenancy, &s.name, s.port)).collect();
        let (mut entries, mut trust_domain) = (Vec::new(), Str::default());
        for answer in answers {
            let QueryResult::Chain(parts) = answer.as_deref()? else { return None };
            trust_domain = parts.trust_domain.clone();
            entries.extend(parts.entries.iter().cloned());
        }
        // All mesh services of an accepted rule share a protocol.
        let of = |first: ServiceRef| {
            service_config::chain::protocol(&View::new(&entries, &first.owner(tenancy)), &first)
        };
        let protocol = in_mesh().next().map_or(Str::new_static("http"), of);
        let http2 = protocol != "http" || backends(rule).any(|s| externals.get(&s).is_some_and(|e| e.http2));

        let (mut rule, mut placeholders) = (rule.clone(), BTreeMap::new());
        let mut placeholder = |cluster: String| {
            let name = Str::from(format!("http-route backend {}", placeholders.len()));
            placeholders.insert(name.clone(), cluster);
            name
        };
        for (service, port) in rule.services.iter_mut().zip(ports) {
            let cluster = match externals.get(&service.name) {
                Some(external) => self.add_external(out, route, external),
                None if port?.is_empty() => continue,
                None => match self.chain_to(tenancy, &service.name, service.port)? {
                    Ok(chain) => self.add_single(out, &chain),
                    Err(why) => return Some(Err(why)),
                },
            };
            service.name = ServiceRef { name: placeholder(cluster), ..ServiceRef::default() };
        }
        let mirrored: Vec<_> = backends(&rule).skip(rule.services.len()).collect();
        for (mirror, service) in rule.filters.policy.mirrors.iter_mut().zip(mirrored) {
            if let Some(external) = externals.get(&service) {
                let service = placeholder(self.add_external(out, route, external));
                *mirror = Mirror { service, percent: mirror.percent, ..Mirror::default() };
            }
        }

        let defaults =
            EntryBody::ServiceDefaults(Box::new(ServiceDefaults { protocol, ..Default::default() }));
        let name = format!("http-route {}", route.name);
        let shares = format!("{name} split");
        let names = placeholders.keys().map(Str::as_str).chain([name.as_str(), shares.as_str()]);
        entries.extend(names.map(|name| entry(name, tenancy, defaults.clone())));
        if rule.services.len() > 1 {
            entries.push(entry(&shares, tenancy, EntryBody::ServiceSplitter(Box::new(splitter(&rule)))));
        }
        let only = Route {
            matches: Some(RouteMatch { http: Some(matches(m)), ..RouteMatch::default() }),
            destination: Some(destination(&rule, &shares)),
            ..Route::default()
        };
        let router = ServiceRouter { routes: vec![only], ..ServiceRouter::default() };
        entries.push(entry(&name, tenancy, EntryBody::ServiceRouter(Box::new(router))));
        let (datacenter, overrides) = (&self.clusters.agent.datacenter, &Overrides::default());
        let request = Request { service: &name, datacenter, trust_domain: &trust_domain, overrides };
        Some(compile(&View::new(&entries, tenancy), &request).map_err(String::from).map(|chain| {
            let mut chain = self.clusters.name_peer_targets(without_catch_all(chain));
            for target in chain.targets.values_mut() {
                if let Some(cluster) = placeholders.get(&target.service) {
                    target.name = cluster.into();
                }
            }
            Served { chain, http2, placeholders }
        }))
    }

    /// Adds the cluster of a discovery chain that has no router or splitter, and returns the cluster's name.
    fn add_single(&self, out: &mut Resources, chain: &Chain) -> String {
        let Some(Node::Resolver(resolver)) = chain.nodes.get(&chain.start) else {
            return UNRESOLVED.to_owned();
        };
        let name = clusters::name(chain, &resolver.target);
        if !out.has_cluster(&name) {
            self.clusters.add_all(out, chain, &self.limits(&[]));
        }
        name
    }
}
