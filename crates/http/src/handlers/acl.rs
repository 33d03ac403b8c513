//! `/v1/acl/*`: tokens, policies, roles, templated policies, and what a token may do.

use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read::{Read, Shape},
    reply::{Content, MetaHeaders, Reply},
};
use acl::{Level, Resource, rules};
use api::{decode::DecodeError, encode as e, request};
use bytes::Bytes;
use http::StatusCode;
use runtime::BoxFuture;
use std::sync::Arc;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    acl::{
        ANONYMOUS, AclAnswer, AclCommand, AclPolicy, AclQuery, AclToken, Resolved, TokenPurpose, TokenWrite,
        builtin::{self, TEMPLATES, Template},
    },
    command::Command,
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

/// Questions that one request may ask.
const QUESTIONS_MAX: usize = 64;
/// How the API writes the time of what never was: the first second of the year 1.
const NEVER_MS: i64 = -62_135_596_800_000;
const NO_TOKEN: &str = "token does not exist: ACL not found";

pub(super) type Answer<'a> = BoxFuture<'a, Result<Reply, HttpError>>;

fn ask(ctx: &Ctx<'_>, query: AclQuery, shape: Shape) -> Result<Read, HttpError> {
    let mut options = query_options(ctx, Family::Other)?;
    options.filter = None;
    Ok(Read { shape, ..Read::plain(Query::Acl(query), options) })
}

pub(super) fn bad(what: &'static str) -> impl Fn(DecodeError) -> HttpError {
    move |e| HttpError::bad_request(format!("{what} decoding failed: {e}"))
}

/// Refuses what can be no id, as the index that it is looked up in says it.
pub(super) fn uuid(id: &str, what: &str) -> Result<Str, HttpError> {
    if acl::objects::is_uuid(id) {
        return Ok(Str::from(id.to_lowercase()));
    }
    let why = if id.len() == 36 { "Invalid UUID" } else { "UUID must be 36 characters" };
    Err(HttpError::internal(format!("failed {what} lookup: index error: {why}")))
}

pub(super) async fn submit(ctx: &Ctx<'_>, command: AclCommand) -> Result<(), HttpError> {
    submit_as(ctx, &ctx.token(), command).await
}

async fn submit_as(ctx: &Ctx<'_>, token: &SecretToken, command: AclCommand) -> Result<(), HttpError> {
    let command = Command::Acl(Box::new(command));
    match ctx.server.submit.submit(ctx.datacenter().as_deref(), token, command).await {
        Ok(_) => Ok(()),
        // What is to be removed and is not there is the caller's mistake.
        Err(RequestError::Refused(text))
            if text.starts_with("Cannot find ") && text.ends_with(" to delete") =>
        {
            Err(HttpError::not_found(text.as_str()))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn stored(
    ctx: &Ctx<'_>,
    token: &SecretToken,
    query: AclQuery,
) -> Result<AclAnswer, HttpError> {
    read(ctx, ctx.datacenter(), token, query).await.map(|(answer, _)| answer).map_err(HttpError::from)
}

/// What was written, as its writer sees it: what all datacenters share is written in the primary one, and comes back later.
async fn written(ctx: &Ctx<'_>, token: &SecretToken, query: AclQuery) -> Result<AclAnswer, HttpError> {
    let primary = &ctx.config.primary_datacenter;
    let elsewhere = !(primary.is_empty() || primary.eq_ignore_ascii_case(&ctx.config.datacenter));
    let home = if elsewhere { Some(primary.clone()) } else { ctx.datacenter() };
    read(ctx, home, token, query).await.map(|(answer, _)| answer).map_err(HttpError::from)
}

async fn read(
    ctx: &Ctx<'_>,
    datacenter: Option<Str>,
    token: &SecretToken,
    query: AclQuery,
) -> Result<(AclAnswer, QueryMeta), RequestError> {
    let options = QueryOptions {
        datacenter: datacenter.map(Into::into),
        token: token.clone(),
        ..QueryOptions::default()
    };
    let response = ctx.server.query.query(Query::Acl(query), options).await?;
    match response.result {
        QueryResult::Acl(answer) => Ok((answer, response.meta)),
        _ => Err(RequestError::Malformed("access control expected".into())),
    }
}

pub(super) async fn stored_token(
    ctx: &Ctx<'_>,
    as_token: &SecretToken,
    accessor: Str,
) -> Result<Arc<AclToken>, HttpError> {
    match stored(ctx, as_token, AclQuery::Token { accessor }).await? {
        AclAnswer::Tokens(rows) => rows.into_iter().next().ok_or_else(no_token),
        _ => Err(no_token()),
    }
}

/// An answer with what reads say about themselves, also when they fail.
fn about(meta: QueryMeta, reply: Result<Reply, HttpError>) -> Reply {
    let (mut reply, meta) = match reply {
        Ok(reply) => (reply, MetaHeaders { meta, effective: false, filtered: false }),
        Err(error) => (error.into(), MetaHeaders::FAILED),
    };
    reply.meta = Some(meta);
    reply
}

pub(super) fn no_token() -> HttpError {
    HttpError::internal(NO_TOKEN)
}

fn reply_token(token: &AclToken) -> Reply {
    let mut out = Vec::with_capacity(512);
    e::acl_token(&mut out, token);
    Reply::json(out)
}

pub(crate) fn bootstrap<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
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
        let token = stored_token(ctx, &secret, accessor).await?;
        let mut out = Vec::with_capacity(512);
        e::bootstrap_token(&mut out, &token);
        Ok(Reply::json(out))
    })
}

