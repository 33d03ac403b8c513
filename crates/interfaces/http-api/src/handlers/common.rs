//! Helpers shared by handlers.

use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    port::PortError,
    reply::{MetaHeaders, Reply},
};
use acl::{Level, Permission, Resource};
use api::encode::{Array, Object};
use types::{
    RequestError, Str,
    command::{Command, CommandResponse},
    query::{Query, QueryMeta, QueryOptions, QueryResponse},
};

/// Maps a successful write to an empty reply.
pub(super) fn done(r: Result<(), PortError>) -> Result<Reply, HttpError> {
    r.map(|()| Reply::empty()).map_err(HttpError::from)
}

/// Validates the ID that a client has chosen with `keep-id`. That requires `acl:write` in the default namespace: the ID may be that of an
/// object in any namespace, or the name of a prepared query, whose clients it would hijack.
pub(super) async fn kept_id(ctx: &Ctx<'_>, id: &str) -> Result<Str, HttpError> {
    if ctx.config.acl_enabled {
        let caller = ctx.agent().caller(&ctx.token()).await?;
        caller.require(&Permission::of(Resource::Acl, Level::Write))?;
    }
    if !types::text::is_uuid(id) {
        return Err(HttpError::bad_request("keep-id needs a UUID in the field ID"));
    }
    Ok(types::names::fold(id))
}

/// The ID of a new ACL object, whose body has `given`. Without `keep-id`, it must have none.
pub(super) async fn new_id(ctx: &Ctx<'_>, given: &str, refusal: &'static str) -> Result<Str, HttpError> {
    match given {
        _ if ctx.params.has("keep-id") => kept_id(ctx, given).await,
        "" => Ok(ctx.agent().fresh_id()),
        _ => Err(HttpError::bad_request(refusal)),
    }
}

pub(super) fn string_list(list: &[Str]) -> Reply {
    let mut out = Vec::with_capacity(64);
    api::encode::strings(&mut out, list);
    Reply::json(out)
}

/// Responds with the JSON that `encode` writes.
pub(super) fn json_reply(encode: impl FnOnce(&mut Vec<u8>)) -> Reply {
    let mut out = Vec::with_capacity(512);
    encode(&mut out);
    Reply::json(out)
}

/// Writes a JSON array, with `encode` writing each element.
pub(super) fn array<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    encode: impl Fn(&mut Vec<u8>, T),
) {
    let mut list = Array::open(out);
    for item in items {
        encode(list.item(), item);
    }
    list.close();
}

/// Compiles the filter of a request, if there is one.
pub(super) fn filter<T: filter::Selectable>(ctx: &Ctx<'_>) -> Result<Option<filter::Filter<T>>, HttpError> {
    match ctx.params.get("filter") {
        "" => Ok(None),
        expression => filter::Filter::compile(expression)
            .map(Some)
            .map_err(|e| HttpError::from(RequestError::Filter(Str::from(e.to_string())))),
    }
}

/// Converts an error of the agent's local registry to an HTTP error.
pub(super) fn refused(e: local::LocalError) -> HttpError {
    PortError::from(e).into()
}

pub(super) type ReplyFuture<'a> = runtime::BoxFuture<'a, Result<Reply, HttpError>>;

/// Submits a write with the request's datacenter and token.
pub(super) async fn submit(ctx: &Ctx<'_>, command: Command) -> Result<(), HttpError> {
    ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await?;
    Ok(())
}

/// The error for a server response whose type does not match the request.
pub(super) fn unexpected() -> HttpError {
    HttpError::internal("unexpected answer from a server")
}

pub(super) fn failed(e: HttpError) -> Reply {
    let mut reply = Reply::from(e);
    reply.meta = Some(MetaHeaders::FAILED);
    reply
}

pub(super) fn with_meta(body: Vec<u8>, meta: QueryMeta, options: &QueryOptions) -> Reply {
    let filtered = meta.filtered_by_acls && !options.token.is_empty();
    let mut reply = Reply::json(body);
    reply.meta = Some(MetaHeaders { meta, effective: false, filtered });
    reply
}

/// Returns query options for a handler's internal read. They ignore the request's blocking, consistency and filter parameters.
pub(super) fn plain_options(ctx: &Ctx<'_>, datacenter: Option<Str>) -> QueryOptions {
    QueryOptions { datacenter: datacenter.map(Into::into), token: ctx.token(), ..QueryOptions::default() }
}

/// Runs one query, for handlers that combine several into a reply.
pub(super) async fn ask(
    ctx: &Ctx<'_>,
    query: Query,
    options: &QueryOptions,
) -> Result<QueryResponse, HttpError> {
    let response = ctx.server.query.query(query, options.clone()).await?;
    // Rows from another agent are copies, and a handler may keep them while it asks for more.
    if options.min_index == 0 && ctx.server.query.forwards(options) {
        let bytes = rpc::response_bytes(&response.result);
        if bytes >= overload::LARGE_BYTES {
            overload::current::keep(bytes)?;
        }
    }
    Ok(response)
}

/// Runs a query without blocking. The query needs storage format 5, so an older server's rejection becomes a 400 response.
pub(super) async fn read_once(
    ctx: &Ctx<'_>,
    query: Query,
) -> Result<(QueryResponse, QueryOptions), HttpError> {
    let options = QueryOptions { min_index: 0, ..query_options(ctx, Family::Other)? };
    match ctx.server.query.query(query, options.clone()).await {
        Ok(response) => Ok((response, options)),
        Err(RequestError::Malformed(_)) => {
            Err(HttpError::bad_request("This request needs servers of version 0.3.0 or later"))
        }
        Err(error) => Err(error.into()),
    }
}

/// Submits a configuration change. A rejection maps to status 400.
pub(super) async fn configure(ctx: &Ctx<'_>, command: Command) -> Result<CommandResponse, HttpError> {
    match ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await {
        Ok((_, response)) => Ok(response),
        Err(RequestError::Refused(text)) => Err(HttpError::bad_request(text.to_string())),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn objects<T>(rows: &[T], fields: fn(&mut Object<'_>, &T)) -> Vec<u8> {
    let mut out = Vec::new();
    array(&mut out, rows, |out, row| {
        let mut object = Object::open(out);
        fields(&mut object, row);
        object.close();
    });
    out
}
