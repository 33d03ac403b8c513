//! `/v1/acl/*`: the reads, writes and response encoding that the ACL endpoints share.

mod authorize;
mod policy;
mod replication;
mod role;
mod template;
mod token;

pub(super) use authorize::authorize;
pub(super) use policy::{create_policy, delete_policy, policies, policy, policy_named, update_policy};
pub(super) use replication::replication;
pub(super) use role::{create_role, delete_role, role, role_named, roles, update_role};
pub(super) use template::{preview, template, templates};
pub(super) use token::{
    bootstrap, create_token, delete_token, logout, own_token, token, tokens, update_token,
};

use super::common::ReplyFuture;
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options, spanning},
    read::Read,
    reply::{Content, Reply},
    shape::Shape,
};
use api::{decode::DecodeError, encode as e};
use http::StatusCode;
use std::sync::Arc;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    acl::{AclAnswer, AclCommand, AclLink, AclQuery, AclToken, NamespaceDefaults, Resolved},
    command::Command,
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
};

const NO_TOKEN: &str = "token does not exist: ACL not found";

fn options(ctx: &Ctx<'_>) -> Result<QueryOptions, HttpError> {
    Ok(QueryOptions { filter: None, ..query_options(ctx, Family::Other)? })
}

fn plan_read(ctx: &Ctx<'_>, query: AclQuery, shape: Shape) -> Result<Read, HttpError> {
    Ok(Read { shape, ..Read::plain(Query::Acl(query), options(ctx)?) })
}

pub(super) fn plan_one(ctx: &Ctx<'_>, query: AclQuery) -> Result<Read, HttpError> {
    plan_read(ctx, query, if ctx.names_tenancy() { Shape::OneWithTenancy } else { Shape::OneOrSilence })
}

