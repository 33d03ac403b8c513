//! The parts of a proxy's admin API that explain why a call fails.

mod plans;

use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The name prefix of the transparent proxy's outbound listener.
const OUTBOUND_LISTENER: &str = "outbound_listener";

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Upstream {
    /// The upstream's Envoy ID. Empty for a transparent proxy upstream, which is matched by address.
    pub(super) id: String,
    /// The destination addresses of a transparent proxy upstream.
    pub(super) addresses: Vec<String>,
    pub(super) clusters: BTreeSet<String>,
    /// The name of the upstream's RDS route configuration, if it uses one, and whether the proxy has received it.
    pub(super) route: Option<(String, bool)>,
}

#[derive(Default, Debug)]
pub(super) struct Dump {
    pub(super) upstreams: Vec<Upstream>,
    /// The resources that the proxy rejected, with the errors.
    pub(super) refused: Vec<String>,
    /// The clusters by name, each with its members if it is an aggregate cluster.
    clusters: BTreeMap<String, Vec<String>>,
}

/// The endpoint statistics of a cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Hosts {
    pub(super) all: usize,
    pub(super) healthy: usize,
    /// The number of failed connections.
    pub(super) failures: u64,
}

fn text<'a>(of: &'a Json, name: &str) -> &'a str {
    of[name].as_str().unwrap_or_default()
}

fn list<'a>(of: &'a Json, name: &str) -> impl Iterator<Item = &'a Json> {
    of[name].as_array().into_iter().flatten()
}

/// Recursively collects the destination clusters of a filter or route.
fn collect_clusters(value: &Json, out: &mut BTreeSet<String>) {
    match value {
        Json::Object(fields) => {
            for (name, value) in fields {
                match (name.as_str(), value) {
                    ("cluster", Json::String(cluster)) => {
                        out.insert(cluster.clone());
                    }
                    ("weighted_clusters", shares) => {
                        out.extend(list(shares, "clusters").map(|share| text(share, "name").to_owned()));
                    }
                    // Clusters that HTTP filters and access logs call are not destinations of the request.
                    ("http_filters" | "access_log", _) => {}
                    _ => collect_clusters(value, out),
                }
            }
        }
        Json::Array(values) => values.iter().for_each(|value| collect_clusters(value, out)),
        _ => {}
    }
}

impl Dump {
    /// Reads `/config_dump`.
    pub(super) fn read(dump: &Json) -> Self {
        let mut out = Self::default();
        let (mut listeners, mut routes) = (Vec::new(), BTreeMap::new());
        for part in list(dump, "configs") {
            let kind = text(part, "@type").rsplit('.').next().unwrap_or_default();
            match kind {
                "ListenersConfigDump" => {
                    listeners.extend(list(part, "static_listeners").map(|l| &l["listener"]));
                    listeners.extend(list(part, "dynamic_listeners").map(|l| &l["active_state"]["listener"]));
                }
                "ClustersConfigDump" => {
                    let fields = ["static_clusters", "dynamic_active_clusters", "dynamic_warming_clusters"];
                    for cluster in fields.iter().flat_map(|f| list(part, f)).map(|c| &c["cluster"]) {
                        let members = list(&cluster["cluster_type"]["typed_config"], "clusters");
                        let members = members.filter_map(Json::as_str).map(str::to_owned).collect();
                        out.clusters.insert(text(cluster, "name").to_owned(), members);
                    }
                }
                "RoutesConfigDump" => {
                    for route in list(part, "dynamic_route_configs").map(|r| &r["route_config"]) {
                        routes.insert(text(route, "name"), route);
                    }
                }
                "ConfigDump" => plans::read(part, &mut out),
                _ => {}
            }
            let parts = part.as_object().into_iter().flatten().filter_map(|(_, list)| list.as_array());
            for refused in parts.flatten().filter(|entry| entry["error_state"].is_object()) {
                let (name, details) = (resource_name(refused), text(&refused["error_state"], "details"));
                out.refused.push(format!("{name}: {details}"));
            }
        }
        for listener in listeners.into_iter().filter(|l| text(l, "traffic_direction") == "OUTBOUND") {
            let name = text(listener, "name");
            let chains = list(listener, "filter_chains");
            if name.starts_with(OUTBOUND_LISTENER) {
                for chain in chains {
                    let mut upstream = upstream(String::new(), chain, &routes);
                    let ranges = list(&chain["filter_chain_match"], "prefix_ranges");
                    upstream.addresses = ranges.map(|r| text(r, "address_prefix").to_owned()).collect();
                    out.upstreams.push(upstream);
                }
            } else {
                out.upstreams.extend(chains.take(1).map(|c| upstream(id(listener).to_owned(), c, &routes)));
            }
        }
        out
    }

