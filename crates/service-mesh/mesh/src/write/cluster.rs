//! Encodes clusters and their endpoints for Envoy.

use super::{
    Writer,
    json::{address, ads, duration, http_options, percent, single_address, socket, some, typed},
    tls,
};
use proxy_plan::{
    Balancer, Breakers, Cluster, Discovery, Ejection, Endpoint, Group, HttpPool, Keepalive, UpstreamProtocol,
    WarmUp,
};
use serde_json::{Value as Json, json};

/// Envoy's overprovisioning factor, in percent.
/// It is set very high, so that traffic stays in a priority group as long as the group has a healthy instance.
const OVERPROVISIONING: u32 = 100_000;

/// Variations in how a cluster is encoded for Envoy. They do not affect where traffic goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Style {
    Plain,
    /// An upstream cluster, which has an `alt_stat_name`.
    Upstream,
    /// A cluster for the proxy's own requests, such as JWKS fetches. Its endpoint has no health status or weight.
    Server,
}

/// Removes an object's `null` fields, and returns `null` if none remain.
fn unless_empty(value: Json) -> Json {
    Some(some(value)).filter(|value| *value != json!({})).unwrap_or_default()
}

impl Writer {
    pub(crate) fn cluster(self, plan: &Cluster, style: Style) -> Json {
        let mut out = json!({
            "name": plan.name,
            "alt_stat_name": (style == Style::Upstream).then_some(&plan.name),
            "connect_timeout": plan.connect_timeout.map(duration),
            "common_lb_config": unless_empty(json!({
                "healthy_panic_threshold": panic_threshold(plan),
                "locality_weighted_lb_config": plan.weighs_localities.then(|| json!({})),
            })),
            "circuit_breakers": plan.breakers.as_ref().map(breakers),
            "outlier_detection": plan.ejection.as_ref().map(ejection),
            "typed_extension_protocol_options": protocol_options(plan.protocol, plan.pool),
            "upstream_connection_options": plan.keepalive.map(keepalive),
            "transport_socket": plan.tls.as_deref().map(tls::client),
        });
        if style == Style::Server && plan.tls.as_ref().is_some_and(|tls| tls.sni.is_empty()) {
            out["transport_socket"]["typed_config"]["sni"] = Json::Null;
        }
        balancer(&mut out, plan);
        self.discovery(&mut out, plan, style);
        some(out)
    }

    /// Sets a cluster's discovery type. An existing EDS source is kept.
    pub(crate) fn discovery(self, out: &mut Json, plan: &Cluster, style: Style) {
        let name = plan.name.as_str();
        match &plan.discovery {
            Discovery::Empty => out["type"] = "STATIC".into(),
            Discovery::Static(at) => {
                out["type"] = "STATIC".into();
                out["load_assignment"] = single_address(name, address(at));
            }
            Discovery::Catalog => {
                out["type"] = "EDS".into();
                if out["eds_cluster_config"].get("eds_config").is_none() {
                    out["eds_cluster_config"] = json!({ "eds_config": ads(self.fetch_timeout) });
                }
            }
            Discovery::Dns { groups, all, background } => {
                out["type"] = if *all { "STRICT_DNS" } else { "LOGICAL_DNS" }.into();
                out["eds_cluster_config"] = Json::Null;
                out["dns_lookup_family"] = "V4_PREFERRED".into();
                out["load_assignment"] = match groups.iter().flat_map(|group| &group.endpoints).next() {
                    Some(e) if style == Style::Server => single_address(name, socket(&e.host, e.port)),
                    _ => assignment(name, groups),
                };
                if *background {
                    out["wait_for_warm_on_init"] = false.into();
                }
            }
            Discovery::OriginalDestination => {
                out["type"] = "ORIGINAL_DST".into();
                out["lb_policy"] = "CLUSTER_PROVIDED".into();
            }
            Discovery::Failover(members) => {
                let config = typed(
                    "envoy.extensions.clusters.aggregate.v3.ClusterConfig",
                    json!({ "clusters": members }),
                );
                out["lb_policy"] = "CLUSTER_PROVIDED".into();
                out["cluster_type"] = json!({ "name": "envoy.clusters.aggregate", "typed_config": config });
            }
            Discovery::Lambda(region) => {
                let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
                out["type"] = "LOGICAL_DNS".into();
                out["dns_lookup_family"] = "V4_ONLY".into();
                // The Lambda filter acts only on clusters with this metadata.
                out["metadata"] =
                    json!({ "filter_metadata": { "com.amazonaws.lambda": { "egress_gateway": true } } });
                out["load_assignment"] =
                    single_address(name, socket(&format!("lambda.{region}.{domain}"), 443));
                out["transport_socket"] =
                    tls::socket("UpstreamTlsContext", json!({ "sni": format!("*.{domain}") }));
            }
        }
    }
}

