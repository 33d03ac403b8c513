//! Services exported to peers and imported from them.

use super::{
    super::{
        common::{ask, failed, unexpected, with_meta},
        exports::{exports, imports},
    },
    ReplyFuture,
    summary::{Summary, summaries},
};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, peer, query_options},
};
use api::encode::Array;
use bytes::Bytes;
use futures_util::future::select_all;
use std::collections::BTreeSet;
use types::{
    Str,
    names::DEFAULT,
    peering::PeeringQuery,
    query::{Query, QueryMeta, QueryOptions, QueryResult},
    record::ServiceKind,
};

pub(crate) fn exported<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let peer = peer(ctx);
        if peer.is_local() {
            return Ok(failed(HttpError::internal("must provide PeerName")));
        }
        let options = QueryOptions { filter: None, ..query_options(ctx, Family::Other)? };
        let (all, meta) = exports(ctx, &options).await?;
        let datacenter = ctx.datacenter().unwrap_or_else(|| Str::new(&ctx.config.datacenter));
        let mut out = Vec::new();
        let mut list = Array::open(&mut out);
        for export in all.iter().filter(|e| e.peers.iter().any(|p| p.eq_ignore_ascii_case(peer.as_str()))) {
            Summary::of_name(&export.service.0, &datacenter).write(list.item(), true, |o| {
                if export.tenancy.namespace() != DEFAULT {
                    api::encode::string(o.dynamic("Namespace"), export.tenancy.namespace());
                }
            });
        }
        list.close();
        Ok(with_meta(out, meta, &options))
    })
}

/// Lists the services imported from all peers in the UI's compact format, without reading local instances.
pub(crate) fn imported<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let options = QueryOptions { filter: None, ..query_options(ctx, Family::Other)? };
        let now = QueryOptions { min_index: 0, ..options.clone() };
        let Some((mut queries, mut meta)) = instance_queries(ctx, &now).await? else {
            return Ok(with_meta(b"[]".to_vec(), QueryMeta::default(), &options));
        };
        if options.min_index > 0 {
            let names =
                Query::Peering(PeeringQuery::Imports { partition: Str::new(ctx.tenancy().partition()) });
            let changes = queries.into_iter().chain([names]).map(|query| Box::pin(ask(ctx, query, &options)));
            drop(select_all(changes).await.0?);
            (queries, meta) = instance_queries(ctx, &now).await?.unwrap_or_default();
        }
        let mut out = Vec::new();
        let mut list = Array::open(&mut out);
        for query in queries {
            let answer = ask(ctx, query, &now).await?;
            let QueryResult::ServiceHealth(rows) = answer.result else { return Err(unexpected()) };
            meta.index = meta.index.max(answer.meta.index);
            for summary in summaries(&rows).values().filter(|s| s.kind != ServiceKind::ConnectProxy) {
                summary.write_short(list.item());
            }
        }
        list.close();
        Ok(with_meta(out, meta, &options))
    })
}

/// Builds one query per peer that exports to the request's namespace. Returns `None` if the servers do not support peering.
async fn instance_queries(
    ctx: &Ctx<'_>,
    options: &QueryOptions,
) -> Result<Option<(Vec<Query>, QueryMeta)>, HttpError> {
    let tenancy = ctx.tenancy();
    Ok(imports(ctx, options).await?.map(|(all, meta)| {
        let here = all.into_iter().filter(|i| i.tenancy == tenancy && !i.peer.is_local());
        let peers: BTreeSet<_> = here.map(|import| import.peer).collect();
        let query = |peer| Query::PeerInstances { tenancy: tenancy.clone(), peer: Some(peer) };
        (peers.into_iter().map(query).collect(), meta)
    }))
}
