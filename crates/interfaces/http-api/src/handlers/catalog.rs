//! `/v1/catalog/*`

use super::common::string_list;
use crate::{
    cache_control::cache_control,
    context::Ctx,
    error::HttpError,
    options::{Family, merged, peer, query_options, spanning, tags},
    read::Read,
    reply::Reply,
    shape::Shape,
};
use bytes::Bytes;
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    DatacenterName, NodeName, ServiceName,
    command::{Command, CommandResponse},
    query::{Query, QueryResponse, QueryResult, ServiceLookup},
};

const NO_SERVICE: &str = "Missing service name";
const NO_NODE: &str = "Missing node name";

pub(crate) fn datacenters<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let cached = cache_control(ctx)?;
        // The list comes from gossip, so that it is always as good as a cached one.
        let reply = string_list(&ctx.agent().datacenters().await?);
        Ok(match cached {
            Some(_) => reply.with("x-cache", "MISS"),
            None => reply,
        })
    })
}

pub(crate) fn nodes(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    Ok(Read::discovery(Query::Nodes { tenancy: ctx.tenancy().node_scope(), peer: peer(ctx) }, options))
}

pub(crate) fn services(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let query = Query::Services { tenancy: ctx.tenancy(), peer: peer(ctx) };
    Ok(Read { cached: cache_control(ctx)?, ..Read::discovery(spanning(ctx, query), options) })
}

pub(crate) fn service(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    service_nodes(ctx, ServiceLookup::Plain)
}

pub(crate) fn connect(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    service_nodes(ctx, ServiceLookup::Connect)
}

fn service_nodes(ctx: &Ctx<'_>, lookup: ServiceLookup) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let service = ServiceName::new(ctx.required_tail(NO_SERVICE)?);
    let query =
        Query::ServiceNodes { tenancy: ctx.tenancy(), peer: peer(ctx), service, lookup, tags: tags(ctx) };
    Ok(Read { cached: cache_control(ctx)?, ..Read::discovery(spanning(ctx, merged(ctx, query)), options) })
}

pub(crate) fn node(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let node = NodeName::new(ctx.required_tail(NO_NODE)?);
    let query = Query::NodeServices { tenancy: ctx.tenancy(), peer: peer(ctx), node };
    Ok(Read::discovery(spanning(ctx, merged(ctx, query)), options))
}

pub(crate) fn node_services(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read { shape: Shape::NodeList, ..node(ctx)? })
}

pub(crate) fn gateway_services(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let options = query_options(ctx, Family::Discovery)?;
    let gateway = ServiceName::new(ctx.required_tail("Missing gateway name")?);
    Ok(Read::discovery(Query::GatewayServices { tenancy: ctx.tenancy(), gateway }, options))
}

pub(crate) fn register<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let mut register = api::request::register(&body).map_err(|e| HttpError::decode(&e))?;
        if !register.peer.is_local() {
            return Err(HttpError::internal("cannot register requests with PeerName in them"));
        }
        types::validate::limits::register(&register).map_err(|e| HttpError::bad_request(e.to_string()))?;
        if register.tenancy.is_default() {
            register.tenancy = ctx.tenancy();
        }
        let dc = register.datacenter.clone();
        if dc.is_empty() {
            register.datacenter = DatacenterName::from(ctx.config.datacenter.clone());
        }
        write(ctx, &dc, Command::Register(Box::new(register))).await
    })
}

pub(crate) fn deregister<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let mut request = api::request::deregister(&body).map_err(|e| HttpError::decode(&e))?;
        if request.command.tenancy.is_default() {
            request.command.tenancy = ctx.tenancy();
        }
        if request.command.node.is_empty() {
            return Err(HttpError::internal("Must provide node"));
        }
        write(ctx, &request.datacenter, Command::Deregister(request.command)).await
    })
}

/// Sends a write to the datacenter that its body names.
async fn write(ctx: &Ctx<'_>, dc: &str, command: Command) -> Result<Reply, HttpError> {
    let dc = (!ctx.config.is_local_datacenter(dc)).then(|| types::names::fold(dc));
    let (_index, answer) = ctx.server.submit.submit(dc.as_deref(), &ctx.token(), command).await?;
    Ok(Reply::bool(!matches!(answer, CommandResponse::Bool(false))))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    use api::encode as e;
    let mut out = Vec::new();
    match &response.result {
        QueryResult::Nodes(list) => e::nodes(&mut out, list.iter().map(Arc::as_ref)),
        QueryResult::Services(map) => {
            e::string_lists(&mut out, map.iter().map(|(k, v)| (k.as_str(), v.as_slice())));
        }
        QueryResult::ServiceNodes(rows) => e::service_nodes(&mut out, rows),
        QueryResult::NodeServices(found) => {
            let found = found.as_ref().map(|(n, s)| (&**n, s.as_slice()));
            if read.shape == Shape::NodeList {
                e::node_services_list(&mut out, found);
            } else {
                e::node_services_map(&mut out, found);
            }
        }
        QueryResult::GatewayServices(rows) => e::gateway_services(&mut out, rows),
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
