//! The routes of a discovery chain as one proxy applies them.

use super::clusters;
use entries::proxy::{check_hash_policy, check_route, route_policy::grpc_code};
use service_config::chain::{Chain, Node, Resolver, Routed};
use types::{
    Str,
    entry::{
        self, Cors, Decimal, DirectResponse, HashPolicy, HeaderModifiers, HttpRedirect, Hundredths,
        RegexRewrite, RetryOptions, RouteCaller, RouteDefaults, RouteDestination, RouteHttpMatch, Span,
    },
    names::fold,
};

/// The routes of a chain, tried in order.
#[derive(Default, Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) routes: Vec<Route<'a>>,
    /// Values that cannot act, and why.
    pub(crate) left_out: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Route<'a> {
    /// `None` matches every request.
    pub(crate) matches: Option<&'a RouteHttpMatch>,
    pub(crate) action: Action<'a>,
    pub(crate) headers: Headers<'a>,
    /// Injected by this proxy.
    pub(crate) fault: Option<Fault>,
    /// Requested from the destination's sidecar.
    pub(crate) callee_fault: Option<Fault>,
    pub(crate) cors: Option<&'a Cors>,
}

#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Headers<'a> {
    pub(crate) request: Option<&'a HeaderModifiers>,
    pub(crate) response: Option<&'a HeaderModifiers>,
}

