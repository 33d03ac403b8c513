//! Summarises a proxy's `/config_dump?include_eds`, and removes credentials from it.

mod plans;

use super::{items, text};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};

const REDACTED: &str = "[redacted]";

/// The resources of one proxy.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// Its clusters.
    pub clusters: Vec<Cluster>,
    /// The endpoints of all clusters.
    pub endpoints: Vec<Endpoint>,
    /// Its listeners.
    pub listeners: Vec<Listener>,
    /// Its HTTP routes, including those inside listeners.
    pub routes: Vec<Route>,
    /// The names of its secrets.
    pub secrets: Vec<Secret>,
}

/// A cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// The first label of its name.
    pub name: String,
    /// Its full name.
    pub fqdn: String,
    /// The addresses of its endpoints.
    pub endpoints: Vec<String>,
    /// Its discovery type.
    #[serde(rename = "type")]
    pub kind: String,
    /// When the proxy last changed it.
    pub last_updated: String,
}

impl Cluster {
    /// Without its endpoints.
    fn new(fqdn: &str, kind: &str, last_updated: String) -> Self {
        let name = fqdn.split('.').next().unwrap_or_default().to_owned();
        Self { name, fqdn: fqdn.to_owned(), endpoints: Vec::new(), kind: kind.to_owned(), last_updated }
    }
}

/// An endpoint.
#[derive(Debug, Serialize)]
pub struct Endpoint {
    /// Its address and port.
    pub address: String,
    /// The full name of its cluster.
    pub cluster: String,
    /// Its load balancing weight.
    pub weight: u64,
    /// Its health.
    pub status: String,
}

/// A listener.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// Its name.
    pub name: String,
    /// Its address and port.
    pub address: String,
    /// `INBOUND`, `OUTBOUND` or `UNSPECIFIED`.
    pub direction: String,
    /// Its filter chains.
    pub filter_chains: Vec<FilterChain>,
    /// When the proxy last changed it.
    pub last_updated: String,
    /// Why the proxy rejected its latest version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected: Option<String>,
}

/// A filter chain of a listener.
#[derive(Debug, Serialize)]
pub struct FilterChain {
    /// The connections that it takes.
    #[serde(rename = "match")]
    pub matches: String,
    /// Its filters, each with its destination.
    pub filters: Vec<String>,
}

impl FilterChain {
    fn new(criteria: &[String], filters: Vec<String>) -> Self {
        Self { matches: if criteria.is_empty() { "any".to_owned() } else { criteria.join(", ") }, filters }
    }
}

/// An HTTP route.
#[derive(Debug, Serialize)]
pub struct Route {
    /// The name of its route configuration.
    pub name: String,
    /// The domains of its virtual host.
    pub domains: Vec<String>,
    /// The paths that it takes.
    #[serde(rename = "match")]
    pub matches: String,
    /// Its clusters, with their weights if there are several.
    pub destinations: Vec<String>,
}

/// A secret, without its content.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Secret {
    /// Its name.
    pub name: String,
    /// `static`, `active` or `warming`.
    pub status: &'static str,
    /// When the proxy last changed it.
    pub last_updated: String,
}

/// Narrows a [`Summary`].
#[derive(Debug, Default)]
pub struct Filter {
    /// Part of the full name of clusters, and of the cluster of endpoints.
    pub fqdn: Option<String>,
    /// Part of the address of endpoints, listeners, and a cluster's endpoints.
    pub address: Option<String>,
    /// Their port.
    pub port: Option<u16>,
}

