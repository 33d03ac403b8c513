//! Validation of control-plane-request-limit and rate-limit entries.

use crate::{
    fields::named,
    refusal::{Checked, ensure, quote},
};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{RateLimit, RequestArea, RequestLimit, RequestRates, ServerRates},
};

const TOKEN_OVERRIDES_MAX: usize = 1024;
/// Consul's rate limit categories that no Praetor request falls into.
const UNUSED: [RequestArea; 5] = [
    RequestArea::AutoConfig,
    RequestArea::FederationState,
    RequestArea::PeerStream,
    RequestArea::Subscribe,
    RequestArea::Resource,
];

pub(super) fn normalize(b: &mut RequestLimit) {
    if b.mode.is_empty() {
        b.mode = Str::new_static(RequestLimit::PERMISSIVE);
    }
}

pub(super) fn check(name: &Str, tenancy: &Tenancy, b: &RequestLimit) -> Checked {
    named(name)?;
    ensure(!name.contains(|c: char| c.is_control() || c == '*' || c == '/'), || {
        format!("Name {} must not contain '*', '/' or control characters", quote(name))
    })?;
    ensure(
        tenancy.is_default(),
        || "Partition and Namespace must be \"default\": the entry applies to all of them",
    )?;
    let modes = [RequestLimit::ENFORCING, RequestLimit::PERMISSIVE, RequestLimit::DISABLED];
    ensure(modes.contains(&b.mode.as_str()), || {
        format!("Mode must be \"enforcing\", \"permissive\" or \"disabled\", not {}", quote(&b.mode))
    })?;
    check_rates("", &b.rates)?;
    for area in RequestArea::ALL {
        if let Some(rates) = b.block(*area) {
            check_rates(&format!("{}.", area.as_str()), rates)?;
        }
    }
    let Some(tokens) = &b.tokens else { return Ok(()) };
    check_rates("Tokens.", &tokens.rates)?;
    ensure(tokens.overrides.len() <= TOKEN_OVERRIDES_MAX, || {
        format!("Tokens.Overrides exceeds maximum element count {TOKEN_OVERRIDES_MAX}")
    })?;
    let mut seen = BTreeSet::new();
    for (i, token) in tokens.overrides.iter().enumerate() {
        let field_path = format!("Tokens.Overrides[{i}].");
        // The error omits the value, which may be a secret pasted by mistake.
        ensure(types::text::is_uuid(&token.accessor), || format!("{field_path}AccessorID must be a UUID"))?;
        ensure(seen.insert(token.accessor.to_ascii_lowercase()), || {
            format!("{field_path}AccessorID is listed more than once")
        })?;
        check_rates(&field_path, &token.rates)?;
    }
    Ok(())
}

fn check_rates(field_path: &str, rates: &RequestRates) -> Checked {
    [("ReadRate", rates.read_rate), ("WriteRate", rates.write_rate)].into_iter().try_for_each(
        |(key, rate)| {
            ensure(rate.0 >= 0 || rate == RequestRates::UNLIMITED, || {
                format!("{field_path}{key} must be a positive number, 0 for unset or -1 for unlimited")
            })
        },
    )
}

pub(super) fn warnings(b: &RequestLimit) -> Vec<String> {
    let is_set = |area: &RequestArea| b.block(*area).is_some_and(|rates| *rates != RequestRates::default());
    let unused = UNUSED.into_iter().filter(is_set);
    unused.map(|area| format!("no request is counted in {}", area.as_str())).collect()
}

pub(super) fn check_server_rates(rates: &ServerRates) -> Checked {
    [("ReadRate", rates.read_rate), ("WriteRate", rates.write_rate)].into_iter().try_for_each(
        |(key, rate)| {
            ensure(rate.is_none_or(|rate| rate.0 >= 0), || {
                format!("Config.{key} cannot be negative; leave it out for no limit")
            })
        },
    )
}

pub(super) fn server_warnings(b: &RateLimit) -> Vec<String> {
    let Some(rates) = b.config.as_ref().filter(|rates| rates.priority) else {
        return vec!["the entry has no effect without Config.Priority".to_owned()];
    };
    let unknown = rates.exclude_endpoints.iter().find(|name| RequestArea::of_method(name).is_none());
    Vec::from_iter(unknown.map(|name| {
        format!("Config.ExcludeEndpoints: {} excludes nothing; use names such as \"KV.Read\", which GET /v1/internal/rpc/methods lists", quote(name))
    }))
}
