//! Services of this agent.

mod central;

use self::central::Central;
use super::{
    common::{done, filter, refused},
    must_exist,
};
use crate::{
    context::{ASIDE_MAX, Ctx},
    error::HttpError,
    reply::Reply,
};
use acl::{Caller, Level, Permission, Resource};
use bytes::Bytes;
use runtime::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use types::{Tenancy, definition::ServiceDefinition, record::NodeService};

/// How long the first listing on a client agent waits for central configuration. Later ones never wait.
const FIRST_LISTING: Duration = Duration::from_millis(100);

pub(crate) fn list<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let filter = filter::<NodeService>(ctx)?;
        let mut services = ctx.agent().services(&ctx.tenancy());
        let all = services.len();
        services.retain(|_, s| ctx.may(Resource::Service, Level::Read, &s.tenancy, &s.service));
        let dropped = services.len() < all;
        let central = Central::read(ctx, services.values(), FIRST_LISTING, false).await;
        let shown: Vec<_> = services.into_values().map(|service| central.fill(service)).collect();
        let shown = shown.iter().filter(|s| filter.as_ref().is_none_or(|f| f.matches(s)));
        let mut out = Vec::with_capacity(all * 384);
        api::encode::agent_services(&mut out, shown.map(Arc::as_ref), &ctx.config.datacenter);
        Ok(ctx.filtered(dropped, Reply::json(out)))
    })
}

pub(crate) fn get<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let id = ctx.tail;
        let dc = &ctx.config.datacenter;
        let known = ctx.params.get("hash");
        let deadline = if known.is_empty() { None } else { Some(Instant::now() + wait_time(ctx)?) };
        loop {
            // Asked for before looking, so that no change between the two is missed.
            let changed = ctx.agent().services_changed();
            let Some(service) = ctx.agent().service(&ctx.tenancy(), id) else {
                return Err(HttpError::not_found(format!("unknown service ID: {id}")));
            };
            ctx.require(Resource::Service, Level::Read, &service.tenancy, &service.service)?;
            // Proxies are bootstrapped from this response, so an empty cache gets more time.
            let central = Central::read(ctx, std::iter::once(&service), ASIDE_MAX, deadline.is_some()).await;
            let service = central.fill(service);
            let hash = local::service_hash(&service);
            let expired = deadline.is_none_or(|d| Instant::now() >= d);
            if expired || hash.as_str() != known {
                let mut out = Vec::with_capacity(512);
                api::encode::agent_service(&mut out, &service, dc, Some(hash.as_str()));
                return Ok(Reply::json(out).with("x-consul-contenthash", hash.as_str()));
            }
            if let Some(deadline) = deadline {
                // Whether it changed or the time is up is seen in the next round.
                tokio::select! {
                    () = changed => {}
                    () = central.changed() => {}
                    () = tokio::time::sleep_until(deadline) => {}
                }
            }
        }
    })
}

/// `wait` with its default, bound and jitter.
pub(super) fn wait_time(ctx: &Ctx<'_>) -> Result<Duration, HttpError> {
    let wait = match ctx.params.get("wait") {
        "" => Duration::ZERO,
        text => api::duration::parse(text).map_err(|_e| HttpError::bad_request("Invalid wait time"))?,
    };
    let wait =
        if wait.is_zero() { ctx.config.default_query_time } else { wait.min(ctx.config.max_query_time) };
    Ok(wait + wait.mul_f64(ctx.server.jitter() / 16.0))
}

pub(crate) fn register<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let mut service = api::request::service_definition(&body).map_err(|e| HttpError::decode(&e))?;
        local::service_request(&service).map_err(refused)?;
        service.tenancy = owner(ctx, &service.tenancy).await?;
        may_register(ctx, &service).await?;
        let replace = ctx.params.has("replace-existing-checks")
            && matches!(ctx.params.get("replace-existing-checks"), "" | "true");
        done(ctx.agent().register_service(service, replace, ctx.own_token()).await)
    })
}

pub(crate) fn deregister<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        may_write(ctx, &ctx.tenancy(), ctx.tail)?;
        done(ctx.agent().deregister_service(&ctx.tenancy(), ctx.tail, ctx.token()).await)
    })
}

/// Who owns what is registered with this agent, by what its body says: the partition is that of the agent.
pub(super) async fn owner(ctx: &Ctx<'_>, given: &Tenancy) -> Result<Tenancy, HttpError> {
    let own = &ctx.config.tenancy;
    let given = match (given.is_default(), given.partition()) {
        (true, _) => ctx.tenancy(),
        // It says nothing about the partition.
        (false, "default") => own.named("", given.namespace()),
        (false, _) => given.clone(),
    };
    if given.partition() != own.partition() {
        let quote = api::decode::quote;
        return Err(HttpError::bad_request(format!(
            "Invalid partition {}: this agent is in {}",
            quote(given.partition()),
            quote(own.partition())
        )));
    }
    must_exist(ctx, &given).await?;
    Ok(given)
}

/// Refuses a caller who may not change the service with this id; one that does not exist is refused later.
fn may_write(ctx: &Ctx<'_>, tenancy: &Tenancy, id: &str) -> Result<(), HttpError> {
    match ctx.agent().service(tenancy, id) {
        Some(service) => ctx.require(Resource::Service, Level::Write, &service.tenancy, &service.service),
        None => Ok(()),
    }
}

/// Authorizes a registration and its sidecar. A sidecar with a token of its own is authorized by that.
async fn may_register(ctx: &Ctx<'_>, service: &ServiceDefinition) -> Result<(), HttpError> {
    let Some(caller) = &ctx.caller else { return Ok(()) };
    may_put(ctx, caller, service)?;
    let Some(sidecar) = local::sidecar_definition(service, 0) else { return Ok(()) };
    if sidecar.token.is_empty() {
        return may_put(ctx, caller, &sidecar);
    }
    may_put(ctx, &ctx.agent().caller(&sidecar.token).await?, &sidecar)
}

/// Requires permission for a service's name, for the destination of a proxy, and for the service and checks that it replaces.
fn may_put(ctx: &Ctx<'_>, caller: &Caller, service: &ServiceDefinition) -> Result<(), HttpError> {
    let tenancy = &service.tenancy;
    let need =
        |name: &str| caller.require(&Permission::named(Resource::Service, Level::Write, tenancy, name));
    need(&service.name)?;
    let id = if service.id.is_empty() { &service.name } else { &service.id };
    if let Some(replaced) = ctx.agent().service(tenancy, id) {
        need(&replaced.service)?;
    }
    if let Some(proxy) = service.proxy.as_ref().filter(|proxy| !proxy.destination_service_name.is_empty()) {
        need(&proxy.destination_service_name)?;
    }
    for replaced in local::check_ids(service).filter_map(|id| ctx.agent().check(tenancy, &id)) {
        if replaced.service_id.is_empty() {
            let node = &ctx.config.node_name;
            caller.require(&Permission::named(Resource::Node, Level::Write, &tenancy.node_scope(), node))?;
        } else {
            need(&replaced.service_name)?;
        }
    }
    Ok(())
}

pub(crate) fn maintenance<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> BoxFuture<'a, Result<Reply, HttpError>> {
    Box::pin(async move {
        let id = ctx.required_tail("Missing service ID")?;
        let enable = super::agent::enable(ctx)?;
        may_write(ctx, &ctx.tenancy(), id)?;
        let reason = ctx.params.get("reason");
        done(ctx.agent().service_maintenance(&ctx.tenancy(), id, enable, reason, ctx.own_token()).await)
    })
}
