//! How a proxy calls a destination: the destination's policy, overridden field by field by the caller's own settings.

pub(crate) mod locality;

use crate::settings::Settings;
use entries::proxy::RING_SIZE_MAX;
use service_config::{
    chain::{Chain, Resolver, Target},
    is_http,
};
use types::{
    Str,
    entry::{
        DestinationPolicy, LoadBalancer, OutlierDetection, PoolLimits, RetryBudget, Span, TcpKeepalive,
        WarmUp,
    },
};

/// Envoy's minimum ring size where none is set.
const RING_SIZE_DEFAULT: i64 = 1024;

/// Name of the cluster of a place.
pub(crate) fn name(chain: &Chain, target: &Str) -> String {
    match (chain.targets.get(target), chain.customized.as_str()) {
        (None, _) => String::new(),
        (Some(target), _) if target.name.is_empty() => target.id.to_string(),
        (Some(target), "") => target.name.to_string(),
        (Some(target), mark) => format!("{mark}~{}", target.name),
    }
}

/// The settings of one cluster. `None` leaves a value to Envoy; durations are nanoseconds.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct ClusterPlan {
    pub(crate) connect_timeout: Option<i64>,
    pub(crate) breakers: Breakers,
    /// `None` turns ejection off.
    pub(crate) ejection: Option<Ejection>,
    /// With a smaller percentage of healthy instances, all instances are used.
    pub(crate) panic_percent: Option<u32>,
    pub(crate) balancer: Option<Balancer>,
    /// Only with round robin or least request.
    pub(crate) warm_up: Option<WarmUp>,
    pub(crate) http2: bool,
    pub(crate) pool: HttpPool,
    pub(crate) keepalive: Option<TcpKeepalive>,
}

/// Circuit breakers.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Breakers {
    pub(crate) connections: Option<u32>,
    pub(crate) pending_requests: Option<u32>,
    pub(crate) requests: Option<u32>,
    pub(crate) retries: Option<u32>,
    /// Replaces `retries`.
    pub(crate) retry_budget: Option<RetryBudget>,
}

/// Outlier detection.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Ejection {
    pub(crate) interval: Option<i64>,
    pub(crate) base_time: Option<i64>,
    pub(crate) failures: Option<u32>,
    /// The chance in percent that `failures` ejects an instance.
    pub(crate) enforcing_failures: Option<u32>,
    pub(crate) gateway_errors: Option<u32>,
    pub(crate) local_failures: Option<u32>,
    pub(crate) max_percent: Option<u32>,
    /// A policy lists all rules, so Envoy's ejection by success rate is off. Its default of 10% also lets one instance of a few go.
    pub(crate) by_policy: bool,
}

/// A load balancer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Balancer {
    RoundRobin,
    LeastRequest {
        choices: Option<u32>,
    },
    Random,
    /// With the minimum and maximum size, if the ring is configured.
    RingHash(Option<(Option<i64>, Option<i64>)>),
    Maglev,
}

/// Limits of each connection.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Lifetime {
    /// Zero is no timeout.
    pub(crate) idle: Option<i64>,
    pub(crate) total: Option<i64>,
}

/// Limits of each HTTP connection.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct HttpPool {
    pub(crate) lifetime: Lifetime,
    pub(crate) requests: Option<u32>,
    pub(crate) streams: Option<u32>,
}

fn set(Span(ns): Span) -> Option<i64> {
    (ns != 0).then_some(ns.max(0))
}

fn positive(n: u32) -> Option<u32> {
    (n > 0).then_some(n)
}

/// A setting as one of Envoy's 32-bit counts; a negative one is ignored.
pub(crate) fn count(settings: &Settings, key: &str) -> Option<u32> {
    settings.number(key).filter(|n| *n >= 0).map(|n| u32::try_from(n).unwrap_or(u32::MAX))
}

