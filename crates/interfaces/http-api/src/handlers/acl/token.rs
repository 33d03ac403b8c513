//! ACL tokens: bootstrap, logout, and the `/v1/acl/token` endpoints.

use super::{
    ReplyFuture, add_default_tenancy, bad, no_token, options, plan_list, read_with, resolve, stored,
    stored_token, submit, submit_as, template::synthetic, uuid, written,
};
use crate::{
    context::Ctx,
    error::HttpError,
    handlers::{common::json_reply, read_back::or_submitted},
    read::Read,
    reply::{MetaHeaders, Reply},
};
use api::{encode as e, request};
use bytes::Bytes;
use http::StatusCode;
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Denial, SecretToken, Str,
    acl::{
        ANONYMOUS, AclAnswer, AclCommand, AclQuery, AclToken, BOOTSTRAP_DESCRIPTION, TokenPurpose, TokenWrite,
    },
    names::fold_id,
    query::QueryMeta,
    record::RaftIndex,
};

/// Adds the query metadata headers to a reply, including an error reply.
fn with_meta(meta: QueryMeta, reply: Result<Reply, HttpError>) -> Reply {
    let (mut reply, meta) = match reply {
        Ok(reply) => (reply, MetaHeaders { meta, effective: false, filtered: false }),
        Err(error) => (error.into(), MetaHeaders::FAILED),
    };
    reply.meta = Some(meta);
    reply
}

fn reply_token(token: &AclToken) -> Reply {
    json_reply(|out| e::acl_token(out, token))
}

pub(crate) fn bootstrap<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut secret = request::acl_bootstrap(&body)
            .map_err(|e| HttpError::bad_request(format!("Request decoding failed: {e}")))?;
        if secret.is_empty() {
            secret = SecretToken::new(ctx.agent().fresh_id());
        }
        let accessor = ctx.agent().fresh_id();
        let command =
            AclCommand::Bootstrap { accessor: accessor.clone(), secret: secret.clone(), reset: None };
        submit_as(ctx, &SecretToken::default(), command).await?;
        let submitted = AclToken::management(&accessor, &secret, BOOTSTRAP_DESCRIPTION);
        let read = stored(ctx, &secret, AclQuery::Token { accessor }).await;
        let token = or_submitted(read, AclAnswer::tokens, submitted);
        Ok(json_reply(|out| e::bootstrap_token(out, &token)))
    })
}

pub(crate) fn logout<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let token = ctx.own_token();
        if token.is_empty() {
            return Err(HttpError::new(StatusCode::UNAUTHORIZED, "Supplied token does not exist"));
        }
        let AclAnswer::Tokens(rows) = stored(ctx, &token, AclQuery::Own).await? else {
            return Err(no_token());
        };
        let accessor = rows.first().ok_or_else(no_token)?.accessor.clone();
        submit_as(ctx, &token, AclCommand::Logout { accessor }).await?;
        Ok(Reply::bool(true))
    })
}

pub(crate) fn tokens(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let p = |name| Str::new(ctx.params.get(name));
    if ["policy", "role", "authmethod", "servicename"].iter().filter(|name| !p(name).is_empty()).count() > 1 {
        return Err(HttpError::bad_request(
            "can only filter by one of policy, role, authmethod and servicename",
        ));
    }
    let [policy, role, auth_method, service] = ["policy", "role", "authmethod", "servicename"].map(p);
    let (policy, role) = (fold_id(&policy), fold_id(&role));
    let query = match ctx.all_namespaces() {
        true => AclQuery::Tokens { policy, role, auth_method, service },
        false => AclQuery::TokensIn { tenancy: ctx.tenancy(), policy, role, auth_method, service },
    };
    plan_list(ctx, query)
}

pub(crate) fn own_token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (answer, meta) = match read_with(ctx, options(ctx)?, AclQuery::Own).await {
            Ok(found) => found,
            // Clients match the full error text.
            Err(error) if Denial::of(&error) == Some(Denial::UnknownToken) => {
                return Ok(with_meta(QueryMeta::default(), Err(no_token())));
            }
            Err(error) => return Ok(with_meta(QueryMeta::default(), Err(error.into()))),
        };
        let AclAnswer::Tokens(rows) = answer else { return Err(no_token()) };
        // Return the anonymous token only if the request explicitly sent the secret `anonymous`.
        let own = rows.first().filter(|t| t.accessor != ANONYMOUS || !ctx.token().is_empty());
        Ok(with_meta(meta, own.map(|token| reply_token(token)).ok_or_else(no_token)))
    })
}

fn accessor(ctx: &Ctx<'_>) -> Result<Str, HttpError> {
    given_accessor(ctx.required_tail("Missing token AccessorID")?)
}

/// Validates an accessor ID and preserves its case, because earlier releases stored tokens whose IDs differ only in case.
fn given_accessor(id: &str) -> Result<Str, HttpError> {
    uuid(id, "acl token").map(|_| Str::new(id))
}

