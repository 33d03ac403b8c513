//! Rate limiting of requests. Per-client limits apply first, so that one client's flood cannot exhaust the server-wide limit.

use crate::{
    body::RequestBody,
    context::Ctx,
    error::HttpError,
    reply::Reply,
    route::{Handler, Route, origin},
};
use acl::{Level, Permission, Resource};
use http::Method;
use overload::{Name, Request, current};
use rpc::limits::{Call, Source};
use std::net::IpAddr;
use tokio::time::Instant;
use types::{
    RequestError, Str,
    entry::{EntryKind, RequestArea},
};

/// Maps route prefixes to rate limit areas. The first match wins, and the default is `Internal`.
const AREAS: [(&str, RequestArea); 17] = [
    ("/v1/kv/", RequestArea::Kv),
    ("/v1/health/", RequestArea::Health),
    ("/v1/catalog/", RequestArea::Catalog),
    ("/v1/session/", RequestArea::Session),
    ("/v1/txn", RequestArea::Txn),
    ("/v1/acl/", RequestArea::Acl),
    ("/v1/config", RequestArea::ConfigEntry),
    ("/v1/exported-services", RequestArea::ConfigEntry),
    ("/api/multicluster/", RequestArea::ConfigEntry),
    ("/v1/connect/ca/", RequestArea::ConnectCa),
    ("/v1/connect/intentions", RequestArea::Intention),
    ("/v1/coordinate/", RequestArea::Coordinate),
    ("/v1/discovery-chain/", RequestArea::DiscoveryChain),
    ("/v1/namespace", RequestArea::Tenancy),
    ("/v1/partition", RequestArea::Tenancy),
    ("/v1/peering", RequestArea::Peering),
    ("/v1/query", RequestArea::PreparedQuery),
];

/// A request that has no route of the API, or none yet.
pub(crate) fn unrouted(peer: Option<IpAddr>) -> Request {
    Request::new(peer, Str::new_static("http"))
}

/// Tells the governor what the request is.
pub(crate) fn describe(ctx: &Ctx<'_>, route: &'static Route) {
    let (params, filter) = (&ctx.params, ctx.params.get("filter"));
    // The cost of a read depends on what it names, and that of a write mostly on its route.
    let name = (*ctx.method == Method::GET && !Request::is_complex(filter)).then_some(ctx.tail);
    let lists = params.has("recurse") || params.has("keys");
    let kind = ctx.server.governor.hash((
        ctx.peer,
        ctx.method.as_str(),
        route.pattern,
        name,
        lists,
        filter.is_empty(),
    ));
    let token = if ctx.config.acl_enabled { ctx.token() } else { Default::default() };
    let releases_lock = *ctx.method == Method::PUT && route.pattern == "/v1/kv/" && params.has("release");
    current::describe(|request| {
        (request.origin.route, request.origin.is_urgent) =
            (Str::new_static(route.pattern), route.rules.urgent || releases_lock);
        (request.token, request.kind, request.blocks) = (token, kind, params.blocks());
    });
}

/// Tells the governor which service or key a request is about, if it is refused before its handler could.
pub(crate) fn name_refused(ctx: &mut Ctx<'_>, route: &Route) {
    let name = match route.pattern {
        "/v1/kv/" | "/v1/changes/kv/" | "/v1/changes/keys/" => Name::key,
        "/v1/health/checks/" | "/v1/discovery-chain/" => Name::service,
        pattern if pattern.ends_with("/service/") || pattern.ends_with("/connect/") => Name::service,
        _ => return,
    };
    // The namespace decides who may see the name.
    if let Some(tenancy) = ctx.agent().token_tenancy_now(&ctx.token()) {
        ctx.inherit(&tenancy);
        current::name(|| name(&ctx.tenancy(), ctx.tail));
    }
}

/// Counts a request against the limits of its address and token.
pub(crate) fn count(ctx: &Ctx<'_>, route: &Route, now: Instant) -> Result<(), RequestError> {
    let Some(limits) = ctx.agent().client_limits().filter(|limits| limits.is_active()) else { return Ok(()) };
    let origin = origin(route.pattern);
    let pattern = origin.as_deref().unwrap_or(route.pattern);
    let area = AREAS.iter().find(|(prefix, _)| pattern.starts_with(prefix));
    let call = Call {
        source: ctx.peer.map_or(Source::Local, Source::Connection),
        area: area.map_or(RequestArea::Internal, |(_, area)| *area),
        writes: *ctx.method != Method::GET,
    };
    limits.admit(call, Some(&ctx.token()), now)
}

/// Builds the error reply for a request that [`count`] rate-limited. Returns `None` if an operator is managing the rate limits, because
/// that request is let through.
pub(crate) async fn refuse(
    ctx: &Ctx<'_>,
    (route, handler): (&Route, Handler),
    body: &mut RequestBody,
    refusal: RequestError,
) -> Option<Reply> {
    let is_limit = |kind: &str| EntryKind::parse(kind).is_some_and(EntryKind::limits_requests);
    if route.pattern == "/v1/config/"
        && ctx.tail.split('/').next().is_some_and(is_limit)
        && is_operator(ctx).await
    {
        return None;
    }
    // Parse the body to see whether this write changes the rate limits, because the path does not name the config entry's kind.
    if route.pattern == "/v1/config"
        && let Handler::Wait(write, _) = handler
        && is_operator(ctx).await
        && let Ok(body) = body.read(ctx.config.max_body, ctx.config.body_read_timeout, None).await
        && let Ok(entry) = api::decode::first_value(&body).map(|entry| entry.to_value())
        && entry
            .get("Kind")
            .or_else(|| entry.get("kind"))
            .and_then(serde_json::Value::as_str)
            .is_some_and(is_limit)
    {
        return Some(match ctx.agent().admit(true, Instant::now()) {
            Ok(()) => write(ctx, body).await.unwrap_or_else(Reply::from),
            Err(e) => HttpError::from(e).into(),
        });
    }
    if let Some(limits) = ctx.agent().client_limits() {
        limits.hold().await;
    }
    Some(HttpError::from(refusal).into())
}

async fn is_operator(ctx: &Ctx<'_>) -> bool {
    let caller = ctx.agent().caller(&ctx.token()).await;
    caller.is_ok_and(|caller| caller.require(&Permission::of(Resource::Operator, Level::Write)).is_ok())
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_area_has_a_route() {
        for (prefix, _) in super::AREAS {
            assert!(crate::handlers::TABLE.iter().any(|route| route.pattern.starts_with(prefix)), "{prefix}");
        }
    }
}