#[derive(Debug)]
pub(crate) enum Action<'a> {
    Forward(Box<Forward<'a>>),
    Redirect(&'a HttpRedirect),
    Respond(&'a DirectResponse),
}

#[derive(Debug)]
pub(crate) struct Forward<'a> {
    pub(crate) to: Destination<'a>,
    pub(crate) timeout: Timeout,
    pub(crate) idle_timeout: Timeout,
    pub(crate) retry: Option<Retry<'a>>,
    pub(crate) path: Option<PathRewrite<'a>>,
    pub(crate) host: Option<&'a str>,
    /// Clusters, each with its percentage of the requests.
    pub(crate) mirrors: Vec<(String, Decimal)>,
    pub(crate) hash: Vec<&'a HashPolicy>,
}

#[derive(Debug)]
pub(crate) enum Destination<'a> {
    Cluster(String),
    Weighted(Vec<(String, Hundredths, Headers<'a>)>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Timeout {
    /// The proxy's own default.
    Unset,
    Disabled,
    After(Span),
}

#[derive(Debug)]
pub(crate) enum PathRewrite<'a> {
    Prefix(&'a str),
    Regex(&'a RegexRewrite),
}

#[derive(PartialEq, Debug)]
pub(crate) struct Retry<'a> {
    pub(crate) conditions: Vec<&'a str>,
    pub(crate) status_codes: &'a [u32],
    /// 0 is the proxy's own default.
    pub(crate) attempts: u32,
    pub(crate) options: &'a RetryOptions,
}

/// A delay and an abort, each with its percentage of the requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Fault {
    pub(crate) delay: Option<(Span, Decimal)>,
    pub(crate) abort: Option<(Status, Decimal)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Status {
    Http(u32),
    Grpc(u32),
}

fn percent(given: Option<Decimal>) -> Decimal {
    given.unwrap_or(Decimal::HUNDRED)
}

impl Fault {
    pub(crate) fn new(fault: &entry::Fault) -> Self {
        let status =
            |a: &entry::FaultAbort| grpc_code(&a.grpc_status).map_or(Status::Http(a.status), Status::Grpc);
        Self {
            delay: fault.delay.as_ref().map(|delay| (delay.fixed, percent(delay.percent))),
            abort: fault.abort.as_ref().map(|abort| (status(abort), percent(abort.percent))),
        }
    }

    /// The fault of a route, if the callee injects it.
    pub(crate) fn at_callee(to: &RouteDestination) -> Option<Self> {
        to.policy.fault.as_ref().filter(|fault| fault.at == "callee").map(Self::new)
    }
}

impl Timeout {
    /// The first that is set. A negative one disables the timeout.
    fn first(given: impl IntoIterator<Item = Option<Span>>) -> Self {
        match given.into_iter().flatten().find(|span| span.0 != 0) {
            None => Self::Unset,
            Some(span) if span.0 < 0 => Self::Disabled,
            Some(span) => Self::After(span),
        }
    }
}

impl<'a> Retry<'a> {
    /// `None` if nothing is set.
    fn new(
        mut conditions: Vec<&'a str>,
        status_codes: &'a [u32],
        attempts: u32,
        options: &'a RetryOptions,
    ) -> Option<Self> {
        if !status_codes.is_empty() {
            conditions.push("retriable-status-codes");
        }
        let is_set = !conditions.is_empty() || attempts > 0 || *options != RetryOptions::default();
        is_set.then_some(Self { conditions, status_codes, attempts, options })
    }

    fn of_route(to: &'a RouteDestination) -> Option<Self> {
        let mut on: Vec<&str> = to.retry_on.iter().map(Str::as_str).collect();
        if to.retry_on_connect_failure && !on.contains(&"connect-failure") {
            on.push("connect-failure");
        }
        Self::new(on, &to.retry_on_status_codes, to.num_retries, &to.policy.retry)
    }

    fn of_defaults(d: &'a RouteDefaults) -> Option<Self> {
        Self::new(
            d.retry_on.iter().map(Str::as_str).collect(),
            &d.retry_on_status_codes,
            d.num_retries,
            &d.retry,
        )
    }
}

impl<'a> Forward<'a> {
    /// Each setting is the route's, else the resolver's, else the default.
    pub(crate) fn new(
        to: Destination<'a>,
        route: Option<&'a RouteDestination>,
        resolver: Option<&Resolver>,
        defaults: Option<&'a RouteDefaults>,
    ) -> Self {
        let prefix = route.map(|r| r.prefix_rewrite.as_str()).filter(|prefix| !prefix.is_empty());
        let regex = route.and_then(|r| r.policy.path_regex_rewrite.as_ref());
        Self {
            to,
            timeout: Timeout::first([
                route.map(|r| r.request_timeout),
                resolver.map(|r| Span(r.request_timeout_ns)),
                defaults.map(|d| d.request_timeout),
            ]),
            idle_timeout: Timeout::first([route.map(|r| r.idle_timeout), defaults.map(|d| d.idle_timeout)]),
            retry: route.and_then(Retry::of_route).or_else(|| Retry::of_defaults(defaults?)),
            path: prefix.map(PathRewrite::Prefix).or(regex.map(PathRewrite::Regex)),
            host: route.map(|r| r.policy.host_rewrite.as_str()).filter(|host| !host.is_empty()),
            mirrors: Vec::new(),
            hash: Vec::new(),
        }
    }
}

impl<'a> Plan<'a> {
    /// `is_caller` tells whether an item of `Match.Callers` describes this proxy.
    pub(crate) fn new(
        chain: &'a Chain,
        defaults: Option<&'a RouteDefaults>,
        is_caller: impl Fn(&RouteCaller) -> bool,
    ) -> Self {
        let mut planner = Planner { chain, defaults, left_out: Vec::new() };
        let routes = match chain.nodes.get(&chain.start) {
            Some(Node::Router(routes)) => {
                let applies = |routed: &&Routed| {
                    routed
                        .route
                        .matches
                        .as_ref()
                        .is_none_or(|m| m.callers.is_empty() || m.callers.iter().any(&is_caller))
                };
                routes.iter().filter(applies).filter_map(|routed| planner.routed(routed)).collect()
            }
            _ => planner.route(None, None, &chain.start, &[]).into_iter().collect(),
        };
        Self { routes, left_out: planner.left_out }
    }
}

struct Planner<'a> {
    chain: &'a Chain,
    defaults: Option<&'a RouteDefaults>,
    left_out: Vec<String>,
}

impl<'a> Planner<'a> {
    fn routed(&mut self, Routed { route, next, mirrors }: &'a Routed) -> Option<Route<'a>> {
        check_route(route).map_err(|why| self.left_out.push(why)).ok()?;
        self.route(
            route.matches.as_ref().and_then(|m| m.http.as_ref()),
            route.destination.as_ref(),
            next,
            mirrors,
        )
    }

    fn route(
        &mut self,
        matches: Option<&'a RouteHttpMatch>,
        to: Option<&'a RouteDestination>,
        next: &Str,
        mirrors: &[Str],
    ) -> Option<Route<'a>> {
        let policy = to.map(|to| &to.policy);
        let action = match policy.map(|p| (&p.redirect, &p.direct_response)) {
            Some((Some(redirect), _)) => Action::Redirect(redirect),
            Some((_, Some(response))) => Action::Respond(response),
            _ => Action::Forward(Box::new(self.forward(to, next, mirrors)?)),
        };
        let callee_fault = to.and_then(Fault::at_callee);
        if callee_fault.is_some() && !self.stays_in_service(next) {
            let why = "a fault at the callee misses the requests that a splitter or redirect sends to another service";
            self.left_out.push(why.to_owned());
        }
        let headers = |to: &'a RouteDestination| Headers {
            request: to.request_headers.as_ref(),
            response: to.response_headers.as_ref(),
        };
        Some(Route {
            matches,
            action,
            headers: to.map(headers).unwrap_or_default(),
            fault: policy.and_then(|p| p.fault.as_ref()).filter(|_| callee_fault.is_none()).map(Fault::new),
            callee_fault,
            cors: policy.and_then(|p| p.cors.as_ref()),
        })
    }

    fn resolver(&self, key: &Str) -> Option<&'a Resolver> {
        match self.chain.nodes.get(key)? {
            Node::Resolver(resolver) => Some(resolver),
            Node::Router(_) | Node::Splitter { .. } => None,
        }
    }

    fn cluster(&self, key: &Str) -> Option<String> {
        Some(clusters::name(self.chain, &self.resolver(key)?.target))
    }

    /// Whether a node leads only to instances of the chain's own service.
    fn stays_in_service(&self, key: &Str) -> bool {
        let chain = self.chain;
        if let Some(Node::Splitter { splits, .. }) = chain.nodes.get(key) {
            return splits.iter().all(|split| self.stays_in_service(&split.next));
        }
        let target = self.resolver(key).and_then(|resolver| chain.targets.get(&resolver.target));
        target.is_some_and(|t| {
            t.peer.is_empty() && t.tenancy == chain.tenancy && fold(&t.service) == fold(&chain.service)
        })
    }

    fn forward(
        &mut self,
        route: Option<&'a RouteDestination>,
        next: &Str,
        mirrors: &[Str],
    ) -> Option<Forward<'a>> {
        let (to, balancer) = match self.chain.nodes.get(next)? {
            Node::Resolver(resolver) => (Destination::Cluster(self.cluster(next)?), &resolver.load_balancer),
            Node::Splitter { splits, load_balancer } => {
                let shares = splits.iter().filter_map(|share| {
                    let (request, response) =
                        (share.split.request_headers.as_ref(), share.split.response_headers.as_ref());
                    Some((self.cluster(&share.next)?, share.weight, Headers { request, response }))
                });
                (Destination::Weighted(shares.collect()), load_balancer)
            }
            Node::Router(_) => return None,
        };
        let mut out = Forward::new(to, route, self.resolver(next), self.defaults);
        let mirrors = route.into_iter().flat_map(|route| &route.policy.mirrors).zip(mirrors);
        out.mirrors =
            mirrors.filter_map(|(mirror, key)| Some((self.cluster(key)?, percent(mirror.percent)))).collect();
        let hash = balancer.iter().flat_map(|balancer| &balancer.hash_policies);
        out.hash =
            hash.filter(|p| check_hash_policy(p).map_err(|why| self.left_out.push(why)).is_ok()).collect();
        Some(out)
    }
}