pub(crate) fn logout<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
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

/// How the replication from the primary datacenter goes.
pub(crate) fn replication<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let view = ctx.agent().replication(ctx.datacenter().as_deref(), ctx.token()).await?;
        let acl = view.replication.iter().find(|r| r.kind == "acl");
        let time = |ago: Option<std::time::Duration>| {
            let now = i64::try_from(ctx.server.clock.unix_ms()).unwrap_or(i64::MAX);
            let at = ago.map(|ago| now - i64::try_from(ago.as_millis()).unwrap_or(0));
            api::time::rfc3339(at.unwrap_or(NEVER_MS))
        };
        let index = acl.map_or(0, |r| r.index);
        let failing = acl.filter(|r| !r.healthy && !r.last_error.is_empty());
        let answer = serde_json::json!({
            "Enabled": acl.is_some(), "Running": acl.is_some(),
            "SourceDatacenter": if acl.is_some() { view.primary.as_str() } else { "" },
            "ReplicationType": if acl.is_some() { "tokens" } else { "" },
            "ReplicatedIndex": index, "ReplicatedRoleIndex": index, "ReplicatedTokenIndex": index,
            "LastSuccess": time(acl.and_then(|r| r.lag)),
            "LastError": time(failing.map(|_| std::time::Duration::ZERO)),
            "LastErrorMessage": acl.map_or("", |r| r.last_error.as_str()),
        });
        Ok(Reply::json(answer.to_string()))
    })
}

// Tokens

pub(crate) fn tokens(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let p = |name| Str::new(ctx.params.get(name));
    if ["policy", "role", "authmethod", "servicename"].iter().filter(|name| !p(name).is_empty()).count() > 1 {
        return Err(HttpError::bad_request(
            "can only filter by one of policy, role, authmethod and servicename",
        ));
    }
    let (policy, role) = (p("policy"), p("role"));
    let query = AclQuery::Tokens { policy, role, auth_method: p("authmethod"), service: p("servicename") };
    ask(ctx, query, Shape::Plain)
}

pub(crate) fn own_token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let (answer, meta) = match read(ctx, ctx.datacenter(), &ctx.token(), AclQuery::Own).await {
            Ok(found) => found,
            // Clients look for the whole text.
            Err(RequestError::PermissionDenied(text)) if text == acl::NOT_FOUND => {
                return Ok(about(QueryMeta::default(), Err(no_token())));
            }
            Err(error) => return Ok(about(QueryMeta::default(), Err(error.into()))),
        };
        let AclAnswer::Tokens(rows) = answer else { return Err(no_token()) };
        // The anonymous token is nobody's own.
        let own = rows.first().filter(|t| t.accessor != ANONYMOUS);
        Ok(about(meta, own.map(|token| reply_token(token)).ok_or_else(no_token)))
    })
}

