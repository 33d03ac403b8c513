//! Cluster settings: the destination's policy, overridden field by field by the caller's upstream settings.

pub(crate) mod locality;

use super::{clamped, nanos, ppm};
use crate::settings::Settings;
use entries::proxy::RING_SIZE_MAX;
use proxy_plan::{
    Balancer, Breakers, Cluster, Discovery, Ejection, HttpPool, Keepalive, Lifetime, RetryBudget,
    UpstreamProtocol, WarmUp,
};
use service_config::{
    chain::{Chain, Resolver, Target},
    is_http,
};
use std::time::Duration;
use types::{
    Str,
    entry::{self, DestinationPolicy, LoadBalancer, OutlierDetection, PoolLimits, Span},
};

const RING_SIZE_DEFAULT: u64 = 1024;

pub(crate) fn name(chain: &Chain, target: &Str) -> String {
    match (chain.targets.get(target), chain.customized.as_str()) {
        (None, _) => String::new(),
        (Some(target), _) if target.name.is_empty() => target.id.to_string(),
        (Some(target), "") => target.name.to_string(),
        (Some(target), mark) => format!("{mark}~{}", target.name),
    }
}

fn set(Span(ns): Span) -> Option<Duration> {
    (ns != 0).then(|| nanos(ns))
}

fn positive(n: u32) -> Option<u32> {
    (n > 0).then_some(n)
}

/// Reads a proxy setting, clamped to `u32`; `None` if it is missing or negative.
pub(crate) fn count(settings: &Settings, key: &str) -> Option<u32> {
    settings.number(key).filter(|n| *n >= 0).map(clamped)
}

/// Builds a cluster without endpoints, as a placeholder for routes and failover.
pub(crate) fn empty(name: &str) -> Cluster {
    Cluster { name: name.into(), ..Cluster::default() }
}

/// A cluster with nothing but its endpoints and a connect timeout.
pub(crate) fn plain(name: &str, discovery: Discovery, connect_timeout: Duration) -> Cluster {
    Cluster { discovery, connect_timeout: Some(connect_timeout), ..empty(name) }
}

pub(crate) fn upstream_protocol(protocol: &str) -> UpstreamProtocol {
    if matches!(protocol, "http2" | "grpc") { UpstreamProtocol::Http2 } else { UpstreamProtocol::Http1 }
}

/// Builds a cluster from a destination policy, without endpoints or TLS. `own` is the caller's config for this upstream.
pub(crate) fn of_policy(name: &str, policy: &DestinationPolicy, protocol: &str, own: &Settings) -> Cluster {
    let (limits, version) = (policy.limits.clone().unwrap_or_default(), upstream_protocol(protocol));
    let pool = HttpPool {
        lifetime: lifetime(policy),
        requests: positive(limits.max_requests_per_connection),
        streams: positive(limits.max_concurrent_streams).filter(|_| version == UpstreamProtocol::Http2),
    };
    let seconds = |Span(ns)| (ns > 0).then(|| clamped(ns / 1_000_000_000));
    let plan = Cluster {
        connect_timeout: set(policy.connect_timeout),
        breakers: Some(breakers(&limits, policy.retry_budget.as_ref(), own)),
        ejection: ejection(policy.outlier_detection.as_ref(), own),
        panic_percent: policy.outlier_detection.as_ref().map(|o| o.min_health_percent),
        warm_up: policy.warm_up.as_ref().map(|w| WarmUp {
            duration: nanos(w.duration.0),
            min_share: w.min_percent.map(ppm),
            aggression: w.aggression.and_then(|a| a.0.try_into().ok()),
        }),
        protocol: version,
        pool: if is_http(protocol) { pool } else { HttpPool::default() },
        keepalive: policy.tcp_keepalive.as_ref().map(|k| Keepalive {
            time_seconds: seconds(k.time),
            interval_seconds: seconds(k.interval),
            probes: positive(k.probes),
        }),
        ..empty(name)
    };
    or_balancer(plan, policy.load_balancer.as_ref())
}

/// Builds the cluster of a resolver's primary or failover target. Failover targets inherit the resolver's timeout and load balancer
/// unless their own policy sets them.
pub(crate) fn of_target(
    name: &str,
    chain: &Chain,
    resolver: &Resolver,
    target: &Target,
    own: &Settings,
) -> Cluster {
    let mut plan = of_policy(name, &target.policy, &chain.protocol, own);
    // Use the discovery chain's connect timeouts, which already reflect the caller's upstream override.
    let ns =
        if plan.connect_timeout.is_some() { target.connect_timeout_ns } else { resolver.connect_timeout_ns };
    plan.connect_timeout = Some(nanos(ns));
    or_balancer(plan, resolver.load_balancer.as_ref())
}

