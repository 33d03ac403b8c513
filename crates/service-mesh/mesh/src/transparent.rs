//! The outbound listener of a transparent proxy, to which the application's connections are redirected.

mod allowed;
mod dual_stack;

pub(crate) use allowed::Intentions;
pub use dual_stack::ipv6_tag;

use crate::{
    clusters::is_dialed_directly,
    http::{self, tcp_proxy},
    input::Proxy,
    kind::Kind,
    plan::clusters,
    resources::{Resources, Style},
    settings::Settings,
    sidecar::named_ports::Called,
    upstream::{Upstreams, named, owner},
};
use allowed::{has_cluster_ip, services_of};
use dual_stack::Counterparts;
use proxy_plan::{
    Chain as FilterChain, ChainMatch, Direction, Discovery, Handler, Listener, defaults::CONNECT_TIMEOUT,
};
use service_config::chain::{Chain, Overrides};
use std::{collections::BTreeSet, net::IpAddr};
use types::{
    Str, Tenancy,
    names::fold,
    query::{IntentionsAbout, QueryResult, VirtualAddresses},
    record::ServiceProxy,
};

const PORT: i64 = 15_001;
/// The name of the passthrough cluster, which connects to the address that the application originally dialed.
pub(crate) const ORIGINAL: &str = "original-destination";

fn virtual_addresses(addresses: &VirtualAddresses) -> Vec<IpAddr> {
    std::iter::once(&addresses.own).chain(&addresses.manual).filter_map(|text| text.parse().ok()).collect()
}

/// Builds a filter chain that matches these original destination addresses, and `port` if given.
pub(crate) fn dialed(addresses: Vec<IpAddr>, port: Option<u16>, handler: Handler) -> FilterChain {
    FilterChain { matches: ChainMatch { addresses, port, ..ChainMatch::default() }, ..http::chain(handler) }
}

