//! `/v1/operator/usage`: counts of nodes, services and instances.

use super::common::ReplyFuture;
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    reply::{MetaHeaders, Reply},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Map, Value, json};
use types::{
    DatacenterName, PeerName, RequestError, ServiceName, Str, Tenancy,
    query::{Consistency, Query, QueryMeta, QueryOptions, QueryResponse, QueryResult, ServiceLookup},
    summary::ServiceUsage as Usage,
};

const CONCURRENT_QUERIES: usize = 16;

fn to_json(usage: &Usage) -> Value {
    json!({
        "Services": usage.services,
        "ServiceInstances": usage.instances,
        "ConnectServiceInstances": {
            "api-gateway": usage.api_gateways, "connect-native": usage.native, "connect-proxy": usage.proxies,
            "ingress-gateway": usage.ingress_gateways, "mesh-gateway": usage.mesh_gateways,
            "terminating-gateway": usage.terminating_gateways,
        },
        "BillableServiceInstances": usage.billable,
        "Nodes": usage.nodes,
    })
}

pub(crate) fn usage<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut options = query_options(ctx, Family::Other)?;
        options.filter = None;
        options.node_meta = Vec::new();
        options.near = Str::default();
        let all = if ctx.params.has("global") { ctx.agent().datacenters().await? } else { Vec::new() };
        let (first, mut meta) = count(ctx, &options).await?;
        let requested_dc =
            options.datacenter.as_ref().map_or(ctx.config.datacenter.as_str(), |dc| dc.as_str());
        let mut usage = Map::from_iter([(requested_dc.to_owned(), to_json(&first))]);
        for dc in all.iter().filter(|dc| ***dc != *requested_dc) {
            let is_local = dc.eq_ignore_ascii_case(&ctx.config.datacenter);
            let dc_options = QueryOptions {
                datacenter: (!is_local).then(|| DatacenterName::from(dc.clone())),
                min_index: 0,
                ..options.clone()
            };
            let (counts, dc_meta) = count(ctx, &dc_options).await?;
            usage.insert(dc.to_string(), to_json(&counts));
            meta.known_leader &= dc_meta.known_leader;
            meta.last_contact = meta.last_contact.max(dc_meta.last_contact);
            meta.filtered_by_acls |= dc_meta.filtered_by_acls;
        }
        meta.consistency = options.consistency;
        let level = match meta.consistency {
            Consistency::Default => "leader",
            Consistency::Consistent => "consistent",
            Consistency::Stale => "stale",
        };
        let body = json!({
            "Usage": usage,
            "Index": meta.index, "LastContact": u64::try_from(meta.last_contact.as_nanos()).unwrap_or(u64::MAX),
            "KnownLeader": meta.known_leader, "ConsistencyLevel": level, "NotModified": false, "Backend": 0,
            "ResultsFilteredByACLs": meta.filtered_by_acls,
        });
        let filtered = meta.filtered_by_acls && !options.token.is_empty();
        let mut reply = Reply::json(body.to_string());
        reply.meta = Some(MetaHeaders { meta, effective: true, filtered });
        Ok(reply)
    })
}

async fn count(ctx: &Ctx<'_>, options: &QueryOptions) -> Result<(Usage, QueryMeta), HttpError> {
    match ctx.server.query.query(Query::Usage, options.clone()).await {
        Ok(QueryResponse { meta, result: QueryResult::Usage(usage) }) => Ok((*usage, meta)),
        Ok(_) => Err(unexpected()),
        // Servers older than storage format 3 do not support the usage query, so this agent counts instead. First run the autopilot query
        // as an ACL check, because it needs the same permission.
        Err(RequestError::Malformed(_)) => {
            ctx.server
                .query
                .query(Query::Autopilot, QueryOptions { min_index: 0, ..options.clone() })
                .await?;
            count_visible(ctx, options).await
        }
        Err(error) => Err(error.into()),
    }
}

/// Counts the rows that the token may read. Only the service list query blocks.
async fn count_visible(ctx: &Ctx<'_>, options: &QueryOptions) -> Result<(Usage, QueryMeta), HttpError> {
    let (tenancy, peer) = (Tenancy::default(), PeerName::default());
    let query = Query::Services { tenancy: tenancy.clone(), peer: peer.clone() };
    let QueryResponse { mut meta, result: QueryResult::Services(names) } =
        ctx.server.query.query(query, options.clone()).await?
    else {
        return Err(unexpected());
    };
    let non_blocking = QueryOptions { min_index: 0, ..options.clone() };
    let query = Query::Nodes { tenancy: tenancy.clone(), peer: peer.clone() };
    let nodes = ctx.server.query.query(query, non_blocking.clone()).await?;
    let QueryResult::Nodes(list) = &nodes.result else { return Err(unexpected()) };
    meta.index = meta.index.max(nodes.meta.index);
    let mut usage = Usage { nodes: list.len() as u64, services: names.len() as u64, ..Usage::default() };
    let instances = |name: &Str| {
        let query = Query::ServiceNodes {
            tenancy: tenancy.clone(),
            peer: peer.clone(),
            service: ServiceName::new(name),
            lookup: ServiceLookup::Plain,
            tags: Vec::new(),
        };
        ctx.server.query.query(query, non_blocking.clone())
    };
    let queries: Vec<_> = names.keys().map(instances).collect();
    let mut found = stream::iter(queries).buffer_unordered(CONCURRENT_QUERIES);
    while let Some(response) = found.try_next().await? {
        let QueryResult::ServiceNodes(rows) = &response.result else { return Err(unexpected()) };
        rows.iter().for_each(|row| usage.add(&row.service));
    }
    drop(found);
    Ok((usage, meta))
}

fn unexpected() -> HttpError {
    RequestError::Malformed(Str::new_static("unexpected response type")).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::record::{NodeService, ServiceConnect, ServiceKind};

    #[test]
    fn instances_count_by_kind_and_only_ordinary_ones_are_billed() {
        let mut usage = Usage::default();
        let service = |name: &str, kind: &str| NodeService {
            service: name.into(),
            kind: ServiceKind::parse(kind),
            ..NodeService::default()
        };
        for (name, kind) in [
            ("consul", ""),
            ("web", ""),
            ("web", ""),
            ("web-proxy", "connect-proxy"),
            ("mgw", "mesh-gateway"),
            ("odd", "something-else"),
        ] {
            usage.add(&service(name, kind));
        }
        let native = ServiceConnect { native: true };
        usage.add(&NodeService { connect: native, ..service("n", "") });
        let expected =
            Usage { instances: 7, billable: 3, native: 1, proxies: 1, mesh_gateways: 1, ..Usage::default() };
        assert_eq!(usage, expected);
    }
}