/// Sets the `given` load balancer, unless the cluster already has a load balancer.
pub(crate) fn or_balancer(mut plan: Cluster, given: Option<&LoadBalancer>) -> Cluster {
    plan.balancer = plan.balancer.or_else(|| balancer(given?));
    if !matches!(plan.balancer, None | Some(Balancer::RoundRobin | Balancer::LeastRequest(_))) {
        plan.warm_up = None;
    }
    plan
}

/// Disables the load balancer's panic mode, unless the policy sets a threshold.
pub(crate) fn without_panic(plan: Cluster) -> Cluster {
    Cluster { panic_percent: plan.panic_percent.or(Some(0)), ..plan }
}

/// Removes hash-based load balancing, since connections passed through a mesh gateway have no hash key.
pub(crate) fn passed_through(plan: Cluster) -> Cluster {
    Cluster {
        balancer: plan.balancer.filter(|b| !matches!(b, Balancer::RingHash(_) | Balancer::Maglev)),
        ..plan
    }
}

/// Adapts a cluster whose endpoints are a peer's mesh gateways. `exported` is the protocol with which the peer exports the service.
pub(crate) fn for_peer(mut plan: Cluster, exported: &str) -> Cluster {
    // Use the exporter's protocol for every upstream that shares this cluster. The peer's gateway accepts both HTTP/1.1 and HTTP/2.
    if is_http(exported) {
        plan.protocol = upstream_protocol(exported);
    }
    // Allow ejecting all endpoints: the peer may have a single gateway, and failover happens only once that gateway is ejected.
    if let Some(ejection) = &mut plan.ejection {
        ejection.max_percent.get_or_insert(100);
    }
    plan
}

/// Builds an aggregate cluster that uses its first healthy member. It takes only the retry circuit breakers from `primary`, because the
/// other limits are enforced on the members.
pub(crate) fn failover(primary: &Cluster, members: Vec<Str>) -> Cluster {
    let retries =
        |b: Breakers| Breakers { retries: b.retries, retry_budget: b.retry_budget, ..Breakers::default() };
    Cluster {
        discovery: Discovery::Failover(members),
        connect_timeout: primary.connect_timeout,
        breakers: if_any(primary.breakers.map(retries)),
        ..empty(&primary.name)
    }
}

/// Returns the circuit breakers, or `None` if they set no limit.
pub(crate) fn if_any(breakers: Option<Breakers>) -> Option<Breakers> {
    breakers.filter(|b| *b != Breakers::default())
}

fn breakers(policy: &PoolLimits, budget: Option<&entry::RetryBudget>, own: &Settings) -> Breakers {
    let (own, otherwise) = (own.inner("limits").unwrap_or_default(), policy.unlimited.then_some(u32::MAX));
    let limit = |key: &str, of_policy: Option<u32>| count(&own, key).or(of_policy).or(otherwise);
    Breakers {
        connections: limit("max_connections", policy.max_connections),
        pending_requests: limit("max_pending_requests", policy.max_pending_requests),
        requests: limit("max_concurrent_requests", policy.max_concurrent_requests),
        retries: policy.max_retries.or(otherwise),
        retry_budget: budget.map(|b| RetryBudget { share: b.percent.map(ppm), min: b.min_concurrency }),
    }
}

fn ejection(policy: Option<&OutlierDetection>, own: &Settings) -> Option<Ejection> {
    let own = own.inner("passive_health_check");
    if own.is_none() && policy.is_some_and(|p| p.disabled) {
        return None;
    }
    let (own, none) = (own.unwrap_or_default(), OutlierDetection::default());
    let p = policy.unwrap_or(&none);
    // Round durations up to 1 ms, the resolution of Envoy's timers. A shorter interval would become zero and cause a busy loop.
    let time = |key: &str| own.nanos(key).filter(|ns| *ns > 0).map(|ns| nanos(ns.max(1_000_000)));
    let percent = |key: &str| count(&own, key).map(|n| n.min(100));
    let number = |key: &str| count(&own, key).and_then(positive);
    let failures = number("consecutive_5xx").or_else(|| number("max_failures")).or(p.max_failures);
    let gateway = number("consecutive_gateway_failure").zip(number("enforcing_consecutive_gateway_failure"));
    Some(Ejection {
        interval: time("interval").or(set(p.interval)),
        base_time: time("base_ejection_time").or(set(p.base_ejection_time)),
        failures: failures.and_then(positive),
        enforcing_failures: percent("enforcing_consecutive_5xx").or(failures.filter(|n| *n == 0)),
        gateway_errors: gateway.map(|(errors, _)| errors).or(positive(p.consecutive_gateway_errors)),
        enforcing_gateway_errors: gateway.map(|(_, percent)| percent).filter(|percent| *percent < 100),
        local_failures: positive(p.consecutive_local_failures),
        max_percent: percent("max_ejection_percent").or(p.max_ejection_percent),
        by_policy: policy.is_some_and(|p| !p.disabled),
    })
}