pub(crate) fn assignment(cluster: &str, groups: &[Group]) -> Json {
    let endpoint = |e: &Endpoint| {
        json!({
            "endpoint": { "address": socket(&e.host, e.port) },
            "health_status": if e.healthy { "HEALTHY" } else { "UNHEALTHY" },
            "load_balancing_weight": e.weight,
        })
    };
    let group = |group: &Group| {
        some(json!({
            "lb_endpoints": group.endpoints.iter().map(endpoint).collect::<Json>(),
            "priority": (group.priority > 0).then_some(group.priority),
            "locality": group.share.as_ref().map(|(pattern, _)| json!({ "region": pattern })),
            "load_balancing_weight": group.share.as_ref().map(|(_, weight)| weight),
        }))
    };
    let policy = (groups.len() > 1).then(|| json!({ "overprovisioning_factor": OVERPROVISIONING }));
    let mut groups: Vec<Json> = groups.iter().map(group).collect();
    if groups.is_empty() {
        groups.push(json!({ "lb_endpoints": [] }));
    }
    some(json!({ "cluster_name": cluster, "endpoints": groups, "policy": policy }))
}

/// Encodes the panic threshold. Zero is written as an empty message, which means the same to Envoy. A zero set by a destination policy is
/// written explicitly.
fn panic_threshold(plan: &Cluster) -> Option<Json> {
    let by_policy = plan.ejection.is_none_or(|ejection| ejection.by_policy);
    plan.panic_percent.map(|n| if n > 0 || by_policy { json!({ "value": n }) } else { json!({}) })
}

fn balancer(out: &mut Json, plan: &Cluster) {
    let slow_start = plan.warm_up.map(slow_start);
    out["lb_policy"] = match plan.balancer {
        None | Some(Balancer::RoundRobin) => {
            out["round_robin_lb_config"] = unless_empty(json!({ "slow_start_config": slow_start }));
            plan.balancer.map(|_| "ROUND_ROBIN").into()
        }
        Some(Balancer::LeastRequest(choices)) => {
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
}

fn breakers(b: &Breakers) -> Json {
    let budget = b.retry_budget.map(|budget| {
        some(json!({ "budget_percent": budget.share.map(percent), "min_retry_concurrency": budget.min }))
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

fn ejection(e: &Ejection) -> Json {
    some(json!({
        "interval": e.interval.map(duration),
        "base_ejection_time": e.base_time.map(duration),
        "consecutive_5xx": e.failures,
        "enforcing_consecutive_5xx": e.enforcing_failures,
        "consecutive_gateway_failure": e.gateway_errors,
        "enforcing_consecutive_gateway_failure": e.gateway_errors.map(|_| e.enforcing_gateway_errors.unwrap_or(100)),
        "consecutive_local_origin_failure": e.local_failures,
        "split_external_local_origin_errors": e.local_failures.map(|_| true),
        "enforcing_success_rate": e.by_policy.then_some(0),
        "enforcing_local_origin_success_rate": e.local_failures.map(|_| 0),
        "max_ejection_percent": e.max_percent,
        "always_eject_one_host": (e.by_policy && e.max_percent.is_none()).then_some(true),
    }))
}

fn slow_start(w: WarmUp) -> Json {
    let aggression =
        |a: u64| json!({ "default_value": a as f64 / 10_000.0, "runtime_key": "praetor.warm_up_aggression" });
    some(json!({
        "slow_start_window": duration(w.duration),
        "min_weight_percent": w.min_share.map(percent),
        "aggression": w.aggression.map(aggression),
    }))
}

fn keepalive(k: Keepalive) -> Json {
    json!({ "tcp_keepalive": some(json!({
        "keepalive_time": k.time_seconds,
        "keepalive_interval": k.interval_seconds,
        "keepalive_probes": k.probes,
    })) })
}

fn protocol_options(protocol: UpstreamProtocol, pool: HttpPool) -> Json {
    let common = unless_empty(json!({
        "idle_timeout": pool.lifetime.idle.map(duration),
        "max_connection_duration": pool.lifetime.total.map(duration),
        "max_requests_per_connection": pool.requests,
    }));
    let http2 = some(json!({ "max_concurrent_streams": pool.streams }));
    let (how, version) = match protocol {
        UpstreamProtocol::Http1 if common.is_null() => return Json::Null,
        UpstreamProtocol::Http1 => ("explicit_http_config", json!({ "http_protocol_options": {} })),
        UpstreamProtocol::Http2 => ("explicit_http_config", json!({ "http2_protocol_options": http2 })),
        UpstreamProtocol::Downstream => (
            "use_downstream_protocol_config",
            json!({ "http_protocol_options": {}, "http2_protocol_options": http2 }),
        ),
    };
    http_options(some(json!({ how: version, "common_http_protocol_options": common })))
}
