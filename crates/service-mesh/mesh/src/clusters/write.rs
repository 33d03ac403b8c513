//! Cluster plans as Envoy's messages.

use crate::{
    http::{http_options, tcp_proxy},
    json::{seconds, some, typed},
    plan::clusters::{Balancer, Breakers, ClusterPlan, Ejection, HttpPool, Lifetime},
};
use serde_json::{Value as Json, json};
use types::{
    entry::{Decimal, Span, TcpKeepalive, WarmUp},
    record::AccessLogs,
};

/// An object without its `null` fields, or `null` if no other is left.
fn unless_empty(value: Json) -> Json {
    Some(some(value)).filter(|value| *value != json!({})).unwrap_or_default()
}

fn percent(value: Decimal) -> Json {
    json!({ "value": value.as_f64() })
}

/// A cluster without endpoints, for routes and failover to name.
pub(crate) fn empty(name: &str) -> Json {
    json!({ "name": name, "type": "STATIC" })
}

/// A cluster that uses the first healthy one of its members.
pub(super) fn aggregate(name: &str, members: &[String], primary: ClusterPlan) -> Json {
    let config =
        typed("envoy.extensions.clusters.aggregate.v3.ClusterConfig", json!({ "clusters": members }));
    some(json!({
        "name": name,
        "alt_stat_name": name,
        "connect_timeout": primary.connect_timeout.map(seconds),
        "circuit_breakers": unless_empty(breakers(&primary.breakers.of_retries())),
        "lb_policy": "CLUSTER_PROVIDED",
        "cluster_type": { "name": "envoy.clusters.aggregate", "typed_config": config },
    }))
}

/// A cluster that connects to the address that the application dialed.
pub(super) fn passthrough(name: &str, plan: &ClusterPlan, tls: &Json) -> Json {
    some(json!({
        "name": name,
        "type": "ORIGINAL_DST",
        "lb_policy": "CLUSTER_PROVIDED",
        "connect_timeout": plan.connect_timeout.map(seconds),
        "circuit_breakers": unless_empty(breakers(&plan.breakers)),
        "upstream_connection_options": plan.keepalive.as_ref().map(keepalive),
        "transport_socket": tls,
    }))
}

/// The cluster of an upstream, without its name, endpoints and TLS. It never uses unhealthy instances unless the plan says so.
pub(crate) fn upstream(name: &str, plan: &ClusterPlan) -> Json {
    let mut out = cluster(plan);
    out["alt_stat_name"] = name.into();
    if plan.panic_percent.is_none() {
        out["common_lb_config"] = json!({ "healthy_panic_threshold": {} });
    }
    out
}

/// The fields of a cluster that a plan decides.
pub(crate) fn cluster(plan: &ClusterPlan) -> Json {
    let mut out = json!({
        "connect_timeout": plan.connect_timeout.map(seconds),
        "common_lb_config": plan.panic_percent.map(|n| json!({ "healthy_panic_threshold": { "value": n } })),
        "circuit_breakers": breakers(&plan.breakers),
        "outlier_detection": plan.ejection.as_ref().map(ejection),
        "typed_extension_protocol_options": protocol_options(plan.http2, plan.pool),
        "upstream_connection_options": plan.keepalive.as_ref().map(keepalive),
    });
    let slow_start = plan.warm_up.as_ref().map(slow_start);
    out["lb_policy"] = match plan.balancer {
        None | Some(Balancer::RoundRobin) => {
            out["round_robin_lb_config"] = unless_empty(json!({ "slow_start_config": slow_start }));
            plan.balancer.map(|_| "ROUND_ROBIN").into()
        }
        Some(Balancer::LeastRequest { choices }) => {
            out["least_request_lb_config"] =
                unless_empty(json!({ "choice_count": choices, "slow_start_config": slow_start }));
            "LEAST_REQUEST".into()
        }
        Some(Balancer::RingHash(sizes)) => {
            let ring = |(least, most)| some(json!({ "minimum_ring_size": least, "maximum_ring_size": most }));
            out["ring_hash_lb_config"] = sizes.map(ring).into();
            "RING_HASH".into()
        }
        Some(Balancer::Random) => "RANDOM".into(),
        Some(Balancer::Maglev) => "MAGLEV".into(),
    };
    some(out)
}

