//! `/v1/partition*` and `/v1/namespace*`, and the check that a request's partition and namespace exist.

use super::{
    common::{ReplyFuture, json_reply, plain_options, submit},
    read_back::or_submitted,
};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read::{Read, missing},
    reply::Reply,
    shape::Shape,
};
use api::decode::DecodeError;
use bytes::Bytes;
use std::sync::Arc;
use types::{
    Str, Tenancy,
    command::Command,
    names::fold,
    query::{PartitionDetails, Query, QueryResponse, QueryResult},
};

const NO_NAME: &str = "Must specify a name in the path or in the body";

pub(crate) fn partitions(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    plain(ctx, Query::PartitionDetails { name: None }, Shape::Plain)
}

pub(crate) fn partition(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = fold(ctx.required_tail(NO_NAME)?);
    plain(ctx, Query::PartitionDetails { name: Some(name) }, Shape::One)
}

pub(crate) fn namespaces(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    plain(ctx, Query::Namespaces { partition: partition_of(ctx), name: None }, Shape::Plain)
}

pub(crate) fn namespace(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = fold(ctx.required_tail(NO_NAME)?);
    plain(ctx, Query::Namespaces { partition: partition_of(ctx), name: Some(name) }, Shape::One)
}

fn plain(ctx: &Ctx<'_>, query: Query, shape: Shape) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    options.filter = None;
    Ok(Read { shape, ..Read::plain(query, options) })
}

fn partition_of(ctx: &Ctx<'_>) -> Str {
    Str::new(ctx.tenancy().partition())
}

pub(crate) fn set_partition<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (mut row, disable_gossip) = api::request::partition(&body).map_err(decode_error)?;
        row.name = name(ctx, &row.name)?;
        let query = Query::PartitionDetails { name: Some(row.name.clone()) };
        let submitted = PartitionDetails { row: Arc::new(row.clone()), disable_gossip };
        let row = Box::new(row);
        // Use `PartitionWithoutGossipSet` only when needed, because older servers cannot apply it.
        let command =
            if disable_gossip { Command::PartitionWithoutGossipSet(row) } else { Command::PartitionSet(row) };
        submit(ctx, command).await?;
        let rows = |found| if let QueryResult::PartitionDetails(rows) = found { Some(rows) } else { None };
        let stored = or_submitted(written(ctx, query).await, rows, submitted);
        Ok(json_reply(|out| api::encode::partition(out, &stored.row, stored.disable_gossip)))
    })
}

pub(crate) fn set_namespace<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut row = api::request::namespace(&body).map_err(decode_error)?;
        row.name = name(ctx, &row.name)?;
        row.partition = match row.partition.as_str() {
            "" => partition_of(ctx),
            given => fold(given),
        };
        let query = Query::Namespaces { partition: row.partition.clone(), name: Some(row.name.clone()) };
        submit(ctx, Command::NamespaceSet(Box::new(row.clone()))).await?;
        let rows = |found| if let QueryResult::Namespaces(rows) = found { Some(rows) } else { None };
        let stored = or_submitted(written(ctx, query).await, rows, row);
        Ok(json_reply(|out| api::encode::namespace(out, &stored)))
    })
}

pub(crate) fn delete_partition<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = fold(ctx.required_tail(NO_NAME)?);
        submit(ctx, Command::PartitionDelete { name }).await.map(|()| Reply::empty())
    })
}

pub(crate) fn delete_namespace<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = fold(ctx.required_tail(NO_NAME)?);
        submit(ctx, Command::NamespaceDelete { partition: partition_of(ctx), name })
            .await
            .map(|()| Reply::empty())
    })
}

fn decode_error(e: DecodeError) -> HttpError {
    HttpError::bad_request(format!("Request decoding failed: {e}"))
}

/// Returns the name from the path or the body. If both specify a name, the names must match.
fn name(ctx: &Ctx<'_>, body: &str) -> Result<Str, HttpError> {
    match (ctx.tail, body) {
        ("", "") => Err(HttpError::bad_request(NO_NAME)),
        ("", name) | (name, "") => Ok(fold(name)),
        (path, name) if path.eq_ignore_ascii_case(name) => Ok(fold(name)),
        (path, name) => Err(HttpError::bad_request(format!(
            "The names in the path ({}) and in the body ({}) differ",
            api::decode::quote(path),
            api::decode::quote(name)
        ))),
    }
}

/// Reads an object back after a write, to get its stored form and Raft indexes.
pub(super) async fn stored(ctx: &Ctx<'_>, query: Query) -> Result<QueryResult, HttpError> {
    Ok(lookup(ctx, query).await?.result)
}

/// Reads back a partition or namespace after a write, from the primary datacenter if it has not been replicated here yet.
async fn written(ctx: &Ctx<'_>, query: Query) -> Result<QueryResult, HttpError> {
    let (found, primary) = (lookup(ctx, query.clone()).await?, &ctx.config.primary_datacenter);
    let absent = matches!(&found.result, QueryResult::Namespaces(rows) if rows.is_empty())
        || matches!(&found.result, QueryResult::PartitionDetails(rows) if rows.is_empty());
    if !absent || found.meta.filtered_by_acls || primary.is_empty() {
        return Ok(found.result);
    }
    Ok(ctx.server.query.query(query, plain_options(ctx, Some(primary.clone()))).await?.result)
}

async fn lookup(ctx: &Ctx<'_>, query: Query) -> Result<QueryResponse, HttpError> {
    Ok(ctx.server.query.query(query, plain_options(ctx, ctx.datacenter())).await?)
}

/// Checks that the partition and namespace exist.
///
/// # Errors
/// Status 400, naming the missing partition or namespace.
pub(crate) async fn must_exist(ctx: &Ctx<'_>, tenancy: &Tenancy) -> Result<(), HttpError> {
    if ctx.config.is_implicit_tenancy(tenancy) {
        return Ok(());
    }
    let (partition, namespace) = (Str::new(tenancy.partition()), Str::new(tenancy.namespace()));
    let query = Query::Namespaces { partition: partition.clone(), name: Some(namespace) };
    // A namespace hidden by ACLs still exists. The request's own permissions are checked separately.
    let found = lookup(ctx, query).await?;
    if found.meta.filtered_by_acls
        || matches!(found.result, QueryResult::Namespaces(rows) if !rows.is_empty())
    {
        return Ok(());
    }
    let found = lookup(ctx, Query::Partitions { name: Some(partition) }).await?;
    let partition_exists = found.meta.filtered_by_acls
        || !matches!(found.result, QueryResult::Partitions(rows) if rows.is_empty());
    // The `migrate` command matches the error text that precedes the hint, so keep that text stable.
    let hint = if partition_exists && tenancy.namespace() == "*" {
        "; this request does not support the wildcard namespace"
    } else {
        ""
    };
    Err(HttpError::bad_request(format!("{}{hint}", tenancy.missing(partition_exists))))
}

pub(crate) fn show_rows(read: &Read, response: &QueryResponse) -> Reply {
    use api::encode as e;
    let mut out = Vec::new();
    match (&response.result, read.shape) {
        (QueryResult::PartitionDetails(rows), Shape::One) => match rows.first() {
            Some(p) => e::partition(&mut out, &p.row, p.disable_gossip),
            None => return missing(),
        },
        (QueryResult::Namespaces(rows), Shape::One) => match rows.first() {
            Some(row) => e::namespace(&mut out, row),
            None => return missing(),
        },
        (QueryResult::PartitionDetails(rows), _) => e::partitions(&mut out, rows),
        (QueryResult::Namespaces(rows), _) => e::namespaces(&mut out, rows.iter().map(Arc::as_ref)),
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