fn accessor(ctx: &Ctx<'_>) -> Result<Str, HttpError> {
    uuid(ctx.required_tail("Missing token AccessorID")?, "acl token")
}

pub(crate) fn token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        ctx.required_tail("Missing token AccessorID")?;
        let found = match accessor(ctx) {
            Ok(accessor) => read(ctx, ctx.datacenter(), &ctx.token(), AclQuery::Token { accessor })
                .await
                .map_err(HttpError::from),
            Err(error) => Err(error),
        };
        let (answer, meta) = match found {
            Ok(found) => found,
            Err(error) => return Ok(about(QueryMeta::default(), Err(error))),
        };
        let token = match answer {
            AclAnswer::Tokens(rows) => rows.into_iter().next(),
            _ => None,
        };
        let Some(token) = token else { return Ok(about(meta, Err(no_token()))) };
        if !ctx.params.has("expanded") {
            return Ok(about(meta, Ok(reply_token(&token))));
        }
        let mut resolved = resolve(ctx, token.clone()).await?;
        for grants in std::iter::once(&token.grants).chain(resolved.roles.clone().iter().map(|r| &r.grants)) {
            resolved.policies.extend(synthetic(grants).into_iter().map(Arc::new));
        }
        let mut out = Vec::with_capacity(2048);
        let expansion = e::Expansion {
            resolved: &resolved,
            default_policy: &ctx.config.acl_default_policy,
            down_policy: &ctx.config.acl_down_policy,
            agent: &ctx.config.node_name,
        };
        e::expanded_token(&mut out, &token, &expansion);
        Ok(about(meta, Ok(Reply::json(out))))
    })
}

/// A token with its roles and policies, as the caller may read them.
pub(super) async fn resolve(ctx: &Ctx<'_>, token: Arc<AclToken>) -> Result<Resolved, HttpError> {
    let mut resolved = Resolved { token: token.clone(), ..Resolved::default() };
    let tenancy = token.tenancy.clone();
    for link in &token.roles {
        let query = AclQuery::Role { tenancy: tenancy.clone(), id: link.id.clone(), name: Str::default() };
        if let AclAnswer::Roles(found) = stored(ctx, &ctx.token(), query).await? {
            resolved.roles.extend(found);
        }
    }
    let of_roles = resolved.roles.iter().flat_map(|r| &r.grants.policies);
    let links: std::collections::BTreeSet<&Str> =
        token.grants.policies.iter().chain(of_roles).map(|link| &link.id).collect();
    for id in links {
        let query = AclQuery::Policy { tenancy: tenancy.clone(), id: id.clone(), name: Str::default() };
        if let AclAnswer::Policies(found) = stored(ctx, &ctx.token(), query).await? {
            resolved.policies.extend(found);
        }
    }
    resolved.policies.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(resolved)
}

/// The rules of identities as the policies that they stand for.
fn synthetic(grants: &types::acl::AclGrants) -> Vec<AclPolicy> {
    let services = grants.services.iter().map(|i| (builtin::service_rules(i), i.datacenters.clone()));
    let nodes = grants.nodes.iter().map(|i| (builtin::node_rules(i), vec![i.datacenter.clone()]));
    let templated =
        grants.templated.iter().filter_map(|p| Some((builtin::templated_rules(p)?, p.datacenters.clone())));
    services
        .chain(nodes)
        .chain(templated)
        .map(|(rules, datacenters)| synthetic_policy(rules, datacenters))
        .collect()
}

fn synthetic_policy(rules: String, datacenters: Vec<Str>) -> AclPolicy {
    // Rules and name in one, so that the same rules have the same id.
    let id = format!("{:016x}", ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(&rules));
    AclPolicy {
        name: Str::from(format!("synthetic-policy-{id}")),
        id: Str::from(id),
        description: Str::new_static("synthetic policy generated from templated policy or identity"),
        rules: Str::from(rules),
        datacenters,
        ..AclPolicy::default()
    }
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
    submit(ctx, AclCommand::TokenSet(Box::new(write))).await?;
    if local {
        return Ok(reply_token(&*stored_token(ctx, &ctx.token(), accessor).await?));
    }
    match written(ctx, &ctx.token(), AclQuery::Token { accessor }).await? {
        AclAnswer::Tokens(rows) => rows.first().map(|token| reply_token(token)).ok_or_else(no_token),
        _ => Err(no_token()),
    }
}

