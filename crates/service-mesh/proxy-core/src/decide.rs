//! Chooses the route of a request and applies the filters of its listener.

use crate::{
    admit::{Admitted, FORWARDED_CERT},
    authorize::{Allowed, HeaderEdit},
    connection::Connection,
    cors, happens,
    head::{Head, split_port, text},
    jwt::{self, KeySet, Tokens},
    path,
    reply::Reply,
    routing::{Position, Router, is_match},
};
use http::{HeaderName, HeaderValue, StatusCode};
use proxy_plan::{
    Authorizer, FAULT_HEADER, Fault, Filter, ForwardCert, Http, Keys, Route, RouteAccess, RouteTable, Status,
    VirtualHost, access::Request,
};
use rand::Rng;
use std::{sync::Arc, time::Duration};

/// A filter result to count in metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the flag of each variant says whether the request may go on")]
pub enum Event {
    Access(bool),
    DryRun(bool),
    Token(bool),
    RateLimit(bool),
    Delay,
    Abort,
}

/// The inputs that filters need besides the request.
pub struct Environment<'a> {
    /// Monotonic time.
    pub now: Duration,
    /// Unix time in seconds.
    pub unix_seconds: &'a dyn Fn() -> u64,
    /// Randomness for fault injection.
    pub rng: &'a mut dyn Rng,
    /// Returns the current keys of a JWT provider.
    pub keys: &'a dyn Fn(&Keys) -> Option<Arc<KeySet>>,
    /// Records a filter event in the metrics.
    pub count: &'a dyn Fn(Event),
}

/// The settings that apply to the requests of one connection.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "self-explanatory")]
pub struct Rules<'a> {
    pub http: &'a Http,
    pub table: &'a RouteTable,
    pub router: &'a Router,
    pub connection: &'a Connection,
}

/// The result of routing and filtering a request.
#[derive(Default, Debug)]
pub struct Decision {
    /// The matched route.
    pub route: Option<Position>,
    /// The fault injection delay to wait before acting on this decision.
    pub delay: Duration,
    /// A local reply that replaces the route's action.
    pub reply: Option<Box<Reply>>,
    /// Headers to set on the response.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// The claims of the request's verified JWTs.
    pub tokens: Tokens,
    /// The authorizers' edits to the response headers.
    pub authorizer_headers: Vec<HeaderEdit>,
    /// Snapshots of a WebSocket request before each authorizer's changes, for [`Rules::still_allow`].
    pub stages: Vec<Admitted>,
    host: Option<usize>,
    /// The index of the filter that is waiting for its authorizer.
    paused_at: Option<usize>,
}

