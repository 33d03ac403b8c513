//! Services outside the mesh that are nothing but addresses (`Destination` of service-defaults).
//!
//! A transparent proxy recognises them by where a connection was meant to go, and sends it to a terminating gateway under a name that says the
//! address. With `Direct` it connects to the address itself.

mod direct;

use crate::{
    clusters::write,
    endpoints::{self, From},
    http::{RoutesFrom, sees_requests, source, tls_inspector, upstream_options},
    json::{some, typed},
    kind::Kind,
    plan::clusters::Lifetime,
    resources::Resources,
    transparent::Intentions,
    upstream::Upstreams,
};
use connect_ca::SpiffeId;
use serde_json::{Value as Json, json};
use service_config::{View, server_name};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use types::{
    ServiceName, Str, Tenancy,
    entry::{Destination, EntryBody, EntryKind},
    query::{Query, QueryResult, ServiceLookup},
};

/// The name of one address of a service, for TLS and as a cluster.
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

/// Addresses that speak HTTP on one port share a listener's way: requests say which of them is meant.
type Ports = BTreeMap<i64, Vec<(Str, Json)>>;

impl Upstreams<'_> {
    /// Adds ways to all destinations that a service may call. Returns whether any is direct.
    pub(crate) fn add_destinations(
        &self,
        out: &mut Resources,
        intentions: &Intentions<'_>,
        own: &str,
        chains: &mut Vec<Json>,
        children: &mut Vec<(Kind, Str)>,
        listener_filters: &mut Vec<Json>,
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
                    self.clusters.around.default_allow,
                ),
            };
            // No gateway is there to refuse the caller of a direct one, so its own proxy must.
            if allowed || destination.direct {
                all.push((entry, destination, allowed));
            }
        }
        // An address that another destination allows stays open.
        all.sort_by_key(|(.., allowed)| !allowed);
        let (mut ports, mut by_name, mut taken) = (Ports::new(), BTreeSet::new(), BTreeSet::new());
        for &(entry, destination, allowed) in &all {
            let protocol = View::new(rows, tenancy).protocol(&entry.name).to_owned();
            let policy =
                if allowed && destination.direct { self.policy(&entry.name) } else { Default::default() };
            for address in &destination.addresses {
                let ip = address.parse::<IpAddr>().ok();
                let canonical = ip.map_or_else(|| address.to_lowercase(), |ip| ip.to_string());
                // A denied IP address is closed, whatever its requests say.
                let http = sees_requests(&protocol) && !self.connections_only && (allowed || ip.is_none());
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
                    ports.entry(destination.port).or_default().push((host, route));
                    continue;
                }
                by_name.extend(ip.is_none().then_some(destination.port));
                let stat_prefix = format!(
                    "upstream.{}.{}.{}",
                    entry.name,
                    tenancy.namespace(),
                    self.clusters.around.datacenter
                );
                let filter = cluster
                    .map(|cluster| write::tcp(&stat_prefix, &cluster, Lifetime::of(&policy), self.logs));
                chains.push(json!({ "filter_chain_match": wanted(address, destination), "filters": Vec::from_iter(filter) }));
            }
        }
        let direct: BTreeSet<i64> = all.iter().filter(|(_, d, _)| d.direct).map(|(_, d, _)| d.port).collect();
        let message = "envoy.extensions.filters.listener.http_inspector.v3.HttpInspector";
        let http_inspector = json!({ "name": "envoy.filters.listener.http_inspector", "typed_config": typed(message, json!({})) });
        for (inspector, ports) in
            [(tls_inspector(), by_name), (http_inspector, ports.keys().copied().collect())]
        {
            if !ports.is_empty() {
                listener_filters.push(if direct.is_empty() {
                    inspector
                } else {
                    direct::only_on(inspector, &ports)
                });
            }
        }
        for (port, places) in ports {
            let route = format!("destination.{port}");
            let host = |(address, route): (Str, Json)| json!({ "name": address, "domains": [address, format!("{address}:{port}")], "routes": [route] });
            let mut hosts: Vec<Json> = places.into_iter().map(host).collect();
            hosts.extend(direct::other_hosts(out).filter(|_| direct.contains(&port)));
            out.add(Kind::Route, &route, &json!({ "name": route, "virtual_hosts": hosts }));
            children.push((Kind::Route, Str::new(&route)));
            let manager = self.manager(&format!("upstream.{route}"), "http", RoutesFrom::Named(&route));
            let wanted =
                json!({ "destination_port": port, "application_protocols": ["http/1.0", "http/1.1", "h2c"] });
            chains.push(json!({ "filter_chain_match": wanted, "filters": [manager] }));
        }
        !direct.is_empty()
    }

    /// Adds the cluster of one address: the gateways that stand for the service. `None` while these are not known.
    fn add_destination(
        &self,
        out: &mut Resources,
        service: &Str,
        address: &Str,
        protocol: &str,
    ) -> Option<Str> {
        let (clusters, tenancy) = (&self.clusters, self.clusters.tenancy);
        let (datacenter, trust) = (&clusters.around.datacenter, &clusters.identity.roots.trust_domain);
        let query = Query::ServiceHealth {
            tenancy: tenancy.clone(),
            peer: Default::default(),
            service: ServiceName::from(service.clone()),
            lookup: ServiceLookup::Connect,
            tags: Vec::new(),
            passing_only: false,
        };
        let rows = clusters.inputs.read(query)?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        let name = name(address, service, tenancy, datacenter, trust);
        let id = SpiffeId::service(trust, tenancy, datacenter, service);
        let mut value = some(json!({
            "name": name.as_str(),
            "alt_stat_name": name.as_str(),
            "type": "EDS",
            "eds_cluster_config": { "eds_config": source(clusters.fetch_timeout.as_ref()) },
            "connect_timeout": "5s",
            "outlier_detection": {},
            "typed_extension_protocol_options": upstream_options(protocol),
        }));
        value["transport_socket"] = clusters.identity.outgoing(&name, &[id.to_string()]);
        out.add_with(Kind::Cluster, &name, &value, vec![(Kind::Endpoints, name.clone())]);
        out.add(
            Kind::Endpoints,
            &name,
            &endpoints::assignment(&name, &endpoints::of_rows(rows, From::Inside, false)),
        );
        Some(name)
    }
}

/// How a connection to an address is recognised.
fn wanted(address: &Str, destination: &Destination) -> Json {
    match address.parse::<IpAddr>() {
        Ok(ip) => {
            let range = json!({ "address_prefix": ip.to_string(), "prefix_len": if ip.is_ipv4() { 32 } else { 128 } });
            json!({ "destination_port": destination.port, "prefix_ranges": [range] })
        }
        Err(_a_name) => {
            json!({ "destination_port": destination.port, "server_names": [address.to_lowercase()] })
        }
    }
}
