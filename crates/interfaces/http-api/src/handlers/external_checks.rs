//! `/v1/operator/external-checks`. Not in Consul.

use super::common::{ReplyFuture, array, configure, objects, read_once, unexpected};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use api::encode;
use bytes::Bytes;
use types::{
    NodeName, RequestError, Str,
    command::Command,
    external::{ExternalCommand, ExternalOp, ExternalQuery, ExternalRows},
    query::{Query, QueryOptions, QueryResult},
};

pub(crate) fn list<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (response, options) =
            read_once(ctx, Query::External(ExternalQuery::Partitions { count_checks: true })).await?;
        let QueryResult::External(ExternalRows::Partitions(rows)) = response.result else {
            return Err(unexpected());
        };
        let mut shown = Vec::new();
        for row in rows {
            let nodes = unmarked(ctx, &row.partition, &options).await?;
            shown.push((row, nodes));
        }
        Ok(Reply::json(objects(&shown, |object, (row, unmarked)| {
            encode::string(object.dynamic("Partition"), &row.partition);
            object.dynamic("Checkers").extend(objects(&row.checkers, |object, checker| {
                encode::string(object.dynamic("Node"), &checker.name);
                encode::u64(object.dynamic("Checks"), checker.checks);
            }));
            if let Some(nodes) = unmarked {
                array(object.dynamic("UncheckedNodes"), nodes, |out, node| encode::string(out, node));
            }
        })))
    })
}

/// `None` if the server is too old to tell.
async fn unmarked(
    ctx: &Ctx<'_>,
    partition: &Str,
    options: &QueryOptions,
) -> Result<Option<Vec<NodeName>>, HttpError> {
    let query = Query::External(ExternalQuery::Unmarked { partition: partition.clone() });
    let response = match ctx.server.query.query(query, options.clone()).await {
        Err(RequestError::Malformed(_)) => return Ok(None),
        other => other?,
    };
    let QueryResult::External(ExternalRows::Unmarked(nodes)) = response.result else {
        return Err(unexpected());
    };
    Ok(Some(nodes))
}

pub(crate) fn release<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let command =
            ExternalCommand { partition: ctx.tenancy().partition().into(), op: ExternalOp::Release };
        configure(ctx, Command::External(Box::new(command))).await.map(|_| Reply::bool(true))
    })
}
