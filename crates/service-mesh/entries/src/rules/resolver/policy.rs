//! Validates destination policies and locality settings. Each error starts with the field's path, relative to the block being validated.

use crate::{
    fields::percent,
    refusal::{Checked, below, ensure, quote},
};
use std::collections::BTreeSet;
use types::{
    Str,
    entry::{
        DestinationPolicy, FailoverPolicy, LoadBalancer, OutlierDetection, PoolLimits, PrioritizeByLocality,
        Span, TcpKeepalive,
    },
};

const SECOND: i64 = 1_000_000_000;
/// Longest duration in a destination policy, in hours: ten years.
const POLICY_DURATION_HOURS_MAX: i64 = 87_600;
/// Maximum number of items in each list of regions or localities.
const LOCALITIES_MAX: usize = 64;
/// Linux's maximum keepalive time and interval, in seconds. With a larger value, Envoy fails every connection.
const KEEPALIVE_SECONDS_MAX: i64 = 32_767;
/// Linux's maximum number of keepalive probes.
const KEEPALIVE_PROBES_MAX: u32 = 127;

/// Validates a destination policy. `inherited` is the load balancer that applies if the policy sets none.
pub(super) fn check(p: &DestinationPolicy, inherited: Option<&LoadBalancer>) -> Checked {
    duration("ConnectTimeout", p.connect_timeout)?;
    below("Limits", p.limits.iter().try_for_each(limits))?;
    below("OutlierDetection", p.outlier_detection.iter().try_for_each(outlier_detection))?;
    below("TCPKeepalive", p.tcp_keepalive.iter().try_for_each(keepalive))?;
    if let Some(balancer) = &p.load_balancer {
        super::check_load_balancer(balancer).map_err(|why| format!("LoadBalancer: {why}"))?;
        crate::proxy::load_balancer(balancer).map_err(|why| format!("LoadBalancer.{why}"))?;
    }
    if let Some(budget) = &p.retry_budget {
        percent("RetryBudget.Percent", budget.percent)?;
        ensure(
            p.limits.as_ref().is_none_or(|l| l.max_retries.is_none()),
            || "RetryBudget cannot be set with Limits.MaxRetries",
        )?;
    }
    let Some(warm_up) = &p.warm_up else { return Ok(()) };
    ensure(warm_up.duration.0 != 0, || "WarmUp.Duration is required")?;
    duration("WarmUp.Duration", warm_up.duration)?;
    percent("WarmUp.MinPercent", warm_up.min_percent)?;
    ensure(warm_up.aggression.is_none_or(|a| a.0 > 0), || "WarmUp.Aggression must be greater than 0")?;
    let balancer = p.load_balancer.as_ref().or(inherited).map_or("", |b| b.policy.as_str());
    ensure(matches!(balancer, "" | "round_robin" | "least_request"), || {
        format!("WarmUp needs the load balancer round_robin or least_request, not {}", quote(balancer))
    })
}

/// Validates a duration. Zero means unset.
fn duration(key: &str, Span(ns): Span) -> Checked {
    ensure(ns == 0 || (1_000_000..=POLICY_DURATION_HOURS_MAX * 3600 * SECOND).contains(&ns), || {
        format!("{key} must be between 1ms and {POLICY_DURATION_HOURS_MAX}h")
    })
}

fn at_most(key: &str, value: u32, max: u32) -> Checked {
    ensure(value <= max, || format!("{key} must be at most {max}"))
}

fn limits(l: &PoolLimits) -> Checked {
    for (key, value) in [
        ("MaxConnections", l.max_connections),
        ("MaxPendingRequests", l.max_pending_requests),
        ("MaxConcurrentRequests", l.max_concurrent_requests),
    ] {
        ensure(value != Some(0), || format!("{key} must be at least 1; Unlimited removes the limit"))?;
    }
    at_most("MaxConcurrentStreams", l.max_concurrent_streams, i32::MAX.unsigned_abs())?;
    // A negative value disables the idle timeout.
    duration("IdleTimeout", Span(l.idle_timeout.0.max(0)))?;
    duration("MaxConnectionDuration", l.max_connection_duration)
}

