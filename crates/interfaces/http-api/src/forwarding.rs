//! Has the servers forward a request to Consul, which owns keys, sessions and more during a migration. The `migration` crate describes the flow.

use crate::{
    context::Ctx,
    error::HttpError,
    handlers::validate_written_key,
    options,
    reply::{Content, Reply},
};
use api::bridge::{NO_FORWARD, is_forwarded};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use rpc::migration::{Effect, HttpCall, HttpReply, MigrationAnswer, MigrationRequest};
use runtime::Shutdown;
use serde_json::json;
use std::sync::atomic::Ordering;
use types::{
    RequestError, Str,
    error::text::forwarding_datacenter,
    txn::{KvVerb, TxnOp},
};

/// How often a request is routed again after a refusal. The second time is for the primary datacenter, or for a server that lags.
pub(crate) const ATTEMPTS_MAX: u8 = 2;
/// Consul would ignore the last two, and so do something else.
const NOT_FORWARDED_WITH: [&str; 3] = [NO_FORWARD, "ttl", "watch"];
/// Parameters that this agent or the server acts on.
const CONSUMED: [&str; 9] =
    ["token", "dc", "datacenter", "ns", "namespace", "partition", "ap", "pretty", "wait"];

/// The datacenter that forwards the request, if `error` says that one does.
pub(crate) fn refused_by(method: &Method, path: &str, error: &[u8]) -> Option<Str> {
    let datacenter = forwarding_datacenter(std::str::from_utf8(error).ok()?)?;
    is_forwarded(method.as_str(), path).then(|| Str::new(datacenter))
}

/// Whether to try to forward a request. `owner` has refused it; without one, this agent goes by the last answer of its own servers.
pub(crate) fn is_wanted(ctx: &Ctx<'_>, path: &str, owner: Option<&Str>) -> bool {
    let is_expected = || {
        ctx.server.is_forwarding.load(Ordering::Relaxed)
            && ctx.datacenter().is_none()
            && !path.starts_with("/v1/catalog/")
    };
    (owner.is_some() || is_expected())
        && is_forwarded(ctx.method.as_str(), path)
        && ctx.tenancy().is_default()
        && !NOT_FORWARDED_WITH.iter().any(|name| ctx.params.has(name))
}

/// A session with its defaults filled in, because Consul would take those of its server.
fn session(ctx: &Ctx<'_>, body: &[u8]) -> Option<Bytes> {
    let session = api::request::session(body).ok()?.check(0).ok()?;
    let checks = session.service_checks.iter().flatten();
    if checks.clone().any(|check| !["", "default"].contains(&check.namespace.as_str())) {
        return None;
    }
    let body = json!({
        "Name": session.name,
        "Node": if session.node.is_empty() { ctx.config.node_name.as_str() } else { session.node.as_str() },
        "LockDelay": format!("{}ns", session.lock_delay_ns),
        "Behavior": session.behavior.as_str(),
        "TTL": session.ttl,
        "NodeChecks": session.node_checks,
        "ServiceChecks": Vec::from_iter(checks.map(|check| json!({ "ID": check.id }))),
    });
    Some(body.to_string().into())
}

/// Whether an end of an intention excludes the default namespace and partition.
fn names_namespace(ctx: &Ctx<'_>) -> bool {
    let ends = ["source", "destination"].into_iter().map(|end| ctx.params.get(end));
    // Consul handles a leading peer itself.
    let local = ends.map(|name| {
        name.strip_prefix("peer:").and_then(|rest| rest.split_once('/')).map_or(name, |(_, rest)| rest)
    });
    let mut scopes = local.flat_map(|name| name.rsplit('/').skip(1));
    scopes.any(|scope| !["", "*", "default"].iter().any(|own| own.eq_ignore_ascii_case(scope)))
}

