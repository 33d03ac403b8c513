//! `/v1/exported-services` and `/v1/imported-services`: what a partition shares with peers and other partitions.

mod older;

use super::common::{ReplyFuture, unexpected, with_meta};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
};
use api::encode::{Array, Object, string, strings};
use bytes::Bytes;
use filter::{Filter, Named, Shape};
use types::{
    RequestError, Str, Tenancy,
    names::DEFAULT,
    peering::{Export, ImportedService, PeeringQuery, PeeringRows},
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

pub(crate) fn list<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut options = query_options(ctx, Family::Other)?;
        let filter = take_filter(&mut options, |name| match name {
            "Service" | "Partition" | "Namespace" => Some(Shape::Text),
            "Consumers.Peers" | "Consumers.Partitions" => Some(Shape::List),
            _ => None,
        })?;
        let (all, meta) = exports(ctx, &options).await?;
        let mut out = Vec::new();
        let mut rows = Array::open(&mut out);
        for export in &all {
            let consumers = [("Peers", &export.peers), ("Partitions", &export.partitions)];
            let texts = identity(&export.service, &export.tenancy);
            let lists =
                || consumers.map(|(key, names)| (format!("Consumers.{key}").into(), names.clone())).into();
            if filter.as_ref().is_some_and(|f| !f.matches(&Named { lists: lists(), ..named(&texts) })) {
                continue;
            }
            let mut row = Object::open(rows.item());
            write_texts(&mut row, &texts);
            let mut to = Object::open(row.dynamic("Consumers"));
            for (key, names) in consumers.into_iter().filter(|(_, names)| !names.is_empty()) {
                strings(to.dynamic(key), names);
            }
            to.close();
            row.close();
        }
        rows.close();
        Ok(with_meta(out, meta, &options))
    })
}

pub(crate) fn imported<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut options = query_options(ctx, Family::Other)?;
        let filter = take_filter(&mut options, |name| {
            matches!(name, "Service" | "Partition" | "Namespace" | "SourcePeer" | "SourcePartition")
                .then_some(Shape::Text)
        })?;
        let Some((all, meta)) = imports(ctx, &options).await? else {
            return Err(HttpError::internal(
                "the servers do not support imported services yet; upgrade them",
            ));
        };
        let own = ctx.tenancy();
        let mut out = Vec::new();
        let mut rows = Array::open(&mut out);
        for import in &all {
            let tenancy = Tenancy::new(own.partition(), import.tenancy.namespace());
            let source = if import.peer.is_local() { import.tenancy.partition() } else { "" };
            let mut texts = identity(&import.service, &tenancy).to_vec();
            texts.extend([("SourcePeer", import.peer.as_str()), ("SourcePartition", source)]);
            if filter.as_ref().is_none_or(|f| f.matches(&named(&texts))) {
                let mut row = Object::open(rows.item());
                write_texts(&mut row, &texts);
                row.close();
            }
        }
        rows.close();
        Ok(with_meta(out, meta, &options))
    })
}

pub(super) async fn exports(
    ctx: &Ctx<'_>,
    options: &QueryOptions,
) -> Result<(Vec<Export>, QueryMeta), HttpError> {
    let partition = ctx.tenancy().node_scope();
    match rows(ctx, PeeringQuery::Exports { partition: Str::new(partition.partition()) }, options).await? {
        Some((PeeringRows::Exports(rows), meta)) => Ok((rows, meta)),
        Some(_) => Err(unexpected()),
        None => older::exports(ctx, &partition, options).await,
    }
}

/// Reads the imports of the request's partition. Returns `None` if the servers predate storage format 3.
pub(super) async fn imports(
    ctx: &Ctx<'_>,
    options: &QueryOptions,
) -> Result<Option<(Vec<ImportedService>, QueryMeta)>, HttpError> {
    let partition = Str::new(ctx.tenancy().partition());
    match rows(ctx, PeeringQuery::Imports { partition }, options).await? {
        Some((PeeringRows::Imports(rows), meta)) => Ok(Some((rows, meta))),
        Some(_) => Err(unexpected()),
        None => Ok(None),
    }
}

/// Runs the query, and returns `None` if the server is too old to support it.
async fn rows(
    ctx: &Ctx<'_>,
    query: PeeringQuery,
    options: &QueryOptions,
) -> Result<Option<(PeeringRows, QueryMeta)>, HttpError> {
    match ctx.server.query.query(Query::Peering(query), options.clone()).await {
        Ok(QueryResponse { result: QueryResult::Peering(rows), meta }) => Ok(Some((rows, meta))),
        Ok(_) => Err(unexpected()),
        Err(RequestError::Malformed(_)) => Ok(None),
        Err(e) => Err(e.into()),
    }
}

/// Takes the filter out of `options` and compiles it, so that this agent applies it instead of the servers.
fn take_filter(
    options: &mut QueryOptions,
    shape: fn(&str) -> Option<Shape>,
) -> Result<Option<Filter<Named>>, HttpError> {
    let compiled = options.filter.take().map(|text| Filter::over_names(&text, shape)).transpose();
    compiled.map_err(|e| RequestError::Filter(Str::from(e.to_string())).into())
}

fn identity<'a>(service: &'a str, tenancy: &'a Tenancy) -> [(&'static str, &'a str); 3] {
    [("Service", service), ("Partition", tenancy.partition()), ("Namespace", tenancy.namespace())]
}

fn named(texts: &[(&'static str, &str)]) -> Named {
    Named {
        texts: texts.iter().map(|(key, value)| ((*key).into(), Str::new(value))).collect(),
        lists: Default::default(),
    }
}

/// Writes string fields to a JSON object, omitting empty values and a default partition or namespace.
fn write_texts(row: &mut Object<'_>, texts: &[(&str, &str)]) {
    for &(key, value) in texts {
        if !matches!((key, value), (_, "") | ("Partition" | "Namespace", DEFAULT)) {
            string(row.dynamic(key), value);
        }
    }
}
