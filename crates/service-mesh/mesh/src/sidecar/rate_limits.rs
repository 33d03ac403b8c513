//! `RateLimits` of a service, as token buckets in the proxy in front of it.

use crate::{
    http::filter,
    input::{Inputs, Version},
    json::typed,
    kind::Kind,
    resources::Resources,
};
use entries::proxy::check_regex;
use serde_json::{Value as Json, json};
use service_config::View;
use types::entry::RateLimitRoute;

const FILTER: &str = "envoy.filters.http.local_ratelimit";
const MESSAGE: &str = "http.local_ratelimit.v3.LocalRateLimit";
const STAT_PREFIX: &str = "rate_limit";
/// The key of the descriptor that holds the caller's identity.
const CALLER: &str = "caller";
/// The first Envoy that creates a bucket for each value of a descriptor.
const PER_CALLER_SINCE: Version = (1, 34, 0);
/// Most callers with a bucket of their own, per limit. Envoy evicts the least recently used.
const CALLER_BUCKETS_MAX: u32 = 10_000;

#[derive(Clone, Copy)]
struct Bucket {
    per_second: i64,
    burst: i64,
}

impl Bucket {
    /// `None` for no limit. Restored entries were not validated here, so the numbers are clamped.
    fn new(per_second: i64, burst: i64) -> Option<Self> {
        let count = |n: i64| n.min(u32::MAX.into());
        let burst = if burst > 0 { burst } else { per_second };
        (per_second > 0).then(|| Self { per_second: count(per_second), burst: count(burst) })
    }
}

/// The limits of one service. Without any, it changes nothing.
#[derive(Default)]
pub(crate) struct RateLimiter {
    /// Route matches, of which the first that fits applies.
    paths: Vec<(Json, Bucket)>,
    /// For all other requests.
    rest: Option<Bucket>,
    per_caller: bool,
}

impl RateLimiter {
    /// Reads the limits of `service`, and reports what this proxy cannot enforce. `http` is whether it inspects requests.
    pub(crate) fn new(
        view: &View<'_>,
        service: &str,
        http: bool,
        inputs: &Inputs<'_>,
        out: &mut Resources,
    ) -> Self {
        let Some(limits) = view.defaults(service).and_then(|d| d.rate_limits.as_ref()) else {
            return Self::default();
        };
        let limits = &limits.instance_level;
        let mut report = |why: &str| out.report(Kind::Listener, service, format!("RateLimits: {why}"));
        if !http {
            report("not enforced, because they need an HTTP protocol and Envoy, without a custom listener");
            return Self::default();
        }
        let per_caller = limits.per_caller && inputs.envoy_since(PER_CALLER_SINCE);
        if limits.per_caller && !per_caller {
            report("PerCaller needs Envoy 1.34, so all callers share each limit");
        }
        let paths = limits.routes.iter().filter_map(|route| {
            check_regex("PathRegex", &route.path_regex).map_err(|why| report(&why)).ok()?;
            Some((path_match(route), Bucket::new(route.requests_per_second, route.requests_max_burst)?))
        });
        let rest = Bucket::new(limits.requests_per_second, limits.requests_max_burst);
        Self { paths: paths.collect(), rest, per_caller }
    }

    /// The HTTP filter. It belongs after the access rules, so that denied requests take no tokens.
    pub(crate) fn filter(&self) -> Option<Json> {
        let limits = self.rest.is_some() || !self.paths.is_empty();
        limits.then(|| filter(FILTER, MESSAGE, json!({ "stat_prefix": STAT_PREFIX })))
    }

    /// Adds the buckets to a virtual host whose only route takes all requests.
    pub(crate) fn apply(&self, host: &mut Json) {
        let all = host["routes"][0].clone();
        let limited = self.paths.iter().map(|(wanted, bucket)| {
            let mut route = all.clone();
            route["match"] = wanted.clone();
            route["typed_per_filter_config"][FILTER] = self.settings(*bucket);
            route
        });
        host["routes"] = limited.chain([all.clone()]).collect();
        if let Some(bucket) = self.rest {
            host["typed_per_filter_config"][FILTER] = self.settings(bucket);
        }
    }

    fn settings(&self, Bucket { per_second, burst }: Bucket) -> Json {
        let bucket = json!({ "max_tokens": burst, "tokens_per_fill": per_second, "fill_interval": "1s" });
        let always = json!({ "default_value": { "numerator": 100 } });
        let mut out = json!({
            "stat_prefix": STAT_PREFIX,
            "token_bucket": bucket,
            "filter_enabled": always,
            "filter_enforced": always,
        });
        if self.per_caller {
            // From the verified certificate, which no header can influence.
            let identity = typed("envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput", json!({}));
            out["rate_limits"] =
                json!([{ "actions": [{ "extension": { "name": CALLER, "typed_config": identity } }] }]);
            // An entry without a value stands for each value. Callers without an identity share the default bucket.
            out["descriptors"] = json!([{ "entries": [{ "key": CALLER }], "token_bucket": bucket }]);
            out["always_consume_default_token_bucket"] = false.into();
            out["max_dynamic_descriptors"] = CALLER_BUCKETS_MAX.into();
        }
        typed(&format!("envoy.extensions.filters.{MESSAGE}"), out)
    }
}

fn path_match(route: &RateLimitRoute) -> Json {
    if !route.path_exact.is_empty() {
        json!({ "path": route.path_exact.as_str() })
    } else if !route.path_regex.is_empty() {
        json!({ "safe_regex": { "regex": route.path_regex.as_str() } })
    } else {
        json!({ "prefix": route.path_prefix.as_str() })
    }
}
