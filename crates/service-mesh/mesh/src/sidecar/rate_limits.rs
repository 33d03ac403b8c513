//! Enforces a service's `RateLimits` with token buckets in its proxy.

use crate::{
    input::{Inputs, Version},
    kind::Kind,
    plan::{clamped, routes::path_match},
    resources::Resources,
};
use entries::proxy::check_regex;
use proxy_plan::{Filter, PathMatch, RateLimit, Route, RouteMatch, VirtualHost};
use service_config::View;
use types::entry::InstanceRateLimits;

/// The first Envoy version that can create a token bucket per descriptor value, which per-caller limits need.
const PER_CALLER_SINCE: Version = (1, 34, 0);

/// The rate limits of one service. A no-op if there are none.
#[derive(Default)]
pub(crate) struct RateLimiter {
    /// Per-path limits. The first match applies.
    paths: Vec<(PathMatch, RateLimit)>,
    /// The limit for requests that match no path.
    rest: Option<RateLimit>,
}

impl RateLimiter {
    /// Reads the limits of `service`, and reports any that this proxy cannot enforce. `http` is whether the proxy parses HTTP.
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
        let is_planned = out.is_planned();
        let mut report = |why: &str| out.report(Kind::Listener, service, format!("RateLimits: {why}"));
        if !http {
            let more = if is_planned { "" } else { " and Envoy, without a custom listener" };
            report(&format!("not enforced, because they need an HTTP protocol{more}"));
            return Self::default();
        }
        let per_caller = limits.per_caller && (is_planned || inputs.envoy_since(PER_CALLER_SINCE));
        if limits.per_caller && !per_caller {
            report("PerCaller needs Envoy 1.34, so all callers share each limit");
        }
        Self::of(limits, per_caller, report)
    }

    /// Plans the token buckets. `report` gets the reason for each path that is left out.
    pub(crate) fn of(limits: &InstanceRateLimits, per_caller: bool, mut report: impl FnMut(&str)) -> Self {
        // Entries restored from a snapshot may be unvalidated, so clamp the numbers.
        let bucket = |per_second: i64, burst: i64| {
            let burst = clamped(if burst > 0 { burst } else { per_second });
            (per_second > 0).then(|| RateLimit { per_second: clamped(per_second), burst, per_caller })
        };
        let paths = limits.routes.iter().filter_map(|route| {
            check_regex("PathRegex", &route.path_regex).map_err(|why| report(&why.to_string())).ok()?;
            let path = path_match(&route.path_exact, &route.path_regex, route.path_prefix.clone());
            Some((path, bucket(route.requests_per_second, route.requests_max_burst)?))
        });
        let rest = bucket(limits.requests_per_second, limits.requests_max_burst);
        Self { paths: paths.collect(), rest }
    }

    /// The rate limit filter, if any limit is set. Place it after the access rules, so that denied requests use no quota.
    pub(crate) fn filter(&self) -> Option<Filter> {
        (self.rest.is_some() || !self.paths.is_empty()).then_some(Filter::RateLimit)
    }

    /// Adds the token buckets to a virtual host that has a single catch-all route.
    pub(crate) fn apply(&self, host: &mut VirtualHost) {
        let Some(all) = host.routes.first().cloned() else { return };
        let limited = self.paths.iter().map(|(path, limit)| Route {
            matches: RouteMatch { path: path.clone(), ..RouteMatch::default() },
            rate_limit: Some(*limit),
            ..all.clone()
        });
        host.routes.splice(0..0, limited);
        host.rate_limit = self.rest;
    }
}