impl ClusterPlan {
    /// `own` are the caller's settings for this upstream.
    pub(crate) fn new(policy: &DestinationPolicy, protocol: &str, own: &Settings) -> Self {
        let limits = policy.limits.clone().unwrap_or_default();
        let http2 = matches!(protocol, "http2" | "grpc");
        let pool = HttpPool {
            lifetime: Lifetime::of(policy),
            requests: positive(limits.max_requests_per_connection),
            streams: positive(limits.max_concurrent_streams).filter(|_| http2),
        };
        let plan = Self {
            connect_timeout: set(policy.connect_timeout),
            breakers: Breakers::new(&limits, policy.retry_budget.clone(), own),
            ejection: Ejection::new(policy.outlier_detection.as_ref(), own),
            panic_percent: policy.outlier_detection.as_ref().map(|o| o.min_health_percent),
            balancer: policy.load_balancer.as_ref().and_then(Balancer::of),
            warm_up: policy.warm_up.clone(),
            http2,
            pool: if is_http(protocol) { pool } else { HttpPool::default() },
            keepalive: policy.tcp_keepalive.clone(),
        };
        plan.without_idle_warm_up()
    }

    /// The plan for the resolver's target or one of its failover targets. These have the resolver's timeout and load balancer unless
    /// their own policy sets one.
    pub(crate) fn of_target(chain: &Chain, resolver: &Resolver, target: &Target, own: &Settings) -> Self {
        let mut plan = Self::new(&target.policy, &chain.protocol, own);
        // The chain's timeouts include the caller's override.
        let of_target = plan.connect_timeout.map(|_| target.connect_timeout_ns);
        plan.connect_timeout = of_target.or(Some(resolver.connect_timeout_ns));
        plan.or_balancer(resolver.load_balancer.as_ref())
    }

    /// Uses this load balancer unless the policy has one.
    pub(crate) fn or_balancer(self, balancer: Option<&LoadBalancer>) -> Self {
        Self { balancer: self.balancer.or_else(|| Balancer::of(balancer?)), ..self }.without_idle_warm_up()
    }

    /// The plan for connections that a mesh gateway passes through, which have nothing to hash.
    pub(crate) fn passed_through(self) -> Self {
        let balancer = self.balancer.filter(|b| !matches!(b, Balancer::RingHash(_) | Balancer::Maglev));
        Self { balancer, ..self }
    }

    /// The plan for the gateways of a peer that exports the service with this protocol.
    pub(crate) fn for_peer(mut self, exported: &str) -> Self {
        // A gateway that terminates HTTP takes both versions, so all upstreams that share the cluster can use the exporter's.
        if is_http(exported) {
            self.http2 = exported != "http";
        }
        // There may be only one gateway, and failover needs it ejected when the service behind it fails.
        if let Some(ejection) = &mut self.ejection {
            ejection.max_percent.get_or_insert(100);
        }
        self
    }

    fn without_idle_warm_up(mut self) -> Self {
        if !matches!(self.balancer, None | Some(Balancer::RoundRobin | Balancer::LeastRequest { .. })) {
            self.warm_up = None;
        }
        self
    }
}

impl Breakers {
    pub(crate) fn new(policy: &PoolLimits, retry_budget: Option<RetryBudget>, own: &Settings) -> Self {
        let (own, otherwise) =
            (own.inner("limits").unwrap_or_default(), policy.unlimited.then_some(u32::MAX));
        let limit = |key: &str, of_policy: Option<u32>| count(&own, key).or(of_policy).or(otherwise);
        Self {
            connections: limit("max_connections", policy.max_connections),
            pending_requests: limit("max_pending_requests", policy.max_pending_requests),
            requests: limit("max_concurrent_requests", policy.max_concurrent_requests),
            retries: policy.max_retries.or(otherwise),
            retry_budget,
        }
    }