pub(crate) fn create_token<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let write = request::acl_token(&body, &ctx.tenancy()).map_err(bad("Token"))?;
        write_token(ctx, write).await
    })
}

pub(crate) fn update_token<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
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
    let stored = stored_token(ctx, &ctx.token(), uuid(accessor, "acl token")?).await?;
    if !stored.auth_method.is_empty() {
        return Err(HttpError::internal("Cannot clone a token created from an auth method"));
    }
    let description = given.token.description;
    let description = if description.is_empty() { stored.description.clone() } else { description };
    let (accessor, secret) = (Str::default(), SecretToken::default());
    let token = AclToken { accessor, secret, description, ..AclToken::clone(&stored) };
    write_token(ctx, TokenWrite { token, ..TokenWrite::default() }).await
}

pub(crate) fn delete_token<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        submit(ctx, AclCommand::TokenDelete { accessor: accessor(ctx)? }).await.map(|()| Reply::bool(true))
    })
}

// Policies

pub(crate) fn policies(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    ask(ctx, AclQuery::Policies { tenancy: ctx.tenancy() }, Shape::Plain)
}

pub(crate) fn policy(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing policy ID")?, "acl policy")?;
    ask(ctx, AclQuery::Policy { tenancy: ctx.tenancy(), id, name: Str::default() }, Shape::OneOrSilence)
}

pub(crate) fn policy_named(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing policy Name")?;
    ask(ctx, AclQuery::Policy { tenancy: ctx.tenancy(), id: Str::default(), name }, Shape::OneOrSilence)
}

/// A name in a path, which clients escape once more.
pub(super) fn name(ctx: &Ctx<'_>, missing: &'static str) -> Result<Str, HttpError> {
    Ok(Str::new(crate::params::unescape(ctx.required_tail(missing)?)))
}

async fn write_policy(ctx: &Ctx<'_>, policy: AclPolicy, create: bool) -> Result<Reply, HttpError> {
    let warnings = rules::read(&policy.rules, &policy.tenancy).map(|read| read.warnings).unwrap_or_default();
    let (id, tenancy) = (policy.id.clone(), policy.tenancy.clone());
    submit(ctx, AclCommand::PolicySet { policy: Box::new(policy), create }).await?;
    let query = AclQuery::Policy { tenancy, id, name: Str::default() };
    let AclAnswer::Policies(rows) = written(ctx, &ctx.token(), query).await? else { return Err(no_token()) };
    let mut out = Vec::with_capacity(512);
    match rows.first() {
        Some(row) => e::acl_policy(&mut out, row),
        None => out.extend_from_slice(b"null"),
    }
    let reply = Reply::json(out);
    // Clients refuse unknown fields, so what has no effect in the rules is told beside them.
    Ok(if warnings.is_empty() { reply } else { reply.with("x-praetor-warning", &warnings.join("; ")) })
}

pub(crate) fn create_policy<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let mut policy = request::acl_policy(&body, &ctx.tenancy()).map_err(bad("Policy"))?;
        if !policy.id.is_empty() {
            return Err(HttpError::bad_request("Cannot specify the ID when creating a new policy"));
        }
        policy.id = ctx.agent().fresh_id();
        write_policy(ctx, policy, true).await
    })
}

pub(crate) fn update_policy<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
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

pub(crate) fn delete_policy<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing policy ID")?, "acl policy")?;
        submit(ctx, AclCommand::PolicyDelete { id }).await.map(|()| Reply::bool(true))
    })
}

// Roles

pub(crate) fn roles(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let policy = Str::new(ctx.params.get("policy"));
    ask(ctx, AclQuery::Roles { tenancy: ctx.tenancy(), policy }, Shape::Plain)
}

pub(crate) fn role(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing role ID")?, "acl role")?;
    ask(ctx, AclQuery::Role { tenancy: ctx.tenancy(), id, name: Str::default() }, Shape::OneOrSilence)
}

