//! Paths outside the API: the root, the user interface, everything unknown.

use crate::{
    HttpConfig,
    audit::Audited,
    context::Ctx,
    custom_ui,
    error::HttpError,
    reply::{Content, Reply, ReplyBody},
    respond::{Wants, accepts_gzip, api_response, plain_response},
    ui_assets,
};
use acl::{Level, Permission, Resource};
use http::{HeaderMap, Response, StatusCode};
use runtime::Shutdown;

const DISABLED: &str = "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.";
const NOT_AN_ENDPOINT: &str = "Invalid URL path: not a recognized HTTP API endpoint\n";
const NOT_THE_API: &str =
    "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n";

/// Answers `/debug/pprof/`. With access control it is there for operators, without it when `enable_debug` is on.
pub(crate) async fn profiling(
    ctx: &Ctx<'_>,
    path: &str,
    query: &str,
    stop: &Shutdown,
) -> Response<ReplyBody> {
    let audited = match ctx.agent().audits() {
        true => Some(Audited::begin(ctx, path).await),
        false => None,
    };
    let reply = match may_profile(ctx).await {
        Ok(()) => crate::pprof::answer(ctx.tail, query, stop).await,
        Err(status) => Reply::new(status, Content::None, ""),
    };
    if let Some(audited) = audited {
        audited.end(ctx, &reply);
    }
    let mut response = api_response(reply, Wants::default(), ctx.config, HeaderMap::new());
    response.headers_mut().remove("x-consul-default-acl-policy");
    response
}

async fn may_profile(ctx: &Ctx<'_>) -> Result<(), StatusCode> {
    if !ctx.config.acl_enabled {
        return if ctx.config.enable_debug { Ok(()) } else { Err(StatusCode::NOT_FOUND) };
    }
    let refused = |e: HttpError| e.status;
    let caller = ctx.agent().caller(&ctx.token()).await.map_err(|e| refused(e.into()))?;
    caller.require(&Permission::of(Resource::Operator, Level::Read)).map_err(|e| refused(e.into()))
}

/// The path of the API within the path of the page, where a proxy passes on nothing else.
pub(crate) fn api_below<'a>(config: &HttpConfig, path: &'a str) -> Option<&'a str> {
    let below = config.ui_path.as_deref()?.strip_suffix('/')?;
    path.strip_prefix(below).filter(|rest| !below.is_empty() && rest.starts_with("/v1/"))
}

/// Whether a browser sends this from a page of somebody else. Programs say nothing of it.
pub(crate) fn is_foreign(ctx: &Ctx<'_>) -> bool {
    let (site, origin) = (ctx.header("sec-fetch-site"), ctx.header("origin").filter(|o| !o.is_empty()));
    let permitted = |origin: &str| {
        let allowed = |(name, value): &(String, String)| {
            name.eq_ignore_ascii_case("access-control-allow-origin") && (value == "*" || value == origin)
        };
        ctx.config.response_headers.iter().any(allowed)
    };
    // A page of another origin may not add headers of its own unless it was asked for permission first, which nobody gives it. Ours
    // does, so it writes also through a proxy that changes `Host`.
    if ctx.header("x-requested-with").is_some_and(|by| !by.is_empty()) {
        return false;
    }
    let foreign = match (site, origin) {
        (Some("same-origin" | "none"), _) | (None, None) => false,
        (Some(_), _) => true,
        (None, Some(origin)) => {
            let host = origin.split_once("://").map_or(origin, |(_, host)| host);
            ctx.header("host").is_none_or(|own| !own.eq_ignore_ascii_case(host))
        }
    };
    foreign && !origin.is_some_and(permitted)
}

/// Answers a path that no route has.
pub(crate) async fn outside_the_api(
    config: &HttpConfig,
    path: &str,
    decoded: &str,
    headers: &HeaderMap,
) -> Response<ReplyBody> {
    if let (Some(ui), Some(dir)) = (&config.ui_path, &config.ui_dir)
        && let Some(below) = decoded.strip_prefix(ui.as_str())
    {
        return plain_response(custom_ui::answer(dir, below, accepts_gzip(headers)).await, Some(config));
    }
    let reply = match &config.ui_path {
        Some(ui) if path == "/" => Reply::new(
            StatusCode::MOVED_PERMANENTLY,
            Content::Other("text/html; charset=utf-8"),
            format!("<a href=\"{ui}\">Moved Permanently</a>.\n\n"),
        )
        .with("location", ui),
        Some(ui) if path.starts_with(ui.as_str()) => {
            ui_assets::answer(config, &path[ui.len()..], headers, accepts_gzip(headers)).await
        }
        Some(ui) if ui.strip_suffix('/') == Some(path) => {
            Reply::new(StatusCode::MOVED_PERMANENTLY, Content::None, "").with("location", ui)
        }
        None if path == "/" => Reply::new(StatusCode::OK, Content::Text, DISABLED),
        _ if decoded.contains("/v1/") => Reply::new(StatusCode::NOT_FOUND, Content::Text, NOT_AN_ENDPOINT),
        _ => Reply::new(StatusCode::NOT_FOUND, Content::Text, NOT_THE_API),
    };
    let known = reply.status != StatusCode::NOT_FOUND;
    plain_response(reply, known.then_some(config))
}
