//! Routing to named ports.
//!
//! The port name is part of the SNI, `PORT._port.SERVICE…`, so a gateway that does not know the port rejects the connection. An older
//! sidecar would ignore the SNI, so callers and gateways select only sidecars whose registration lists the port.

use crate::{
    clusters::Clusters,
    input::health,
    kind::Kind,
    resources::Resources,
    settings::Settings,
    transparent::dialed,
    upstream::{Upstreams, named},
};
use entries::proxy::SNI_BYTES_MAX;
use proxy_plan::Chain as FilterChain;
use service_config::{
    View,
    chain::{Chain, Node, Overrides, Request, compile},
};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody},
    names::fold,
    query::{QueryResult, ServiceLookup, VirtualAddresses},
    record::CheckServiceNode,
    service_ports::{self, ServicePort, is_selectable},
};

/// Derives a port's SNI from its service's SNI; `*` matches all ports. Returns `None` if the result is not a valid SNI.
pub(crate) fn server_name(port: &str, service: &str) -> Option<String> {
    let name = format!("{port}._port.{service}").to_ascii_lowercase();
    let valid =
        (port == "*" || is_selectable(port)) && service.bytes().all(|b| b.is_ascii_graphic() && b != b'*');
    (valid && name.len() <= SNI_BYTES_MAX).then_some(name)
}

/// A catalog filter expression that selects the sidecars whose service has the named `port`.
pub(crate) fn offered_by(port: &str) -> Str {
    format!("Service.Proxy.LocalServicePorts.Name matches \"(?i)^{port}$\"").into()
}

fn ports_of(sidecar: &CheckServiceNode) -> Vec<ServicePort> {
    sidecar.service.proxy.as_ref().map(|proxy| proxy.local_ports.to_vec()).unwrap_or_default()
}

/// Strips the settings that would route traffic away from an entry's service.
fn without_routing(entry: &Arc<ConfigEntry>) -> Option<Arc<ConfigEntry>> {
    if matches!(entry.body, EntryBody::ServiceRouter(_) | EntryBody::ServiceSplitter(_)) {
        return None;
    }
    let mut entry = Arc::clone(entry);
    if matches!(entry.body, EntryBody::ServiceResolver(_))
        && let EntryBody::ServiceResolver(resolver) = &mut Arc::make_mut(&mut entry).body
    {
        resolver.redirect = None;
        resolver.failover.clear();
        resolver.default_subset = Str::default();
    }
    Some(entry)
}

/// The destination service of a call to a named port.
#[derive(Clone, Copy)]
pub(crate) struct Called<'a> {
    pub(crate) owner: &'a Tenancy,
    pub(crate) service: &'a Str,
    /// Empty for the local datacenter.
    pub(crate) datacenter: &'a Str,
    pub(crate) overrides: &'a Overrides,
}

impl Clusters<'_> {
    /// The discovery chain for a service's named `port` (empty for the default port); `None` until its inputs have been fetched.
    pub(crate) fn chain_to_port(&self, called: Called<'_>, port: &str) -> Option<Result<Chain, String>> {
        let Called { owner, service, datacenter, overrides } = called;
        if port.is_empty() {
            return self.chain(owner, service, datacenter, overrides);
        }
        let (parts, sidecars) = (self.inputs.chain_parts(owner, service), self.sidecars(called));
        let (QueryResult::Chain(parts), QueryResult::ServiceHealth(sidecars)) =
            (parts.as_deref()?, sidecars.as_deref()?)
        else {
            return None;
        };
        let is_default = |row| ports_of(row).iter().any(|p| p.default && p.name.eq_ignore_ascii_case(port));
        if !sidecars.is_empty() && sidecars.iter().all(is_default) {
            return self.chain(owner, service, datacenter, overrides);
        }
        let entries: Vec<_> = parts.entries.iter().filter_map(without_routing).collect();
        let datacenter = if datacenter.is_empty() { &self.agent.datacenter } else { datacenter };
        let request = Request { service, datacenter, trust_domain: &parts.trust_domain, overrides };
        Some(
            compile(&View::new(&entries, owner), &request)
                .map_err(String::from)
                .and_then(|chain| to_port(chain, port)),
        )
    }

    /// Maps a dialed port number to the port's name, or `""` for the default port. `None` until the instances are loaded.
    pub(crate) fn dialed_port(&self, called: Called<'_>, number: u32) -> Option<Str> {
        let QueryResult::ServiceHealth(sidecars) = &*self.sidecars(called)? else { return None };
        Some(by_dialed_number(sidecars).remove(&number.into()).unwrap_or_default())
    }

    pub(crate) fn sidecars(&self, called: Called<'_>) -> Option<Arc<QueryResult>> {
        let remote = Some(called.datacenter).filter(|dc| !dc.is_empty() && **dc != self.agent.datacenter);
        let query = health(called.owner, called.service, ServiceLookup::Connect);
        self.inputs.read_in(remote, query, &Str::default())
    }
}

