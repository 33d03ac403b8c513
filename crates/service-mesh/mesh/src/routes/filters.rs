//! The HTTP filters that routes configure: CORS and fault injection.
//!
//! A listener has such a filter only while a route needs it. The settings are on the routes, so only the first use and the last removal
//! change the listener.

use crate::{
    http::filter,
    json::{seconds, some, typed},
    plan::routes::{Fault, Route, Status},
};
use serde_json::{Value as Json, json};
use types::{
    Str,
    entry::{Cors, Decimal, OriginMatch},
};

const PER_FILTER: &str = "typed_per_filter_config";
const CORS: &str = "envoy.filters.http.cors";
const FAULT: &str = "envoy.filters.http.fault";
const FAULT_MESSAGE: &str = "http.fault.v3.HTTPFault";

/// The filters that finished routes need, in order.
pub(crate) fn filters<'a>(routes: impl Iterator<Item = &'a Json>) -> Vec<Json> {
    let settings: Vec<&Json> = routes.filter_map(|route| route.get(PER_FILTER)).collect();
    let all = [(CORS, "http.cors.v3.Cors"), (FAULT, FAULT_MESSAGE)].into_iter();
    let needed = all.filter(|(name, _)| settings.iter().any(|of_route| of_route.get(name).is_some()));
    needed.map(|(name, message)| filter(name, message, json!({}))).collect()
}

/// Adds a route's settings for these filters.
pub(super) fn configure(out: &mut Json, route: &Route<'_>) {
    if let Some(policy) = route.cors {
        out[PER_FILTER][CORS] = cors(policy);
    }
    if let Some(fault) = route.fault {
        out[PER_FILTER][FAULT] = fault_settings(fault);
    }
}

/// A fault filter. Without a fault of its own it does what routes say under its name.
pub(crate) fn fault_filter(name: &str, fault: Option<Fault>) -> Json {
    filter(name, FAULT_MESSAGE, fault.map_or_else(|| json!({}), fault_settings))
}

pub(super) fn fault_settings(fault: Fault) -> Json {
    let delay = fault
        .delay
        .map(|(fixed, percent)| json!({ "fixed_delay": seconds(fixed.0), "percentage": fraction(percent) }));
    let abort = fault.abort.map(|(status, percent)| match status {
        Status::Http(code) => json!({ "http_status": code, "percentage": fraction(percent) }),
        Status::Grpc(code) => json!({ "grpc_status": code, "percentage": fraction(percent) }),
    });
    // The caller chooses the name of these statistics, in a header.
    let settings = json!({ "delay": delay, "abort": abort, "disable_downstream_cluster_stats": true });
    typed(&format!("envoy.extensions.filters.{FAULT_MESSAGE}"), some(settings))
}

pub(super) fn fraction(percent: Decimal) -> Json {
    json!({ "numerator": percent.0, "denominator": "MILLION" })
}

fn cors(cors: &Cors) -> Json {
    let origin = |o: &OriginMatch| match (o.exact.as_str(), o.prefix.as_str()) {
        ("", "") => json!({ "safe_regex": { "regex": o.regex.as_str() } }),
        ("", prefix) => json!({ "prefix": prefix }),
        (exact, _) => json!({ "exact": exact }),
    };
    let list = |names: &[Str]| (!names.is_empty()).then(|| names.join(","));
    let settings = json!({
        "allow_origin_string_match": cors.allow_origins.iter().map(origin).collect::<Json>(),
        "allow_methods": list(&cors.allow_methods),
        "allow_headers": list(&cors.allow_headers),
        "expose_headers": list(&cors.expose_headers),
        "max_age": (cors.max_age.0 > 0).then(|| (cors.max_age.0 / 1_000_000_000).to_string()),
        "allow_credentials": cors.allow_credentials.then_some(true),
        "forward_not_matching_preflights": cors.ignore_unmatched_preflights.then_some(false),
    });
    typed("envoy.extensions.filters.http.cors.v3.CorsPolicy", some(settings))
}