pub(crate) fn role_named(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing role Name")?;
    ask(ctx, AclQuery::Role { tenancy: ctx.tenancy(), id: Str::default(), name }, Shape::OneOrSilence)
}

async fn write_role(ctx: &Ctx<'_>, role: types::acl::AclRole, create: bool) -> Result<Reply, HttpError> {
    let (id, tenancy) = (role.id.clone(), role.tenancy.clone());
    submit(ctx, AclCommand::RoleSet { role: Box::new(role), create }).await?;
    let query = AclQuery::Role { tenancy, id, name: Str::default() };
    let AclAnswer::Roles(rows) = written(ctx, &ctx.token(), query).await? else { return Err(no_token()) };
    let mut out = Vec::with_capacity(512);
    match rows.first() {
        Some(row) => e::acl_role(&mut out, row),
        None => out.extend_from_slice(b"null"),
    }
    Ok(Reply::json(out))
}

pub(crate) fn create_role<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let mut role = request::acl_role(&body, &ctx.tenancy()).map_err(bad("Role"))?;
        if !role.id.is_empty() {
            return Err(HttpError::bad_request("Cannot specify the ID when creating a new role"));
        }
        role.id = ctx.agent().fresh_id();
        write_role(ctx, role, true).await
    })
}

pub(crate) fn update_role<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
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

pub(crate) fn delete_role<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let id = uuid(ctx.required_tail("Missing role ID")?, "acl role")?;
        submit(ctx, AclCommand::RoleDelete { id }).await.map(|()| Reply::bool(true))
    })
}

// Auth methods and binding rules, as they are stored

pub(crate) fn auth_methods(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    ask(ctx, AclQuery::AuthMethods { tenancy: ctx.tenancy() }, Shape::Plain)
}

pub(crate) fn auth_method(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let name = name(ctx, "Missing auth method name")?;
    ask(ctx, AclQuery::AuthMethod { tenancy: ctx.tenancy(), name }, Shape::OneOrSilence)
}

pub(crate) fn binding_rules(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let auth_method = Str::new(ctx.params.get("authmethod"));
    ask(ctx, AclQuery::BindingRules { tenancy: ctx.tenancy(), auth_method }, Shape::Plain)
}

pub(crate) fn binding_rule(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let id = uuid(ctx.required_tail("Missing binding rule ID")?, "acl binding rule")?;
    ask(ctx, AclQuery::BindingRule { id }, Shape::OneOrSilence)
}

/// What a single thing is called that is not there.
fn missing(query: &Query) -> (StatusCode, &'static str) {
    match query {
        Query::Acl(AclQuery::Policy { .. }) => {
            (StatusCode::NOT_FOUND, "Requested policy does not exist: ACL not found")
        }
        Query::Acl(AclQuery::Role { .. }) => {
            (StatusCode::NOT_FOUND, "Requested role does not exist: ACL not found")
        }
        Query::Acl(AclQuery::AuthMethod { .. }) => {
            (StatusCode::NOT_FOUND, "Requested auth method does not exist: ACL not found")
        }
        Query::Acl(AclQuery::BindingRule { .. }) => {
            (StatusCode::NOT_FOUND, "Requested binding rule does not exist: ACL not found")
        }
        _ => (StatusCode::FORBIDDEN, NO_TOKEN),
    }
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Acl(answer) = &response.result else { return read.unfit(response) };
    let mut out = Vec::with_capacity(512);
    let one = read.shape == Shape::OneOrSilence;
    match answer {
        AclAnswer::Policies(rows) if one => rows.iter().take(1).for_each(|row| e::acl_policy(&mut out, row)),
        AclAnswer::Roles(rows) if one => rows.iter().take(1).for_each(|row| e::acl_role(&mut out, row)),
        AclAnswer::AuthMethods(rows) if one => {
            rows.iter().take(1).for_each(|row| e::auth_method(&mut out, row));
        }
        AclAnswer::BindingRules(rows) if one => {
            rows.iter().take(1).for_each(|row| e::binding_rule(&mut out, row));
        }
        AclAnswer::Tokens(rows) => e::acl_tokens(&mut out, rows),
        AclAnswer::Policies(rows) => e::acl_policies(&mut out, rows),
        AclAnswer::Roles(rows) => e::acl_roles(&mut out, rows),
        AclAnswer::AuthMethods(rows) => e::auth_methods(&mut out, rows),
        AclAnswer::BindingRules(rows) => e::binding_rules(&mut out, rows),
        AclAnswer::Resolved(_)
        | AclAnswer::Replica(_)
        | AclAnswer::ReplicaSummary(_)
        | AclAnswer::Expired(_) => {
            return read.unfit(response);
        }
    }
    if out.is_empty() {
        let (status, text) = missing(&read.query);
        return Reply::new(status, Content::Text, text);
    }
    Reply::json(out)
}

