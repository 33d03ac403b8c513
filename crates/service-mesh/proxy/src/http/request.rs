//! One request, from its parsed head to the head of its response.

use super::{
    body::{Content, ResponseBody},
    exchange::Exchange,
    forward::{self, Forwarded},
    source::Source,
    tunnel::Tunnel,
};
use crate::{snapshot::Chain, upstream::Answer};
use http::{
    HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Version, header, request::Parts,
};
use hyper::upgrade::OnUpgrade;
use proxy_core::{
    admit::Admitted,
    connection::Connection,
    decide::{Decision, Environment, Event, Rules, final_status},
    format::Facts,
    head::{Head, split_port, text},
    headers::Expanded,
    jwt,
    reply::Reply,
    rewrite,
    trace::Span,
};
use proxy_plan::{Action, Destination, Filter, HeaderChanges, Headers, Http, Keys, Protocol};
use rand::rngs::SmallRng;
use std::sync::Arc;

/// The part of a head that is not charged to the budget, so that large heads cannot crowd out ordinary ones.
pub(super) const FREE_HEAD_BYTES: usize = 8 << 10;

/// The header changes of a weighted cluster, a route and a virtual host, in that order.
type Levels<'a> = [Option<&'a Headers>; 3];

pub(super) async fn handle(exchange: &Arc<Exchange>, request: Request<Source>) -> Response<ResponseBody> {
    let (mut parts, body) = request.into_parts();
    let (upgrade, mut rng) = (parts.extensions.remove::<OnUpgrade>(), exchange.peer.rng());
    let (mut head, content) = match admit(exchange, parts, &mut rng) {
        Err(reply) => local(exchange, reply, None),
        Ok((chain, mut request)) => route(exchange, chain, &mut request, (body, upgrade), rng).await,
    };
    // hyper answers in the client's version.
    (head.version, head.extensions) = (Version::HTTP_11, Default::default());
    exchange.respond(head.status, &head.headers);
    Response::from_parts(head, ResponseBody::new(content, exchange.clone()))
}

type Prepared = (http::response::Parts, Content);

fn local(exchange: &Exchange, reply: Reply, request: Option<&Head>) -> Prepared {
    let record = &mut exchange.state.lock().record;
    record.flag(reply.flag);
    record.details = reply.details;
    let is_malformed = reply.flag == "DPE";
    let (mut head, body) = reply.into_response(request).into_parts();
    if is_malformed && exchange.peer.activity.lock().current.strong_count() > 0 {
        // It is not clear where the next HTTP/1 request would begin.
        head.headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    (head, Content::Whole(body))
}

fn admit<'a>(
    exchange: &'a Exchange,
    parts: Parts,
    rng: &mut SmallRng,
) -> Result<(&'a Chain, Admitted), Reply> {
    let shared = exchange.shared();
    let size = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
        + parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    let excess = size.checked_sub(FREE_HEAD_BYTES).map(|excess| shared.common.heads.take(excess));
    let (Some(counted), None | Some(Some(_))) = (shared.common.requests.take(1), &excess) else {
        exchange.peer.stats.overloads.increment();
        return Err(Reply::unavailable("the proxy is overloaded", "OM", "overload"));
    };
    exchange.state.lock().reserved = [Some(counted), excess.flatten()];
    let served = exchange.chain.as_ref().and_then(|chain| Some((chain, exchange.peer.arrival(chain)?)));
    let (chain, arrival) = served
        .ok_or_else(|| Reply::unavailable("the listener has changed", "NR", "filter_chain_not_found"))?;
    Ok((chain, arrival.admit(parts, rng)?))
}

/// Waits for the first fetch of the keys that the request's tokens need.
async fn await_keys(chain: &Chain, http: &Http, head: &Head) {
    for filter in &http.filters {
        let Filter::Jwt(settings) = filter else { continue };
        for provider in settings.providers.iter().filter(|provider| !jwt::find(provider, head).is_empty()) {
            if let Some(source) =
                chain.state().keys.iter().find(|source| source.plan == provider.keys && source.is_pending())
            {
                source.fetched().await;
            }
        }
    }
}

