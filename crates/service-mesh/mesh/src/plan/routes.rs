//! The routes of a discovery chain as one proxy applies them.

use super::{clamped, clusters, nanos, positive_nanos, ppm};
use crate::{headers, paths};
use entries::proxy::{check_hash_policy, check_route, route_policy::grpc_code};
use proxy_plan::{
    Action, AddedHeader, BackOff, Cors, Destination, FAULT_HEADER, Fault, Forward, HashKey, HashPolicy,
    NamedMatch, PathMatch, PathRewrite, Ppm, Redirect, Retry, RetryOn, Route, RouteMatch, Share, Status,
    ValueMatch, access::Text,
};
use serde::{
    Deserialize as _,
    de::value::{Error, StrDeserializer},
};
use service_config::chain::{Chain, Node, Resolver, Routed};
use std::time::Duration;
use types::{
    Str,
    entry::{
        self, Decimal, HttpRedirect, RetryOptions, RouteCaller, RouteDefaults, RouteDestination,
        RouteHttpMatch, Span,
    },
    names::fold,
};

/// Returns a chain's routes in order, and the values that were omitted as unusable. `is_caller` tests whether an item of
/// `Match.Callers` matches this proxy.
pub(crate) fn of_chain(
    chain: &Chain,
    defaults: Option<&RouteDefaults>,
    is_caller: impl Fn(&RouteCaller) -> bool,
) -> (Vec<Route>, Vec<String>) {
    let mut planner = Planner { chain, defaults, left_out: Vec::new(), bad_headers: Vec::new() };
    let routes: Vec<Route> = match chain.nodes.get(&chain.start) {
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
    let guarded =
        routes.into_iter().flat_map(|route| paths::rewrite_guard(&route).into_iter().chain([route]));
    (guarded.collect(), [planner.left_out, planner.bad_headers].concat())
}

/// Forwards to a cluster, with the default timeouts and retries.
pub(crate) fn to_cluster(cluster: &str, defaults: Option<&RouteDefaults>) -> Forward {
    forward(Destination::Cluster(cluster.into()), None, None, defaults, &mut Vec::new())
}

pub(crate) fn catch_all(forward: Forward) -> Route {
    Route { action: Action::Forward(Box::new(forward)), ..Route::default() }
}

fn share(percent: Option<Decimal>) -> Ppm {
    percent.map_or(Ppm::ALL, ppm)
}

fn given(text: &Str) -> Option<Str> {
    (!text.is_empty()).then(|| text.clone())
}

fn status(code: u32) -> u16 {
    code.try_into().unwrap_or(500)
}

pub(crate) fn fault(fault: &entry::Fault) -> Fault {
    let code = |a: &entry::FaultAbort| {
        grpc_code(&a.grpc_status).map_or(Status::Http(status(a.status)), Status::Grpc)
    };
    Fault {
        delay: fault.delay.as_ref().map(|delay| (nanos(delay.fixed.0), share(delay.percent))),
        abort: fault.abort.as_ref().map(|abort| (code(abort), share(abort.percent))),
    }
}

pub(crate) fn callee_fault(to: &RouteDestination) -> Option<Fault> {
    to.policy.fault.as_ref().filter(|fault| fault.at == "callee").map(fault)
}

/// Returns the first timeout that is set. A negative value disables the timeout.
fn timeout(given: impl IntoIterator<Item = Option<Span>>) -> Option<Duration> {
    given.into_iter().flatten().find(|span| span.0 != 0).map(|span| nanos(span.0))
}

/// Builds the retry policy, or returns `None` if no retry option is set.
fn retry(
    conditions: &[&str],
    status_codes: &[u32],
    retries: u32,
    options: &RetryOptions,
    left_out: &mut Vec<String>,
) -> Option<Box<Retry>> {
    if conditions.is_empty() && status_codes.is_empty() && retries == 0 && *options == RetryOptions::default()
    {
        return None;
    }
    let names = conditions.iter().flat_map(|names| names.split(',')).map(str::trim);
    let known = names.filter_map(|name| {
        let on = RetryOn::deserialize(StrDeserializer::<Error>::new(name)).ok();
        left_out.extend(on.is_none().then(|| format!("RetryOn: {name:.64} is not a retry condition")));
        on
    });
    Some(Box::new(Retry {
        on: known.chain((!status_codes.is_empty()).then_some(RetryOn::RetriableStatusCodes)).collect(),
        status_codes: status_codes.to_vec(),
        retries: (retries > 0).then_some(retries),
        per_try_timeout: positive_nanos(options.per_try_timeout.0),
        back_off: options.back_off.as_ref().map(|b| BackOff {
            base: positive_nanos(b.base_interval.0),
            max: positive_nanos(b.max_interval.0),
        }),
        other_hosts: options.other_hosts,
    }))
}

/// Builds a forwarding action. Each setting comes from the route, then the resolver, then the defaults.
fn forward(
    to: Destination,
    route: Option<&RouteDestination>,
    resolver: Option<&Resolver>,
    defaults: Option<&RouteDefaults>,
    left_out: &mut Vec<String>,
) -> Forward {
    let own_retry = route.and_then(|to| {
        let mut on: Vec<&str> = to.retry_on.iter().map(Str::as_str).collect();
        if to.retry_on_connect_failure && !on.contains(&"connect-failure") {
            on.push("connect-failure");
        }
        retry(&on, &to.retry_on_status_codes, to.num_retries, &to.policy.retry, left_out)
    });
    let default_retry = || {
        let d = defaults?;
        let on: Vec<&str> = d.retry_on.iter().map(Str::as_str).collect();
        retry(&on, &d.retry_on_status_codes, d.num_retries, &d.retry, left_out)
    };
    let prefix = route.and_then(|r| given(&r.prefix_rewrite)).map(PathRewrite::Prefix);
    let regex = route.and_then(|r| r.policy.path_regex_rewrite.as_ref());
    let regex = regex.map(|r| PathRewrite::Regex(r.pattern.clone().into(), r.substitution.clone()));
    Forward {
        to,
        timeout: timeout([
            route.map(|r| r.request_timeout),
            resolver.map(|r| Span(r.request_timeout_ns)),
            defaults.map(|d| d.request_timeout),
        ]),
        idle_timeout: timeout([route.map(|r| r.idle_timeout), defaults.map(|d| d.idle_timeout)]),
        retry: own_retry.or_else(default_retry),
        path: prefix.or(regex).map(Box::new),
        host: route.and_then(|r| given(&r.policy.host_rewrite)),
        ..Forward::default()
    }
}

/// Converts a hash policy, or returns `None` if it has no hash key.
pub(crate) fn hash_policy(p: &entry::HashPolicy) -> Option<HashPolicy> {
    let name = p.field_value.clone();
    let key = match p.field.as_str() {
        _ if p.source_ip => HashKey::SourceIp,
        "header" => HashKey::Header(name),
        "query_parameter" => HashKey::Query(name),
        "cookie" => {
            let cookie = p.cookie_config.clone().unwrap_or_default();
            let ttl = if cookie.session { Some(Duration::ZERO) } else { timeout([Some(Span(cookie.ttl.0))]) };
            HashKey::Cookie { name, ttl, path: cookie.path }
        }
        _ => return None,
    };
    Some(HashPolicy { key, terminal: p.terminal })
}

/// Builds a route's path matcher from `exact` if it is set, else from `regex`, else from `prefix`.
pub(crate) fn path_match(exact: &Str, regex: &Str, prefix: Str) -> PathMatch {
    let regex = || given(regex).map(|regex| PathMatch::Regex(regex.into()));
    given(exact).map(PathMatch::Exact).or_else(regex).unwrap_or(PathMatch::Prefix(prefix))
}

/// Builds a matcher from the first non-empty argument.
fn text_match(exact: &Str, prefix: &Str, suffix: &Str, regex: &Str) -> Option<Text> {
    (given(exact).map(|text| Text::Exact(text, false)))
        .or_else(|| given(prefix).map(|text| Text::Prefix(text, false)))
        .or_else(|| given(suffix).map(|text| Text::Suffix(text, false)))
        .or_else(|| given(regex).map(|regex| Text::Regex(regex.into())))
}

fn route_match(m: &RouteHttpMatch) -> RouteMatch {
    let none = &Str::default();
    let named = |name: &Str, text: Option<Text>, invert| NamedMatch {
        name: name.clone(),
        value: text.map_or(ValueMatch::Present, ValueMatch::Text),
        invert,
    };
    let headers = m
        .header
        .iter()
        .map(|h| named(&h.name, text_match(&h.exact, &h.prefix, &h.suffix, &h.regex), h.invert));
    let methods = (!m.methods.is_empty()).then(|| NamedMatch {
        name: ":method".into(),
        value: ValueMatch::OneOf(m.methods.clone()),
        invert: false,
    });
    RouteMatch {
        path: path_match(&m.path_exact, &m.path_regex, given(&m.path_prefix).unwrap_or(Str::new_static("/"))),
        ignore_case: m.case_insensitive,
        headers: headers.chain(methods).collect(),
        query: m
            .query_param
            .iter()
            .map(|q| named(&q.name, text_match(&q.exact, none, none, &q.regex), false))
            .collect(),
    }
}

fn redirect(to: &HttpRedirect) -> Redirect {
    Redirect {
        status: if matches!(to.status, 302 | 303 | 307 | 308) { status(to.status) } else { 301 },
        https: false,
        scheme: given(&to.scheme),
        host: given(&to.host),
        port: to.port.try_into().ok().filter(|port| *port > 0),
        path: given(&to.path),
        prefix: given(&to.prefix_rewrite),
        strip_query: to.strip_query,
    }
}

fn cors(cors: &entry::Cors) -> Cors {
    let origin = |o: &entry::OriginMatch| {
        let none = &Str::default();
        text_match(&o.exact, &o.prefix, none, none).unwrap_or_else(|| Text::Regex(o.regex.clone().into()))
    };
    Cors {
        origins: cors.allow_origins.iter().map(origin).collect(),
        allow_methods: cors.allow_methods.join(",").into(),
        allow_headers: cors.allow_headers.join(",").into(),
        expose_headers: cors.expose_headers.join(",").into(),
        max_age: positive_nanos(cors.max_age.0)
            .map(|age| age.as_secs().to_string().into())
            .unwrap_or_default(),
        allow_credentials: cors.allow_credentials,
        answer_unmatched: cors.ignore_unmatched_preflights,
    }
}

/// Plans one route. `forward` is called unless the route answers requests itself.
fn route(
    matches: Option<&RouteHttpMatch>,
    to: Option<&RouteDestination>,
    forward: impl FnOnce() -> Option<Forward>,
    bad_headers: &mut Vec<String>,
) -> Option<Route> {
    let action = match to.map(|to| (&to.policy.redirect, &to.policy.direct_response)) {
        Some((Some(to), _)) => Action::Redirect(Box::new(redirect(to))),
        Some((_, Some(response))) => Action::Respond(status(response.status), response.body.clone()),
        _ => Action::Forward(Box::new(forward()?)),
    };
    let mut out = Route { matches: matches.map(route_match).unwrap_or_default(), action, ..Route::default() };
    let Some(to) = to else { return Some(out) };
    let (changes, host) =
        headers::plan(to.request_headers.as_ref(), to.response_headers.as_ref(), bad_headers);
    out.headers = changes;
    headers::rewrite_host(&mut out, host.as_ref());
    out.cors = to.policy.cors.as_ref().map(|policy| Box::new(cors(policy)));
    match callee_fault(to) {
        None => out.fault = to.policy.fault.as_ref().map(|given| Box::new(fault(given))),
        Some(fault) => {
            let header =
                AddedHeader { name: FAULT_HEADER.into(), value: fault.label().into(), replace: true };
            out.headers.request.add.push(header);
        }
    }
    Some(out)
}

/// Plans a route without its clusters. `None` if proxies do not get the route.
pub(crate) fn without_clusters(given: &entry::Route) -> Option<Route> {
    check_route(given).ok()?;
    let (matches, to) = (given.matches.as_ref().and_then(|m| m.http.as_ref()), given.destination.as_ref());
    route(
        matches,
        to,
        || Some(forward(Destination::default(), to, None, None, &mut Vec::new())),
        &mut Vec::new(),
    )
}

/// Plans a split without its cluster and weight.
pub(crate) fn split(split: &entry::Split, bad_headers: &mut Vec<String>) -> Share {
    let (headers, host) =
        headers::plan(split.request_headers.as_ref(), split.response_headers.as_ref(), bad_headers);
    Share { headers, host, ..Share::default() }
}

struct Planner<'a> {
    chain: &'a Chain,
    defaults: Option<&'a RouteDefaults>,
    left_out: Vec<String>,
    /// Why header modifiers were omitted. These errors are reported after `left_out`, because a missing route matters more.
    bad_headers: Vec<String>,
}