/// Returns `None` for a request that is invalid, or that Consul cannot answer. Its handler then says why.
fn call(ctx: &Ctx<'_>, path: &str, mut body: Bytes, is_refused: bool) -> Option<HttpCall> {
    let (index, wait) = options::blocking(ctx).ok()?;
    let read =
        |blocks: bool| Effect::Read { is_stale: ctx.params.has("stale"), blocks: blocks.then_some(wait) };
    let effect = match path {
        _ if *ctx.method == Method::GET => read(index > 0),
        "/v1/txn" => {
            let ops = api::request::txn(&body, &ctx.tenancy()).ok()?;
            // Only a server knows whose nodes it names, and its refusal says nothing about them if there are keys too.
            let keys = ops.iter().filter(|op| matches!(op, TxnOp::Kv { .. })).count();
            if !(keys == ops.len() || keys == 0 && is_refused)
                || ops.iter().any(|op| !op.owner().is_default())
            {
                return None;
            }
            for op in &ops {
                if let TxnOp::Kv { verb: KvVerb::Set | KvVerb::Cas | KvVerb::Lock, key, .. } = op {
                    validate_written_key(ctx, key).ok()?;
                }
            }
            if ops.iter().any(TxnOp::writes) { Effect::Write } else { read(false) }
        }
        // Consul would drop the namespace, and admit the service of that name in its only one.
        "/v1/connect/intentions/exact" if names_namespace(ctx) => return None,
        "/v1/session/create" => {
            body = session(ctx, &body)?;
            Effect::Write
        }
        _ if path.starts_with("/v1/kv/") && *ctx.method == Method::PUT && !ctx.params.has("release") => {
            validate_written_key(ctx, ctx.tail).ok()?;
            Effect::Write
        }
        _ if path.starts_with("/v1/session/renew/") => Effect::Renewal,
        _ => Effect::Write,
    };
    let query = ctx.params.encode_without(&CONSUMED).into();
    Some(HttpCall { method: ctx.method.as_str().into(), path: path.into(), query, body, effect })
}

fn reply(HttpReply { status, headers, body }: HttpReply) -> Reply {
    let content =
        match headers.iter().find(|(name, _)| name == "content-type").map(|(_, value)| value.as_str()) {
            Some("application/json") => Content::Json,
            _ if status >= 400 && !body.is_empty() => Content::Text,
            Some(_) => Content::Other("text/plain"),
            None => Content::None,
        };
    let mut reply =
        Reply::new(StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY), content, body);
    let is_passed = |name: &str| {
        name.starts_with("x-consul-") && name != "x-consul-default-acl-policy"
            || ["x-content-type-options", "content-security-policy", "retry-after"].contains(&name)
    };
    let header = |(name, value): &(Str, Str)| {
        Some((HeaderName::try_from(name.as_str()).ok()?, HeaderValue::from_str(value).ok()?))
    };
    reply.extra.extend(headers.iter().filter(|(name, _)| is_passed(name)).filter_map(header));
    reply
}

/// Returns Consul's response, or `None` if the request is this cluster's to answer.
pub(crate) async fn forward(
    ctx: &Ctx<'_>,
    path: &str,
    body: Bytes,
    owner: Option<Str>,
    stop: &Shutdown,
) -> Option<Reply> {
    let call = call(ctx, path, body, owner.is_some())?;
    let _in_progress = ctx.server.in_progress.subscribe();
    let is_read = matches!(call.effect, Effect::Read { .. });
    let remote = owner.filter(|name| !name.eq_ignore_ascii_case(&ctx.config.datacenter));
    let is_own = remote.is_none();
    let answer = tokio::select! {
        biased;
        answer = ctx.agent().migrate(remote, ctx.token(), MigrationRequest::Forward(Box::new(call))) => answer.map_err(HttpError::from),
        () = stop.wait(), if is_read => Err(RequestError::ShuttingDown.into()),
    };
    if is_own && let Ok(answer) = &answer {
        ctx.server.is_forwarding.store(matches!(answer, MigrationAnswer::Forwarded(_)), Ordering::Relaxed);
    }
    match answer {
        Ok(MigrationAnswer::Forwarded(answer)) => Some(reply(answer)),
        Ok(MigrationAnswer::NotForwarded | MigrationAnswer::Phase(_) | MigrationAnswer::Retrying(_)) => None,
        Err(error) => Some(error.into()),
    }
}