impl Summary {
    /// Reads a config dump. Whatever it does not understand is left out.
    pub fn new(dump: &Value) -> Self {
        let entries = |field: &'static str| items(&dump["configs"]).flat_map(move |part| items(&part[field]));
        let mut summary = Self::default();
        for entry in entries("static_endpoint_configs").chain(entries("dynamic_endpoint_configs")) {
            let config = &entry["endpoint_config"];
            for endpoint in items(&config["endpoints"]).flat_map(|group| items(&group["lb_endpoints"])) {
                summary.endpoints.push(Endpoint {
                    address: address(&endpoint["endpoint"]["address"]),
                    cluster: text(&config["cluster_name"]).to_owned(),
                    weight: endpoint["load_balancing_weight"].as_u64().unwrap_or(1),
                    status: endpoint["health_status"].as_str().unwrap_or("UNKNOWN").to_owned(),
                });
            }
        }
        for entry in ["static_clusters", "dynamic_active_clusters", "dynamic_warming_clusters"]
            .into_iter()
            .flat_map(entries)
        {
            let (cluster, fqdn) = (&entry["cluster"], text(&entry["cluster"]["name"]));
            let kind = cluster["type"].as_str().or(cluster["cluster_type"]["name"].as_str());
            summary.clusters.push(Cluster::new(
                fqdn,
                kind.unwrap_or("STATIC"),
                text(&entry["last_updated"]).to_owned(),
            ));
        }
        summary
            .listeners
            .extend(entries("static_listeners").map(|entry| listener(entry, &entry["listener"], None)));
        for entry in entries("dynamic_listeners") {
            let error = &entry["error_state"];
            let state =
                [&entry["active_state"], &entry["warming_state"], error].into_iter().find(|s| s.is_object());
            let Some(state) = state else { continue };
            let config = state.get("listener").unwrap_or(&error["failed_configuration"]);
            summary.listeners.push(listener(state, config, error["details"].as_str()));
        }
        for entry in entries("static_route_configs").chain(entries("dynamic_route_configs")) {
            let config = &entry["route_config"];
            for host in items(&config["virtual_hosts"]) {
                summary.routes.extend(items(&host["routes"]).map(|one| route(config, host, one)));
            }
        }
        let secrets = [
            ("static_secrets", "static"),
            ("dynamic_active_secrets", "active"),
            ("dynamic_warming_secrets", "warming"),
        ];
        for (field, status) in secrets {
            summary.secrets.extend(entries(field).map(|entry| Secret {
                name: text(&entry["name"]).to_owned(),
                status,
                last_updated: text(&entry["last_updated"]).to_owned(),
            }));
        }
        items(&dump["configs"]).for_each(|part| plans::add(&mut summary, part));
        let mut addresses = HashMap::<_, Vec<_>>::new();
        for endpoint in &summary.endpoints {
            addresses.entry(endpoint.cluster.as_str()).or_default().push(endpoint.address.clone());
        }
        for cluster in &mut summary.clusters {
            cluster.endpoints = addresses.get(cluster.fqdn.as_str()).cloned().unwrap_or_default();
        }
        summary
    }

    /// Keeps what matches the filter.
    pub fn retain(&mut self, filter: &Filter) {
        let named = |fqdn: &str| filter.fqdn.as_deref().is_none_or(|part| fqdn.contains(part));
        let at = |address: &str| {
            filter.address.as_deref().is_none_or(|part| address.contains(part))
                && filter.port.is_none_or(|wanted| port(address) == Some(wanted))
        };
        let anywhere = filter.address.is_none() && filter.port.is_none();
        self.clusters
            .retain(|c| named(&c.fqdn) && (anywhere || c.endpoints.iter().any(|address| at(address))));
        self.endpoints.retain(|endpoint| named(&endpoint.cluster) && at(&endpoint.address));
        self.listeners.retain(|listener| at(&listener.address));
    }

    /// The ports of the listeners that carry traffic, without the proxy's own for metrics and readiness.
    pub fn listener_ports(&self) -> BTreeSet<u16> {
        let traffic = self.listeners.iter().filter(|listener| !listener.name.starts_with("envoy_"));
        traffic.filter_map(|listener| port(&listener.address)).collect()
    }
}

fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

fn address(address: &Value) -> String {
    let socket = &address["socket_address"];
    match socket["address"].as_str() {
        Some(host) if host.contains(':') => format!("[{host}]:{}", socket["port_value"]),
        Some(host) => format!("{host}:{}", socket["port_value"]),
        None => text(&address["pipe"]["path"]).to_owned(),
    }
}

fn listener(state: &Value, config: &Value, rejected: Option<&str>) -> Listener {
    let chains = items(&config["filter_chains"]).chain(config.get("default_filter_chain"));
    Listener {
        name: text(&config["name"]).to_owned(),
        address: address(&config["address"]),
        direction: config["traffic_direction"].as_str().unwrap_or("UNSPECIFIED").to_owned(),
        filter_chains: chains.map(filter_chain).collect(),
        last_updated: text(&state["last_updated"]).to_owned(),
        rejected: rejected.map(str::to_owned),
    }
}

fn filter_chain(chain: &Value) -> FilterChain {
    let criteria = &chain["filter_chain_match"];
    let ranges = items(&criteria["prefix_ranges"]);
    let mut matches: Vec<_> =
        ranges.map(|r| format!("{}/{}", text(&r["address_prefix"]), r["prefix_len"])).collect();
    matches.extend(items(&criteria["server_names"]).map(|name| text(name).to_owned()));
    matches.extend(criteria["destination_port"].as_u64().map(|port| format!("port {port}")));
    let filters = items(&chain["filters"]).map(|filter| {
        let (name, config) =
            (text(&filter["name"]).rsplit('.').next().unwrap_or_default(), &filter["typed_config"]);
        let route = config["rds"]["route_config_name"].as_str().or(config["route_config"]["name"].as_str());
        match (config["cluster"].as_str(), route) {
            (Some(cluster), _) => format!("{name} -> {cluster}"),
            (None, Some(route)) => format!("http -> route {route}"),
            (None, None) => name.to_owned(),
        }
    });
    FilterChain::new(&matches, filters.collect())
}

