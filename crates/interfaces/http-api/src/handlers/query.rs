//! `/v1/query*`: prepared queries.

use super::common::{ReplyFuture, failed, json_reply, kept_id, submit};
use crate::{
    context::{Ctx, parse_bool},
    error::HttpError,
    options::{Family, query_options},
    read::Read,
    reply::Reply,
};
use bytes::Bytes;
use types::{
    Str,
    command::Command,
    names::fold_id,
    prepared::{Execute, ExecuteTarget},
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

const ID_LENGTH: usize = 36;
const QUERY_NOT_FOUND: &str = "Query not found";
const INVALID_ID: &str = "failed prepared query lookup: index error: UUID must be 36 characters";

fn is_id(text: &str) -> bool {
    text.len() == ID_LENGTH
}

fn options(ctx: &Ctx<'_>) -> Result<QueryOptions, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    (options.filter, options.node_meta, options.near) = (None, Vec::new(), Str::default());
    Ok(options)
}

pub(crate) fn list(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read::plain(Query::PreparedQueries { id: None }, options(ctx)?))
}

pub(crate) fn get(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read::plain(Query::PreparedQueries { id: Some(fold_id(ctx.tail)) }, options(ctx)?))
}

pub(crate) fn explain(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = options(ctx)?;
    options.min_index = 0;
    let execution = Execute { explain: true, ..Execute::new(ExecuteTarget::Named(Str::new(ctx.tail))) };
    Ok(Read::plain(Query::Execute(Box::new(execution)), options))
}

pub(crate) fn execute(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let mut options = options(ctx)?;
    options.min_index = 0;
    let p = &ctx.params;
    let limit = match p.get("limit") {
        "" => 0,
        text => text.parse::<i64>().map_err(|_invalid| {
            HttpError::internal(format!(
                "Bad limit: expected a whole number, not {}",
                api::decode::quote(text)
            ))
        })?,
    };
    let connect = match p.get("connect") {
        "" => false,
        text => parse_bool(text).ok_or_else(|| {
            let quoted = api::decode::quote(text);
            HttpError::internal(format!(
                "Error parsing 'connect' value: expected true or false, not {quoted}"
            ))
        })?,
    };
    // Behind a proxy, the first address in `X-Forwarded-For` is the client's.
    let forwarded = ctx.header("x-forwarded-for").and_then(|list| list.split(',').next());
    let source = forwarded.and_then(|ip| ip.trim().parse().ok()).or(ctx.peer);
    let execution = Execute {
        limit: u64::try_from(limit).unwrap_or(0),
        connect,
        near: Str::new(p.get("near")),
        agent: ctx.config.node_name.clone(),
        source,
        seed: ctx.server.random() | 1,
        ..Execute::new(ExecuteTarget::Named(Str::new(ctx.tail)))
    };
    let missing_is_failure = crate::cache_control::cache_control(ctx)?.is_some();
    Ok(Read { missing_is_failure, ..Read::plain(Query::Execute(Box::new(execution)), options) })
}

pub(crate) fn create<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut submitted = api::request::prepared_query(&body).map_err(|e| HttpError::decode(&e))?;
        if ctx.params.has("keep-id") {
            submitted.query.id = kept_id(ctx, &submitted.query.id).await?;
        } else if submitted.query.id.is_empty() {
            submitted.query.id = ctx.agent().fresh_id();
        } else {
            return Err(HttpError::internal("ID must be empty when creating a new prepared query"));
        }
        let id = submitted.query.id.clone();
        store(ctx, submitted, true).await?;
        Ok(Reply::json(serde_json::json!({ "ID": id }).to_string()))
    })
}

pub(crate) fn update<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut submitted = match body.is_empty() {
            true => api::request::PreparedQueryBody::default(),
            false => api::request::prepared_query(&body).map_err(|e| HttpError::decode(&e))?,
        };
        // The ID in the path overrides any in the body.
        submitted.query.id = id(ctx)?;
        store(ctx, submitted, false).await?;
        Ok(Reply::empty())
    })
}

async fn store(ctx: &Ctx<'_>, body: api::request::PreparedQueryBody, create: bool) -> Result<(), HttpError> {
    body.query.check(body.bad_ttl.as_deref()).map_err(|text| HttpError::internal(text.as_str()))?;
    submit(ctx, Command::PreparedQuerySet { query: Box::new(body.query), create }).await
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        submit(ctx, Command::PreparedQueryDelete { id: id(ctx)? }).await?;
        Ok(Reply::empty())
    })
}

fn id(ctx: &Ctx<'_>) -> Result<Str, HttpError> {
    if !is_id(ctx.tail) {
        return Err(HttpError::internal(format!("Prepared Query lookup failed: {INVALID_ID}")));
    }
    Ok(fold_id(ctx.tail))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::PreparedQueries(rows) = &response.result else { return read.unfit(response) };
    match &read.query {
        Query::PreparedQueries { id: Some(id) } if rows.is_empty() => failed(match is_id(id) {
            true => HttpError::not_found(QUERY_NOT_FOUND),
            false => HttpError::internal(INVALID_ID),
        }),
        _ => json_reply(|out| api::encode::prepared_queries(out, rows)),
    }
}

/// Encodes the response of `execute` or `explain`.
pub(crate) fn show_executed(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Executed(executed) = &response.result else { return read.unfit(response) };
    if !executed.error.is_empty() {
        return failed(HttpError::internal(executed.error.as_str()));
    }
    if executed.query.is_none() {
        return failed(match read.missing_is_failure {
            true => HttpError::internal(QUERY_NOT_FOUND),
            false => HttpError::not_found(QUERY_NOT_FOUND),
        });
    }
    let mut out = Vec::with_capacity(512 * (1 + executed.nodes.len()));
    let meta = QueryMeta {
        consistency: read.options.consistency,
        filtered_by_acls: response.meta.filtered_by_acls && !read.options.token.is_empty(),
        ..response.meta
    };
    match &read.query {
        Query::Execute(execution) if execution.explain => api::encode::explained(&mut out, executed, &meta),
        _ => api::encode::executed(&mut out, executed, &meta),
    }
    Reply::json(out)
}