pub(super) fn breakers(b: &Breakers) -> Json {
    let budget = b.retry_budget.as_ref().map(|budget| {
        some(json!({ "budget_percent": budget.percent.map(percent), "min_retry_concurrency": budget.min_concurrency }))
    });
    let threshold = unless_empty(json!({
        "max_connections": b.connections,
        "max_pending_requests": b.pending_requests,
        "max_requests": b.requests,
        "max_retries": b.retries,
        "retry_budget": budget,
    }));
    if threshold.is_null() { json!({}) } else { json!({ "thresholds": [threshold] }) }
}

pub(super) fn ejection(e: &Ejection) -> Json {
    some(json!({
        "interval": e.interval.map(seconds),
        "base_ejection_time": e.base_time.map(seconds),
        "consecutive_5xx": e.failures,
        "enforcing_consecutive_5xx": e.enforcing_failures,
        "consecutive_gateway_failure": e.gateway_errors,
        "enforcing_consecutive_gateway_failure": e.gateway_errors.map(|_| 100),
        "consecutive_local_origin_failure": e.local_failures,
        "split_external_local_origin_errors": e.local_failures.map(|_| true),
        "enforcing_success_rate": e.by_policy.then_some(0),
        "enforcing_local_origin_success_rate": e.local_failures.map(|_| 0),
        "max_ejection_percent": e.max_percent,
        "always_eject_one_host": (e.by_policy && e.max_percent.is_none()).then_some(true),
    }))
}

fn slow_start(w: &WarmUp) -> Json {
    let aggression =
        |a: Decimal| json!({ "default_value": a.as_f64(), "runtime_key": "praetor.warm_up_aggression" });
    some(json!({
        "slow_start_window": seconds(w.duration.0),
        "min_weight_percent": w.min_percent.map(percent),
        "aggression": w.aggression.map(aggression),
    }))
}

fn keepalive(k: &TcpKeepalive) -> Json {
    let whole = |Span(ns)| (ns > 0).then_some(ns / 1_000_000_000);
    json!({ "tcp_keepalive": some(json!({
        "keepalive_time": whole(k.time),
        "keepalive_interval": whole(k.interval),
        "keepalive_probes": (k.probes > 0).then_some(k.probes),
    })) })
}

fn protocol_options(http2: bool, pool: HttpPool) -> Json {
    let common = unless_empty(json!({
        "idle_timeout": pool.lifetime.idle.map(seconds),
        "max_connection_duration": pool.lifetime.total.map(seconds),
        "max_requests_per_connection": pool.requests,
    }));
    let version = match http2 {
        true => json!({ "http2_protocol_options": some(json!({ "max_concurrent_streams": pool.streams })) }),
        false if common.is_null() => return Json::Null,
        false => json!({ "http_protocol_options": {} }),
    };
    http_options(some(json!({ "explicit_http_config": version, "common_http_protocol_options": common })))
}

/// A TCP proxy filter. It, and not the cluster, limits the lifetime of TCP connections.
pub(crate) fn tcp(stat_prefix: &str, cluster: &str, lifetime: Lifetime, logs: Option<&AccessLogs>) -> Json {
    let mut out = tcp_proxy(stat_prefix, cluster, logs);
    for (key, ns) in [("idle_timeout", lifetime.idle), ("max_downstream_connection_duration", lifetime.total)]
    {
        if let Some(ns) = ns {
            out["typed_config"][key] = seconds(ns);
        }
    }
    out
}

/// Takes the endpoints of a cluster from EDS, unless an escape hatch names a source.
pub(super) fn discover(cluster: &mut Json, source: &Json) {
    cluster["type"] = "EDS".into();
    if cluster["eds_cluster_config"].get("eds_config").is_none() {
        cluster["eds_cluster_config"] = json!({ "eds_config": source });
    }
}