/// The virtual host and the route of a request.
#[derive(Clone, Copy)]
struct Found<'a> {
    host: Option<(usize, &'a VirtualHost)>,
    route: Option<(usize, &'a Route)>,
}

impl<'a> Rules<'a> {
    fn find(&self, head: &Head) -> Found<'a> {
        let host = self.router.host(self.table, head).and_then(|at| Some((at, self.table.hosts.get(at)?)));
        let routes = host.into_iter().flat_map(|(_, host)| host.routes.iter().enumerate());
        Found { host, route: routes.into_iter().find(|(_, route)| is_match(&route.matches, head)) }
    }

    /// Routes a request and runs its filters, which may copy JWT claims to headers. Call [`Self::finish`] before forwarding it.
    pub fn decide(&self, request: &mut Admitted, environment: &mut Environment<'_>) -> Decision {
        let mut decision = Decision::default();
        self.run(0, self.find(&request.head), request, environment, &mut decision);
        decision
    }

    /// Returns the authorizer that a decision is waiting for. The decision denies the request until it is [resumed](Self::resume).
    pub fn authorizer(&self, decision: &Decision) -> Option<&'a Authorizer> {
        match self.http.filters.get(decision.paused_at?)? {
            Filter::Authorize(authorizer) => Some(authorizer),
            _ => None,
        }
    }

    /// Resumes a request that an external authorizer has allowed: applies the authorizer's edits, then the remaining filters.
    pub fn resume(
        &self,
        allowed: Allowed,
        request: &mut Admitted,
        environment: &mut Environment<'_>,
        decision: &mut Decision,
    ) {
        let (Some(authorizer), Some(at)) = (self.authorizer(decision), decision.paused_at.take()) else {
            return;
        };
        if request.head.websocket {
            decision.stages.push(request.clone());
        }
        let earlier = &self.http.filters[..at];
        decision.authorizer_headers.extend(allowed.apply(authorizer, earlier, &mut request.head));
        let host = decision.host.map(|at| (at, &self.table.hosts[at]));
        let route = decision.route.map(|(host, at)| (at, &self.table.hosts[host].routes[at]));
        let mut found = Found { host, route };
        if authorizer.reroutes {
            found = self.find(&request.head);
            // The earlier filters evaluated the request against its original route, so check that rerouting does not bypass them.
            let skips_jwt = |route: Option<(usize, &Route)>| route.is_some_and(|(_, route)| route.skip_jwt);
            let is_bypassed = |filter: &Filter| match filter {
                Filter::Jwt(_) => skips_jwt(route) && !skips_jwt(found.route),
                Filter::RouteAccess => {
                    self.allows(filter, found, request, &decision.tokens, &|_| {}) == Some(false)
                }
                _ => false,
            };
            if earlier.iter().any(is_bypassed) {
                return;
            }
        }
        self.run(at + 1, found, request, environment, decision);
    }

    /// Runs the HTTP filters from index `first` on, until a filter stops the request.
    fn run(
        &self,
        first: usize,
        found: Found<'_>,
        request: &mut Admitted,
        environment: &mut Environment<'_>,
        out: &mut Decision,
    ) {
        out.host = found.host.map(|(host, _)| host);
        out.route = out.host.zip(found.route.map(|(route, _)| route));
        for (at, filter) in self.http.filters.iter().enumerate().skip(first) {
            if let Err(reply) = self.apply(filter, found, request, environment, out) {
                out.paused_at = matches!(filter, Filter::Authorize(_)).then_some(at);
                out.reply = Some(Box::new(reply));
                return;
            }
        }
        out.reply = out
            .route
            .is_none()
            .then(|| Reply::new(StatusCode::NOT_FOUND, "", "NR", "route_not_found").into());
    }

    /// Removes the XFCC header if it was kept only for evaluating intentions.
    pub fn finish(&self, head: &mut Head) {
        if self.http.forward_cert == ForwardCert::Consume {
            head.headers.remove(FORWARDED_CERT);
        }
    }

    /// Whether the current rules still allow a request that the `earlier` settings allowed. JWTs are not verified again, and external
    /// authorizers are not called again.
    ///
    /// The request is therefore denied unless the current authorizers are a prefix of those in `earlier`.
    ///
    /// `stages` holds copies of the request from before each authorizer and after the last, because an authorizer can modify it. Each
    /// filter is evaluated on the copy that it would have seen.
    pub fn still_allow(&self, earlier: &Http, stages: &[Admitted], tokens: &Tokens) -> bool {
        let mut stages = stages.iter();
        let mut called = earlier.filters.iter().filter(|filter| matches!(filter, Filter::Authorize(_)));
        let Some(mut request) = stages.next() else { return false };
        let mut found = self.find(&request.head);
        let denies = |filter: &Filter, found, request: &Admitted| {
            self.allows(filter, found, request, tokens, &|_| {}) == Some(false)
        };
        for (at, filter) in self.http.filters.iter().enumerate() {
            if denies(filter, found, request) {
                return false;
            }
            let Filter::Authorize(authorizer) = filter else { continue };
            let Some(changed) = stages.next().filter(|_| called.next() == Some(filter)) else { return false };
            request = changed;
            if authorizer.reroutes {
                found = self.find(&request.head);
                if self.http.filters[..at].contains(&Filter::RouteAccess)
                    && denies(&Filter::RouteAccess, found, request)
                {
                    return false;
                }
            }
        }
        true
    }

    /// Evaluates a filter's access rules. Returns `None` if it has none for this request.
    fn allows(
        &self,
        filter: &Filter,
        found: Found<'_>,
        Admitted { head, client }: &Admitted,
        tokens: &Tokens,
        count: &dyn Fn(Event),
    ) -> Option<bool> {
        let request = || Request {
            path: head.target.path(),
            headers: head,
            client: *client,
            forwarded_id: forwarded_id(text(head.headers.get(FORWARDED_CERT))),
            tokens,
        };
        let caller = || self.connection.caller();
        Some(match filter {
            Filter::ListenerAccess => self.table.access.as_ref()?.allows(caller(), Some(&request())),
            Filter::RouteAccess => match &**found.route?.1.access.as_ref()? {
                RouteAccess::Rules(rules) => rules.allows(caller(), Some(&request())),
                RouteAccess::Tokens(condition) => {
                    condition.holds(caller().address, Some(&request())) == Some(true)
                }
            },
            Filter::Intentions => {
                found.host.and_then(|(_, host)| host.intentions.as_ref()).is_some_and(|guard| {
                    let (caller, request) = (caller(), request());
                    if let Some(dry_run) = &guard.dry_run {
                        count(Event::DryRun(dry_run.allows(caller, Some(&request))));
                    }
                    guard.rules.allows(caller, Some(&request))
                })
            }
            Filter::OnlyCallers(allowed) => caller().id.is_some_and(|id| allowed.is_match(id)),
            _ => return None,
        })
    }

    fn apply(
        &self,
        filter: &Filter,
        found: Found<'_>,
        request: &mut Admitted,
        environment: &mut Environment<'_>,
        out: &mut Decision,
    ) -> Result<(), Reply> {
        let (count, route) = (environment.count, found.route.map(|(_, route)| route));
        let mut inject = |fault: Option<Fault>| {
            fault.map_or(Ok(()), |f| inject(f, environment.rng, count, &mut out.delay))
        };
        match filter {
            Filter::ListenerAccess | Filter::RouteAccess | Filter::Intentions | Filter::OnlyCallers(_) => {
                let allowed = self.allows(filter, found, request, &out.tokens, count);
                allowed.map(Event::Access).into_iter().for_each(count);
                if allowed == Some(false) { Err(Reply::denied()) } else { Ok(()) }
            }
            Filter::Cors => {
                if let Some(policy) = route.and_then(|route| route.cors.as_ref()) {
                    out.response_headers = cors::apply(policy, &request.head)?;
                }
                Ok(())
            }
            Filter::Fault(fault) => inject(Some(*fault)),
            Filter::RouteFault => inject(route.and_then(|route| route.fault.as_deref().copied())),
            Filter::CalleeFault(at) => {
                let fault = found.host.and_then(|(_, host)| host.callee_faults.get(*at as usize));
                let requested = request.head.headers.get(FAULT_HEADER);
                inject(
                    fault
                        .copied()
                        .filter(|fault| requested.is_some_and(|requested| *requested == fault.label())),
                )
            }
            Filter::Jwt(_) if route.is_some_and(|route| route.skip_jwt) => Ok(()),
            Filter::Jwt(settings) => {
                let verified =
                    jwt::verify(settings, &mut request.head, environment.keys, (environment.unix_seconds)());
                count(Event::Token(verified.is_ok()));
                verified.map(|tokens| out.tokens = tokens)
            }
            Filter::RateLimit => {
                let Some((at, host)) = found.host else { return Ok(()) };
                let own = found.route.and_then(|(at, route)| Some((Some(at), route.rate_limit?)));
                let Some((route, limit)) = own.or(host.rate_limit.map(|limit| (None, limit))) else {
                    return Ok(());
                };
                let granted = self.router.limiters.take(
                    (at, route),
                    limit,
                    self.connection.identity(),
                    environment.now,
                );
                count(Event::RateLimit(granted));
                let status = StatusCode::TOO_MANY_REQUESTS;
                if granted {
                    Ok(())
                } else {
                    Err(Reply::new(status, "local_rate_limited", "RL", "local_rate_limited"))
                }
            }
            Filter::DenyAmbiguous { host } => {
                let (name, port) = split_port(request.head.authority());
                // Treat these forms of `Host` as ambiguous, because some URL parsers would truncate or decode them.
                let is_odd = name.contains([';', '%', '\''])
                    || name.ends_with('.')
                    || port.is_some_and(|port| !(1..=5).contains(&port.len()));
                let denied = *host && is_odd || path::has_parent_segment(request.head.target.path());
                if denied { Err(Reply::denied()) } else { Ok(()) }
            }
            Filter::Authorize(_) => Err(Reply::denied()),
            Filter::Lambda { .. } => {
                Err(Reply::unavailable("this upstream needs Envoy", "NR", "unsupported_filter"))
            }
        }
    }
}

