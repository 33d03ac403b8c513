//! Connections of the application that the machine sends to the proxy, wherever they were meant to go.

mod allowed;
mod matcher;

pub(crate) use allowed::Intentions;

use crate::{
    access_log,
    clusters::is_dialed_directly,
    http::tcp_proxy,
    input::Proxy,
    json::{socket, some, typed},
    kind::Kind,
    resources::Resources,
    settings::Settings,
    sidecar::named_ports::Called,
    upstream::{Upstreams, named, owner},
};
use allowed::{has_cluster_ip, services_of};
use serde_json::{Value as Json, json};
use service_config::chain::{Chain, Overrides};
use std::{collections::BTreeSet, net::IpAddr};
use types::{
    ServiceName, Str, Tenancy,
    names::fold,
    query::{IntentionsAbout, Query, QueryResult, VirtualAddresses},
    record::ServiceProxy,
};

/// Where these connections arrive if nobody says otherwise.
const PORT: i64 = 15_001;
/// Connections go where they were meant to.
pub(crate) const ORIGINAL: &str = "original-destination";

/// Tells a listener where a connection was meant to go before it was redirected.
pub(crate) fn original_destination() -> Json {
    let message = "envoy.extensions.filters.listener.original_dst.v3.OriginalDst";
    json!({ "name": "envoy.filters.listener.original_dst", "typed_config": typed(message, json!({})) })
}

fn virtual_addresses(addresses: &VirtualAddresses) -> Vec<Json> {
    let all = std::iter::once(&addresses.own).chain(&addresses.manual);
    ranges(all.filter_map(|text| text.parse().ok()))
}

fn ranges(addresses: impl Iterator<Item = IpAddr>) -> Vec<Json> {
    let of = |ip: IpAddr| json!({ "address_prefix": ip.to_string(), "prefix_len": if ip.is_ipv4() { 32 } else { 128 } });
    addresses.map(of).collect()
}

