//! `/v1/kv-history/*`: earlier versions of keys. Not in Consul.

mod revert_tree;

use super::{
    common::{ReplyFuture, configure, objects, read_once, unexpected, with_meta},
    kv::{self, NO_KEY},
};
use crate::{context::Ctx, error::HttpError, read::missing, reply::Reply};
use api::{
    decode::quote,
    encode::{self, Object},
};
use bytes::Bytes;
use http::StatusCode;
use similar::TextDiff;
use std::{sync::Arc, time::Duration};
use types::{
    Str,
    command::{Command, CommandResponse, KvOp},
    kv_history::{HistoryCommand, HistoryPrefix, HistoryQuery, HistoryRows, Version},
    query::{Query, QueryResult},
    record::{KeyRange, KvEntry},
};

/// After this time, the diff algorithm settles for a non-minimal result.
const DIFF_TIMEOUT: Duration = Duration::from_millis(100);
/// The sentinel Raft index that selects a key's current version.
const CURRENT: u64 = u64::MAX;

pub(crate) fn prefixes<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (HistoryRows::Prefixes(rows), reply) =
            read(ctx, HistoryQuery::Prefixes(Some(ctx.tenancy()))).await?
        else {
            return Err(unexpected());
        };
        Ok(reply(objects(&rows, prefix_fields)))
    })
}

pub(crate) fn enable<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (tenancy, prefix) = (ctx.tenancy(), Str::new(ctx.tail));
        let (HistoryRows::Prefixes(rows), _) =
            read(ctx, HistoryQuery::Prefixes(Some(tenancy.clone()))).await?
        else {
            return Err(unexpected());
        };
        // Keep the stored value of any retention limit that the request omits. Resetting it to the default could discard key versions.
        let stored = rows.iter().find(|row| row.prefix == prefix).map(|row| row.retention);
        let retention = api::request::history_retention(&body, stored.unwrap_or_default())
            .map_err(|e| HttpError::bad_request(format!("Request decode failed: {e}")))?;
        write(ctx, HistoryCommand::Enable { tenancy, prefix, retention }).await
    })
}

pub(crate) fn disable<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(write(ctx, HistoryCommand::Disable { tenancy: ctx.tenancy(), prefix: Str::new(ctx.tail) }))
}

pub(crate) fn versions<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (HistoryRows::Versions(rows), reply) = read(ctx, HistoryQuery::Versions(key_range(ctx)?)).await?
        else {
            return Err(unexpected());
        };
        Ok(reply(objects(&rows, version_fields)))
    })
}

pub(crate) fn purge<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let through = optional_index(ctx, "through")?.unwrap_or(CURRENT);
        write(ctx, HistoryCommand::Purge { keys: key_range(ctx)?, through }).await
    })
}

pub(crate) fn entry<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let Some(entry) = entry_at(ctx, index(ctx, "at")?).await? else { return Ok(missing()) };
        if ctx.params.has("raw") {
            return Ok(kv::raw(entry.value.clone()));
        }
        let mut out = Vec::new();
        encode::kv_entry(&mut out, &entry);
        Ok(Reply::json(out))
    })
}

pub(crate) fn diff<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let old = entry_at(ctx, index(ctx, "from")?).await?;
        let new = entry_at(ctx, optional_index(ctx, "to")?.unwrap_or(CURRENT)).await?;
        let text = tokio::task::spawn_blocking(move || unified_diff(old.as_deref(), new.as_deref())).await;
        Ok(kv::raw(text.map_err(|e| HttpError::internal(e.to_string()))?.into()))
    })
}

pub(crate) fn revert<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        if ctx.flag("recurse")? {
            return Box::pin(revert_tree::run(ctx)).await;
        }
        if let Some(name) = ["at", "deleted-only", "dry-run"].into_iter().find(|name| ctx.params.has(name)) {
            return Err(HttpError::bad_request(format!("{name} needs recurse")));
        }
        let (to, cas) = (index(ctx, "to")?, optional_index(ctx, "cas")?);
        let index = entry_at(ctx, CURRENT).await?.map_or(0, |entry| entry.index.modify);
        if cas.is_some_and(|cas| cas != index) {
            return Ok(Reply::bool(false));
        }
        let key = Str::new(ctx.tail);
        let op = match entry_at(ctx, to).await? {
            Some(entry) => KvOp::Cas { key, value: entry.value.clone(), flags: entry.flags, index },
            None => KvOp::DeleteCas { key, index },
        };
        kv::write(ctx, op).await
    })
}

fn key_range(ctx: &Ctx<'_>) -> Result<KeyRange, HttpError> {
    let recurse = ctx.flag("recurse")?;
    let key = Str::new(if recurse { ctx.tail } else { ctx.required_tail(NO_KEY)? });
    Ok(KeyRange { tenancy: ctx.tenancy(), key, recurse })
}

