//! ACL policies: list, read, create, update and delete.

use super::{ReplyFuture, bad, name, plan_list, plan_one, submit, uuid, written};
use crate::{
    context::Ctx,
    error::{HttpError, elide},
    handlers::{common::new_id, read_back::or_submitted},
    read::Read,
    reply::Reply,
};
use acl::rules;
use api::{encode as e, request};
use bytes::Bytes;
use types::{
    Str,
    acl::{AclAnswer, AclCommand, AclPolicy, AclQuery},
};

pub(crate) fn policies(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    plan_list(ctx, AclQuery::Policies { tenancy: ctx.tenancy() })
}

pub(crate) fn policy(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing policy ID")?, "acl policy")?;
    plan_one(ctx, AclQuery::Policy { tenancy: ctx.tenancy(), id, name: Str::default() })
}

pub(crate) fn policy_named(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing policy Name")?;
    plan_one(ctx, AclQuery::Policy { tenancy: ctx.tenancy(), id: Str::default(), name })
}

async fn write_policy(ctx: &Ctx<'_>, policy: AclPolicy, create: bool) -> Result<Reply, HttpError> {
    let (id, tenancy) = (policy.id.clone(), policy.tenancy.clone());
    submit(ctx, AclCommand::PolicySet { policy: Box::new(policy.clone()), create }).await?;
    let read = written(ctx, &ctx.token(), AclQuery::Policy { tenancy, id, name: Str::default() }).await;
    let policy = or_submitted(read, AclAnswer::policies, policy);
    overload::current::turn_for_write(policy.rules.len()).await;
    let mut out = Vec::with_capacity(512);
    e::acl_policy(&mut out, &policy);
    let reply = Reply::json(out);
    let warnings = rules::read(&policy.rules, &policy.tenancy).map(|read| read.warnings).unwrap_or_default();
    // Clients reject unknown fields, so warnings go in a header.
    Ok(if warnings.is_empty() { reply } else { reply.with("x-praetor-warning", &warning_header(&warnings)) })
}

/// Builds a header value of less than 3 KiB, because reverse proxies reject responses with more than 4 KiB of headers.
fn warning_header(warnings: &[String]) -> String {
    const SHOWN: usize = 10;
    const BYTES_EACH: usize = 250;
    let mut parts: Vec<_> = warnings.iter().take(SHOWN).map(|warning| elide(warning, BYTES_EACH)).collect();
    if warnings.len() > SHOWN {
        parts.push(format!("and {} more warnings", warnings.len() - SHOWN).into());
    }
    parts.join("; ")
}

pub(crate) fn create_policy<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut policy = request::acl_policy(&body, &ctx.tenancy()).map_err(bad("Policy"))?;
        policy.id = new_id(ctx, &policy.id, "Cannot specify the ID when creating a new policy").await?;
        write_policy(ctx, policy, true).await
    })
}

pub(crate) fn update_policy<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = ctx.required_tail("Missing policy ID")?;
        let mut policy = request::acl_policy(&body, &ctx.tenancy()).map_err(bad("Policy"))?;
        if !policy.id.is_empty() && !policy.id.eq_ignore_ascii_case(id) {
            return Err(HttpError::bad_request("Policy ID in URL and payload do not match"));
        }
        policy.id = uuid(id, "acl policy")?;
        write_policy(ctx, policy, false).await
    })
}

pub(crate) fn delete_policy<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing policy ID")?, "acl policy")?;
        submit(ctx, AclCommand::PolicyDelete { id }).await.map(|()| Reply::bool(true))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_warning_header_is_bounded() {
        let header = super::warning_header(&vec!["x".repeat(5000); 100]);
        assert!(header.len() < 3 << 10 && header.ends_with("; and 90 more warnings"), "{header}");
    }
}
