//! Reads the cluster state that a plan is computed from.

use crate::{
    context::Ctx,
    error::HttpError,
    handlers::{
        common::{ask, unexpected},
        intentions::allowed_by_default,
    },
    options::{Family, query_options},
};
use config_plan::{Cluster, Proposal};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, EntryKind},
    names::fold,
    peering::{PeeringQuery, PeeringRows},
    query::{Query, QueryOptions, QueryResult},
};

/// Maximum number of partitions that the entries of one plan may reference.
const PARTITIONS_MAX: usize = 256;

async fn read(ctx: &Ctx<'_>, cluster: &mut Cluster, query: Query) -> Result<QueryResult, HttpError> {
    let datacenter = Some(cluster.datacenter.clone().into());
    let options =
        QueryOptions { datacenter, min_index: 0, filter: None, ..query_options(ctx, Family::Other)? };
    let response = ask(ctx, query, &options).await?;
    cluster.is_filtered |= response.meta.filtered_by_acls;
    Ok(response.result)
}

/// Reads the namespaces and entries of the request's partition, and of every partition that those entries or the proposals reference.
pub(super) async fn entries(
    ctx: &Ctx<'_>,
    proposals: &[Proposal],
    from_primary: bool,
) -> Result<Cluster, HttpError> {
    let primary = Some(&ctx.config.primary_datacenter).filter(|name| from_primary && !name.is_empty());
    let mut cluster = Cluster {
        datacenter: primary
            .cloned()
            .or_else(|| ctx.datacenter())
            .unwrap_or_else(|| ctx.config.datacenter.clone()),
        partition: ctx.tenancy().partition().into(),
        default_allow: allowed_by_default(ctx),
        // An anonymous client must not learn whether ACLs filtered the results.
        is_filtered: ctx
            .caller
            .as_ref()
            .is_some_and(|caller| ctx.own_token().is_empty() && !caller.rights.allows_everything()),
        ..Cluster::default()
    };
    let mut pending: BTreeSet<_> =
        proposals.iter().flat_map(|proposal| partitions(&proposal.entry)).collect();
    pending.insert(cluster.partition.clone());
    while let Some(partition) = pending.pop_first() {
        if !cluster.partitions.insert(partition.clone()) {
            continue;
        }
        if cluster.partitions.len() > PARTITIONS_MAX {
            return Err(HttpError::bad_request(format!(
                "the entries name more than {PARTITIONS_MAX} partitions"
            )));
        }
        let query = Query::Namespaces { partition: partition.clone(), name: None };
        let QueryResult::Namespaces(rows) = read(ctx, &mut cluster, query).await? else {
            return Err(unexpected());
        };
        if rows.is_empty() && !cluster.is_filtered && partition == cluster.partition {
            return Err(HttpError::bad_request(format!("partition {partition:?} does not exist")));
        }
        cluster.namespaces.extend(rows.iter().map(|row| Tenancy::new(&row.partition, &row.name)));

        let query = Box::new(Query::ConfigEntries { tenancy: Tenancy::new(&partition, ""), kind: None });
        let QueryResult::ConfigEntries(rows) =
            read(ctx, &mut cluster, Query::AllNamespaces { partition, query }).await?
        else {
            return Err(unexpected());
        };
        pending.extend(rows.iter().flat_map(|entry| partitions(entry)));
        cluster.entries.extend(rows.into_iter().filter(|entry| entry.kind() != EntryKind::BoundApiGateway));
    }
    Ok(cluster)
}

/// Returns the partitions that a config entry involves: its own, and those of the target and source services that it names.
fn partitions(entry: &ConfigEntry) -> BTreeSet<Str> {
    let callers: Vec<&Str> = match &entry.body {
        EntryBody::ServiceIntentions(body) => body.sources.iter().map(|source| &source.partition).collect(),
        EntryBody::SamenessGroup(body) => body.members.iter().map(|member| &member.partition).collect(),
        EntryBody::ExportedServices(body) => {
            body.services.iter().flat_map(|one| &one.consumers).map(|to| &to.partition).collect()
        }
        _ => Vec::new(),
    };
    let targets = entry.service_links().into_iter().map(|link| link.partition);
    let all = callers.into_iter().map(Str::as_str).chain(targets).chain([entry.tenancy.partition()]);
    all.filter(|name| !matches!(*name, "" | "*")).map(fold).collect()
}

/// Adds the catalog's service instances, peers and datacenters to `cluster`.
pub(super) async fn add_catalog(ctx: &Ctx<'_>, cluster: &mut Cluster) -> Result<(), HttpError> {
    for tenancy in cluster.namespaces.clone() {
        let QueryResult::ServiceHealth(rows) = read(ctx, cluster, Query::Instances { tenancy }).await? else {
            return Err(unexpected());
        };
        cluster.instances.extend(rows);
    }
    let peerings =
        Query::Peering(PeeringQuery::Peerings { partition: cluster.partition.clone(), name: None });
    if ctx.caller.as_ref().is_none_or(|caller| acl::needs::need(&peerings, false).check(caller).is_ok()) {
        let QueryResult::Peering(PeeringRows::Peerings(rows)) = read(ctx, cluster, peerings).await? else {
            return Err(unexpected());
        };
        cluster.peers = Some(rows.iter().map(|row| row.name.as_str().into()).collect());
    }
    cluster.datacenters = ctx.agent().datacenters().await?;
    Ok(())
}