fn inject(fault: Fault, rng: &mut dyn Rng, count: &dyn Fn(Event), delay: &mut Duration) -> Result<(), Reply> {
    if let Some((fixed, _)) = fault.delay.filter(|(_, share)| happens(*share, rng)) {
        count(Event::Delay);
        *delay = delay.saturating_add(fixed);
    }
    let Some((status, _)) = fault.abort.filter(|(_, share)| happens(*share, rng)) else { return Ok(()) };
    count(Event::Abort);
    let reply = Reply::new(StatusCode::OK, "fault filter abort", "FI", "fault_filter_abort");
    Err(match status {
        Status::Http(code) => Reply { status: final_status(code), ..reply },
        Status::Grpc(code) => Reply { grpc_status: Some(code), ..reply },
    })
}

/// Converts a configured status code, or returns 500 if it is not a valid final status.
pub fn final_status(code: u16) -> StatusCode {
    StatusCode::from_u16(code)
        .ok()
        .filter(|s| !s.is_informational())
        .unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Returns the SPIFFE ID in the first `x-forwarded-client-cert` element, if the element is in a mesh gateway's format.
fn forwarded_id(header: &str) -> Option<&str> {
    let (by, rest) = header.strip_prefix("By=")?.split_once(";Hash=")?;
    let rest = rest.trim_start_matches(|c: char| c.is_ascii_hexdigit()).strip_prefix(";URI=")?;
    rest.split(',').next().filter(|id| !id.contains(';') && !by.is_empty() && !by.contains([';', ',']))
}

#[cfg(test)]
mod tests;