fn balancer(given: &LoadBalancer) -> Option<Balancer> {
    Some(match given.policy.as_str() {
        "round_robin" => Balancer::RoundRobin,
        "random" => Balancer::Random,
        "maglev" => Balancer::Maglev,
        "least_request" => {
            let choices = given.least_request_config.as_ref().and_then(|c| positive(c.choice_count));
            Balancer::LeastRequest(choices.map(|n| n.max(2)))
        }
        "ring_hash" => Balancer::RingHash(given.ring_hash_config.as_ref().map(|ring| {
            let size = |n: i64| (n > 0).then_some(n.min(RING_SIZE_MAX).cast_unsigned());
            let (least, most) = (size(ring.minimum_ring_size), size(ring.maximum_ring_size));
            let too_small = most.is_some_and(|most| most < least.unwrap_or(RING_SIZE_DEFAULT));
            (if too_small { most } else { least }, most)
        })),
        _ => return None,
    })
}

/// The idle timeout and maximum duration of each connection to a destination.
pub(crate) fn lifetime(policy: &DestinationPolicy) -> Lifetime {
    let of = |l: &PoolLimits| Lifetime { idle: set(l.idle_timeout), total: set(l.max_connection_duration) };
    policy.limits.as_ref().map(of).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};
    use types::entry::EntryBody;

    fn plan(policy: &Json, protocol: &str, own: Json) -> Cluster {
        let entry =
            entries::read(&json!({ "Kind": "service-resolver", "Name": "web", "Policy": policy })).unwrap();
        let EntryBody::ServiceResolver(resolver) = entry.body else { panic!() };
        of_policy("web", &resolver.policy.unwrap(), protocol, &Settings::of(Some(own)))
    }

    #[test]
    fn the_caller_overrides_single_fields() {
        let policy = json!({
            "Limits": { "MaxConnections": 5, "MaxPendingRequests": 6, "Unlimited": true },
            "OutlierDetection": { "MaxFailures": 0, "Interval": "2s" },
        });
        let alone = plan(&policy, "http", Json::Null).ejection.unwrap();
        assert_eq!((alone.failures, alone.enforcing_failures), (None, Some(0)));
        let own =
            json!({ "limits": { "max_connections": 9 }, "passive_health_check": { "max_failures": 3 } });
        let Cluster { breakers, ejection, .. } = plan(&policy, "http", own);
        let b = breakers.unwrap();
        assert_eq!([b.connections, b.pending_requests, b.requests], [9, 6, u32::MAX].map(Some));
        let e = ejection.unwrap();
        assert_eq!(
            (e.failures, e.enforcing_failures, e.interval),
            (Some(3), None, Some(Duration::from_secs(2)))
        );
    }

    #[test]
    fn only_the_caller_turns_disabled_ejection_on() {
        let policy = json!({ "OutlierDetection": { "Disabled": true } });
        assert_eq!(plan(&policy, "tcp", Json::Null).ejection, None);
        assert_eq!(
            plan(&policy, "tcp", json!({ "passive_health_check": {} })).ejection,
            Some(Ejection::default())
        );
    }

    #[test]
    fn settings_need_their_protocol_and_balancer() {
        let policy = json!({
            "Limits": { "MaxConcurrentStreams": 4, "MaxRequestsPerConnection": 2, "IdleTimeout": "-1s" },
            "WarmUp": { "Duration": "1m" },
        });
        let pool = |protocol| plan(&policy, protocol, Json::Null).pool;
        assert_eq!(pool("tcp"), HttpPool::default());
        assert_eq!(
            (pool("http").streams, pool("grpc").streams, pool("http").lifetime.idle),
            (None, Some(4), Some(Duration::ZERO))
        );
        let warms = |name: &str| {
            let balancer = LoadBalancer { policy: name.into(), ..LoadBalancer::default() };
            or_balancer(plan(&policy, "http", Json::Null), Some(&balancer)).warm_up.is_some()
        };
        assert_eq!(["least_request", "maglev"].map(warms), [true, false]);
    }
}
