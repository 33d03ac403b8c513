//! The fields of service-defaults that configure the public listener.

use crate::{refusal::quote, rules::patterns::entry_budget};
use std::collections::BTreeSet;
use types::entry::{InstanceRateLimits, ServiceDefaults};

/// Maximum number of items in `Ports`.
const PORT_SETTINGS_MAX: usize = 64;
const RATE_LIMIT_ROUTES_MAX: usize = 256;
const TRUSTED_HOPS_MAX: u32 = 16;

pub(super) fn check(b: &ServiceDefaults, errors: &mut Vec<String>) {
    if let Some(limits) = &b.rate_limits {
        rate_limits(&limits.instance_level, errors);
    }
    if b.trusted_hops > TRUSTED_HOPS_MAX {
        errors.push(format!("TrustedHops must be at most {TRUSTED_HOPS_MAX}"));
    }
    if b.destination.is_some() && (!b.ports.is_empty() || b.plaintext_intentions) {
        errors.push(
            "Ports and PlaintextIntentions need a sidecar, which a Destination does not have".to_owned(),
        );
    }
    if b.rate_limits.is_some() && b.destination.as_ref().is_some_and(|d| d.direct) {
        errors.push("RateLimits need a terminating gateway, which Destination.Direct bypasses".to_owned());
    }
    if b.ports.len() > PORT_SETTINGS_MAX {
        return errors.push(format!("Ports has more than {PORT_SETTINGS_MAX} items"));
    }
    let mut seen = BTreeSet::new();
    for (i, settings) in b.ports.iter().enumerate() {
        if !(1..=65535).contains(&settings.port) {
            errors.push(format!("Ports[{i}].Port must be from 1 to 65535"));
        } else if !seen.insert(settings.port) {
            errors.push(format!("Ports[{i}].Port {} is listed twice", settings.port));
        }
        if let Err(why) = super::mutual_tls_mode(&settings.mutual_tls_mode) {
            errors.push(format!("Ports[{i}].MutualTLSMode: {why}"));
        }
    }
}

fn rate_limits(limits: &InstanceRateLimits, errors: &mut Vec<String>) {
    const AT: &str = "RateLimits.InstanceLevel";
    if limits.routes.len() > RATE_LIMIT_ROUTES_MAX {
        return errors.push(format!("{AT}.Routes has more than {RATE_LIMIT_ROUTES_MAX} items"));
    }
    // The instance-wide limit is optional if there are per-route limits.
    if limits.routes.is_empty() || (limits.requests_per_second, limits.requests_max_burst) != (0, 0) {
        bucket(AT, limits.requests_per_second, limits.requests_max_burst, errors);
    }
    let mut budget = entry_budget();
    for (i, route) in limits.routes.iter().enumerate() {
        let at = format!("{AT}.Routes[{i}]");
        bucket(&at, route.requests_per_second, route.requests_max_burst, errors);
        let paths = [
            ("PathExact", &route.path_exact),
            ("PathPrefix", &route.path_prefix),
            ("PathRegex", &route.path_regex),
        ];
        match paths.into_iter().filter(|(_, path)| !path.is_empty()).collect::<Vec<_>>()[..] {
            [("PathRegex", regex)] => {
                if let Err(why) = budget.lend(|budget| pattern::check(regex, budget)) {
                    errors.push(format!(
                        "{at}.PathRegex {} is not a valid regular expression: {why}",
                        quote(regex)
                    ));
                }
            }
            [(field, path)] if !path.starts_with('/') => {
                errors.push(format!("{at}.{field} must start with '/'"));
            }
            [_] => {}
            _ => errors.push(format!("{at} must set exactly one of PathExact, PathPrefix and PathRegex")),
        }
    }
}

fn bucket(at: &str, per_second: i64, burst: i64, errors: &mut Vec<String>) {
    for (field, value, least) in [("RequestsPerSecond", per_second, 1), ("RequestsMaxBurst", burst, 0)] {
        if !(least..=u32::MAX.into()).contains(&value) {
            errors.push(format!("{at}.{field} must be from {least} to {}", u32::MAX));
        }
    }
}

/// Returns warnings for settings that have no effect with the entry's protocol or mode.
pub(in crate::rules) fn warnings(b: &ServiceDefaults) -> impl Iterator<Item = String> {
    let is_tcp = b.protocol == "tcp";
    [
        (is_tcp && b.rate_limits.is_some(), "RateLimits apply only to HTTP protocols"),
        (is_tcp && b.trusted_hops > 0, "TrustedHops applies only to HTTP protocols"),
        (b.mode == "direct" && !b.ports.is_empty(), "Ports apply only to transparent proxies"),
    ]
    .into_iter()
    .filter(|(holds, _)| *holds)
    .map(|(_, text)| text.to_owned())
}