    /// The breakers of an aggregate cluster: Envoy counts retries there, and everything else at its members.
    pub(crate) fn of_retries(self) -> Self {
        Self { retries: self.retries, retry_budget: self.retry_budget, ..Self::default() }
    }
}

impl Ejection {
    pub(crate) fn new(policy: Option<&OutlierDetection>, own: &Settings) -> Option<Self> {
        let own = own.inner("passive_health_check");
        if own.is_none() && policy.is_some_and(|p| p.disabled) {
            return None;
        }
        let (own, none) = (own.unwrap_or_default(), OutlierDetection::default());
        let p = policy.unwrap_or(&none);
        // Envoy's timers count milliseconds, and one of 0 would spin.
        let time = |key: &str| own.nanos(key).filter(|ns| *ns > 0).map(|ns| ns.max(1_000_000));
        let percent = |key: &str| count(&own, key).map(|n| n.min(100));
        let failures = count(&own, "max_failures").and_then(positive).or(p.max_failures);
        Some(Self {
            interval: time("interval").or(set(p.interval)),
            base_time: time("base_ejection_time").or(set(p.base_ejection_time)),
            failures: failures.and_then(positive),
            enforcing_failures: percent("enforcing_consecutive_5xx").or(failures.filter(|n| *n == 0)),
            gateway_errors: positive(p.consecutive_gateway_errors),
            local_failures: positive(p.consecutive_local_failures),
            max_percent: percent("max_ejection_percent").or(p.max_ejection_percent),
            by_policy: policy.is_some_and(|p| !p.disabled),
        })
    }
}

impl Balancer {
    fn of(balancer: &LoadBalancer) -> Option<Self> {
        Some(match balancer.policy.as_str() {
            "round_robin" => Self::RoundRobin,
            "random" => Self::Random,
            "maglev" => Self::Maglev,
            "least_request" => {
                let choices = balancer.least_request_config.as_ref().and_then(|c| positive(c.choice_count));
                Self::LeastRequest { choices: choices.map(|n| n.max(2)) }
            }
            "ring_hash" => Self::RingHash(balancer.ring_hash_config.as_ref().map(|ring| {
                let size = |n: i64| (n > 0).then_some(n.min(RING_SIZE_MAX));
                let (least, most) = (size(ring.minimum_ring_size), size(ring.maximum_ring_size));
                let too_small = most.is_some_and(|most| most < least.unwrap_or(RING_SIZE_DEFAULT));
                (if too_small { most } else { least }, most)
            })),
            _ => return None,
        })
    }
}

impl Lifetime {
    pub(crate) fn of(policy: &DestinationPolicy) -> Self {
        let of = |l: &PoolLimits| Self { idle: set(l.idle_timeout), total: set(l.max_connection_duration) };
        policy.limits.as_ref().map(of).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value as Json, json};
    use types::entry::EntryBody;

    fn plan(policy: &Json, protocol: &str, own: Json) -> ClusterPlan {
        let entry =
            entries::read(&json!({ "Kind": "service-resolver", "Name": "web", "Policy": policy })).unwrap();
        let EntryBody::ServiceResolver(resolver) = entry.body else { panic!() };
        ClusterPlan::new(&resolver.policy.unwrap(), protocol, &Settings::of(Some(own)))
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
        let ClusterPlan { breakers: b, ejection, .. } = plan(&policy, "http", own);
        assert_eq!([b.connections, b.pending_requests, b.requests], [9, 6, u32::MAX].map(Some));
        let e = ejection.unwrap();
        assert_eq!((e.failures, e.enforcing_failures, e.interval), (Some(3), None, Some(2_000_000_000)));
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
            (None, Some(4), Some(0))
        );
        let warms = |name: &str| {
            let balancer = LoadBalancer { policy: name.into(), ..LoadBalancer::default() };
            plan(&policy, "http", Json::Null).or_balancer(Some(&balancer)).warm_up.is_some()
        };
        assert_eq!(["least_request", "maglev"].map(warms), [true, false]);
    }
}
