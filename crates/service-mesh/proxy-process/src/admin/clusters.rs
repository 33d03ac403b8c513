//! Renders the admin API's `/clusters` page, which lists each cluster's endpoints. Does no I/O.

use proxy::HostStatus;
use proxy_plan::{Address, Resource};
use serde_json::{Value as Json, json};
use std::{collections::BTreeMap, fmt::Write as _, net::SocketAddr};

fn by_cluster<'a>(plans: &'a [Resource], hosts: &'a [HostStatus]) -> BTreeMap<&'a str, Vec<&'a HostStatus>> {
    let mut out = BTreeMap::<_, Vec<_>>::new();
    for plan in plans {
        if let Resource::Cluster(cluster) = plan {
            out.entry(cluster.name.as_str()).or_default();
        }
    }
    hosts.iter().for_each(|host| out.entry(&host.cluster).or_default().push(host));
    out
}

/// Returns an endpoint's stats as (name, value, is gauge).
fn stats(host: &HostStatus) -> [(&'static str, u64, bool); 4] {
    [
        ("cx_connect_fail", host.connect_failures, false),
        ("rq_active", host.active.into(), true),
        ("rq_error", host.errors, false),
        ("rq_total", host.requests, false),
    ]
}

/// An `envoy.config.core.v3.Address`.
pub(super) fn address(address: &Address) -> Json {
    match address {
        Address::Tcp(host, port) => json!({ "socket_address": { "address": host, "port_value": port } }),
        Address::Unix(path, _) => json!({ "pipe": { "path": path } }),
    }
}

pub(super) fn json(plans: &[Resource], hosts: &[HostStatus]) -> Json {
    let status = |host: &HostStatus| {
        let at = match host.address.parse::<SocketAddr>() {
            Ok(at) => Address::Tcp(at.ip().to_string().into(), at.port()),
            Err(_) => Address::Unix(host.address.as_str().into(), None),
        };
        let stats = stats(host).map(|(name, value, is_gauge)| {
            json!({ "name": name, "value": value.to_string(), "type": if is_gauge { "GAUGE" } else { "COUNTER" } })
        });
        let mut health = json!({ "eds_health_status": if host.healthy { "HEALTHY" } else { "UNHEALTHY" } });
        if host.ejected {
            health["failed_outlier_check"] = true.into();
        }
        json!({
            "address": address(&at),
            "stats": stats,
            "health_status": health,
            "weight": host.weight,
            "priority": host.priority,
            "hostname": host.hostname.as_deref().unwrap_or_default(),
        })
    };
    let clusters = by_cluster(plans, hosts).into_iter();
    let clusters = clusters.map(|(name, hosts)| json!({ "name": name, "host_statuses": Vec::from_iter(hosts.into_iter().map(status)) }));
    json!({ "cluster_statuses": Vec::from_iter(clusters) })
}

pub(super) fn text(plans: &[Resource], hosts: &[HostStatus]) -> String {
    let mut out = String::new();
    for (cluster, hosts) in by_cluster(plans, hosts) {
        let _ = writeln!(out, "{cluster}::observability_name::{cluster}");
        for host in hosts {
            let mut line = |name: &str, value: &dyn std::fmt::Display| {
                let _ = writeln!(out, "{cluster}::{}::{name}::{value}", host.address);
            };
            stats(host).iter().for_each(|(name, value, _)| line(name, value));
            let flags = match (host.healthy, host.ejected) {
                (true, false) => "healthy",
                (true, true) => "/failed_outlier_check",
                (false, false) => "/failed_eds_health",
                (false, true) => "/failed_outlier_check/failed_eds_health",
            };
            line("hostname", &host.hostname.as_deref().unwrap_or_default());
            line("health_flags", &flags);
            line("weight", &host.weight);
            line("priority", &host.priority);
        }
    }
    out
}
