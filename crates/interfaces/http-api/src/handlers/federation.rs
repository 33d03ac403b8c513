//! `/v1/internal/federation-state*`: mesh gateways of the datacenters.

use super::common::{ReplyFuture, configure};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read::{Read, missing},
    reply::Reply,
    shape::Shape,
};
use bytes::Bytes;
use serde_json::{Value, json};
use std::time::Duration;
use types::{
    command::Command,
    primary::PrimaryCommand,
    query::{Query, QueryOptions, QueryResponse, QueryResult},
};

/// `/v1/operator/federation`: a server's view of the other datacenters. Not in Consul.
pub(crate) fn view<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let view =
            ctx.agent().federation(ctx.datacenter().as_deref(), ctx.params.has("stale"), ctx.token()).await?;
        let ms = |d: Option<Duration>| d.map(|d| (d.as_secs_f64() * 1e5).round() / 100.0);
        let gateway = |g: &rpc::message::GatewayView| {
            json!({
                "Address": g.address, "Tier": g.tier, "Servers": g.carries, "Failures": g.failures,
                "WorkedMsAgo": ms(g.worked_ago), "LastError": g.last_error,
            })
        };
        let datacenter = |d: &rpc::message::DatacenterView| {
            json!({
                "Name": d.name, "Servers": d.servers, "Alive": d.alive, "Reachable": d.reachable,
                "RoundTripMs": ms(d.round_trip), "AnsweredMsAgo": ms(d.answered_ago), "LastError": d.last_error,
                "Gateways": d.gateways.iter().map(gateway).collect::<Vec<_>>(),
            })
        };
        let replication = |r: &rpc::message::ReplicationView| {
            json!({
                "Kind": r.kind, "Healthy": r.healthy, "Index": r.index, "LagMs": ms(r.lag), "LastError": r.last_error,
            })
        };
        let shown: Value = json!({
            "Datacenter": view.datacenter, "PrimaryDatacenter": view.primary, "Node": view.node,
            "ThroughMeshGateways": view.through_gateways,
            "Datacenters": view.datacenters.iter().map(datacenter).collect::<Vec<_>>(),
            "Replication": view.replication.iter().map(replication).collect::<Vec<_>>(),
        });
        Ok(Reply::json(shown.to_string()))
    })
}

/// `/v1/operator/federation/primary`. Not in Consul.
pub(crate) fn accept_primary<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let domain = ctx.params.get("trust-domain");
        if domain.is_empty() {
            return Err(HttpError::bad_request("Missing trust-domain"));
        }
        let found = primary_trust_domain(ctx).await;
        if let Some(found) = found.as_ref().filter(|found| !found.eq_ignore_ascii_case(domain)) {
            return Err(HttpError::bad_request(format!("The primary has another trust domain: {found}")));
        }
        let command = Command::Primary(PrimaryCommand::Accept(types::Str::new(domain)));
        configure(ctx, command)
            .await
            .map(|_| Reply::json(json!({ "Confirmed": found.is_some() }).to_string()))
    })
}

/// `None` if the primary cannot be asked, or has no CA yet.
async fn primary_trust_domain(ctx: &Ctx<'_>) -> Option<types::Str> {
    let view = ctx.agent().federation(ctx.datacenter().as_deref(), true, ctx.token()).await.ok()?;
    // Without a token, because a new primary does not know the caller's.
    let options = QueryOptions { datacenter: Some(view.primary.as_str().into()), ..QueryOptions::default() };
    let QueryResult::CaRoots(roots) = ctx.server.query.query(Query::CaRoots, options).await.ok()?.result
    else {
        return None;
    };
    Some(roots.trust_domain).filter(|domain| !domain.is_empty())
}

pub(crate) fn states(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read::plain(Query::FederationStates, query_options(ctx, Family::Other)?))
}

pub(crate) fn gateways(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    Ok(Read { query: Query::MeshGateways, shape: Shape::Gateways, ..states(ctx)? })
}

pub(crate) fn state(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    if ctx.tail.is_empty() {
        return Err(HttpError::bad_request("Missing datacenter name"));
    }
    let options = query_options(ctx, Family::Other)?;
    Ok(Read::plain(Query::FederationState { datacenter: ctx.tail.into() }, options))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    use api::encode as e;
    let mut out = Vec::new();
    match &response.result {
        QueryResult::FederationStates(list) if read.shape == Shape::Gateways => {
            e::federation_gateways(&mut out, list);
        }
        QueryResult::FederationStates(list) => e::federation_states(&mut out, list),
        QueryResult::FederationState(None) => return missing(),
        QueryResult::FederationState(Some(state)) => e::federation_state(&mut out, state),
        _ => return read.unfit(response),
    }
    Reply::json(out)
}
