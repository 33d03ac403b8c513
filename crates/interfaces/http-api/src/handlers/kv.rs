//! `/v1/kv/*`

use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read::{Read, missing},
    reply::{Content, Reply},
    shape::Shape,
};
use bytes::Bytes;
use http::StatusCode;
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    Denial, RequestError, Str,
    command::{Command, CommandResponse, KvOp},
    names::fold_id,
    query::{Query, QueryOptions, QueryResponse, QueryResult},
};

/// Bounds of a key's time to live, milliseconds.
const TTL_MIN_MS: u64 = 1_000;
const TTL_MAX_MS: u64 = 87_600 * 3_600 * 1_000;
pub(super) const NO_KEY: &str = "Missing key name";

/// The options of a read of keys, which has neither filters nor nodes.
pub(super) fn options(ctx: &Ctx<'_>) -> Result<QueryOptions, HttpError> {
    let options = query_options(ctx, Family::Other)?;
    Ok(QueryOptions { filter: None, node_meta: Vec::new(), near: Str::default(), ..options })
}

pub(crate) fn get(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = options(ctx)?;
    let tenancy = ctx.tenancy();
    let p = &ctx.params;
    // One change may wake thousands of watchers, which then share the encoded response.
    let read =
        |query, options: QueryOptions| Read { keep: options.min_index > 0, ..Read::plain(query, options) };
    if p.has("keys") {
        let separator = match p.get("separator") {
            // A misspelling that clients rely on.
            "" => p.get("seperator"),
            s => s,
        };
        let query = Query::KvKeys { tenancy, prefix: Str::new(ctx.tail), separator: Str::new(separator) };
        return Ok(Read { empty_is_missing: !ctx.tail.is_empty(), ..read(query, options) });
    }
    if p.has("recurse") {
        return Ok(read(Query::KvList { tenancy, prefix: Str::new(ctx.tail) }, options));
    }
    let query = Query::KvGet { tenancy, key: Str::new(ctx.required_tail(NO_KEY)?) };
    if p.has("raw") {
        return Ok(Read { shape: Shape::KvRaw, ..Read::plain(query, options) });
    }
    Ok(read(query, options))
}

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, value: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let key = Str::new(ctx.required_tail(NO_KEY)?);
        refuse_conflict(ctx, &["cas", "acquire", "release"])?;
        if !ctx.params.has("release") {
            validate_written_key(ctx, &key)?;
        }
        let flags = match ctx.params.get("flags") {
            "" if !ctx.params.has("flags") => 0,
            _ => number(ctx, "flags")?,
        };
        let op = if ctx.params.has("cas") {
            KvOp::Cas { key, value, flags, index: number(ctx, "cas")? }
        } else if ctx.params.has("acquire") {
            KvOp::Lock { key, value, flags, session: fold_id(ctx.params.get("acquire")) }
        } else if ctx.params.has("release") {
            KvOp::Unlock { key, value, flags, session: fold_id(ctx.params.get("release")) }
        } else {
            KvOp::Set { key, value, flags }
        };
        let op = match ttl_ms(ctx)? {
            Some(ttl_ms) => KvOp::WithTtl { ttl_ms, write: Box::new(op) },
            None => op,
        };
        write(ctx, op).await
    })
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        refuse_conflict(ctx, &["recurse", "cas"])?;
        if ctx.params.has("recurse") {
            return write(ctx, KvOp::DeleteTree { prefix: Str::new(ctx.tail) }).await;
        }
        let key = Str::new(ctx.required_tail(NO_KEY)?);
        let op = if ctx.params.has("cas") {
            KvOp::DeleteCas { key, index: number(ctx, "cas")? }
        } else {
            KvOp::Delete { key }
        };
        write(ctx, op).await
    })
}

