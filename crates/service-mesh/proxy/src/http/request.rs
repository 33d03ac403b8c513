//! Handles one HTTP request, from its parsed headers until the response headers are ready.

use super::{
    authorize::authorize,
    body::ResponseBody,
    exchange::Exchange,
    limits::FREE_HEAD_BYTES,
    routed::{Prepared, Routed, local},
    source::Source,
};
use crate::snapshot::Chain;
use http::{Request, Response, StatusCode, Version, request::Parts};
use hyper::upgrade::OnUpgrade;
use proxy_core::{
    admit::Admitted,
    connection::Connection,
    decide::{Decision, Environment, Event, Rules},
    head::{Head, split_port},
    jwt,
    reply::Reply,
    target::RawTarget,
    trace::Span,
};
use proxy_plan::{Filter, Http, Keys};
use rand::rngs::SmallRng;
use std::{sync::Arc, time::Duration};

pub(super) async fn handle(exchange: &Arc<Exchange>, request: Request<Source>) -> Response<ResponseBody> {
    let (mut parts, body) = request.into_parts();
    let (upgrade, mut rng) = (parts.extensions.remove::<OnUpgrade>(), exchange.peer.rng());
    let (mut head, content) = match admit(exchange, parts, &mut rng) {
        Err(reply) => local(exchange, reply, None),
        Ok((chain, mut request)) => route(exchange, chain, &mut request, body, upgrade, rng).await,
    };
    // Discard the upstream's HTTP version. hyper adapts an HTTP/1.1 response to the client's version.
    (head.version, head.extensions) = (Version::HTTP_11, Default::default());
    exchange.respond(head.status, &head.headers);
    Response::from_parts(head, ResponseBody::new(content, exchange.clone()))
}

async fn route(
    exchange: &Arc<Exchange>,
    chain: &Chain,
    request: &mut Admitted,
    mut body: Source,
    upgrade: Option<OnUpgrade>,
    mut rng: SmallRng,
) -> Prepared {
    let Some(rules) = rules(exchange, chain) else {
        let reply = Reply::unavailable("the routes are missing", "NR", "route_not_found");
        return local(exchange, reply, Some(&request.head));
    };
    start_span(exchange, rules.http, request, &mut rng);
    if chain.state().keys.iter().any(|source| source.is_pending()) {
        Box::pin(await_keys(chain, rules.http, &request.head)).await;
    }
    let decision = apply_filters(exchange, chain, rules, request, &mut body, &mut rng).await;
    inject_delay(exchange, decision.delay).await;

    let mut routed = Routed::new(exchange, rules, request, decision, upgrade);
    let answer = routed.run_action(body, rng).await;
    let (mut head, content) = routed.prepare_response(answer).await;
    routed.change_response_headers(&mut head);
    (head, content)
}

fn rules<'a>(exchange: &'a Exchange, chain: &'a Chain) -> Option<Rules<'a>> {
    let (table, router) = chain.routes(exchange.table.as_deref())?;
    Some(Rules { http: chain.plan().http()?, table, router, connection: &exchange.peer.client.facts })
}

fn start_span(exchange: &Exchange, http: &Http, request: &mut Admitted, rng: &mut SmallRng) {
    let span = http.tracing.as_ref().map(|plan| Span::start(&mut request.head.headers, plan.sampling, rng));
    let mut state = exchange.state.lock();
    state.record.client = request.client;
    state.record.trace_id = span.map(|span| span.trace_id);
    if let Some(details) = &mut state.details {
        details.span = span;
        details.request = Some(request.head.clone());
    }
}

async fn inject_delay(exchange: &Exchange, delay: Duration) {
    if !delay.is_zero() {
        exchange.state.lock().record.flag("DI");
        Box::pin(tokio::time::sleep(delay)).await;
    }
}

fn admit<'a>(
    exchange: &'a Exchange,
    parts: Parts,
    rng: &mut SmallRng,
) -> Result<(&'a Chain, Admitted), Reply> {
    let shared = exchange.shared();
    exchange.note_request(|| Head::unvalidated(&parts));
    let size = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum::<usize>()
        + parts.uri.path_and_query().map_or(0, |target| target.as_str().len())
        + parts.extensions.get().map_or(0, |RawTarget(target)| target.len());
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

/// Waits for the initial JWKS fetch of the providers that the request has tokens for.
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

/// Chooses the route, and runs the filters in their order.
async fn apply_filters(
    exchange: &Exchange,
    chain: &Chain,
    rules: Rules<'_>,
    request: &mut Admitted,
    body: &mut Source,
    rng: &mut SmallRng,
) -> Decision {
    let mut decision =
        with_environment(exchange, chain, rng, |environment| rules.decide(request, environment));
    while let Some(authorizer) = rules.authorizer(&decision) {
        match Box::pin(authorize(exchange, rules, authorizer, &request.head, body)).await {
            Ok(allowed) => with_environment(exchange, chain, rng, |environment| {
                rules.resume(allowed, request, environment, &mut decision);
            }),
            Err(reply) => {
                decision.reply = Some(Box::new(reply));
                break;
            }
        }
    }
    if let Some(reply) = decision.reply.as_mut().filter(|reply| reply.flag == "NR") {
        exchange.peer.stats.no_route.increment();
        if is_misdirected(chain, rules, &request.head) {
            reply.status = StatusCode::MISDIRECTED_REQUEST;
        }
    }
    decision
}

fn with_environment<T>(
    exchange: &Exchange,
    chain: &Chain,
    rng: &mut SmallRng,
    run: impl FnOnce(&mut Environment<'_>) -> T,
) -> T {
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
    run(&mut environment)
}

/// Whether a client has reused a connection for a host that another chain of the listener serves.
fn is_misdirected(chain: &Chain, rules: Rules<'_>, head: &Head) -> bool {
    let server_name = Some(split_port(head.authority()).0.to_ascii_lowercase().into());
    let own = chain.listener.select(&Connection { server_name, ..rules.connection.clone() });
    rules.connection.server_name.is_some()
        && rules.router.host(rules.table, head).is_none()
        && own.is_some_and(|own| !own.is(chain) && !own.plan().matches.server_names.is_empty())
}