    pub(super) fn has(&self, cluster: &str) -> bool {
        self.clusters.contains_key(cluster)
    }

    /// Returns the members of an aggregate cluster, or else the cluster itself.
    pub(super) fn members<'a>(&'a self, cluster: &'a str) -> Vec<&'a str> {
        match self.clusters.get(cluster) {
            Some(members) if !members.is_empty() => members.iter().map(String::as_str).collect(),
            _ => vec![cluster],
        }
    }
}

fn resource_name(entry: &Json) -> String {
    let failed = &entry["error_state"]["failed_configuration"];
    let names = [text(entry, "name"), text(failed, "name"), text(failed, "cluster_name")];
    names.into_iter().find(|name| !name.is_empty()).unwrap_or("a resource").to_owned()
}

/// Returns an upstream's ID, which is its listener's name without the address suffix.
fn id(listener: &Json) -> &str {
    let (name, address) = (text(listener, "name"), &listener["address"]);
    let suffix = match text(&address["pipe"], "path") {
        "" => {
            let at = &address["socket_address"];
            format!(":{}:{}", text(at, "address"), at["port_value"])
        }
        path => format!(":{path}"),
    };
    name.strip_suffix(suffix.as_str()).unwrap_or(name)
}

fn upstream(id: String, chain: &Json, routes: &BTreeMap<&str, &Json>) -> Upstream {
    let mut out = Upstream { id, ..Upstream::default() };
    for filter in list(chain, "filters").map(|f| &f["typed_config"]) {
        collect_clusters(filter, &mut out.clusters);
        let route = text(&filter["rds"], "route_config_name");
        if !route.is_empty() {
            let found = routes.get(route);
            found.into_iter().for_each(|found| collect_clusters(found, &mut out.clusters));
            out.route = Some((route.to_owned(), found.is_some()));
        }
    }
    out
}

/// Parses `/clusters?format=json` into the endpoint statistics of each cluster.
pub(super) fn hosts(clusters: &Json) -> BTreeMap<String, Hosts> {
    let each = list(clusters, "cluster_statuses").map(|cluster| {
        let mut out = Hosts::default();
        for host in list(cluster, "host_statuses") {
            let health = &host["health_status"];
            let eds = text(health, "eds_health_status");
            let failed = health.as_object().into_iter().flatten().any(|(_, value)| value == true);
            let failures = list(host, "stats").find(|s| s["name"] == "cx_connect_fail");
            let count = failures.and_then(|s| s["value"].as_str()?.parse::<u64>().ok());
            out.all += 1;
            out.healthy += usize::from(!failed && matches!(eds, "" | "HEALTHY" | "UNKNOWN"));
            out.failures += count.unwrap_or(0);
        }
        (text(cluster, "name").to_owned(), out)
    });
    each.collect()
}