fn decide(
    exchange: &Exchange,
    chain: &Chain,
    rules: Rules<'_>,
    request: &mut Admitted,
    rng: &mut SmallRng,
) -> Decision {
    let (shared, stats) = (exchange.shared(), &exchange.peer.stats);
    let count = |event| match event {
        Event::Access(allowed) => stats.access.count(false, allowed),
        Event::DryRun(allowed) => stats.access.count(true, allowed),
        Event::Token(true) => stats.tokens_allowed.increment(),
        Event::Token(false) => stats.tokens_denied.increment(),
        Event::RateLimit(true) => shared.common.stats.global.within_rate.increment(),
        Event::RateLimit(false) => shared.common.stats.global.rate_limited.increment(),
        Event::Delay => stats.delays.increment(),
        Event::Abort => stats.aborts.increment(),
    };
    let keys = |wanted: &Keys| chain.state().keys.iter().find(|source| source.plan == *wanted)?.get(shared);
    let unix_seconds = || shared.common.context.clock.unix_ms() / 1000;
    let mut environment =
        Environment { now: exchange.start, unix_seconds: &unix_seconds, rng, keys: &keys, count: &count };
    let mut decision = rules.decide(request, &mut environment);
    if let Some(reply) = decision.reply.as_mut().filter(|reply| reply.flag == "NR") {
        stats.no_route.increment();
        if is_misdirected(chain, rules, &request.head) {
            reply.status = StatusCode::MISDIRECTED_REQUEST;
        }
    }
    decision
}

/// Whether a client has reused a connection for a host that another chain of the listener serves.
fn is_misdirected(chain: &Chain, rules: Rules<'_>, head: &Head) -> bool {
    let server_name = Some(split_port(head.authority()).0.to_ascii_lowercase().into());
    let own = chain.listener.select(&Connection { server_name, ..rules.connection.clone() });
    rules.connection.server_name.is_some()
        && rules.router.host(rules.table, head).is_none()
        && own.is_some_and(|own| !own.is(chain) && !own.plan().matches.server_names.is_empty())
}

