//! `/v1/health/*`

use crate::{
    cache_control::cache_control,
    context::Ctx,
    error::HttpError,
    options::{Family, merged, peer, query_options, spanning, tags},
    read::Read,
    reply::Reply,
};
use std::sync::Arc;
use types::{
    NodeName, ServiceName, Str,
    query::{GroupLookup, Query, QueryResponse, QueryResult, ServiceLookup},
};

pub(crate) fn node(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let node = NodeName::new(ctx.required_tail("Missing node name")?);
    let query = Query::NodeChecks { tenancy: ctx.tenancy(), peer: peer(ctx), node };
    Ok(Read::discovery(spanning(ctx, query), options))
}

pub(crate) fn checks(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let service = ServiceName::new(ctx.required_tail("Missing service name")?);
    let query = Query::ServiceChecks { tenancy: ctx.tenancy(), peer: peer(ctx), service };
    Ok(Read::discovery(spanning(ctx, query), options))
}

pub(crate) fn state(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let state = Str::new(ctx.required_tail("Missing check state")?);
    let query = Query::ChecksInState { tenancy: ctx.tenancy(), peer: peer(ctx), state };
    Ok(Read::discovery(spanning(ctx, query), options))
}

pub(crate) fn service(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    instances(ctx, ServiceLookup::Plain)
}

pub(crate) fn connect(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    instances(ctx, ServiceLookup::Connect)
}

pub(crate) fn ingress(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    instances(ctx, ServiceLookup::Ingress)
}

fn instances(ctx: &Ctx<'_>, lookup: ServiceLookup) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let group = ["sg", "sameness-group"].iter().map(|n| ctx.params.get(n)).find(|name| !name.is_empty());
    if group.is_some() && ctx.params.has("peer") {
        return Err(HttpError::bad_request("peer-name and sameness-group are mutually exclusive"));
    }
    let service = ServiceName::new(ctx.required_tail("Missing service name")?);
    let tags = tags(ctx);
    let lookup = match lookup {
        // A tag turns it into an ordinary lookup.
        ServiceLookup::Ingress if !tags.is_empty() => ServiceLookup::Plain,
        l => l,
    };
    let (tenancy, passing_only) = (ctx.tenancy(), passing(ctx)?);
    let query = match group {
        None => {
            let query =
                Query::ServiceHealth { tenancy, peer: peer(ctx), service, lookup, tags, passing_only };
            spanning(ctx, merged(ctx, query))
        }
        Some(_) if ctx.all_namespaces() || ctx.params.has("merge-central-config") => {
            return Err(HttpError::bad_request(
                "sameness-group cannot be combined with merge-central-config or the wildcard namespace",
            ));
        }
        Some(group) => {
            let group = Str::new(group);
            Query::GroupHealth(Box::new(GroupLookup { tenancy, group, service, lookup, tags, passing_only }))
        }
    };
    Ok(Read {
        cached: if lookup == ServiceLookup::Ingress { None } else { cache_control(ctx)? },
        ..Read::discovery(query, options)
    })
}

fn passing(ctx: &Ctx<'_>) -> Result<bool, HttpError> {
    if !ctx.params.has("passing") {
        return Ok(false);
    }
    match ctx.params.get("passing") {
        "" => Ok(true),
        _ => ctx.bool_param("passing").ok_or_else(|| HttpError::bad_request("Invalid value for ?passing")),
    }
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let mut out = Vec::new();
    match &response.result {
        QueryResult::Checks(list) => api::encode::checks(&mut out, list.iter().map(Arc::as_ref)),
        QueryResult::ServiceHealth(rows) => api::encode::check_service_nodes(&mut out, rows),
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