fn route(config: &Value, host: &Value, route: &Value) -> Route {
    let (criteria, action) = (&route["match"], &route["route"]);
    let prefix = criteria["prefix"].as_str().or(criteria["path_separated_prefix"].as_str());
    let mut matches = match (prefix, criteria["safe_regex"]["regex"].as_str()) {
        (Some(prefix), _) => format!("{prefix}*"),
        (None, Some(regex)) => format!("~{regex}"),
        (None, None) => text(&criteria["path"]).to_owned(),
    };
    for (field, label) in [("headers", "header"), ("query_parameters", "query")] {
        matches.extend(items(&criteria[field]).map(|item| format!(", {label} {}", text(&item["name"]))));
    }
    let weighted = items(&action["weighted_clusters"]["clusters"]);
    let destinations = (action["cluster"].as_str().map(str::to_owned).into_iter())
        .chain(weighted.map(|cluster| format!("{} (weight {})", text(&cluster["name"]), cluster["weight"])))
        .chain(route["direct_response"]["status"].as_u64().map(|status| format!("status {status}")));
    Route {
        name: text(&config["name"]).to_owned(),
        domains: items(&host["domains"]).map(|domain| text(domain).to_owned()).collect(),
        matches,
        destinations: destinations.collect(),
    }
}

/// Replaces ACL tokens, credentials in headers and private keys, wherever they are in a config dump.
pub fn redact(value: &mut Value) {
    let is_credential = |name: &str| {
        let name = name.to_ascii_lowercase().replace(['_', '-'], "");
        ["token", "authorization", "password", "privatekey", "secret", "apikey", "cookie"]
            .iter()
            .any(|suffix| name.ends_with(suffix))
    };
    match value {
        Value::String(text) if text.contains("PRIVATE KEY") => *value = REDACTED.into(),
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            let header = fields.get("key").and_then(Value::as_str).is_some_and(is_credential);
            let plan_header = fields.get("name").and_then(Value::as_str).is_some_and(is_credential);
            for (name, field) in fields {
                let literal = field.is_string()
                    || ["inline_string", "inline_bytes"].iter().any(|f| field.get(f).is_some());
                if (header && name != "key")
                    || (plan_header && name == "value" && field.is_string())
                    || (literal && is_credential(name))
                {
                    *field = REDACTED.into();
                } else {
                    redact(field);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn credentials_are_redacted_and_the_rest_is_kept() {
        let mut dump = json!({ "configs": [
            { "bootstrap": { "initial_metadata": [{ "key": "x-consul-token", "value": "s3cr3t" }] } },
            { "secret": { "name": "leaf", "private_key": { "inline_bytes": "s3cr3t" } } },
            { "headers": [{ "key": "Authorization", "raw_value": "s3cr3t" }, { "key": "x-team", "value": "blue" }] },
            { "lua": "-----BEGIN EC PRIVATE KEY-----s3cr3t", "private_key": { "filename": "/tls.key" } },
        ] });
        redact(&mut dump);
        let shown = dump.to_string();
        assert!(!shown.contains("s3cr3t"), "{shown}");
        assert!(
            ["x-consul-token", "leaf", "blue", "/tls.key"].iter().all(|kept| shown.contains(kept)),
            "{shown}"
        );
    }

    #[test]
    fn filters_select_by_name_address_and_whole_port() {
        let socket =
            |host: &str, port: u16| json!({ "socket_address": { "address": host, "port_value": port } });
        let assignment = |cluster: &str, address: Value| {
            let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
            json!({ "endpoint_config": { "cluster_name": cluster, "endpoints": endpoints } })
        };
        let dump = json!({ "configs": [
            { "dynamic_active_clusters": [{ "cluster": { "name": "api.dc1" } }, { "cluster": { "name": "db.dc2" } }] },
            { "dynamic_endpoint_configs": [assignment("api.dc1", socket("10.0.0.1", 80)), assignment("db.dc2", socket("::1", 8080))] },
            { "dynamic_listeners": [{ "error_state": { "details": "in use", "failed_configuration": { "address": socket("0.0.0.0", 80) } } }] },
        ] });
        let kept = |filter| {
            let mut summary = Summary::new(&dump);
            summary.retain(&filter);
            summary.clusters.into_iter().map(|cluster| cluster.name).collect::<Vec<_>>()
        };
        assert_eq!(kept(Filter::default()), ["api", "db"]);
        assert_eq!(kept(Filter { port: Some(80), ..Filter::default() }), ["api"]);
        assert_eq!(kept(Filter { fqdn: Some("dc2".into()), ..Filter::default() }), ["db"]);
        assert_eq!(kept(Filter { address: Some("::1".into()), ..Filter::default() }), ["db"]);
        assert_eq!(Summary::new(&dump).listeners[0].rejected.as_deref(), Some("in use"));
    }
}