/// Points a discovery chain at a named port. The chain must have no router or splitter.
fn to_port(mut chain: Chain, port: &str) -> Result<Chain, String> {
    let unreachable = || format!("the port {port:?} has no valid TLS server name");
    let Some(Node::Resolver(resolver)) = chain.nodes.get_mut(&chain.start) else { return Err(unreachable()) };
    // Named ports do not fail over, so drop any failover targets that the default sameness group has added.
    resolver.failover.clear();
    chain.targets.retain(|id, _| *id == resolver.target);
    for target in chain.targets.values_mut() {
        let name = server_name(port, &target.sni).filter(|_| is_selectable(port));
        target.sni = name.ok_or_else(unreachable)?.into();
        target.instances.filter = offered_by(port);
    }
    chain.customized = format!("{}port-{}", chain.customized, fold(port)).into();
    // Escape hatches and Lambda functions apply only to the default port.
    chain.default = false;
    chain.extensions.clear();
    Ok(chain)
}

/// Maps the port numbers dialed on a Kubernetes cluster IP to the names of non-default ports.
fn by_dialed_number(sidecars: &[CheckServiceNode]) -> BTreeMap<i64, Str> {
    let mut out = BTreeMap::new();
    for row in sidecars {
        for port in ports_of(row) {
            let name = fold(&port.name);
            let tag = if port.default { "virtual".to_owned() } else { format!("virtual:{name}") };
            let tagged =
                row.service.tagged_addresses.as_ref().and_then(|all| all.get(tag.as_str())).map(|a| a.port);
            let tagged = tagged.filter(|number| (1..=65535).contains(number));
            // If several ports claim the same number, prefer one that registered the number explicitly, and then the default port.
            let rank = (tagged.is_none(), !port.default, name);
            let best = out.entry(tagged.unwrap_or(port.port)).or_insert_with(|| rank.clone());
            *best = rank.min(best.clone());
        }
    }
    out.into_iter().filter(|(_, (_, other, _))| *other).map(|(number, (.., name))| (number, name)).collect()
}

impl Upstreams<'_> {
    /// Adds the clusters and routes to each named port of a service, and returns the filter chains that lead there.
    pub(crate) fn add_ports(
        &self,
        out: &mut Resources,
        called: Called<'_>,
        addresses: &VirtualAddresses,
        settings: &Settings,
    ) -> Vec<FilterChain> {
        let found = self.clusters.sidecars(called);
        let (Some(QueryResult::ServiceHealth(sidecars)), Ok(own)) = (found.as_deref(), addresses.own.parse())
        else {
            return Vec::new();
        };
        let (mut chains, mut handlers) = (Vec::new(), BTreeMap::new());
        for (port, address) in
            service_ports::virtual_addresses(own, service_ports::selectable_names(sidecars))
        {
            let Some(chain) = self.clusters.chain_to_port(called, &port) else { continue };
            let id = named(called.service, called.owner, self.clusters.tenancy, &[("port", &port)]);
            let made = chain.and_then(|chain| {
                self.clusters.add_all(out, &chain, settings);
                self.handler(out, &id, &chain)
            });
            match made {
                Ok(handler) => {
                    chains.push(dialed(vec![address.into()], None, handler.clone()));
                    handlers.insert(port, handler);
                }
                Err(why) => out.report(Kind::Cluster, &id, why),
            }
        }
        let cluster_ips: Vec<IpAddr> = addresses.manual.iter().filter_map(|text| text.parse().ok()).collect();
        for (number, name) in by_dialed_number(sidecars).into_iter().filter(|_| !cluster_ips.is_empty()) {
            if let (Some(handler), Ok(port)) = (handlers.get(&name), number.try_into()) {
                chains.push(dialed(cluster_ips.clone(), Some(port), handler.clone()));
            }
        }
        chains
    }
}
