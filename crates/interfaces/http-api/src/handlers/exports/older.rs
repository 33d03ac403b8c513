//! Expands the `exported-services` entry on this agent, for servers that predate storage format 3.

use super::super::common::{ask, unexpected};
use crate::{context::Ctx, error::HttpError};
use futures_util::future::{select_all, try_join_all};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{EntryBody, EntryKind, ExportConsumer, ExportedServices},
    peering::Export,
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
    record::ServiceKind,
};

pub(super) async fn exports(
    ctx: &Ctx<'_>,
    partition: &Tenancy,
    options: &QueryOptions,
) -> Result<(Vec<Export>, QueryMeta), HttpError> {
    let non_blocking = QueryOptions { min_index: 0, ..options.clone() };
    let (mut exports, mut meta) = read_entry(ctx, partition, &non_blocking).await?;
    if options.min_index > 0 && meta.index <= options.min_index {
        changed(ctx, partition, &exports, options).await?;
        (exports, meta) = read_entry(ctx, partition, &non_blocking).await?;
    }
    let names = names(ctx, partition, &exports, &non_blocking, &mut meta).await?;
    let rows = names.into_iter().map(|(namespace, service)| {
        let consumers = |field: fn(&ExportConsumer) -> &Str| {
            let named = exports.consumers(&namespace, &service).map(field).filter(|name| !name.is_empty());
            named.cloned().collect::<BTreeSet<_>>().into_iter().collect()
        };
        Export {
            tenancy: Tenancy::new(partition.partition(), &namespace),
            peers: consumers(|c| &c.peer),
            partitions: consumers(|c| &c.partition),
            service: service.clone().into(),
            in_mesh: false,
        }
    });
    Ok((rows.collect(), meta))
}

async fn read_entry(
    ctx: &Ctx<'_>,
    partition: &Tenancy,
    options: &QueryOptions,
) -> Result<(ExportedServices, QueryMeta), HttpError> {
    let response = ask(ctx, entry(partition), options).await?;
    let QueryResult::ConfigEntry(found) = response.result else { return Err(unexpected()) };
    match found.map(|entry| entry.body.clone()) {
        Some(EntryBody::ExportedServices(body)) => Ok((*body, response.meta)),
        _ => Ok((ExportedServices::default(), response.meta)),
    }
}

fn entry(partition: &Tenancy) -> Query {
    let name = Str::new(partition.partition());
    Query::ConfigEntry { tenancy: partition.clone(), kind: EntryKind::ExportedServices, name }
}

/// Blocks until the entry changes or, if it has wildcards, until the partition's services change.
async fn changed(
    ctx: &Ctx<'_>,
    partition: &Tenancy,
    exports: &ExportedServices,
    options: &QueryOptions,
) -> Result<(), HttpError> {
    let options = QueryOptions { filter: None, ..options.clone() };
    let mut queries = vec![entry(partition)];
    if exports.has_wildcards() {
        let non_blocking = QueryOptions { min_index: 0, ..options.clone() };
        let namespaces = namespaces(ctx, partition, &non_blocking).await?;
        queries.extend(namespaces.into_iter().map(|tenancy| Query::Instances { tenancy }));
    }
    let waits = queries.into_iter().map(|query| Box::pin(ask(ctx, query, &options)));
    let (first, ..) = select_all(waits).await;
    first.map(drop)
}

async fn namespaces(
    ctx: &Ctx<'_>,
    partition: &Tenancy,
    options: &QueryOptions,
) -> Result<Vec<Tenancy>, HttpError> {
    let query = Query::Namespaces { partition: Str::new(partition.partition()), name: None };
    let QueryResult::Namespaces(all) = ask(ctx, query, options).await?.result else {
        return Err(unexpected());
    };
    let mut all: Vec<_> = all.iter().map(|one| Tenancy::new(partition.partition(), &one.name)).collect();
    // The default namespace always exists, even if ACLs hide it from the caller.
    if !all.contains(partition) {
        all.push(partition.clone());
    }
    Ok(all)
}

/// Returns the namespace and name of each exported service, with wildcards expanded from the catalog.
async fn names(
    ctx: &Ctx<'_>,
    partition: &Tenancy,
    exports: &ExportedServices,
    options: &QueryOptions,
    meta: &mut QueryMeta,
) -> Result<BTreeSet<(Str, Str)>, HttpError> {
    let normalize = |namespace: &Str| match namespace.as_str() {
        "" => Str::new(partition.namespace()),
        _ => types::names::fold(namespace),
    };
    let named = exports.services.iter().filter(|s| s.name != "*" && s.namespace != "*");
    let mut out: BTreeSet<_> = named.map(|s| (normalize(&s.namespace), s.name.clone())).collect();
    if exports.has_wildcards() {
        let all = namespaces(ctx, partition, options).await?;
        let lookups = all.into_iter().map(async |tenancy| {
            let namespace = Str::new(tenancy.namespace());
            ask(ctx, Query::Instances { tenancy }, options).await.map(|response| (namespace, response))
        });
        for (namespace, QueryResponse { result, meta: query_meta }) in try_join_all(lookups).await? {
            let QueryResult::ServiceHealth(rows) = result else { return Err(unexpected()) };
            meta.index = meta.index.max(query_meta.index);
            meta.filtered_by_acls |= query_meta.filtered_by_acls;
            let services = rows.iter().map(|row| &row.service).filter(|s| s.kind == ServiceKind::Typical);
            out.extend(services.map(|s| (namespace.clone(), s.service.0.clone())));
        }
    }
    out.retain(|(namespace, service)| exports.consumers(namespace, service).next().is_some());
    Ok(out)
}
