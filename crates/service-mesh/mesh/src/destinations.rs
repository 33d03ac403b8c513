//! External services that are defined only by addresses (`Destination` in service-defaults).
//!
//! A transparent proxy matches a connection's original destination, and forwards it to a terminating gateway with an SNI that encodes
//! the address. With `Direct`, it connects to the address itself.

mod direct;

use crate::{
    endpoints::{self, AddressScope},
    http,
    input::health,
    kind::Kind,
    plan::clusters::{self as plan, lifetime},
    resources::{Resources, Style},
    routes,
    transparent::Intentions,
    upstream::Upstreams,
};
use connect_ca::SpiffeId;
use proxy_plan::{
    Chain, ChainMatch, Cluster, Discovery, Ejection, Endpoints, Handler, Listener, Ports, Route, VirtualHost,
    defaults::CONNECT_TIMEOUT,
};
use service_config::{View, server_name};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use types::{
    Str, Tenancy,
    entry::{EntryBody, EntryKind},
    query::{QueryResult, ServiceLookup},
};

/// Returns the SNI and cluster name for one address of a destination.
pub(crate) fn name(
    address: &str,
    service: &str,
    tenancy: &Tenancy,
    datacenter: &str,
    trust_domain: &str,
) -> Str {
    let plain = address.replace(['.', ':'], "-");
    server_name(&format!("destination.{plain}"), service, tenancy, datacenter, trust_domain)
}

/// The hosts and routes of HTTP destinations, by port. All destinations on a port share one filter chain.
type HttpPorts = BTreeMap<u16, Vec<(Str, Route)>>;

