//! `/v1/discovery-chain/*`: the routing, splitting and resolution of a service's traffic. Servers return the config entries, and the
//! agent that handles the request compiles them.

use super::common::ReplyFuture;
use crate::{
    context::Ctx,
    error::HttpError,
    options::{Family, query_options},
    read,
    read::{CompileFor, Meta, Read},
    reply::Reply,
};
use bytes::Bytes;
use service_config::{
    View,
    chain::{Overrides, Request, compile},
};
use types::{
    RequestError, ServiceName, Str,
    query::{Query, QueryResponse, QueryResult},
};

pub(crate) fn get(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    with(ctx, Overrides::default())
}

fn with(ctx: &Ctx<'_>, overrides: Overrides) -> Result<Read, HttpError> {
    let service = ServiceName::new(ctx.required_tail("Missing chain name")?);
    let options = query_options(ctx, Family::Other)?;
    let datacenter = match ctx.params.get("compile-dc") {
        "" => ctx.datacenter().unwrap_or_else(|| ctx.config.datacenter.clone()),
        named => Str::new(named),
    };
    let compile = Some(Box::new(CompileFor { datacenter, overrides }));
    Ok(Read { compile, ..Read::plain(Query::Chain { tenancy: ctx.tenancy(), service }, options) })
}

pub(crate) fn post<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let overrides = api::chain::overrides(&body).map_err(|e| HttpError::bad_request(e.to_string()))?;
        let read = Read { form: show, meta: Meta::ConsistencyAlways, ..with(ctx, overrides)? };
        Ok(read::ask(ctx.server, &read, None, false).await)
    })
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let (QueryResult::Chain(parts), Query::Chain { tenancy, service }, Some(compile_for)) =
        (&response.result, &read.query, &read.compile)
    else {
        return read.unfit(response);
    };
    let request = Request {
        service,
        datacenter: &compile_for.datacenter,
        trust_domain: &parts.trust_domain,
        overrides: &compile_for.overrides,
    };
    match compile(&View::new(&service_config::chain::EntryIndex::new(&parts.entries), tenancy), &request) {
        Ok(chain) => {
            let mut out = Vec::with_capacity(1024);
            api::chain::encode(&mut out, &chain, parts.addresses.as_ref());
            Reply::json(out)
        }
        Err(error) => read.fail(RequestError::Refused(Str::from(error.to_string()))),
    }
}
