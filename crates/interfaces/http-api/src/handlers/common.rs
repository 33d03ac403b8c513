//! What several handlers share.

use crate::{
    context::Ctx,
    error::HttpError,
    port::PortError,
    reply::{MetaHeaders, Reply},
};
use types::{
    Str,
    query::{Query, QueryMeta, QueryOptions, QueryResponse},
};

/// The usual answer of a change: nothing.
pub(super) fn done(r: Result<(), PortError>) -> Result<Reply, HttpError> {
    r.map(|()| Reply::empty()).map_err(HttpError::from)
}

/// A list of strings as JSON.
pub(super) fn string_list(list: &[Str]) -> Reply {
    let mut out = Vec::with_capacity(64);
    api::encode::strings(&mut out, list);
    Reply::json(out)
}

/// Compiles the filter of a request, if there is one.
pub(super) fn filter<T: filter::Selectable>(ctx: &Ctx<'_>) -> Result<Option<filter::Filter<T>>, HttpError> {
    match ctx.params.get("filter") {
        "" => Ok(None),
        expression => filter::Filter::compile(expression)
            .map(Some)
            .map_err(|e| HttpError::from(types::RequestError::Filter(Str::from(e.to_string())))),
    }
}

/// A registration that breaks a rule of the agent.
pub(super) fn refused(e: local::LocalError) -> HttpError {
    PortError::from(e).into()
}

/// Servers answered something else than what was asked.
pub(super) fn unexpected() -> HttpError {
    HttpError::internal("unexpected answer of a server")
}

/// A reply whose headers are those of an answer.
pub(super) fn with_meta(body: Vec<u8>, meta: QueryMeta, options: &QueryOptions) -> Reply {
    let filtered = meta.filtered_by_acls && !options.token.is_empty();
    let mut reply = Reply::json(body);
    reply.meta = Some(MetaHeaders { meta, effective: false, filtered });
    reply
}

/// Asks for one of several answers that make one reply.
pub(super) async fn ask(
    ctx: &Ctx<'_>,
    query: Query,
    options: &QueryOptions,
) -> Result<QueryResponse, HttpError> {
    Ok(ctx.server.query.query(query, options.clone()).await?)
}