impl Upstreams<'_> {
    /// Adds a service's callable destinations to the outbound listener. Returns whether any destination is `Direct`.
    pub(crate) fn add_destinations(
        &self,
        out: &mut Resources,
        intentions: &Intentions<'_>,
        own: &str,
        listener: &mut Listener,
    ) -> bool {
        let (inputs, tenancy) = (self.clusters.inputs, self.clusters.tenancy);
        let Some(found) = inputs.entries(tenancy, EntryKind::ServiceDefaults) else { return false };
        let QueryResult::ConfigEntries(rows) = &*found else { return false };
        let mut all = Vec::new();
        for entry in rows {
            let EntryBody::ServiceDefaults(body) = &entry.body else { continue };
            let Some(destination) = &body.destination else { continue };
            let allowed = match destination.direct {
                true => self.may_dial(own, &entry.name),
                false => intentions.allow(
                    (tenancy, own),
                    (tenancy, &entry.name),
                    self.clusters.agent.default_allow,
                ),
            };
            // Keep a `Direct` destination even if it is denied. No gateway enforces its intentions, so this proxy must block it.
            if allowed || destination.direct {
                all.push((entry, destination, allowed));
            }
        }
        // Sort allowed destinations first, so that an address shared with a denied destination stays reachable.
        all.sort_by_key(|(.., allowed)| !allowed);
        let mut direct = BTreeSet::new();
        let (mut ports, mut by_name, mut taken) = (HttpPorts::new(), BTreeSet::new(), BTreeSet::new());
        for &(entry, destination, allowed) in &all {
            let Ok(port) = u16::try_from(destination.port) else { continue };
            direct.extend(destination.direct.then_some(port));
            let protocol = View::new(rows, tenancy).protocol(&entry.name).to_owned();
            let policy =
                if allowed && destination.direct { self.policy(&entry.name) } else { Default::default() };
            for address in &destination.addresses {
                let ip = address.parse::<IpAddr>().ok();
                let canonical = ip.map_or_else(|| address.to_lowercase(), |ip| ip.to_string());
                // A denied IP address is blocked at the TCP level, regardless of the requests' hosts.
                let http = self.routes_requests(&protocol) && (allowed || ip.is_none());
                let open =
                    !allowed && ip.is_some() && taken.contains(&(canonical.clone(), destination.port, true));
                if open || !taken.insert((canonical, destination.port, http)) {
                    if allowed {
                        let why = format!("{address}, port {}, is already a destination", destination.port);
                        out.report(Kind::Listener, &entry.name, why);
                    }
                    continue;
                }
                let cluster = match (allowed, destination.direct) {
                    (false, _) => None,
                    (true, true) => Some(self.add_direct_destination(
                        out,
                        &entry.name,
                        address,
                        destination,
                        &protocol,
                        &policy,
                    )),
                    (true, false) => match self.add_destination(out, &entry.name, address, &protocol) {
                        None => continue,
                        cluster => cluster,
                    },
                };
                if http {
                    let route =
                        cluster.map_or_else(direct::forbidden, |cluster| self.default_route(&cluster));
                    let host = match ip {
                        Some(IpAddr::V6(ip)) if destination.direct => format!("[{ip}]").into(),
                        _ => address.clone(),
                    };
                    ports.entry(port).or_default().push((host, route));
                    continue;
                }
                by_name.extend(ip.is_none().then_some(port));
                let stat_prefix = format!(
                    "upstream.{}.{}.{}",
                    entry.name,
                    tenancy.namespace(),
                    self.clusters.agent.datacenter
                );
                let handler = cluster.map_or(Handler::Close, |to| {
                    http::tcp(&stat_prefix, Some(&to), lifetime(&policy), self.logs)
                });
                let matches = match ip {
                    Some(ip) => ChainMatch { addresses: vec![ip], ..ChainMatch::default() },
                    None => http::server_names([address.to_lowercase()]),
                };
                listener.chains.push(Chain {
                    matches: ChainMatch { port: Some(port), ..matches },
                    ..http::chain(handler)
                });
            }
        }
        // If the proxy dials any destination directly, enable the TLS and HTTP inspectors only on the ports that need them. The inspectors
        // stall protocols in which the server speaks first.
        let inspected = |ports: Vec<u16>| match direct.is_empty() {
            _ if ports.is_empty() => None,
            true => Some(Ports::ALL),
            false => Some(Ports::Only(ports)),
        };
        listener.inspect_tls = inspected(by_name.into_iter().collect());
        listener.inspect_http = inspected(ports.keys().copied().collect());
        for (port, addresses) in ports {
            let name = format!("destination.{port}");
            let host = |(address, route): (Str, Route)| VirtualHost {
                domains: vec![address.clone(), format!("{address}:{port}").into()],
                name: address,
                routes: vec![route],
                ..VirtualHost::default()
            };
            let mut hosts: Vec<_> = addresses.into_iter().map(host).collect();
            hosts.extend(direct::other_hosts(out).filter(|_| direct.contains(&port)));
            let handler =
                self.routed(&format!("upstream.{name}"), "http", out.add_routes(routes::table(&name, hosts)));
            let matches = ChainMatch { port: Some(port), http: true, ..ChainMatch::default() };
            listener.chains.push(Chain { matches, ..http::chain(handler) });
        }
        !direct.is_empty()
    }

    /// Adds the cluster for one address, with the service's terminating gateways as endpoints. `None` until the gateways are loaded.
    fn add_destination(
        &self,
        out: &mut Resources,
        service: &Str,
        address: &Str,
        protocol: &str,
    ) -> Option<Str> {
        let (clusters, tenancy) = (&self.clusters, self.clusters.tenancy);
        let (datacenter, trust) = (&clusters.agent.datacenter, &clusters.identity.roots.trust_domain);
        let query = health(tenancy, service, ServiceLookup::Connect);
        let rows = clusters.inputs.read(query)?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        let name = name(address, service, tenancy, datacenter, trust);
        let id = SpiffeId::service(trust, tenancy, datacenter, service);
        let cluster = Cluster {
            tls: Some(clusters.identity.outgoing(&name, &[id.to_string()])),
            ejection: Some(Ejection::default()),
            protocol: plan::upstream_protocol(protocol),
            ..plan::plain(&name, Discovery::Catalog, CONNECT_TIMEOUT)
        };
        out.add_cluster(cluster, Style::Upstream);
        let groups = endpoints::groups(&endpoints::of_rows(rows, AddressScope::Lan, false));
        out.add_endpoints(Endpoints { cluster: name.clone(), groups });
        Some(name)
    }
}