fn outlier_detection(o: &OutlierDetection) -> Checked {
    ensure(
        !o.disabled || *o == OutlierDetection { disabled: true, ..OutlierDetection::default() },
        || "Disabled cannot be set with other fields",
    )?;
    duration("Interval", o.interval)?;
    duration("BaseEjectionTime", o.base_ejection_time)?;
    at_most("MaxEjectionPercent", o.max_ejection_percent.unwrap_or(0), 100)?;
    at_most("MinHealthPercent", o.min_health_percent, 100)
}

fn keepalive(k: &TcpKeepalive) -> Checked {
    for (key, Span(ns)) in [("Time", k.time), ("Interval", k.interval)] {
        ensure(ns % SECOND == 0 && (0..=KEEPALIVE_SECONDS_MAX).contains(&(ns / SECOND)), || {
            format!("{key} must be a whole number of seconds between 1 and {KEEPALIVE_SECONDS_MAX}")
        })?;
    }
    at_most("Probes", k.probes, KEEPALIVE_PROBES_MAX)
}

pub(super) fn check_failover_mode(p: &FailoverPolicy) -> Checked {
    ensure(
        matches!(p.mode.as_str(), "" | "sequential" | "order-by-locality"),
        || "Failover-policy mode must be one of '', 'sequential', or 'order-by-locality'",
    )
}

pub(super) fn check_regions(regions: &[Str]) -> Checked {
    bounded("Regions", regions.len())?;
    regions.iter().enumerate().try_for_each(|(i, name)| region(&format!("Regions[{i}]"), name))
}

fn bounded(key: &str, count: usize) -> Checked {
    ensure(count <= LOCALITIES_MAX, || format!("{key} exceeds maximum element count {LOCALITIES_MAX}"))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && !name.contains(['*', '/'])
}

fn region(key: &str, name: &str) -> Checked {
    ensure(is_name(name), || format!("{key} {} is not the name of a region", quote(name)))
}

fn pattern(key: &str, text: &str) -> Checked {
    let is_part = |part: &str| part == "*" || is_name(part);
    ensure(text.split_once('/').is_some_and(|(region, zone)| is_part(region) && is_part(zone)), || {
        format!("{key} {} must be REGION/ZONE, where either part may be *", quote(text))
    })
}

