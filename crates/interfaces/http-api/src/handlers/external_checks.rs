//! `/v1/operator/external-checks`. Not in Consul.

use super::common::{ReplyFuture, configure, objects, read_once, unexpected};
use crate::{context::Ctx, reply::Reply};
use api::encode;
use bytes::Bytes;
use types::{
    command::Command,
    external::{ExternalCommand, ExternalOp, ExternalQuery, ExternalRows},
    query::{Query, QueryResult},
};

pub(crate) fn list<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (response, _) =
            read_once(ctx, Query::External(ExternalQuery::Partitions { count_checks: true })).await?;
        let QueryResult::External(ExternalRows::Partitions(rows)) = response.result else {
            return Err(unexpected());
        };
        Ok(Reply::json(objects(&rows, |object, row| {
            encode::string(object.dynamic("Partition"), &row.partition);
            object.dynamic("Checkers").extend(objects(&row.checkers, |object, checker| {
                encode::string(object.dynamic("Node"), &checker.name);
                encode::u64(object.dynamic("Checks"), checker.checks);
            }));
        })))
    })
}

pub(crate) fn release<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let command =
            ExternalCommand { partition: ctx.tenancy().partition().into(), op: ExternalOp::Release };
        configure(ctx, Command::External(Box::new(command))).await.map(|_| Reply::bool(true))
    })
}
