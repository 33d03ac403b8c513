//! Checks of this agent.

use super::common::{done, filter, refused};
use crate::{context::Ctx, error::HttpError, reply::Reply};
use acl::{Level, Resource};
use bytes::Bytes;
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    Tenancy,
    record::{HealthCheck, status},
};

pub(crate) fn list(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let filter = filter::<HealthCheck>(ctx)?;
    let mut checks = ctx.agent().checks(&ctx.tenancy());
    let all = checks.len();
    checks.retain(|_, c| {
        if c.service_id.is_empty() {
            ctx.may(Resource::Node, Level::Read, &c.tenancy.node_scope(), &ctx.config.node_name)
        } else {
            ctx.may(Resource::Service, Level::Read, &c.tenancy, &c.service_name)
        }
    });
    let dropped = checks.len() < all;
    checks.retain(|_, c| filter.as_ref().is_none_or(|f| f.matches(c)));
    let mut out = Vec::with_capacity(checks.len() * 384);
    api::encode::agent_checks(&mut out, checks.values().map(Arc::as_ref));
    Ok(ctx.filtered(dropped, Reply::json(out)))
}

pub(crate) fn register<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let mut check = api::request::check_definition(&body).map_err(|e| HttpError::decode(&e))?;
        local::check_request(&check).map_err(refused)?;
        check.tenancy = super::agent_services::owner(ctx, &check.tenancy).await?;
        may_write(ctx, &check.service_id, &check.tenancy)?;
        let id = if check.id.is_empty() { &check.name } else { &check.id };
        if let Some(replaced) = ctx.agent().check(&check.tenancy, id) {
            may_write(ctx, &replaced.service_id, &replaced.tenancy)?;
        }
        done(ctx.agent().register_check(check, ctx.own_token()).await)
    })
}

pub(crate) fn deregister<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        may_change(ctx)?;
        done(ctx.agent().deregister_check(&ctx.tenancy(), ctx.tail, ctx.token()).await)
    })
}

/// Refuses a caller who may change neither the service nor, where there is none, the node of a check.
fn may_write(ctx: &Ctx<'_>, service: &str, tenancy: &Tenancy) -> Result<(), HttpError> {
    if service.is_empty() {
        return ctx.require(Resource::Node, Level::Write, &tenancy.node_scope(), &ctx.config.node_name);
    }
    match ctx.agent().service(tenancy, service) {
        Some(service) => ctx.require(Resource::Service, Level::Write, &service.tenancy, &service.service),
        None => Ok(()),
    }
}

/// The same for the check that the path names; one that does not exist is refused later.
fn may_change(ctx: &Ctx<'_>) -> Result<(), HttpError> {
    match ctx.agent().check(&ctx.tenancy(), ctx.tail) {
        Some(check) => may_write(ctx, &check.service_id, &check.tenancy),
        None => Ok(()),
    }
}

pub(crate) fn pass<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    note(ctx, status::PASSING)
}

pub(crate) fn warn<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    note(ctx, status::WARNING)
}

pub(crate) fn fail<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    note(ctx, status::CRITICAL)
}

fn note<'a>(ctx: &'a Ctx<'a>, status: &'static str) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        may_change(ctx)?;
        done(ctx.agent().update_ttl(&ctx.tenancy(), ctx.tail, status, ctx.params.get("note")).await)
    })
}

pub(crate) fn update<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let update = api::request::ttl_update(&body).map_err(|e| HttpError::decode(&e))?;
        let status = match update.status.as_str() {
            status::PASSING => status::PASSING,
            status::WARNING => status::WARNING,
            status::CRITICAL => status::CRITICAL,
            other => return Err(HttpError::bad_request(format!("Invalid check status: '{other}'"))),
        };
        may_change(ctx)?;
        done(ctx.agent().update_ttl(&ctx.tenancy(), ctx.tail, status, &update.output).await)
    })
}
