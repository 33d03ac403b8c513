//! `/v1/operator/migration`: who owns the data during a migration from Consul. Not in Consul.

use super::{common::ReplyFuture, snapshot::allows_loss};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use bytes::Bytes;
use rpc::migration::{MigrationAnswer, MigrationRequest, Phase};
use serde_json::json;

pub(crate) fn phase<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(ask(ctx, MigrationRequest::Phase))
}

pub(crate) fn finish<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move { ask(ctx, MigrationRequest::Finish { allow_loss: allows_loss(ctx)? }).await })
}

async fn ask(ctx: &Ctx<'_>, request: MigrationRequest) -> Result<Reply, HttpError> {
    let MigrationAnswer::Phase(phase) = ctx.agent().migrate(ctx.datacenter(), ctx.token(), request).await?
    else {
        return Err(HttpError::internal("the server has not named a phase"));
    };
    let (name, error) = match &phase {
        Phase::None => ("none", ""),
        Phase::Refusing => ("refusing", ""),
        Phase::Forwarding => ("forwarding", ""),
        Phase::Finishing => ("finishing", ""),
        Phase::Failed(why) => ("failed", why.as_str()),
        Phase::Finished => ("finished", ""),
    };
    Ok(Reply::json(json!({ "Phase": name, "Error": error }).to_string()))
}