/// Returns `(CA expired, leaf expired)` for the proxy's `/certs` response, or `None` if it has no certificates.
/// `now` is in Envoy's time format.
pub(super) fn expired(certificates: &Json, now: &str) -> Option<(bool, bool)> {
    let all: Vec<&Json> = list(certificates, "certificates").collect();
    let has_expired = |part: &str| {
        let expiries = all.iter().flat_map(|c| list(c, part)).map(|c| text(c, "expiration_time"));
        expiries.filter(|expiry| !expiry.is_empty()).any(|expiry| expiry < now)
    };
    let any = all.iter().any(|c| list(c, "cert_chain").next().is_some());
    any.then(|| (has_expired("ca_cert"), has_expired("cert_chain")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn upstreams_and_their_clusters_are_parsed() {
        let manager = |routes: Json| json!({ "filters": [{ "typed_config": routes }] });
        let listener = |name: &str, chains: Json| {
            json!({ "active_state": { "listener": { "name": name, "traffic_direction": "OUTBOUND",
                "address": { "socket_address": { "address": "127.0.0.1", "port_value": 5000 } }, "filter_chains": chains } } })
        };
        let redirected = json!([{ "filter_chain_match": { "prefix_ranges": [{ "address_prefix": "240.0.0.1" }] },
            "filters": [{ "typed_config": { "cluster": "db" } }] }]);
        let shares = json!({ "name": "api", "routes": [{ "route": { "weighted_clusters": { "clusters": [{ "name": "v1" }, { "name": "v2" }] } } }] });
        let dump = Dump::read(&json!({ "configs": [
            { "@type": "x.ListenersConfigDump", "dynamic_listeners": [
                listener("api?dc=dc2:127.0.0.1:5000", json!([manager(json!({ "rds": { "route_config_name": "api" } }))])),
                listener("outbound_listener:127.0.0.1:5000", redirected),
                { "name": "bad:1", "error_state": { "details": "no such field" } } ] },
            { "@type": "x.RoutesConfigDump", "dynamic_route_configs": [{ "route_config": shares }] },
            { "@type": "x.ClustersConfigDump", "dynamic_active_clusters": [
                { "cluster": { "name": "v1", "cluster_type": { "typed_config": { "clusters": ["a", "b"] } } } }] } ] }));
        let [api, db] = &dump.upstreams[..] else { panic!("{dump:?}") };
        assert_eq!((api.id.as_str(), api.route.clone()), ("api?dc=dc2", Some(("api".to_owned(), true))));
        assert_eq!(api.clusters.iter().map(String::as_str).collect::<Vec<_>>(), ["v1", "v2"]);
        assert_eq!((db.addresses[0].as_str(), db.clusters.contains("db")), ("240.0.0.1", true));
        assert_eq!(dump.refused, ["bad:1: no such field"]);
        assert_eq!(
            (dump.members("v1"), dump.members("db"), dump.has("v2")),
            (vec!["a", "b"], vec!["db"], false)
        );
    }

    #[test]
    fn endpoint_health_and_certificate_expiry_are_parsed() {
        let host = |health: Json| json!({ "health_status": health, "stats": [{ "name": "cx_connect_fail", "value": "2" }] });
        let found = hosts(&json!({ "cluster_statuses": [{ "name": "c", "host_statuses": [
            host(json!({ "eds_health_status": "HEALTHY" })),
            host(json!({ "eds_health_status": "HEALTHY", "failed_outlier_check": true })),
            host(json!({ "eds_health_status": "UNHEALTHY" })) ] }] }));
        assert_eq!(found["c"], Hosts { all: 3, healthy: 1, failures: 6 });
        let until = |expiry: &str| json!({ "certificates": [{ "ca_cert": [{ "expiration_time": "2030-01-01T00:00:00Z" }], "cert_chain": [{ "expiration_time": expiry }] }] });
        let now = "2026-12-20T00:00:00Z";
        assert_eq!(expired(&until("2026-12-20T00:00:01Z"), now), Some((false, false)));
        assert_eq!(expired(&until("2026-12-19T00:00:00Z"), now), Some((false, true)));
        assert_eq!(expired(&json!({}), now), None);
    }
}
