//! Predicts what proxies do with a request, for `connect explain` and `config plan`.
//!
//! Nothing here matches or rewrites. The planner turns entries into plans, as it does for a proxy, and `proxy-core` and `proxy-plan`
//! evaluate them. This module adds what a proxy never needs: a request of which only a part is known, and results that say which of the
//! unknown [`Fact`]s they depend on.

mod access;
mod request;
#[cfg(test)]
mod tests;

pub use crate::{
    extensions::{Effect, Extended, extensions},
    routes::names_service,
};
pub use access::{Callee, Permission, Permissions, Verdict};
pub use proxy_plan::{Action, Fault, Ppm, RateLimit, Route, Share, Status};
pub use request::{Fact, Match, Refused, Request};

use crate::{plan::routes, sidecar::rate_limits::RateLimiter};
use proxy_plan::VirtualHost;
use types::entry::{self, InstanceRateLimits, Split};

/// Plans a route of a router or gateway, without its clusters. `None` if proxies do not get the route.
pub fn route(given: &entry::Route) -> Option<Route> {
    routes::without_clusters(given)
}

/// Plans what a split does to its requests.
pub fn share(split: &Split) -> Share {
    routes::split(split, &mut Vec::new())
}

/// The status with which a fault ends every request, if it does. A gRPC status counts as 500.
pub fn abort(fault: &Fault) -> Option<u16> {
    match fault.abort.filter(|(_, share)| *share >= Ppm::ALL)?.0 {
        Status::Http(status) => Some(status),
        Status::Grpc(_) => Some(500),
    }
}

/// The status with which the caller's proxy answers all requests of a route, unless it forwards or redirects them.
pub fn status(route: &Route) -> Option<u16> {
    route.fault.as_deref().and_then(abort).or(match route.action {
        Action::Respond(status, _) => Some(status),
        Action::Forward(_) | Action::Redirect(_) => None,
    })
}

/// The limit that a request counts towards at the destination's proxy.
pub fn rate_limit(limits: &InstanceRateLimits, request: &Request) -> Option<RateLimit> {
    let mut host = VirtualHost { routes: vec![Route::default()], ..VirtualHost::default() };
    RateLimiter::of(limits, limits.per_caller, |_| {}).apply(&mut host);
    host.routes.iter().find(|route| request.matches(route).holds)?.rate_limit.or(host.rate_limit)
}
