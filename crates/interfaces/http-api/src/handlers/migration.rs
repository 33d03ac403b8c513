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
    let answer = ctx.agent().migrate(ctx.datacenter(), ctx.token(), request).await?;
    let (name, error) = match &answer {
        MigrationAnswer::Phase(Phase::None) => ("none", ""),
        MigrationAnswer::Phase(Phase::Refusing) => ("refusing", ""),
        MigrationAnswer::Phase(Phase::Forwarding) => ("forwarding", ""),
        MigrationAnswer::Phase(Phase::Finishing) => ("finishing", ""),
        MigrationAnswer::Retrying(why) => ("finishing", why.as_str()),
        MigrationAnswer::Phase(Phase::Failed(why)) => ("failed", why.as_str()),
        MigrationAnswer::Phase(Phase::Finished) => ("finished", ""),
        MigrationAnswer::Forwarded(_) | MigrationAnswer::NotForwarded => {
            return Err(HttpError::internal("the server has not named a phase"));
        }
    };
    Ok(Reply::json(json!({ "Phase": name, "Error": error }).to_string()))
}