pub(super) fn check_locality(p: &PrioritizeByLocality) -> Checked {
    ensure(
        matches!(p.mode.as_str(), "" | "none" | "failover"),
        || "Mode must be one of '', 'none', or 'failover'",
    )?;
    for (key, count) in [("Distribute", p.distribute.len()), ("RegionFailover", p.region_failover.len())] {
        ensure(count == 0 || p.mode != "none", || format!("{key} cannot be set with Mode 'none'"))?;
        bounded(key, count)?;
    }
    let mut seen = BTreeSet::new();
    let mut once = |key: &str, from: &Str| {
        ensure(seen.insert(from.clone()), || format!("{key} {} occurs more than once", quote(from)))
    };
    for (i, rule) in p.distribute.iter().enumerate() {
        let (from, to) = (format!("Distribute[{i}].From"), format!("Distribute[{i}].To"));
        pattern(&from, &rule.from)?;
        once(&from, &rule.from)?;
        bounded(&to, rule.to.len())?;
        for (locality, share) in &rule.to {
            pattern(&to, locality)?;
            ensure((1..=100).contains(share), || {
                format!("{to}[{}] must be between 1 and 100", quote(locality))
            })?;
        }
        let sum: u32 = rule.to.values().sum();
        ensure(sum == 100, || format!("{to} must add up to 100, not {sum}"))?;
    }
    for (i, rule) in p.region_failover.iter().enumerate() {
        let (from, to) = (format!("RegionFailover[{i}].From"), format!("RegionFailover[{i}].To"));
        region(&from, &rule.from)?;
        once(&from, &rule.from)?;
        region(&to, &rule.to)?;
        ensure(rule.to != rule.from, || format!("{to} must differ from From"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    fn refusal(kind: &str, mut fields: Value) -> String {
        (fields["Kind"], fields["Name"]) = (kind.into(), "global".into());
        crate::read(&fields).map(drop).unwrap_err().to_string()
    }

    #[test]
    fn a_wrong_policy_is_refused_with_its_path() {
        let maglev = json!({"Policy": "maglev"});
        for (policy, start) in [
            (json!({"ConnectTimeout": "-1s"}), "ConnectTimeout must be between 1ms and"),
            (json!({"Limits": {"MaxConnections": 0}}), "Limits.MaxConnections must be at least 1"),
            (json!({"Limits": {"IdleTimeout": "1us"}}), "Limits.IdleTimeout must be between"),
            (json!({"Limits": {"MaxRetries": 1}, "RetryBudget": {}}), "RetryBudget cannot be set with"),
            (json!({"RetryBudget": {"Percent": 100.5}}), "RetryBudget.Percent must be between 0 and 100"),
            (json!({"OutlierDetection": {"Disabled": true, "MaxFailures": 1}}), "OutlierDetection.Disabled"),
            (json!({"OutlierDetection": {"MinHealthPercent": 101}}), "OutlierDetection.MinHealthPercent"),
            (json!({"TCPKeepalive": {"Time": "1500ms"}}), "TCPKeepalive.Time must be a whole number"),
            (json!({"TCPKeepalive": {"Probes": 128}}), "TCPKeepalive.Probes must be at most 127"),
            (json!({"LoadBalancer": {"Policy": "x"}}), "LoadBalancer: Bad LoadBalancer policy"),
            (json!({"WarmUp": {}}), "WarmUp.Duration is required"),
            (json!({"WarmUp": {"Duration": "1s", "Aggression": 0}}), "WarmUp.Aggression"),
            (json!({"WarmUp": {"Duration": "1s"}, "LoadBalancer": maglev}), "WarmUp needs"),
        ] {
            for (kind, fields, path) in [
                ("service-resolver", json!({"Policy": policy}), "Policy"),
                ("service-resolver", json!({"Subsets": {"a": {"Policy": policy}}}), "Subsets[\"a\"].Policy"),
                ("proxy-defaults", json!({"DestinationDefaults": policy}), "DestinationDefaults"),
            ] {
                let found = refusal(kind, fields);
                assert!(found.starts_with(&format!("{path}.{start}")), "{found}");
            }
        }
        for (fields, start) in [
            (
                json!({"LoadBalancer": maglev, "Policy": {"LoadBalancer": maglev}}),
                "Policy.LoadBalancer cannot",
            ),
            (json!({"Redirect": {"Service": "b"}, "Policy": {}}), "Policy cannot be set with a Redirect"),
            (
                json!({"Failover": {"*": {"Service": "b", "Policy": {"Regions": [""]}}}}),
                "Bad Failover[\"*\"].Policy.Regions[0]",
            ),
        ] {
            let found = refusal("service-resolver", fields);
            assert!(found.starts_with(start), "{found}");
        }
    }

    #[test]
    fn wrong_localities_are_refused_with_their_path() {
        let shares = |from: &str, to: Value| json!({"Distribute": [{"From": from, "To": to}]});
        let next = json!({"From": "eu", "To": "us"});
        for (setting, start) in [
            (json!({"Mode": "nearest"}), "Mode must be one of"),
            (shares("eu", json!({"*/*": 100})), "Distribute[0].From \"eu\" must be REGION/ZONE"),
            (shares("eu/*", json!({"eu/a/*": 100})), "Distribute[0].To \"eu/a/*\" must be REGION/ZONE"),
            (shares("eu/*", json!({"eu/a": 50, "us/*": 49})), "Distribute[0].To must add up to 100, not 99"),
            (json!({"RegionFailover": [next, next]}), "RegionFailover[1].From \"eu\" occurs more than once"),
            (json!({"Mode": "none", "RegionFailover": [next]}), "RegionFailover cannot be set with"),
        ] {
            for kind in ["service-resolver", "proxy-defaults"] {
                let found = refusal(kind, json!({"PrioritizeByLocality": setting}));
                assert!(found.starts_with(&format!("PrioritizeByLocality.{start}")), "{found}");
            }
        }
    }
}
