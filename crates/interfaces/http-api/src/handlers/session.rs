//! Handlers for `/v1/session/*`.

use super::common::{ReplyFuture, json_reply};
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read::Read,
    reply::Reply,
};
use bytes::Bytes;
use std::sync::Arc;
use types::{
    NodeName, RequestError,
    command::Command,
    error::text::missing_check,
    names::fold_id,
    query::{Query, QueryResponse, QueryResult},
    record::SERF_HEALTH,
};

const NO_SESSION: &str = "Missing session";

pub(crate) fn create<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let request = api::request::session(&body).map_err(|e| HttpError::decode(&e))?;
        let datacenter = ctx.datacenter();
        if datacenter.is_some() && !ctx.config.server {
            return Err(HttpError::internal("cross datacenter lock must be created at server agent"));
        }
        let ttl_min = i64::try_from(ctx.config.session_ttl_min.as_nanos()).unwrap_or(i64::MAX);
        let serf_is_optional = request.serf_is_optional();
        let mut session = request.check(ttl_min).map_err(|e| HttpError::internal(e.to_string()))?;
        session.id = ctx.agent().fresh_id();
        session.tenancy = ctx.tenancy();
        if session.node.is_empty() {
            session.node = NodeName::from(ctx.config.node_name.clone());
        }
        let id = session.id.clone();
        let (token, fallback) = (ctx.token(), serf_is_optional.then(|| session.clone()));
        let submit = |session| {
            ctx.server.submit.submit(datacenter.as_deref(), &token, Command::SessionCreate(Box::new(session)))
        };
        let mut done = submit(session).await;
        // If the node has no `serfHealth` check, retry creating the session without that default check. The agent cannot look this up
        // first, because the token may not be allowed to read the node's checks.
        if let Some(mut session) = fallback
            && matches!(&done, Err(RequestError::Refused(text)) if *text == missing_check(SERF_HEALTH))
        {
            session.node_checks.retain(|id| id != SERF_HEALTH);
            done = submit(session).await;
        }
        done.map_err(|e| match e {
            RequestError::Refused(text) => HttpError::internal(format!("apply failed: {text}")),
            other => other.into(),
        })?;
        Ok(Reply::json(format!("{{\"ID\":\"{id}\"}}")))
    })
}

pub(crate) fn destroy<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = fold_id(ctx.required_tail(NO_SESSION)?);
        let command = Command::SessionDestroy { tenancy: ctx.tenancy(), id };
        ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
        Ok(Reply::bool(true))
    })
}

pub(crate) fn renew<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = fold_id(ctx.required_tail(NO_SESSION)?);
        let (dc, token) = (ctx.datacenter(), ctx.token());
        let renewed = ctx.agent().renew_session(dc.as_deref(), &ctx.tenancy(), &id, token).await?;
        let session = renewed.ok_or_else(|| HttpError::not_found(format!("Session id '{id}' not found")))?;
        Ok(json_reply(|out| api::encode::sessions(out, [&*session])))
    })
}

pub(crate) fn info(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = fold_id(ctx.required_tail(NO_SESSION)?);
    list_of(ctx, Query::Session { tenancy: ctx.tenancy(), id })
}

pub(crate) fn of_node(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let node = NodeName::new(ctx.required_tail("Missing node name")?);
    list_of(ctx, Query::NodeSessions { tenancy: ctx.tenancy(), node })
}

pub(crate) fn list(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    list_of(ctx, Query::Sessions { tenancy: ctx.tenancy() })
}

fn list_of(ctx: &Ctx<'_>, query: Query) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    options.filter = None;
    options.node_meta = Vec::new();
    Ok(Read::plain(query, options))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Sessions(list) = &response.result else { return read.unfit(response) };
    json_reply(|out| api::encode::sessions(out, list.iter().map(Arc::as_ref)))
}
