//! Summarises a proxy's `/config_dump?include_eds`, and removes credentials from it.

mod dump;
mod plans;

use dump::{Dump, decoded};
use serde::{Deserialize as _, Serialize};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};

const REDACTED: &str = "[redacted]";

/// The resources of one proxy.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// The proxy's clusters.
    pub clusters: Vec<Cluster>,
    /// The endpoints of all clusters.
    pub endpoints: Vec<Endpoint>,
    /// The proxy's listeners.
    pub listeners: Vec<Listener>,
    /// The proxy's HTTP routes, including routes inlined in listeners.
    pub routes: Vec<Route>,
    /// The proxy's secrets, without their content.
    pub secrets: Vec<Secret>,
    /// How many parts of the dump could not be decoded.
    #[serde(skip)]
    pub skipped: usize,
}

/// A summary of an Envoy cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// The first DNS label of the cluster name.
    pub name: String,
    /// The full cluster name.
    pub fqdn: String,
    /// The endpoint addresses.
    pub endpoints: Vec<String>,
    /// The discovery type.
    #[serde(rename = "type")]
    pub kind: String,
    /// The time of the last update.
    pub last_updated: String,
}

impl Cluster {
    fn new(fqdn: &str, kind: &str, last_updated: String) -> Self {
        let name = fqdn.split('.').next().unwrap_or_default().to_owned();
        Self { name, fqdn: fqdn.to_owned(), endpoints: Vec::new(), kind: kind.to_owned(), last_updated }
    }
}

/// A summary of an endpoint of an Envoy cluster.
#[derive(Debug, Serialize)]
pub struct Endpoint {
    /// The address and port.
    pub address: String,
    /// The full name of the endpoint's cluster.
    pub cluster: String,
    /// The load balancing weight.
    pub weight: u64,
    /// The health status.
    pub status: String,
}

/// A summary of an Envoy listener.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listener {
    /// The listener name.
    pub name: String,
    /// The address and port.
    pub address: String,
    /// `INBOUND`, `OUTBOUND` or `UNSPECIFIED`.
    pub direction: String,
    /// The filter chains.
    pub filter_chains: Vec<FilterChain>,
    /// The time of the last update.
    pub last_updated: String,
    /// The error, if the proxy rejected the latest version of the listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected: Option<String>,
}

/// A filter chain of a listener.
#[derive(Debug, Serialize)]
pub struct FilterChain {
    /// The filter chain match.
    #[serde(rename = "match")]
    pub matches: String,
    /// The filters, each with its destination.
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
    /// The name of the route configuration.
    pub name: String,
    /// The domains of the virtual host.
    pub domains: Vec<String>,
    /// The path match.
    #[serde(rename = "match")]
    pub matches: String,
    /// The destination clusters, with their weights if there are several.
    pub destinations: Vec<String>,
}

/// A secret, without its content.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Secret {
    /// The secret name.
    pub name: String,
    /// `static`, `active` or `warming`.
    pub status: &'static str,
    /// The time of the last update.
    pub last_updated: String,
}

/// Criteria that select which resources of a [`Summary`] to show.
#[derive(Debug, Default)]
pub struct Filter {
    /// A substring of the full cluster name. Filters clusters and endpoints.
    pub fqdn: Option<String>,
    /// A substring of the address. Filters endpoints, listeners, and clusters by their endpoints.
    pub address: Option<String>,
    /// The port that addresses must have.
    pub port: Option<u16>,
}

impl Summary {
    /// Summarises a config dump. Parts that cannot be decoded are skipped and counted.
    pub fn new(dump: &Value) -> Self {
        let mut summary = Self::default();
        let Ok(Dump { configs }) = Dump::deserialize(dump) else { return Self { skipped: 1, ..summary } };
        for part in decoded([configs], &mut summary.skipped) {
            summary.add(part);
        }
        let mut addresses = HashMap::<_, Vec<_>>::new();
        for endpoint in &summary.endpoints {
            addresses.entry(endpoint.cluster.as_str()).or_default().push(endpoint.address.clone());
        }
        for cluster in &mut summary.clusters {
            cluster.endpoints = addresses.get(cluster.fqdn.as_str()).cloned().unwrap_or_default();
        }
        summary
    }

    fn add(&mut self, part: dump::Part) {
        let assignments =
            decoded([part.static_endpoint_configs, part.dynamic_endpoint_configs], &mut self.skipped);
        self.endpoints.extend(assignments.flat_map(|entry| endpoints(entry.endpoint_config)));
        let clusters = [part.static_clusters, part.dynamic_active_clusters, part.dynamic_warming_clusters];
        self.clusters.extend(decoded(clusters, &mut self.skipped).map(cluster));
        self.listeners
            .extend(decoded([part.static_listeners], &mut self.skipped).map(|state| listener(state, None)));
        self.listeners
            .extend(decoded([part.dynamic_listeners], &mut self.skipped).filter_map(dynamic_listener));
        for entry in decoded([part.static_route_configs, part.dynamic_route_configs], &mut self.skipped) {
            for host in &entry.route_config.virtual_hosts {
                self.routes.extend(host.routes.iter().map(|one| route(&entry.route_config, host, one)));
            }
        }
        let secrets = [
            (part.static_secrets, "static"),
            (part.dynamic_active_secrets, "active"),
            (part.dynamic_warming_secrets, "warming"),
        ];
        for (entries, status) in secrets {
            for dump::SecretEntry { name, last_updated } in decoded([entries], &mut self.skipped) {
                self.secrets.push(Secret { name, status, last_updated });
            }
        }
        let plans = decoded([part.plans], &mut self.skipped);
        let rejected = decoded([part.rejected], &mut self.skipped);
        plans::add(self, plans, rejected);
    }

