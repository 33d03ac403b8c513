//! Gateways between the mesh and what is outside it.

mod api;
mod edge;
mod ingress;
mod mesh;
mod terminating;

pub(crate) use api::api_gateway;
pub(crate) use ingress::ingress;
pub(crate) use mesh::mesh_gateway;
pub(crate) use terminating::terminating;

use crate::{
    access_log,
    endpoints::{self, Endpoint},
    extensions::{Extensions, Neighbourhood},
    http::{fetch_timeout, filter, source, tcp_proxy, tls_inspector},
    input::{AgentContext, Proxy},
    json::{milliseconds, socket, some},
    kind::Kind,
    resources::Resources,
    settings::Settings,
};
use serde_json::{Value as Json, json};
use std::net::IpAddr;
use types::{
    Str,
    ca::CaRoots,
    record::{AccessLogs, NodeService},
};

/// The resources of a gateway, with what users add to them.
fn extended(around: &AgentContext, service: &NodeService, roots: &CaRoots, asks: &Proxy) -> Resources {
    let near = Neighbourhood {
        proxy: service.kind.as_str(),
        tenancy: &service.tenancy,
        datacenter: &around.datacenter,
        trust_domain: &roots.trust_domain,
    };
    let given = service.proxy.as_deref().map_or(&[][..], |proxy| &proxy.envoy_extensions);
    let extensions = Extensions::new(given, asks.version, &near);
    let mut out = Resources::extended(extensions.clone());
    extensions.clusters().iter().for_each(|(name, value)| out.add(Kind::Cluster, name, value));
    out
}

/// How a gateway reaches places that may have names instead of addresses.
#[derive(Clone)]
struct Dialing {
    connect_timeout: Json,
    /// All addresses of a name count, not only the first.
    loose_names: bool,
    fetch_timeout: Option<Json>,
}

impl Dialing {
    fn new(settings: &Settings) -> Self {
        let timeout = settings.number("connect_timeout_ms").filter(|ms| *ms > 0);
        Self {
            connect_timeout: milliseconds(timeout.unwrap_or(5_000)),
            fetch_timeout: fetch_timeout(settings),
            loose_names: settings.text("envoy_dns_discovery_type").eq_ignore_ascii_case("strict_dns"),
        }
    }

    /// Adds a cluster with its addresses, `None` while these are not known.
    fn add(&self, out: &mut Resources, name: &str, mut value: Json, found: Option<Vec<Endpoint>>) {
        value["name"] = name.into();
        if value.get("connect_timeout").is_none() {
            value["connect_timeout"] = self.connect_timeout.clone();
        }
        endpoints::weigh_localities(&mut value, found.as_deref().unwrap_or_default());
        match found {
            Some(found) if !endpoints::are_numbers(&found) => {
                value["type"] = if self.loose_names { "STRICT_DNS" } else { "LOGICAL_DNS" }.into();
                value["dns_lookup_family"] = "V4_PREFERRED".into();
                // Without all addresses there is room for one name alone: a healthy one, if there is any.
                let one = found.iter().find(|e| e.healthy).or_else(|| found.last()).cloned();
                let found = if self.loose_names { found } else { one.into_iter().collect() };
                value["load_assignment"] = endpoints::assignment(name, &found);
                out.add(Kind::Cluster, name, &value);
            }
            found => {
                value["type"] = "EDS".into();
                value["eds_cluster_config"] = json!({ "eds_config": source(self.fetch_timeout.as_ref()) });
                out.add_with(Kind::Cluster, name, &value, vec![(Kind::Endpoints, Str::new(name))]);
                if let Some(found) = found {
                    out.add(Kind::Endpoints, name, &endpoints::assignment(name, &found));
                }
            }
        }
    }
}

/// A listener that chooses by the server name of a connection. One that no chain is for goes to the cluster of that name.
fn by_server_name(
    (name, address, port): &(String, String, i64),
    mut chains: Vec<Json>,
    stat_prefix: &str,
    logs: Option<&AccessLogs>,
) -> (String, Json) {
    let listener = format!("{name}:{address}:{port}");
    let passed_on = [
        filter("envoy.filters.network.sni_cluster", "network.sni_cluster.v3.SniCluster", json!({})),
        tcp_proxy(stat_prefix, "", logs),
    ];
    chains.push(json!({ "filters": passed_on }));
    let value = some(json!({
        "name": listener,
        "address": socket(address, *port),
        "listener_filters": [tls_inspector()],
        "filter_chains": chains,
        "access_log": access_log::of_listener(logs),
    }));
    (listener, value)
}

/// Addresses and ports that a gateway listens on, each with its name, in the order of the names.
fn binds(service: &NodeService, settings: &Settings) -> Vec<(String, String, i64)> {
    let own = service.address.as_str();
    let address = if own.parse::<IpAddr>().is_ok() { own } else { "0.0.0.0" };
    let mut out = Vec::new();
    if !settings.flag("envoy_gateway_no_default_bind") {
        out.push(("default".to_owned(), address.to_owned(), service.port));
    }
    if settings.flag("envoy_gateway_bind_tagged_addresses") {
        let tagged = service.tagged_addresses.iter().flatten();
        out.extend(tagged.map(|(name, at)| (name.to_string(), at.address.to_string(), at.port)));
    }
    let named = settings.list("envoy_gateway_bind_addresses").iter().filter_map(|v| v.as_object());
    for (name, at) in named.flatten() {
        let at = Settings::of(at.as_array().map_or(Some(at), |list| list.first()).cloned());
        let port = at.number("port").unwrap_or(service.port);
        let address = Some(at.text("address")).filter(|a| !a.is_empty()).unwrap_or(address);
        out.push((name.clone(), address.to_owned(), port));
    }
    out.sort();
    // Two names of one place are one listener.
    let mut seen = Vec::new();
    out.retain(|(_, address, port)| {
        let place = (address.clone(), *port);
        let new = !seen.contains(&place);
        seen.push(place);
        new
    });
    out
}