impl Upstreams<'_> {
    /// Adds the outbound listener. Each service that the proxy may call gets a filter chain that matches its virtual IPs.
    /// With `mesh_only`, connections to other addresses are closed.
    pub(crate) fn add_redirected(
        &self,
        out: &mut Resources,
        proxy: &ServiceProxy,
        caller: &Proxy,
        mesh_only: bool,
    ) {
        let (inputs, tenancy) = (self.clusters.inputs, self.clusters.tenancy);
        let own = &proxy.destination_service_name;
        let found = inputs.intentions(tenancy, IntentionsAbout::Source, own);
        let intentions = match found.as_deref() {
            Some(QueryResult::ConfigEntries(found)) => Some(Intentions::new(found)),
            _ => None,
        };
        let (source, default) = ((tenancy, own.as_str()), self.clusters.agent.default_allow);
        let is_allowed =
            |name: &str| intentions.as_ref().is_some_and(|all| all.allow(source, (tenancy, name), default));
        let names = services_of(inputs, tenancy, is_allowed);
        let (Some(names), Some(intentions)) = (names, intentions) else { return };
        let explicit = |of: &Tenancy, name: &Str| {
            proxy
                .upstreams
                .iter()
                .filter(|u| u.destination_peer.is_empty() && u.destination_port.is_empty())
                .any(|u| fold(&u.destination_name) == fold(name) && owner(u, tenancy) == *of)
        };
        let every = proxy.upstreams.iter().find(|u| u.destination_name == "*");
        let settings = Settings::new(every.and_then(|u| u.config.as_ref()));
        let overrides = Overrides {
            mesh_gateway: every.map(|u| u.mesh_gateway.mode.clone()).unwrap_or_default(),
            ..Overrides::default()
        };
        let (mut chains, mut direct) = (Vec::new(), BTreeSet::new());
        let (mut by_port, mut instances) = (Vec::new(), Vec::new());
        let near = names.iter().map(|name| (tenancy, name));
        let far = intentions.allowed_elsewhere(inputs, source);
        for (of, name) in near.chain(far.iter().map(|(of, name)| (of, name))) {
            // Do not match the virtual IPs of explicit upstreams. Skip the proxy's own service too, unless it has a Kubernetes cluster IP.
            // The instances of these services can still be dialed by IP.
            let is_own = of == tenancy && fold(name) == fold(own);
            if explicit(of, name)
                || is_own && !inputs.chain_parts(of, name).as_deref().is_some_and(has_cluster_ip)
            {
                // Watch the proxy's own service only if it sets `DialedDirectly`, because most services never dial their own instances.
                if let Some(Ok(chain)) = self.clusters.chain(of, name, &Str::default(), &overrides)
                    && (!is_own
                        || is_dialed_directly(proxy)
                        || chain.targets.values().any(|t| t.dialed_directly))
                {
                    instances.extend(self.clusters.local_rows(&chain));
                    chains.extend(self.direct_chains(out, &chain, caller, &mut direct));
                }
                continue;
            }
            let Some(answer) = inputs.chain_parts(of, name) else { continue };
            let QueryResult::Chain(parts) = &*answer else { continue };
            let Some(addresses) = &parts.addresses else { continue };
            let own_addresses = virtual_addresses(addresses);
            if own_addresses.is_empty() {
                continue;
            }
            let called =
                Called { owner: of, service: name, datacenter: &Str::default(), overrides: &overrides };
            instances.extend(self.clusters.sidecars(called));
            for chain in self.add_ports(out, called, addresses, &settings) {
                if chain.matches.port.is_some() { &mut by_port } else { &mut chains }.push(chain);
            }
            let made = match self.clusters.chain(of, name, &Str::default(), &overrides) {
                Some(Ok(chain)) => {
                    self.clusters.add_all(out, &chain, &settings);
                    instances.extend(self.clusters.local_rows(&chain));
                    chains.extend(self.direct_chains(out, &chain, caller, &mut direct));
                    self.handler(out, &named(name, of, tenancy, &[]), &chain)
                }
                Some(Err(text)) => Err(text),
                None => continue,
            };
            match made {
                Ok(handler) => chains.push(dialed(own_addresses, None, handler)),
                Err(text) => out.refused.push((Kind::Cluster, name.clone(), text)),
            }
        }
        let imported = self.add_all_imported(out, proxy).into_iter().filter(|(ip, _)| direct.insert(*ip));
        chains.extend(imported.map(|(ip, handler)| dialed(vec![ip], None, handler)));
        let has_ports = !by_port.is_empty();
        chains.splice(0..0, by_port);
        // Only the built-in proxy accepts redirected IPv6 connections.
        if out.is_planned() {
            let mut counterparts = Counterparts::default();
            instances.iter().for_each(|rows| counterparts.read(rows));
            counterparts.extend(&mut chains);
        }
        let port =
            proxy.transparent_proxy.as_ref().map(|t| t.outbound_listener_port).filter(|port| *port > 0);
        let port = port.unwrap_or(PORT);
        let name = format!("outbound_listener:127.0.0.1:{port}");
        let mut listener = Listener {
            original_destination: true,
            dual_stack: true,
            ..http::listener(&name, Some(Direction::Outbound), chains, self.logs)
        };
        if !mesh_only {
            out.add_cluster(
                clusters::plain(ORIGINAL, Discovery::OriginalDestination, CONNECT_TIMEOUT),
                Style::Plain,
            );
            let handler = tcp_proxy("upstream.original-destination", ORIGINAL, self.logs);
            listener.default_chain = Some(Box::new(http::chain(handler)));
        }
        // Match the address before the port. Otherwise one service's port-specific chain would shadow all other services on that port.
        listener.address_first = self.add_destinations(out, &intentions, own, &mut listener) || has_ports;
        // Envoy rejects a listener without any chain.
        if listener.all_chains().next().is_some() {
            out.add_listener_at(&"127.0.0.1".into(), port, listener);
        }
    }

    /// Builds filter chains for the instances of `chain` that are dialed by IP. IPs already in `taken` are skipped.
    fn direct_chains(
        &self,
        out: &mut Resources,
        chain: &Chain,
        caller: &Proxy,
        taken: &mut BTreeSet<IpAddr>,
    ) -> Vec<FilterChain> {
        let mut chains = Vec::new();
        for (cluster, ips) in self.clusters.add_direct(out, chain, caller) {
            let new: Vec<_> = ips.into_iter().filter(|ip| taken.insert(*ip)).collect();
            if !new.is_empty() {
                let stat = format!("upstream.{}", cluster.replace(':', "_"));
                chains.push(dialed(new, None, tcp_proxy(&stat, &cluster, self.logs)));
            }
        }
        chains
    }
}
