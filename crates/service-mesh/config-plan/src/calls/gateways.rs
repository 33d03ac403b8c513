//! The rules of an API gateway, by port and host.

use super::{
    budget::{Budget, TooLarge},
    table::{self, End, Receiver, Rule, Table, WHOLE},
    version::Version,
};
use crate::{cluster::ServiceId, report::Access};
use mesh::Precedence;
use service_config::{
    Entries, View,
    api_gateway::{self, Bindings, Externals},
    chain::EntryIndex,
};
use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{
        self, ApiGatewayListener, ConfigEntry, EntryBody, EntryKind, HttpMatch, HttpRule, RouteMatch,
        ServiceRef,
    },
};

#[derive(Default)]
pub(super) struct Hosts(BTreeMap<(i64, String), Table>);

impl Hosts {
    pub(super) fn new(version: &Version<'_>, gateway: &ServiceId, budget: &Budget) -> Result<Self, TooLarge> {
        let entry = version.index.entry(&gateway.tenancy, EntryKind::ApiGateway, &gateway.name);
        let Some(EntryBody::ApiGateway(body)) = entry.map(|entry| &entry.body) else {
            return Ok(Self::default());
        };
        let mut routes: Vec<_> = version
            .entries
            .iter()
            .map(Arc::as_ref)
            .filter(|e| api_gateway::WITH_STATUS.contains(&e.kind()))
            .collect();
        budget.spend(routes.len() * body.listeners.len())?;
        routes.sort_by_cached_key(|route| (!route.tenancy.is_default(), route.tenancy.clone(), route.key()));
        let bound =
            Bindings::new(&version.index, version.view(&gateway.tenancy), routes).bound(&gateway.name, body);

        let mut ranked = BTreeMap::<_, Vec<_>>::new();
        for (listener, bound) in body.listeners.iter().zip(&bound.listeners) {
            for reference in &bound.routes {
                let find =
                    |kind| version.index.entry(&reference.owner(&gateway.tenancy), kind, &reference.name);
                let Some(entry) = EntryKind::parse(&reference.kind).and_then(find) else { continue };
                let route = Route { version, listener, entry, externals: Externals::of(entry) };
                let (hosts, rules) = route.rules();
                budget.store(hosts.len() * rules.len() * size_of::<Rule>())?;
                for host in hosts {
                    ranked.entry((listener.port, host)).or_default().extend(rules.iter().cloned());
                }
            }
        }
        let sorted = ranked.into_iter().map(|(name, mut rules)| {
            rules.sort_by_key(|(rank, _)| Reverse(*rank));
            (name, rules.into_iter().map(|(_, rule)| rule).collect())
        });
        Ok(Self(sorted.collect()))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &(i64, String)> {
        self.0.keys()
    }

    /// Returns the rules for `host`, falling back to the longest matching wildcard.
    pub(super) fn table(&self, port: i64, host: &str) -> &[Rule] {
        let wildcards = host.match_indices('.').map(|(at, _)| format!("*{}", &host[at..]));
        let mut names = [host.to_owned()].into_iter().chain(wildcards).chain(["*".to_owned()]);
        names.find_map(|name| self.0.get(&(port, name))).map_or(&[], Vec::as_slice)
    }
}

/// A route bound to one listener.
struct Route<'a> {
    version: &'a Version<'a>,
    listener: &'a ApiGatewayListener,
    entry: &'a ConfigEntry,
    externals: Externals<'a>,
}

impl Route<'_> {
    /// Returns the route's hosts, and the rules that apply to each host.
    fn rules(&self) -> (Vec<String>, Vec<(Precedence, Rule)>) {
        match &self.entry.body {
            EntryBody::HttpRoute(route) => {
                let served = route.rules.iter().filter(|rule| rule.responds() || !rule.services.is_empty());
                let hosts = api_gateway::hosts(&self.listener.hostname, &route.hostnames);
                (hosts, served.flat_map(|rule| self.http_rules(rule)).collect())
            }
            EntryBody::TcpRoute(route) => {
                let names = api_gateway::server_names(self.listener, &route.parents, &route.server_names);
                let hosts = names.into_iter().map(|name| if name.is_empty() { "*".to_owned() } else { name });
                let ends =
                    route.services.iter().flat_map(|service| self.ends(&service.name, service.port, WHOLE));
                let rule = Rule { guard: self.guard(&HttpRule::default()), ..Rule::to(ends.collect()) };
                (hosts.collect(), vec![(Precedence::default(), rule)])
            }
            _ => Default::default(),
        }
    }

    fn http_rules(&self, rule: &HttpRule) -> Vec<(Precedence, Rule)> {
        let shares = rule.services.iter().zip(api_gateway::splitter(rule).splits);
        let ends: Vec<_> = shares
            .flat_map(|(service, split)| {
                table::with_split_headers(&split, self.ends(&service.name, service.port, split.weight.0))
            })
            .collect();
        let (guard, destination) = (self.guard(rule), Some(api_gateway::destination(rule, "")));
        let priority = if self.listener.route_priorities { rule.priority } else { 0 };
        let everything = HttpMatch::default();
        let of_match = |one: &HttpMatch| {
            let matches = Some(RouteMatch { http: Some(api_gateway::matches(one)), ..RouteMatch::default() });
            let route = entry::Route { matches, destination: destination.clone(), ..entry::Route::default() };
            let rule = Rule { guard: guard.clone(), ..Rule::of_route(&route, ends.clone())? };
            Some((Precedence::of_entry(priority, one), rule))
        };
        rule.matches
            .iter()
            .chain(rule.matches.is_empty().then_some(&everything))
            .filter_map(of_match)
            .collect()
    }

    fn guard(&self, rule: &HttpRule) -> Str {
        let ApiGatewayListener { access, tls, .. } = self.listener;
        let jwt = api_gateway::effective_jwt(self.listener, &rule.filters);
        let client_ca = Some(&tls.client_ca)
            .filter(|ca| !(ca.is_empty() || tls.client_certificate_optional || tls.accept_untrusted));
        let is_open =
            jwt.is_none() && client_ca.is_none() && access.is_empty() && rule.filters.access.is_empty();
        if is_open {
            Str::default()
        } else {
            format!("{:?}", (jwt, client_ca, access, &rule.filters.access)).into()
        }
    }

    fn ends(&self, backend: &ServiceRef, port: u32, share: i64) -> Vec<End> {
        if let Some(external) = self.externals.get(backend) {
            let access = if external.unresolved { Access::Denied } else { Access::Allowed };
            let name = format!("{} [{}]", external.name, external.addresses.join(", "));
            return vec![End { share, ..End::new(name, Receiver::Other(access)) }];
        }
        let service = ServiceId::new(&backend.owner(&self.entry.tenancy), backend);
        let entries = WithoutRouters(&self.version.index);
        let rules = table::of_view(self.version, &View::new(&entries, &service.tenancy), &service, "", "");
        let of_route = |end: &End| End {
            name: if port == 0 { end.name.clone() } else { format!("{} port {port}", end.name).into() },
            share: (end.share * share / WHOLE).max(1),
            ..end.clone()
        };
        rules.iter().flat_map(|rule| rule.ends.iter()).map(of_route).collect()
    }
}

/// Hides service-routers, because a gateway route replaces its backend's router.
struct WithoutRouters<'a>(&'a EntryIndex);

impl Entries for WithoutRouters<'_> {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.0.entry(owner, kind, name).filter(|_| kind != EntryKind::ServiceRouter)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        self.0.default_group(partition)
    }
}
