//! `/v1/kv-replication/*`: the prefixes that a secondary datacenter replicates. Not in Consul.

use super::common::{ReplyFuture, configure, objects, read_once, unexpected, with_meta};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use api::encode;
use bytes::Bytes;
use types::{
    command::Command,
    kv_replica::{ReplicaCommand, ReplicaOp},
    query::{Query, QueryResult},
};

pub(crate) fn prefixes<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (response, options) = read_once(ctx, Query::KvReplicas(Some(ctx.tenancy()))).await?;
        let QueryResult::KvReplicas(rows) = response.result else { return Err(unexpected()) };
        let body = objects(&rows, |object, row| {
            encode::string(object.dynamic("Prefix"), &row.prefix);
            encode::bool(object.dynamic("Ready"), row.position.is_some());
            if let Some(position) = row.position {
                encode::u64(object.dynamic("PrimaryIndex"), position.index);
                encode::string(
                    object.dynamic("LastSync"),
                    &api::time::rfc3339(position.time_ms.cast_signed()),
                );
            }
        });
        Ok(with_meta(body, response.meta, &options))
    })
}

pub(crate) fn enable<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move { write(ctx, ReplicaOp::Enable { overwrite: ctx.flag("overwrite")? }).await })
}

pub(crate) fn disable<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(write(ctx, ReplicaOp::Disable))
}

async fn write(ctx: &Ctx<'_>, op: ReplicaOp) -> Result<Reply, HttpError> {
    let command = ReplicaCommand { tenancy: ctx.tenancy(), prefix: ctx.tail.into(), op };
    configure(ctx, Command::KvReplica(Box::new(command))).await.map(|_| Reply::bool(true))
}
