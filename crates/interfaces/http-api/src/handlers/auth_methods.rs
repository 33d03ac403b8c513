//! Auth method, binding rule and login endpoints. The servers validate writes and verify login credentials.

use super::{
    acl::{bad, name, plan_list, plan_one, stored, submit, undecodable, uuid},
    common::{ReplyFuture, json_reply, new_id},
    read_back::or_submitted,
};
use crate::{context::Ctx, error::HttpError, read::Read, reply::Reply};
use api::{encode as e, request};
use bytes::Bytes;
use types::{
    RequestError, SecretToken, Str,
    acl::{AclAnswer, AclCommand, AclQuery, AuthMethod, BindingRule},
    login::{Login, LoginAnswer, LoginRequest},
};

async fn login_rpc(
    ctx: &Ctx<'_>,
    token: SecretToken,
    request: LoginRequest,
) -> Result<LoginAnswer, HttpError> {
    Ok(ctx.agent().login(ctx.datacenter().as_deref(), token, request).await?)
}

fn unexpected() -> HttpError {
    RequestError::Malformed("unexpected response type".into()).into()
}

pub(crate) fn auth_methods(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    plan_list(ctx, AclQuery::AuthMethods { tenancy: ctx.tenancy() })
}

pub(crate) fn auth_method(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing auth method name")?;
    plan_one(ctx, AclQuery::AuthMethod { tenancy: ctx.tenancy(), name })
}

pub(crate) fn binding_rules(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let auth_method = Str::new(ctx.params.get("authmethod"));
    plan_list(ctx, AclQuery::BindingRules { tenancy: ctx.tenancy(), auth_method })
}

pub(crate) fn binding_rule(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing binding rule ID")?, "acl binding rule")?;
    plan_one(ctx, AclQuery::BindingRule { id })
}

async fn write_method(ctx: &Ctx<'_>, method: AuthMethod) -> Result<Reply, HttpError> {
    let query = AclQuery::AuthMethod { tenancy: method.tenancy.clone(), name: method.name.clone() };
    login_rpc(ctx, ctx.token(), LoginRequest::SetMethod(Box::new(method.clone()))).await?;
    let read = stored(ctx, &ctx.token(), query).await;
    Ok(json_reply(|out| e::auth_method(out, &or_submitted(read, AclAnswer::auth_methods, method))))
}

pub(crate) fn create_method<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        write_method(ctx, request::auth_method(&body, &ctx.tenancy()).map_err(bad("AuthMethod"))?).await
    })
}

pub(crate) fn update_method<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = name(ctx, "Missing auth method name")?;
        let mut method = request::auth_method(&body, &ctx.tenancy()).map_err(bad("AuthMethod"))?;
        if !method.name.is_empty() && method.name != name {
            return Err(HttpError::bad_request("AuthMethod Name in URL and payload do not match"));
        }
        method.name = name;
        write_method(ctx, method).await
    })
}

pub(crate) fn delete_method<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let name = name(ctx, "Missing auth method name")?;
        submit(ctx, AclCommand::AuthMethodDelete { tenancy: ctx.tenancy(), name })
            .await
            .map(|()| Reply::bool(true))
    })
}

async fn write_rule(ctx: &Ctx<'_>, rule: BindingRule, create: bool) -> Result<Reply, HttpError> {
    login_rpc(ctx, ctx.token(), LoginRequest::SetRule { rule: Box::new(rule.clone()), create }).await?;
    let read = stored(ctx, &ctx.token(), AclQuery::BindingRule { id: rule.id.clone() }).await;
    Ok(json_reply(|out| e::binding_rule(out, &or_submitted(read, AclAnswer::binding_rules, rule))))
}

const RULE_ID_MISMATCH: &str = "BindingRule ID in URL and payload do not match";

pub(crate) fn create_rule<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut rule = request::binding_rule(&body, &ctx.tenancy()).map_err(bad("BindingRule"))?;
        rule.id = new_id(ctx, &rule.id, RULE_ID_MISMATCH).await?;
        write_rule(ctx, rule, true).await
    })
}

pub(crate) fn update_rule<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = ctx.required_tail("Missing binding rule ID")?;
        let mut rule = request::binding_rule(&body, &ctx.tenancy()).map_err(bad("BindingRule"))?;
        if !rule.id.is_empty() && !rule.id.eq_ignore_ascii_case(id) {
            return Err(HttpError::bad_request(RULE_ID_MISMATCH));
        }
        rule.id = uuid(id, "acl binding rule")?;
        write_rule(ctx, rule, false).await
    })
}

pub(crate) fn delete_rule<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing binding rule ID")?, "acl binding rule")?;
        submit(ctx, AclCommand::BindingRuleDelete { id }).await.map(|()| Reply::bool(true))
    })
}

/// Performs a login and encodes the new token. The request's own ACL token is irrelevant and is not forwarded.
async fn token(ctx: &Ctx<'_>, request: LoginRequest) -> Result<Reply, HttpError> {
    let LoginAnswer::Token(token) = login_rpc(ctx, SecretToken::default(), request).await? else {
        return Err(unexpected());
    };
    Ok(json_reply(|out| e::acl_token(out, &token)))
}

pub(crate) fn login<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let request::LoginBody { auth_method, bearer, meta } = request::login(&body).map_err(undecodable)?;
        let login = Login { tenancy: ctx.tenancy(), method: auth_method, bearer, meta };
        token(ctx, LoginRequest::Login(Box::new(login))).await
    })
}

pub(crate) fn oidc_url<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let start = request::oidc_start(&body, &ctx.tenancy()).map_err(undecodable)?;
        let response =
            login_rpc(ctx, SecretToken::default(), LoginRequest::OidcStart(Box::new(start))).await?;
        let LoginAnswer::Url(url) = response else { return Err(unexpected()) };
        Ok(Reply::json(serde_json::json!({ "AuthURL": Str::as_str(&url) }).to_string()))
    })
}

pub(crate) fn oidc_callback<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let callback = request::oidc_return(&body, &ctx.tenancy()).map_err(undecodable)?;
        token(ctx, LoginRequest::OidcReturn(Box::new(callback))).await
    })
}
