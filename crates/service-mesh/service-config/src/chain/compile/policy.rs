//! Computes the effective destination policy of a discovery chain target.

use types::entry::{DestinationPolicy, PrioritizeByLocality, ProxyDefaults, ServiceResolver, Span};

/// Merges the destination policy of a service or subset, block by block. Precedence: subset, resolver, `proxy-defaults`.
pub fn effective_policy(
    defaults: Option<&ProxyDefaults>,
    resolver: Option<&ServiceResolver>,
    subset: &str,
) -> DestinationPolicy {
    let mut out = defaults.and_then(|d| d.destination_defaults.as_deref()).cloned().unwrap_or_default();
    let Some(resolver) = resolver else { return out };
    // The resolver's top-level fields override the policy from `proxy-defaults`, so clear the inherited values.
    if resolver.connect_timeout.0 > 0 {
        out.connect_timeout = Span(0);
    }
    if resolver.load_balancer.is_some() {
        out.load_balancer = None;
    }
    let of_subset = resolver.subsets.get(subset).and_then(|s| s.policy.as_deref());
    resolver.policy.as_deref().into_iter().chain(of_subset).cloned().fold(out, |base, own| {
        DestinationPolicy {
            connect_timeout: if own.connect_timeout.0 > 0 {
                own.connect_timeout
            } else {
                base.connect_timeout
            },
            limits: own.limits.or(base.limits),
            outlier_detection: own.outlier_detection.or(base.outlier_detection),
            load_balancer: own.load_balancer.or(base.load_balancer),
            warm_up: own.warm_up.or(base.warm_up),
            retry_budget: own.retry_budget.or(base.retry_budget),
            tcp_keepalive: own.tcp_keepalive.or(base.tcp_keepalive),
            unknown: own.unknown,
        }
    })
}

/// Returns the resolver's locality setting, or else the default.
pub fn effective_locality(
    defaults: Option<&ProxyDefaults>,
    resolver: Option<&ServiceResolver>,
) -> Option<PrioritizeByLocality> {
    let own = resolver.and_then(|r| r.prioritize_by_locality.as_ref());
    own.or_else(|| defaults?.prioritize_by_locality.as_ref()).cloned()
}