async fn route(
    exchange: &Arc<Exchange>,
    chain: &Chain,
    request: &mut Admitted,
    (body, upgrade): (Source, Option<OnUpgrade>),
    mut rng: SmallRng,
) -> Prepared {
    let (Some(http), Some((table, router))) = (chain.plan().http(), chain.routes(exchange.table.as_deref()))
    else {
        return local(
            exchange,
            Reply::unavailable("the routes are missing", "NR", "route_not_found"),
            Some(&request.head),
        );
    };
    let span =
        http.tracing.as_ref().map(|plan| Span::start(&mut request.head.headers, plan.sampling, &mut rng));
    {
        let mut state = exchange.state.lock();
        (state.record.client, state.record.trace_id) = (request.client, span.map(|span| span.trace_id));
        state
            .details
            .iter_mut()
            .for_each(|details| (details.span, details.request) = (span, Some(request.head.clone())));
    }
    if chain.state().keys.iter().any(|source| source.is_pending()) {
        Box::pin(await_keys(chain, http, &request.head)).await;
    }
    let rules = Rules { http, table, router, connection: &exchange.peer.client.facts };
    let Decision { route, delay, reply, response_headers, tokens } =
        decide(exchange, chain, rules, request, &mut rng);
    if !delay.is_zero() {
        exchange.state.lock().record.flag("DI");
        Box::pin(tokio::time::sleep(delay)).await;
    }
    let found = route.map(|(host, route)| (&table.hosts[host], &table.hosts[host].routes[route]));
    let mut levels: Levels<'_> =
        [None, found.map(|(_, route)| &route.headers), found.map(|(host, _)| &host.headers)];
    let authorized = request
        .head
        .websocket
        .then(|| Box::new((Admitted { head: request.head.clone(), client: request.client }, tokens)));
    let (head, mut cookies) = (&mut request.head, Vec::new());
    rules.finish(head);
    let answer = match (reply, found) {
        (Some(reply), _) => Err(*reply),
        (None, None) => Err(Reply::denied()),
        (None, Some((_, route))) => match &route.action {
            Action::Respond(status, text) => {
                let body = text.as_bytes().to_vec().into();
                Err(Reply { body, ..Reply::new(final_status(*status), "", "", "direct_response") })
            }
            Action::Redirect(to) => Err(rewrite::redirect(head, &route.matches.path, to)),
            Action::Forward(plan) => {
                let (cluster, host) = match &plan.to {
                    Destination::Cluster(name) => (Some(name), None),
                    Destination::Weighted(shares) => {
                        rewrite::draw(shares, &mut rng).map_or((None, None), |share| {
                            levels[0] = Some(&share.headers);
                            (Some(&share.cluster), share.host.as_ref())
                        })
                    }
                };
                exchange.state.lock().record.cluster = cluster.cloned();
                for changes in levels.iter().flatten().map(|level| &level.request) {
                    expand(exchange, changes, head, None).apply(&mut head.headers);
                }
                host.or(plan.host.as_ref()).iter().for_each(|host| rewrite::host(head, host));
                let rewritten =
                    plan.path.as_ref().map_or(Ok(()), |how| rewrite::path(head, &route.matches.path, how));
                exchange
                    .state
                    .lock()
                    .details
                    .iter_mut()
                    .for_each(|details| details.request = Some(head.clone()));
                let client = request.client.or(rules.connection.remote.map(|from| from.ip()));
                let hash;
                (hash, cookies) = rewrite::affinity(&plan.hash, head, client, &mut rng);
                match rewritten {
                    Ok(()) => {
                        forward::forward(exchange, Forwarded { plan, cluster, hash, rng }, head, body).await
                    }
                    Err(reply) => Err(reply),
                }
            }
        },
    };
    let bridges = http.protocol == Protocol::Grpc && head.version != Version::HTTP_2 && head.is_grpc();
    let (mut response, content) = match answer {
        Err(reply) => local(exchange, reply, Some(head)),
        Ok(answer) if bridges => match Box::pin(forward::bridge(exchange, answer)).await {
            Ok((response, body)) => (response, Content::Whole(body)),
            Err(reply) => local(exchange, reply, Some(head)),
        },
        Ok(Answer { head: mut response, lease, .. }) if response.status.is_informational() => {
            match (upgrade, response.extensions.remove(), authorized) {
                (Some(client), Some(upstream), Some(authorized)) => {
                    let tunnel = Tunnel {
                        client,
                        upstream,
                        exchange: exchange.clone(),
                        authorized: *authorized,
                        _lease: lease,
                    };
                    *exchange.peer.tunnel.lock() = Some(Box::new(tunnel));
                    (response, Content::Whole(Default::default()))
                }
                _ => local(exchange, crate::upstream::Failure::Protocol.reply(), Some(head)),
            }
        }
        Ok(Answer { head: response, body, lease, .. }) => {
            let promised = text(response.headers.get(header::CONTENT_LENGTH)).parse().ok();
            (response, Content::Upstream(body, lease, promised))
        }
    };
    for changes in levels.iter().flatten().map(|level| &level.response) {
        expand(exchange, changes, head, Some((response.status, &response.headers)))
            .apply(&mut response.headers);
    }
    add(&mut response.headers, response_headers, cookies);
    (response, content)
}

fn expand(
    exchange: &Exchange,
    changes: &HeaderChanges,
    request: &Head,
    response: Option<(StatusCode, &HeaderMap)>,
) -> Expanded {
    if changes.add.is_empty() && changes.remove.is_empty() {
        return Expanded::default();
    }
    let (state, hostname) = (exchange.state.lock(), &exchange.shared().common.context.hostname);
    let facts = Facts::new(&exchange.peer.client.facts, &state.record, hostname);
    Expanded::new(changes, &Facts { request: Some(request), response, ..facts })
}

fn add(headers: &mut HeaderMap, set: Vec<(HeaderName, HeaderValue)>, cookies: Vec<HeaderValue>) {
    set.into_iter().for_each(|(name, value)| drop(headers.insert(name, value)));
    for cookie in cookies {
        headers.append(header::SET_COOKIE, cookie);
    }
}