pub(crate) fn token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        ctx.required_tail("Missing token AccessorID")?;
        let found = match accessor(ctx) {
            Ok(accessor) => {
                read_with(ctx, options(ctx)?, AclQuery::Token { accessor }).await.map_err(HttpError::from)
            }
            Err(error) => Err(error),
        };
        let (answer, meta) = match found {
            Ok(found) => found,
            Err(error) => return Ok(with_meta(QueryMeta::default(), Err(error))),
        };
        let token = match answer {
            AclAnswer::Tokens(rows) => rows.into_iter().next(),
            _ => None,
        };
        let Some(token) = token else { return Ok(with_meta(meta, Err(no_token()))) };
        if !ctx.params.has("expanded") {
            let mut out = Vec::with_capacity(512);
            e::acl_token(&mut out, &token);
            if ctx.names_tenancy() {
                add_default_tenancy(&mut out, &token.tenancy);
            }
            return Ok(with_meta(meta, Ok(Reply::json(out))));
        }
        let (mut resolved, defaults) = resolve(ctx, token.clone()).await?;
        for grants in std::iter::once(&token.grants).chain(resolved.roles.clone().iter().map(|r| &r.grants)) {
            resolved.policies.extend(synthetic(grants).into_iter().map(Arc::new));
        }
        let mut listed = BTreeSet::new();
        resolved.policies.retain(|policy| listed.insert((policy.id.clone(), policy.datacenters.clone())));
        let mut out = Vec::with_capacity(2048);
        let expansion = e::Expansion {
            resolved: &resolved,
            namespace_defaults: &defaults,
            default_policy: &ctx.config.acl_default_policy,
            down_policy: &ctx.config.acl_down_policy,
            agent: &ctx.config.node_name,
        };
        e::expanded_token(&mut out, &token, &expansion);
        Ok(with_meta(meta, Ok(Reply::json(out))))
    })
}

async fn write_token(ctx: &Ctx<'_>, mut write: TokenWrite) -> Result<Reply, HttpError> {
    if write.purpose == TokenPurpose::Create {
        if write.token.accessor.is_empty() {
            write.token.accessor = ctx.agent().fresh_id();
        }
        if write.token.secret.is_empty() {
            write.token.secret = SecretToken::new(ctx.agent().fresh_id());
        }
    }
    let (accessor, local) = (write.token.accessor.clone(), write.token.local);
    let submitted = write.token.clone();
    submit(ctx, AclCommand::TokenSet(Box::new(write))).await?;
    let query = AclQuery::Token { accessor };
    let read =
        if local { stored(ctx, &ctx.token(), query).await } else { written(ctx, &ctx.token(), query).await };
    Ok(reply_token(&or_submitted(read, AclAnswer::tokens, submitted)))
}

pub(crate) fn create_token<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let write = request::acl_token(&body, &ctx.tenancy()).map_err(bad("Token"))?;
        write_token(ctx, write).await
    })
}

pub(crate) fn update_token<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        if let Some(accessor) = ctx.tail.strip_suffix("/clone") {
            return clone_token(ctx, accessor, &body).await;
        }
        ctx.required_tail("Missing token AccessorID")?;
        let mut write = request::acl_token(&body, &ctx.tenancy()).map_err(bad("Token"))?;
        let accessor = accessor(ctx)?;
        if !write.token.accessor.is_empty() && !write.token.accessor.eq_ignore_ascii_case(&accessor) {
            return Err(HttpError::bad_request("Token Accessor ID in URL and payload do not match"));
        }
        write.token.accessor = accessor;
        write.purpose = TokenPurpose::Update;
        write_token(ctx, write).await
    })
}

async fn clone_token(ctx: &Ctx<'_>, accessor: &str, body: &[u8]) -> Result<Reply, HttpError> {
    let given = request::acl_token(body, &ctx.tenancy()).map_err(bad("Token"))?;
    let stored = stored_token(ctx, &ctx.token(), given_accessor(accessor)?).await?;
    if !stored.auth_method.is_empty() {
        return Err(HttpError::internal("Cannot clone a token created from an auth method"));
    }
    let description = given.token.description;
    let description = if description.is_empty() { stored.description.clone() } else { description };
    let name = if given.token.name.is_empty() { stored.name.clone() } else { given.token.name };
    let (accessor, secret) = (Str::default(), SecretToken::default());
    let token = AclToken {
        accessor,
        secret,
        name,
        description,
        index: RaftIndex::default(),
        ..AclToken::clone(&stored)
    };
    write_token(ctx, TokenWrite { token, ..TokenWrite::default() }).await
}

pub(crate) fn delete_token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        submit(ctx, AclCommand::TokenDelete { accessor: accessor(ctx)? }).await.map(|()| Reply::bool(true))
    })
}
