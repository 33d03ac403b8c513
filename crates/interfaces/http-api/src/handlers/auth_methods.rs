//! Auth methods, binding rules, and logging in. Servers look at what is written, and at who logs in.

use super::{
    acl::{bad, name, plan_list, plan_one, stored, submit, uuid},
    read_back::or_submitted,
};
use crate::{context::Ctx, error::HttpError, read::Read, reply::Reply};
use api::{encode as e, request};
use bytes::Bytes;
use runtime::BoxFuture;
use types::{
    RequestError, SecretToken, Str,
    acl::{AclAnswer, AclCommand, AclQuery, AuthMethod, BindingRule},
    login::{Login, LoginAnswer, LoginRequest},
};

type Answer<'a> = BoxFuture<'a, Result<Reply, HttpError>>;

async fn ask(ctx: &Ctx<'_>, token: SecretToken, request: LoginRequest) -> Result<LoginAnswer, HttpError> {
    Ok(ctx.agent().login(ctx.datacenter().as_deref(), token, request).await?)
}

fn unexpected() -> HttpError {
    RequestError::Malformed("another answer expected".into()).into()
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
    ask(ctx, ctx.token(), LoginRequest::SetMethod(Box::new(method.clone()))).await?;
    let read = stored(ctx, &ctx.token(), query).await;
    let mut out = Vec::with_capacity(512);
    e::auth_method(&mut out, &or_submitted(read, AclAnswer::auth_methods, method));
    Ok(Reply::json(out))
}

pub(crate) fn create_method<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        write_method(ctx, request::auth_method(&body, &ctx.tenancy()).map_err(bad("AuthMethod"))?).await
    })
}

pub(crate) fn update_method<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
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

pub(crate) fn delete_method<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let name = name(ctx, "Missing auth method name")?;
        submit(ctx, AclCommand::AuthMethodDelete { tenancy: ctx.tenancy(), name })
            .await
            .map(|()| Reply::bool(true))
    })
}

async fn write_rule(ctx: &Ctx<'_>, rule: BindingRule, create: bool) -> Result<Reply, HttpError> {
    ask(ctx, ctx.token(), LoginRequest::SetRule { rule: Box::new(rule.clone()), create }).await?;
    let read = stored(ctx, &ctx.token(), AclQuery::BindingRule { id: rule.id.clone() }).await;
    let mut out = Vec::with_capacity(512);
    e::binding_rule(&mut out, &or_submitted(read, AclAnswer::binding_rules, rule));
    Ok(Reply::json(out))
}

const OTHER_RULE: &str = "BindingRule ID in URL and payload do not match";

pub(crate) fn create_rule<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let mut rule = request::binding_rule(&body, &ctx.tenancy()).map_err(bad("BindingRule"))?;
        if !rule.id.is_empty() {
            return Err(HttpError::bad_request(OTHER_RULE));
        }
        rule.id = ctx.agent().fresh_id();
        write_rule(ctx, rule, true).await
    })
}

pub(crate) fn update_rule<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = ctx.required_tail("Missing binding rule ID")?;
        let mut rule = request::binding_rule(&body, &ctx.tenancy()).map_err(bad("BindingRule"))?;
        if !rule.id.is_empty() && !rule.id.eq_ignore_ascii_case(id) {
            return Err(HttpError::bad_request(OTHER_RULE));
        }
        rule.id = uuid(id, "acl binding rule")?;
        write_rule(ctx, rule, false).await
    })
}

pub(crate) fn delete_rule<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing binding rule ID")?, "acl binding rule")?;
        submit(ctx, AclCommand::BindingRuleDelete { id }).await.map(|()| Reply::bool(true))
    })
}

fn unreadable(e: api::decode::DecodeError) -> HttpError {
    HttpError::bad_request(format!("Failed to decode request body: {e}"))
}

/// A token of the request says nothing about who logs in.
async fn token(ctx: &Ctx<'_>, request: LoginRequest) -> Result<Reply, HttpError> {
    let LoginAnswer::Token(token) = ask(ctx, SecretToken::default(), request).await? else {
        return Err(unexpected());
    };
    let mut out = Vec::with_capacity(512);
    e::acl_token(&mut out, &token);
    Ok(Reply::json(out))
}

pub(crate) fn login<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let request::LoginBody { auth_method, bearer, meta } = request::login(&body).map_err(unreadable)?;
        let login = Login { tenancy: ctx.tenancy(), method: auth_method, bearer, meta };
        token(ctx, LoginRequest::Login(Box::new(login))).await
    })
}

pub(crate) fn oidc_url<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let start = request::oidc_start(&body, &ctx.tenancy()).map_err(unreadable)?;
        let answer = ask(ctx, SecretToken::default(), LoginRequest::OidcStart(Box::new(start))).await?;
        let LoginAnswer::Url(url) = answer else { return Err(unexpected()) };
        Ok(Reply::json(serde_json::json!({ "AuthURL": Str::as_str(&url) }).to_string()))
    })
}

pub(crate) fn oidc_callback<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let back = request::oidc_return(&body, &ctx.tenancy()).map_err(unreadable)?;
        token(ctx, LoginRequest::OidcReturn(Box::new(back))).await
    })
}
