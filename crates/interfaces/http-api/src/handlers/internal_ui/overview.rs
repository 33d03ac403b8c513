//! `/v1/internal/ui/catalog-overview`: nodes, instances and checks by health state.

use super::{ReplyFuture, instances};
use crate::{
    context::Ctx,
    error::HttpError,
    handlers::common::{array, ask, unexpected},
    options::{Family, peer, query_options},
    reply::Reply,
};
use api::encode::Object;
use bytes::Bytes;
use types::{
    RequestError,
    query::{Query, QueryOptions, QueryResult},
    summary::{HealthCount, HealthOverview},
};

pub(crate) fn overview<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        // The response has no index, so this endpoint never blocks.
        let options = QueryOptions { min_index: 0, filter: None, ..query_options(ctx, Family::Other)? };
        let answer =
            ctx.server.query.query(Query::Overview { tenancy: ctx.tenancy() }, options.clone()).await;
        let overview = match answer.map(|answer| answer.result) {
            Ok(QueryResult::Overview(overview)) => *overview,
            Ok(_) => return Err(unexpected()),
            // Servers older than storage format 3 do not support the overview query, so this agent computes the counts itself.
            Err(RequestError::Malformed(_)) => count_visible(ctx, &options).await?,
            Err(error) => return Err(error.into()),
        };
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        array(o.dynamic("Nodes"), [&overview.nodes], |out, count| write(count, "", out));
        for (key, counts) in [("Services", &overview.services), ("Checks", &overview.checks)] {
            array(o.dynamic(key), counts, |out, (name, count)| write(count, name, out));
        }
        o.close();
        Ok(Reply::json(out))
    })
}

/// Counts the rows that the token may read.
async fn count_visible(ctx: &Ctx<'_>, options: &QueryOptions) -> Result<HealthOverview, HttpError> {
    let (rows, _) = instances(ctx, options).await?;
    let checks = Query::ChecksInState { tenancy: ctx.tenancy(), peer: peer(ctx), state: "any".into() };
    let nodes = Query::Nodes { tenancy: ctx.tenancy(), peer: peer(ctx) };
    match (ask(ctx, nodes, options).await?.result, ask(ctx, checks, options).await?.result) {
        (QueryResult::Nodes(nodes), QueryResult::Checks(checks)) => {
            Ok(HealthOverview::of(&nodes, &rows, &checks))
        }
        _ => Err(unexpected()),
    }
}

fn write(&HealthCount { passing, warning, critical }: &HealthCount, name: &str, out: &mut Vec<u8>) {
    let mut o = Object::open(out);
    if !name.is_empty() {
        api::encode::string(o.dynamic("Name"), name);
    }
    let total = passing + warning + critical;
    for (key, n) in [("Total", total), ("Passing", passing), ("Warning", warning), ("Critical", critical)] {
        api::encode::u64(o.dynamic(key), n);
    }
    o.close();
}