impl Upstreams<'_> {
    /// Adds the listener for them, with a way to each service that may be called, by its virtual addresses. With `mesh_only`,
    /// connections to other addresses are closed.
    pub(crate) fn add_redirected(
        &self,
        out: &mut Resources,
        proxy: &ServiceProxy,
        caller: &Proxy,
        mesh_only: bool,
    ) {
        let (inputs, tenancy) = (self.clusters.inputs, self.clusters.tenancy);
        let own = &proxy.destination_service_name;
        let about = IntentionsAbout::Source;
        let found =
            inputs.read(Query::Intentions { tenancy: tenancy.clone(), about, names: vec![own.clone()] });
        let intentions = match found.as_deref() {
            Some(QueryResult::ConfigEntries(found)) => Some(Intentions::new(found)),
            _ => None,
        };
        let (source, default) = ((tenancy, own.as_str()), self.clusters.around.default_allow);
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
        let (mut chains, mut children, mut direct) = (Vec::new(), Vec::new(), BTreeSet::new());
        let mut by_port = Vec::new();
        let near = names.iter().map(|name| (tenancy, name));
        let far = intentions.allowed_elsewhere(inputs, source);
        for (of, name) in near.chain(far.iter().map(|(of, name)| (of, name))) {
            let query = Query::Chain { tenancy: of.clone(), service: ServiceName::from(name.clone()) };
            // Explicit upstreams have no virtual address here, nor has the own service outside Kubernetes, but their instances can be
            // dialed by IP.
            let is_own = of == tenancy && fold(name) == fold(own);
            if explicit(of, name)
                || is_own && !inputs.read(query.clone()).as_deref().is_some_and(has_cluster_ip)
            {
                // Most services never dial their own instances, and are spared that watch.
                if let Some(Ok(chain)) = self.clusters.chain(of, name, &Str::default(), &overrides)
                    && (!is_own
                        || is_dialed_directly(proxy)
                        || chain.targets.values().any(|t| t.dialed_directly))
                {
                    chains.extend(self.direct_chains(out, &chain, caller, &mut direct));
                }
                continue;
            }
            let Some(answer) = inputs.read(query) else { continue };
            let QueryResult::Chain(parts) = &*answer else { continue };
            let Some(addresses) = &parts.addresses else { continue };
            let own_addresses = virtual_addresses(addresses);
            if own_addresses.is_empty() {
                continue;
            }
            let called =
                Called { owner: of, service: name, datacenter: &Str::default(), overrides: &overrides };
            for way in self.add_ports(out, called, addresses, &settings, &mut children) {
                let wanted = json!({ "prefix_ranges": ranges(way.addresses.into_iter()), "destination_port": way.port });
                let list = if way.port.is_some() { &mut by_port } else { &mut chains };
                list.push(json!({ "filter_chain_match": some(wanted), "filters": [way.filter] }));
            }
            let made = match self.clusters.chain(of, name, &Str::default(), &overrides) {
                Some(Ok(chain)) => {
                    self.clusters.add_all(out, &chain, &settings);
                    chains.extend(self.direct_chains(out, &chain, caller, &mut direct));
                    self.way(out, &named(name, of, tenancy, &[]), &chain)
                }
                Some(Err(text)) => Err(text),
                None => continue,
            };
            match made {
                Ok((filter, more)) => {
                    children.extend(more);
                    chains.push(
                        json!({ "filter_chain_match": { "prefix_ranges": own_addresses }, "filters": [filter] }),
                    );
                }
                Err(text) => out.refused.push((Kind::Cluster, name.clone(), text)),
            }
        }
        for (ip, filter) in self.add_all_imported(out, proxy).into_iter().filter(|(ip, _)| direct.insert(*ip))
        {
            let wanted = json!({ "prefix_ranges": ranges(std::iter::once(ip)) });
            chains.push(json!({ "filter_chain_match": wanted, "filters": [filter] }));
        }
        if !mesh_only {
            let cluster = json!({ "name": ORIGINAL, "type": "ORIGINAL_DST", "lb_policy": "CLUSTER_PROVIDED",
                "connect_timeout": "5s" });
            out.add(Kind::Cluster, ORIGINAL, &cluster);
        }
        let mut listener_filters = vec![original_destination()];
        let direct_ports =
            self.add_destinations(out, &intentions, own, &mut chains, &mut children, &mut listener_filters);
        let by_address = (direct_ports || !by_port.is_empty()).then(|| {
            chains.splice(0..0, by_port);
            matcher::by_address(&mut chains)
        });
        if mesh_only && chains.is_empty() {
            // A listener has to lead somewhere.
            return;
        }
        let port =
            proxy.transparent_proxy.as_ref().map(|t| t.outbound_listener_port).filter(|port| *port > 0);
        let port = port.unwrap_or(PORT);
        let name = format!("outbound_listener:127.0.0.1:{port}");
        let elsewhere =
            json!({ "filters": [tcp_proxy("upstream.original-destination", ORIGINAL, self.logs)] });
        let value = some(json!({
            "name": name,
            "address": socket("127.0.0.1", port),
            "traffic_direction": "OUTBOUND",
            "listener_filters": listener_filters,
            "filter_chains": chains,
            "filter_chain_matcher": by_address,
            "default_filter_chain": if mesh_only { Json::Null } else { elsewhere },
            "access_log": access_log::of_listener(self.logs),
        }));
        out.add_with(Kind::Listener, &name, &value, children);
    }

    /// Filter chains for the instances of `chain` that are dialed by IP. An IP belongs to the first filter chain that has `taken` it.
    fn direct_chains(
        &self,
        out: &mut Resources,
        chain: &Chain,
        caller: &Proxy,
        taken: &mut BTreeSet<IpAddr>,
    ) -> Vec<Json> {
        let mut chains = Vec::new();
        for (cluster, ips) in self.clusters.add_direct(out, chain, caller) {
            let new = ranges(ips.into_iter().filter(|ip| taken.insert(*ip)));
            if !new.is_empty() {
                let stat = format!("upstream.{}", cluster.replace(':', "_"));
                chains.push(json!({
                    "filter_chain_match": { "prefix_ranges": new },
                    "filters": [tcp_proxy(&stat, &cluster, self.logs)],
                }));
            }
        }
        chains
    }
}
