//! ACL roles: list, read, create, update and delete.

use super::{ReplyFuture, bad, name, plan_list, plan_one, submit, uuid, written};
use crate::{
    context::Ctx,
    error::HttpError,
    handlers::{
        common::{json_reply, new_id},
        read_back::or_submitted,
    },
    read::Read,
    reply::Reply,
};
use api::{encode as e, request};
use bytes::Bytes;
use types::{
    Str,
    acl::{AclAnswer, AclCommand, AclQuery},
    names::fold_id,
};

pub(crate) fn roles(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let policy = fold_id(ctx.params.get("policy"));
    plan_list(ctx, AclQuery::Roles { tenancy: ctx.tenancy(), policy })
}

pub(crate) fn role(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing role ID")?, "acl role")?;
    plan_one(ctx, AclQuery::Role { tenancy: ctx.tenancy(), id, name: Str::default() })
}

pub(crate) fn role_named(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing role Name")?;
    plan_one(ctx, AclQuery::Role { tenancy: ctx.tenancy(), id: Str::default(), name })
}

async fn write_role(ctx: &Ctx<'_>, role: types::acl::AclRole, create: bool) -> Result<Reply, HttpError> {
    let (id, tenancy) = (role.id.clone(), role.tenancy.clone());
    submit(ctx, AclCommand::RoleSet { role: Box::new(role.clone()), create }).await?;
    let read = written(ctx, &ctx.token(), AclQuery::Role { tenancy, id, name: Str::default() }).await;
    Ok(json_reply(|out| e::acl_role(out, &or_submitted(read, AclAnswer::roles, role))))
}

pub(crate) fn create_role<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut role = request::acl_role(&body, &ctx.tenancy()).map_err(bad("Role"))?;
        role.id = new_id(ctx, &role.id, "Cannot specify the ID when creating a new role").await?;
        write_role(ctx, role, true).await
    })
}

pub(crate) fn update_role<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = ctx.required_tail("Missing role ID")?;
        let mut role = request::acl_role(&body, &ctx.tenancy()).map_err(bad("Role"))?;
        if !role.id.is_empty() && !role.id.eq_ignore_ascii_case(id) {
            return Err(HttpError::bad_request("Role ID in URL and payload do not match"));
        }
        role.id = uuid(id, "acl role")?;
        write_role(ctx, role, false).await
    })
}

pub(crate) fn delete_role<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing role ID")?, "acl role")?;
        submit(ctx, AclCommand::RoleDelete { id }).await.map(|()| Reply::bool(true))
    })
}