pub(super) async fn write(ctx: &Ctx<'_>, op: KvOp) -> Result<Reply, HttpError> {
    let command = Command::Kv { tenancy: ctx.tenancy(), op };
    let (_index, answer) =
        ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await.map_err(|e| {
            match e {
                RequestError::Refused(text) if Denial::of(&e) != Some(Denial::ReadOnlyReplica) => {
                    HttpError::internal(format!("raft apply failed: {text}"))
                }
                other => other.into(),
            }
        })?;
    Ok(Reply::bool(!matches!(answer, CommandResponse::Bool(false))))
}

/// `ttl`: how long the key lives if it is not written again; beyond Consul's API.
fn ttl_ms(ctx: &Ctx<'_>) -> Result<Option<u64>, HttpError> {
    if !ctx.params.has("ttl") {
        return Ok(None);
    }
    let text = ctx.params.get("ttl");
    let bad = |why: &str| HttpError::bad_request(format!("Invalid ttl {}: {why}", api::decode::quote(text)));
    let ns = api::duration::parse_ns(text).map_err(|e| bad(&e.explain()))?;
    let ms = u64::try_from(ns / 1_000_000).unwrap_or(0);
    if (TTL_MIN_MS..=TTL_MAX_MS).contains(&ms) {
        Ok(Some(ms))
    } else {
        Err(bad("it must be between 1s and 87600h"))
    }
}

/// Refuses a key that is unsafe as a path, if the agent is configured to. Only writes are checked, so that no stored key is out of reach.
pub(crate) fn validate_written_key(ctx: &Ctx<'_>, key: &str) -> Result<(), HttpError> {
    if !ctx.config.validate_kv_keys {
        return Ok(());
    }
    let decoded = key.to_ascii_lowercase().replace("%2f", "/").replace("%2e", ".");
    let problem = if decoded.split('/').any(|segment| segment == "..") {
        "has a \"..\" segment"
    } else if key.trim() != key {
        "starts or ends with white space"
    } else {
        return Ok(());
    };
    let key = api::decode::quote(key);
    Err(HttpError::bad_request(format!(
        "Invalid key {key}: it {problem}, and disable_kv_key_validation is false"
    )))
}

fn refuse_conflict(ctx: &Ctx<'_>, names: &[&str]) -> Result<(), HttpError> {
    if names.iter().filter(|n| ctx.params.has(n)).count() > 1 {
        return Err(HttpError::bad_request(format!("Conflicting flags: {}\n", ctx.params.encode())));
    }
    Ok(())
}

/// A number of a parameter; what is wrong with it is a 500, as it always was.
fn number(ctx: &Ctx<'_>, name: &str) -> Result<u64, HttpError> {
    let text = ctx.params.get(name);
    text.parse().map_err(|_invalid| {
        let text = api::decode::quote(text);
        HttpError::internal(format!("Invalid {name} {text}: expected a whole number from 0 to 2^64-1"))
    })
}

/// A user's bytes, which no browser may interpret.
pub(super) fn raw(value: Bytes) -> Reply {
    Reply::new(StatusCode::OK, Content::Other("text/plain"), value)
        .with("x-content-type-options", "nosniff")
        .with("content-security-policy", "sandbox")
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let mut out = Vec::new();
    match &response.result {
        QueryResult::Kv(None) => return missing(),
        QueryResult::Kv(Some(entry)) if read.shape == Shape::KvRaw => return raw(entry.value.clone()),
        QueryResult::Kv(Some(entry)) => {
            out.reserve(entry.value.len() * 4 / 3 + entry.key.len() + 128);
            api::encode::kv_entries(&mut out, [&**entry]);
        }
        QueryResult::KvList(list) if list.is_empty() => return missing(),
        QueryResult::KvList(list) => {
            // A buffer that grows leaves as much freed memory behind, which the budget for responses does not count.
            out.reserve(rpc::response_bytes(&response.result));
            api::encode::kv_entries(&mut out, list.iter().map(Arc::as_ref));
        }
        QueryResult::KvKeys(keys) if keys.is_empty() && read.empty_is_missing => return missing(),
        QueryResult::KvKeys(keys) => api::encode::strings(&mut out, keys),
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