fn index(ctx: &Ctx<'_>, name: &str) -> Result<u64, HttpError> {
    let text = ctx.params.get(name);
    text.parse().map_err(|_invalid| {
        HttpError::bad_request(format!("Invalid {name} {}: expected an index", quote(text)))
    })
}

fn optional_index(ctx: &Ctx<'_>, name: &str) -> Result<Option<u64>, HttpError> {
    ctx.params.has(name).then(|| index(ctx, name)).transpose()
}

/// Runs a KV history query. Returns the rows, and a function that builds a reply with the query's metadata headers.
async fn read(
    ctx: &Ctx<'_>,
    query: HistoryQuery,
) -> Result<(HistoryRows, impl FnOnce(Vec<u8>) -> Reply + use<>), HttpError> {
    let (response, options) = read_once(ctx, Query::KvHistory(query.clone())).await?;
    let (QueryResult::KvHistory(rows), meta) = (response.result, response.meta) else {
        return Err(unexpected());
    };
    let key = quote(ctx.tail);
    match (rows, query) {
        (HistoryRows::Disabled, _) => Err(HttpError::bad_request(format!(
            "No history is kept for {key}: enable it for a prefix with `kv history enable`"
        ))),
        (HistoryRows::Forgotten, HistoryQuery::Entry { at, .. }) => Err(HttpError::new(
            StatusCode::GONE,
            format!("The history of {key} does not reach back to index {at}"),
        )),
        (_, HistoryQuery::Entry { at, .. }) if at > meta.index && at != CURRENT => {
            Err(HttpError::bad_request(format!("Index {at} is after the current one, {}", meta.index)))
        }
        (rows, _) => Ok((rows, move |body| with_meta(body, meta, &options))),
    }
}

async fn entry_at(ctx: &Ctx<'_>, at: u64) -> Result<Option<Arc<KvEntry>>, HttpError> {
    let key = Str::new(ctx.required_tail(NO_KEY)?);
    let (rows, _) = read(ctx, HistoryQuery::Entry { tenancy: ctx.tenancy(), key, at }).await?;
    if let HistoryRows::Entry(entry) = rows { Ok(entry) } else { Err(unexpected()) }
}

async fn write(ctx: &Ctx<'_>, command: HistoryCommand) -> Result<Reply, HttpError> {
    Ok(match configure(ctx, Command::KvHistory(Box::new(command))).await? {
        CommandResponse::Number(purged) => Reply::json(format!(r#"{{"Purged":{purged}}}"#).into_bytes()),
        _ => Reply::bool(true),
    })
}

fn prefix_fields(object: &mut Object<'_>, row: &HistoryPrefix) {
    encode::string(object.dynamic("Prefix"), &row.prefix);
    encode::u64(object.dynamic("MaxVersions"), row.retention.versions);
    encode::string(
        object.dynamic("MaxAge"),
        &api::duration::format(Duration::from_millis(row.retention.age_ms)),
    );
    encode::u64(object.dynamic("MaxBytes"), row.retention.bytes);
    encode::u64(object.dynamic("Changes"), row.changes);
    encode::u64(object.dynamic("Bytes"), row.bytes);
}

fn version_fields(object: &mut Object<'_>, row: &Version) {
    encode::string(object.dynamic("Key"), &row.key);
    encode::u64(object.dynamic("Index"), row.index);
    encode::bool(object.dynamic("Deleted"), row.size.is_none());
    encode::u64(object.dynamic("Size"), row.size.unwrap_or(0));
    if let Ok(time_ms @ 1..) = i64::try_from(row.stamp.time_ms) {
        encode::string(object.dynamic("Time"), &api::time::rfc3339(time_ms));
    }
    if !row.stamp.accessor.is_empty() {
        encode::string(object.dynamic("AccessorID"), &row.stamp.accessor);
    }
}

/// Returns a unified diff, which is empty if both versions have the same value and flags.
fn unified_diff(old: Option<&KvEntry>, new: Option<&KvEntry>) -> String {
    let [old_content, new_content] =
        [old, new].map(|entry| entry.map(|entry| (&entry.value[..], entry.flags)));
    if old_content == new_content {
        return String::new();
    }
    let [old_name, new_name] = [old, new].map(|entry| match entry {
        Some(entry) => format!("{}\tindex {}, flags {}", entry.key, entry.index.modify, entry.flags),
        None => "/dev/null".to_owned(),
    });
    let values = [old_content, new_content].map(|content| content.unwrap_or_default().0);
    let hunks = match values.map(|value| str::from_utf8(value).ok().filter(|text| !text.contains('\0'))) {
        _ if values[0] == values[1] => String::new(),
        [Some(old), Some(new)] => {
            TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(old, new).unified_diff().to_string()
        }
        _ => "Binary values differ\n".to_owned(),
    };
    format!("--- {old_name}\n+++ {new_name}\n{hunks}")
}