// Templated policies

pub(crate) fn templates(_ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let mut out = Vec::with_capacity(4096);
    let mut o = e::Object::open(&mut out);
    for template in &TEMPLATES {
        e::template(o.dynamic(template.name), template);
    }
    o.close();
    Ok(Reply::json(out))
}

pub(crate) fn template(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    let name = ctx.required_tail("Missing templated policy Name")?;
    let template = Template::of_name(name)
        .ok_or_else(|| HttpError::bad_request(format!("Invalid templated policy Name: {name}")))?;
    let mut out = Vec::with_capacity(512);
    e::template(&mut out, template);
    Ok(Reply::json(out))
}

pub(crate) fn preview<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let name = ctx.required_tail("Missing templated policy Name")?;
        let variable = request::template_variables(&body)
            .map_err(|e| HttpError::bad_request(format!("Failed to decode request body: {e}")))?;
        let template = Template::of_name(name)
            .ok_or_else(|| HttpError::bad_request(format!("templated policy {name:?} does not exist")))?;
        template.check(&variable).map_err(|why| {
            HttpError::bad_request(format!("validation error for templated policy: {name:?}: {why}"))
        })?;
        let policy = synthetic_policy(template.rules(&variable), Vec::new());
        let mut out = Vec::with_capacity(512);
        e::acl_policy(&mut out, &policy);
        Ok(Reply::json(out))
    })
}

/// Whether the token of the request has each of some permissions.
pub(crate) fn authorize<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> Answer<'a> {
    Box::pin(async move {
        let questions = request::authorize_questions(&body)
            .map_err(|e| HttpError::bad_request(format!("Failed to decode request body: {e}")))?;
        if questions.len() > QUESTIONS_MAX {
            return Err(HttpError::bad_request("Refusing to process more than 64 authorizations at once"));
        }
        let tenancy = ctx.tenancy();
        let mut out = Vec::with_capacity(128);
        let mut list = e::Array::open(&mut out);
        for question in &questions {
            let allow = allows(ctx, &tenancy, question)?;
            let mut o = e::Object::open(list.item());
            e::string(o.dynamic("Resource"), &question.resource);
            if !question.segment.is_empty() {
                e::string(o.dynamic("Segment"), &question.segment);
            }
            e::string(o.dynamic("Access"), &question.access);
            e::bool(o.dynamic("Allow"), allow);
            o.close();
        }
        list.close();
        Ok(Reply::json(out))
    })
}

fn allows(
    ctx: &Ctx<'_>,
    tenancy: &Tenancy,
    question: &request::AuthorizeQuestion,
) -> Result<bool, HttpError> {
    let resource =
        Resource::of_name(&question.resource).filter(|r| *r != Resource::Namespace).ok_or_else(|| {
            HttpError::bad_request(format!(
                "Invalid ACL resource requested: {:?}",
                question.resource.as_str()
            ))
        })?;
    let access = question.access.to_lowercase();
    let Some(caller) = &ctx.caller else { return Ok(true) };
    let level = match access.as_str() {
        "read" => Level::Read,
        "write" => Level::Write,
        "list" if resource == Resource::Key => Level::List,
        "write-prefix" if resource == Resource::Key => {
            return Ok(caller.rights.allows_prefix(resource, Level::Write, tenancy, &question.segment));
        }
        _ => {
            let text = format!("Invalid access level for {} resource: {}", resource.name(), question.access);
            return Err(HttpError::bad_request(text));
        }
    };
    let name = resource.is_labelled().then_some(question.segment.as_str());
    Ok(caller.rights.allows(resource, level, tenancy, name))
}