/// Adds the `default` partition and namespace to an encoded object, because the encoders omit them. Terraform recreates an object if the
/// response lacks the requested namespace or partition.
fn add_default_tenancy(object: &mut Vec<u8>, tenancy: &Tenancy) {
    if tenancy.is_default() && object.pop_if(|last| *last == b'}').is_some() {
        object.extend_from_slice(br#","Namespace":"default","Partition":"default"}"#);
    }
}

/// Plans an ACL list query for one namespace or, with `ns=*`, for all namespaces of a partition.
pub(super) fn plan_list(ctx: &Ctx<'_>, query: AclQuery) -> Result<Read, HttpError> {
    let read = plan_read(ctx, query, Shape::Plain)?;
    Ok(Read { query: spanning(ctx, read.query), ..read })
}

pub(super) fn bad(what: &'static str) -> impl Fn(DecodeError) -> HttpError {
    move |e| HttpError::bad_request(format!("{what} decoding failed: {e}"))
}

pub(super) fn undecodable(e: DecodeError) -> HttpError {
    HttpError::bad_request(format!("Failed to decode request body: {e}"))
}

/// Validates and lower-cases a UUID. For an invalid one, the message matches Consul's index lookup error.
pub(super) fn uuid(id: &str, what: &str) -> Result<Str, HttpError> {
    if types::text::is_uuid(id) {
        return Ok(Str::from(id.to_lowercase()));
    }
    let why = if id.len() == 36 { "Invalid UUID" } else { "UUID must be 36 characters" };
    Err(HttpError::internal(format!("failed {what} lookup: index error: {why}")))
}

/// Returns the object name in the URL path, which clients percent-encode twice.
pub(super) fn name(ctx: &Ctx<'_>, missing: &'static str) -> Result<Str, HttpError> {
    Ok(Str::new(crate::params::unescape(ctx.required_tail(missing)?)))
}

pub(super) async fn submit(ctx: &Ctx<'_>, command: AclCommand) -> Result<(), HttpError> {
    submit_as(ctx, &ctx.token(), command).await
}

async fn submit_as(ctx: &Ctx<'_>, token: &SecretToken, command: AclCommand) -> Result<(), HttpError> {
    let command = Command::Acl(Box::new(command));
    ctx.server.submit.submit(ctx.datacenter().as_deref(), token, command).await?;
    Ok(())
}

pub(super) async fn stored(
    ctx: &Ctx<'_>,
    token: &SecretToken,
    query: AclQuery,
) -> Result<AclAnswer, HttpError> {
    read(ctx, ctx.datacenter(), token, query).await
}

/// Reads back a global object from the primary datacenter, because local replication may lag.
async fn written(ctx: &Ctx<'_>, token: &SecretToken, query: AclQuery) -> Result<AclAnswer, HttpError> {
    let primary = &ctx.config.primary_datacenter;
    let home = if ctx.config.is_local_datacenter(primary) { ctx.datacenter() } else { Some(primary.clone()) };
    read(ctx, home, token, query).await
}

async fn read(
    ctx: &Ctx<'_>,
    datacenter: Option<Str>,
    token: &SecretToken,
    query: AclQuery,
) -> Result<AclAnswer, HttpError> {
    let options = QueryOptions {
        datacenter: datacenter.map(Into::into),
        token: token.clone(),
        ..QueryOptions::default()
    };
    Ok(read_with(ctx, options, query).await?.0)
}

async fn read_with(
    ctx: &Ctx<'_>,
    options: QueryOptions,
    query: AclQuery,
) -> Result<(AclAnswer, QueryMeta), RequestError> {
    let response = ctx.server.query.query(Query::Acl(query), options).await?;
    match response.result {
        QueryResult::Acl(answer) => Ok((answer, response.meta)),
        _ => Err(RequestError::Malformed("ACL result expected".into())),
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

/// Resolves a token's roles and policies, including its namespace's defaults. Also returns the defaults separately.
pub(super) async fn resolve(
    ctx: &Ctx<'_>,
    token: Arc<AclToken>,
) -> Result<(Resolved, NamespaceDefaults), HttpError> {
    let own = follow_links(ctx, token).await?;
    let defaults = match own.takes_defaults() {
        true => namespace_defaults(ctx, &own.token.tenancy).await?,
        false => NamespaceDefaults::default(),
    };
    if defaults.is_empty() {
        return Ok((own, defaults));
    }
    Ok((follow_links(ctx, Arc::new(defaults.added_to(&own.token))).await?, defaults))
}

/// Looks up a namespace's default policies and roles with their IDs, skipping any that do not exist.
async fn namespace_defaults(ctx: &Ctx<'_>, tenancy: &Tenancy) -> Result<NamespaceDefaults, HttpError> {
    let (partition, name) = (Str::new(tenancy.partition()), Some(Str::new(tenancy.namespace())));
    let found = super::tenancy::stored(ctx, Query::Namespaces { partition, name }).await?;
    let QueryResult::Namespaces(rows) = found else { return Err(super::common::unexpected()) };
    let given = rows.first().and_then(|row| NamespaceDefaults::of(row).ok()).unwrap_or_default();
    let (home, mut live) = (tenancy.node_scope(), NamespaceDefaults::default());
    // Resolve a link by ID in the requested namespace, where the caller has `acl:read`. Resolve a link by name in the default namespace.
    let scope = |id: &Str| if id.is_empty() { home.clone() } else { tenancy.clone() };
    for AclLink { id, name } in given.policies {
        let query = AclQuery::Policy { tenancy: scope(&id), id, name };
        if let AclAnswer::Policies(found) = stored(ctx, &ctx.token(), query).await? {
            let found = found.iter().filter(|p| p.tenancy == home);
            live.policies.extend(found.map(|p| AclLink { id: p.id.clone(), name: p.name.clone() }));
        }
    }
    for AclLink { id, name } in given.roles {
        let query = AclQuery::Role { tenancy: scope(&id), id, name };
        if let AclAnswer::Roles(found) = stored(ctx, &ctx.token(), query).await? {
            let found = found.iter().filter(|r| r.tenancy == home);
            live.roles.extend(found.map(|r| AclLink { id: r.id.clone(), name: r.name.clone() }));
        }
    }
    Ok(live)
}

/// Loads the roles and policies that a token links, using the caller's permissions.
async fn follow_links(ctx: &Ctx<'_>, token: Arc<AclToken>) -> Result<Resolved, HttpError> {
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

pub(super) fn no_token() -> HttpError {
    HttpError::forbidden(NO_TOKEN)
}

/// The reply for an object that does not exist.
fn missing(query: &Query) -> Reply {
    let text = match query {
        Query::Acl(AclQuery::Policy { .. }) => "Requested policy does not exist: ACL not found",
        Query::Acl(AclQuery::Role { .. }) => "Requested role does not exist: ACL not found",
        Query::Acl(AclQuery::AuthMethod { .. }) => "Requested auth method does not exist: ACL not found",
        Query::Acl(AclQuery::BindingRule { .. }) => "Requested binding rule does not exist: ACL not found",
        _ => return Reply::new(StatusCode::FORBIDDEN, Content::Text, NO_TOKEN),
    };
    Reply::new(StatusCode::NOT_FOUND, Content::Text, text)
}

/// Encodes the first of `rows`. Returns no bytes if there are no rows.
fn first<T>(
    read: &Read,
    rows: &[Arc<T>],
    encode: fn(&mut Vec<u8>, &T),
    tenancy: fn(&T) -> &Tenancy,
) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some(row) = rows.first() {
        encode(&mut out, row);
        if read.shape == Shape::OneWithTenancy {
            add_default_tenancy(&mut out, tenancy(row));
        }
    }
    out
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let QueryResult::Acl(answer) = &response.result else { return read.unfit(response) };
    let mut out = Vec::with_capacity(512);
    let one = matches!(read.shape, Shape::OneOrSilence | Shape::OneWithTenancy);
    match answer {
        AclAnswer::Policies(rows) if one => out = first(read, rows, e::acl_policy, |row| &row.tenancy),
        AclAnswer::Roles(rows) if one => out = first(read, rows, e::acl_role, |row| &row.tenancy),
        AclAnswer::AuthMethods(rows) if one => out = first(read, rows, e::auth_method, |row| &row.tenancy),
        AclAnswer::BindingRules(rows) if one => out = first(read, rows, e::binding_rule, |row| &row.tenancy),
        AclAnswer::Tokens(rows) => {
            let mut rows = rows.clone();
            // Filter by tenancy here, because a server older than storage format 3 returns the tokens of all namespaces.
            if let Query::Acl(AclQuery::TokensIn { tenancy, .. }) = &read.query {
                rows.retain(|token| token.tenancy == *tenancy);
            }
            e::acl_tokens(&mut out, &rows);
        }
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
        return missing(&read.query);
    }
    Reply::json(out)
}