    /// Keeps only the resources that match the filter.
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

    /// Returns the listener ports, excluding the proxy's metrics and readiness listeners.
    pub fn listener_ports(&self) -> BTreeSet<u16> {
        let traffic = self.listeners.iter().filter(|listener| !listener.name.starts_with("envoy_"));
        traffic.filter_map(|listener| port(&listener.address)).collect()
    }
}

fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

fn endpoints(assignment: dump::Assignment) -> impl Iterator<Item = Endpoint> {
    let all = assignment.endpoints.into_iter().flat_map(|locality| locality.lb_endpoints);
    all.map(move |one| Endpoint {
        address: one.endpoint.address.to_string(),
        cluster: assignment.cluster_name.clone(),
        weight: one.load_balancing_weight.unwrap_or(1),
        status: one.health_status.unwrap_or_else(|| "UNKNOWN".to_owned()),
    })
}

fn cluster(entry: dump::ClusterEntry) -> Cluster {
    let dump::Cluster { name, kind, cluster_type } = entry.cluster;
    let kind = kind.or(cluster_type.map(|custom| custom.name));
    Cluster::new(&name, kind.as_deref().unwrap_or("STATIC"), entry.last_updated)
}

fn dynamic_listener(entry: dump::DynamicListener) -> Option<Listener> {
    let (failed, details) =
        entry.error_state.map(|error| (error.failed_configuration, error.details)).unzip();
    let failed = failed.map(|listener| dump::ListenerState { listener, last_updated: String::new() });
    let state = entry.active_state.or(entry.warming_state).or(failed)?;
    Some(listener(state, details.flatten()))
}

fn listener(state: dump::ListenerState, rejected: Option<String>) -> Listener {
    let config = state.listener;
    let chains = config.filter_chains.into_iter().chain(config.default_filter_chain);
    Listener {
        name: config.name,
        address: config.address.to_string(),
        direction: config.traffic_direction.unwrap_or_else(|| "UNSPECIFIED".to_owned()),
        filter_chains: chains.map(filter_chain).collect(),
        last_updated: state.last_updated,
        rejected,
    }
}

fn filter_chain(chain: dump::FilterChain) -> FilterChain {
    let criteria = chain.filter_chain_match;
    let ranges = criteria.prefix_ranges.iter();
    let mut matches: Vec<_> =
        ranges.map(|range| format!("{}/{}", range.address_prefix, range.prefix_len)).collect();
    matches.extend(criteria.server_names);
    matches.extend(criteria.destination_port.map(|port| format!("port {port}")));
    let filters = chain.filters.into_iter().map(|filter| {
        let name = filter.name.rsplit('.').next().unwrap_or_default();
        let config = filter.typed_config.0.unwrap_or_default();
        match (config.cluster, config.rds.route_config_name.or(config.route_config.name)) {
            (Some(cluster), _) => format!("{name} -> {cluster}"),
            (None, Some(route)) => format!("http -> route {route}"),
            (None, None) => name.to_owned(),
        }
    });
    FilterChain::new(&matches, filters.collect())
}

fn route(config: &dump::RouteConfig, host: &dump::VirtualHost, route: &dump::Route) -> Route {
    let dump::Route { criteria, route: action, direct_response } = route;
    let mut matches = match (&criteria.prefix, &criteria.safe_regex) {
        (Some(prefix), _) => format!("{prefix}*"),
        (None, Some(pattern)) => format!("~{}", pattern.regex),
        (None, None) => criteria.path.clone(),
    };
    for (list, label) in [(&criteria.headers, "header"), (&criteria.query_parameters, "query")] {
        matches.extend(list.iter().map(|item| format!(", {label} {}", item.name)));
    }
    let mut destinations = Vec::from_iter(action.cluster.clone());
    let weighted = action.weighted_clusters.clusters.iter();
    destinations.extend(weighted.map(|cluster| format!("{} (weight {})", cluster.name, cluster.weight)));
    destinations.extend(direct_response.status.map(|status| format!("status {status}")));
    Route { name: config.name.clone(), domains: host.domains.clone(), matches, destinations }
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
    fn an_entry_that_cannot_be_decoded_hides_no_other() {
        let filters = json!([
            { "name": "custom", "typed_config": { "cluster": {} } },
            { "name": "envoy.tcp_proxy", "typed_config": { "cluster": "db" } },
        ]);
        let listeners =
            json!([{ "listener": 1 }, { "listener": { "filter_chains": [{ "filters": filters }] } }]);
        let summary = Summary::new(&json!({ "configs": [{ "static_listeners": listeners }] }));
        assert_eq!(summary.listeners[0].filter_chains[0].filters, ["custom", "tcp_proxy -> db"]);
        assert_eq!(summary.skipped, 1);
    }

    #[test]
    fn a_dump_that_cannot_be_decoded_differs_from_an_empty_one() {
        assert_eq!(Summary::new(&json!({ "configs": [{}] })).skipped, 0);
        for dump in [json!({}), json!({ "configs": 1 }), json!({ "configs": [{ "plans": 1 }] })] {
            assert_eq!(Summary::new(&dump).skipped, 1, "{dump}");
        }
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