impl<'a> Planner<'a> {
    fn routed(&mut self, Routed { route, next, mirrors }: &Routed) -> Option<Route> {
        check_route(route).map_err(|why| self.left_out.push(why.into())).ok()?;
        self.route(
            route.matches.as_ref().and_then(|m| m.http.as_ref()),
            route.destination.as_ref(),
            next,
            mirrors,
        )
    }

    fn route(
        &mut self,
        matches: Option<&RouteHttpMatch>,
        to: Option<&RouteDestination>,
        next: &Str,
        mirrors: &[Str],
    ) -> Option<Route> {
        let mut bad_headers = Vec::new();
        let out = route(matches, to, || self.forward(to, next, mirrors), &mut bad_headers)?;
        self.bad_headers.extend(bad_headers);
        if to.and_then(callee_fault).is_some() && !self.stays_in_service(next) {
            let why = "a fault at the callee misses the requests that a splitter or redirect sends to another service";
            self.left_out.push(why.to_owned());
        }
        Some(out)
    }

    fn resolver(&self, key: &Str) -> Option<&'a Resolver> {
        match self.chain.nodes.get(key)? {
            Node::Resolver(resolver) => Some(resolver),
            Node::Router(_) | Node::Splitter { .. } => None,
        }
    }

    fn cluster(&self, key: &Str) -> Option<Str> {
        Some(clusters::name(self.chain, &self.resolver(key)?.target).into())
    }

    /// Whether the discovery chain node `key` leads only to instances of the chain's own service.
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

    fn forward(&mut self, route: Option<&RouteDestination>, next: &Str, mirrors: &[Str]) -> Option<Forward> {
        let (to, balancer) = match self.chain.nodes.get(next)? {
            Node::Resolver(resolver) => (Destination::Cluster(self.cluster(next)?), &resolver.load_balancer),
            Node::Splitter { load_balancer, .. } => {
                let chain = self.chain;
                let shares = chain.branches(next).into_iter().filter_map(|(share, resolver)| {
                    let (cluster, weight) =
                        (clusters::name(chain, &resolver.target).into(), clamped(share?.weight.0));
                    Some(Share { cluster, weight, ..split(&share?.split, &mut self.bad_headers) })
                });
                (Destination::Weighted(shares.collect()), load_balancer)
            }
            Node::Router(_) => return None,
        };
        let mut out = forward(to, route, self.resolver(next), self.defaults, &mut self.left_out);
        let mirrors = route.into_iter().flat_map(|route| &route.policy.mirrors).zip(mirrors);
        out.mirrors =
            mirrors.filter_map(|(mirror, key)| Some((self.cluster(key)?, share(mirror.percent)))).collect();
        let hash = balancer.iter().flat_map(|balancer| &balancer.hash_policies);
        let valid =
            hash.filter(|p| check_hash_policy(p).map_err(|why| self.left_out.push(why.into())).is_ok());
        out.hash = valid.filter_map(hash_policy).collect();
        Some(out)
    }
}
