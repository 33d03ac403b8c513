//! `/v1/peering/*` and `/v1/peerings`. They always refer to the local datacenter.

use super::common::{ReplyFuture, array, ask, unexpected, with_meta};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    reply::Reply,
};
use api::{
    decode::{DecodeError, quote},
    encode::Object,
    request::PeeringBody,
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str,
    peering::{Peering, PeeringAnswer, PeeringOp, PeeringQuery, PeeringRequest, PeeringRows},
    query::{Consistency, Query, QueryOptions, QueryResult},
};

const NO_NAME: &str = "Must specify a name to fetch.";

pub(crate) fn token<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let PeeringBody { name, partition, meta, external_addresses, .. } =
            api::request::peering_token(&body).map_err(undecodable)?;
        required(name.is_empty(), "PeerName", "generating a new peering token")?;
        let op = PeeringOp::GenerateToken { name, meta, external_addresses };
        let PeeringAnswer::Token(token) = send(ctx, &partition, op).await? else { return Err(unexpected()) };
        let mut out = Vec::new();
        let mut o = Object::open(&mut out);
        api::encode::string(o.dynamic("PeeringToken"), token.expose());
        o.close();
        Ok(Reply::json(out))
    })
}

pub(crate) fn establish<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let PeeringBody { name, partition, meta, token, .. } =
            api::request::peering_establish(&body).map_err(undecodable)?;
        required(name.is_empty(), "PeerName", "establishing a peering")?;
        required(token.is_empty(), "PeeringToken", "establishing a peering")?;
        send(ctx, &partition, PeeringOp::Establish { name, token, meta }).await?;
        Ok(Reply::json("{}"))
    })
}

pub(crate) fn delete<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = types::names::fold(ctx.required_tail(NO_NAME)?);
        send(ctx, "", PeeringOp::Delete { name }).await.map(|_done| Reply::empty())
    })
}

pub(crate) fn get<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move { read(ctx, Some(ctx.required_tail(NO_NAME)?)).await })
}

pub(crate) fn list<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(read(ctx, None))
}

/// Reads one peering or all of them. A blocking query wakes only when a stored peering changes, not when the status of its stream does.
async fn read(ctx: &Ctx<'_>, name: Option<&str>) -> Result<Reply, HttpError> {
    // Never read stale: the stream status comes from the leader, and stale peering records might not match it.
    let options = QueryOptions {
        datacenter: None,
        filter: None,
        consistency: Consistency::Default,
        max_stale: None,
        ..query_options(ctx, Family::Other)?
    };
    let partition = Str::new(ctx.tenancy().partition());
    let query = PeeringQuery::Peerings { partition, name: name.map(types::names::fold) };
    let answer = ask(ctx, Query::Peering(query), &options).await?;
    let QueryResult::Peering(PeeringRows::Peerings(rows)) = answer.result else { return Err(unexpected()) };
    let PeeringAnswer::Streams(streams) = send(ctx, "", PeeringOp::Streams).await? else {
        return Err(unexpected());
    };
    let streams: BTreeMap<_, _> = streams.iter().map(|stream| (&stream.id, stream)).collect();
    let encode =
        |out: &mut Vec<u8>, row: &Arc<Peering>| api::encode::peering(out, row, streams.get(&row.id).copied());
    let mut out = Vec::new();
    match (name, rows.first()) {
        (Some(name), None) => {
            return Err(HttpError::not_found(format!("Peering not found for {}", quote(name))));
        }
        (Some(_), Some(row)) => encode(&mut out, row),
        (None, _) => array(&mut out, &rows, encode),
    }
    Ok(with_meta(out, answer.meta, &options))
}

/// Sends an operation to the leader. An empty `partition` defaults to the request's.
async fn send(ctx: &Ctx<'_>, partition: &str, op: PeeringOp) -> Result<PeeringAnswer, HttpError> {
    let partition = Str::new(ctx.tenancy().named(partition, "").partition());
    Ok(ctx.agent().peering(ctx.token(), PeeringRequest { partition, op }).await?)
}

fn undecodable(e: DecodeError) -> HttpError {
    HttpError::bad_request(format!("Body decoding failed: {e}"))
}

fn required(missing: bool, field: &str, action: &str) -> Result<(), HttpError> {
    match missing {
        true => Err(HttpError::bad_request(format!("{field} is required in the payload when {action}."))),
        false => Ok(()),
    }
}
