//! `/v1/changes/*`: what changed in a listing after an index. Not in Consul.

use super::{common::array, health, kv};
use crate::{context::Ctx, error::HttpError, read::Read, reply::Reply};
use http::StatusCode;
use std::sync::Arc;
use types::{
    Str,
    changes::{Changes, ChangesQuery, RowId, Rows},
    query::{Query, QueryResponse, QueryResult},
};

/// The query parameters that `/v1/changes` rejects. They would let an instance's row in the response change without a change to the
/// instance.
const UNSUPPORTED: [&str; 5] = ["near", "merge-central-config", "sameness-group", "sg", "cached"];

pub(crate) fn entries(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let listing = Query::KvList { tenancy: ctx.tenancy(), prefix: Str::new(ctx.tail) };
    changes_of(ctx, Read::plain(listing, kv::options(ctx)?))
}

pub(crate) fn keys(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    let separator = Str::new(ctx.params.get("separator"));
    let listing = Query::KvKeys { tenancy: ctx.tenancy(), prefix: Str::new(ctx.tail), separator };
    changes_of(ctx, Read::plain(listing, kv::options(ctx)?))
}

pub(crate) fn service(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    changes_of(ctx, health::service(ctx)?)
}

pub(crate) fn connect(ctx: &Ctx<'_>) -> Result<Read, HttpError> {
    changes_of(ctx, health::connect(ctx)?)
}

fn changes_of(ctx: &Ctx<'_>, Read { query: listing, options, .. }: Read) -> Result<Read, HttpError> {
    if let Some(name) = UNSUPPORTED.iter().find(|name| ctx.params.has(name)) {
        return Err(HttpError::bad_request(format!("A change query does not support the {name} parameter")));
    }
    let invalid = |_| HttpError::bad_request("Invalid epoch: expected the Epoch of an earlier response");
    let epoch = match ctx.params.get("epoch") {
        "" => None,
        text => Some(u64::from_str_radix(text, 16).map_err(invalid)?),
    };
    let query = ChangesQuery { listing, since: options.min_index, epoch, relist: ctx.flag("relist")? };
    Ok(Read::plain(Query::Changes(Box::new(query)), options))
}

pub(crate) fn show(read: &Read, response: &QueryResponse) -> Reply {
    let Query::Changes(query) = &read.query else { return read.unfit(response) };
    let index = response.meta.index;
    let Changes { epoch, modified, rows } = query.interpret(response.result.clone(), index);
    let (full, changed, deleted) = match rows {
        Rows::Full { rows, .. } => (true, rows, Vec::new()),
        Rows::Delta { changed, deleted } => (false, changed, deleted),
        Rows::ListAgain(gap) => {
            let text = format!("List again: {gap}. Repeat the request without an index.");
            return Reply::from(HttpError::new(StatusCode::GONE, text)).with("x-consul-reason", gap.name());
        }
    };
    let mut out = Vec::with_capacity(rpc::response_bytes(&response.result));
    let mut object = api::encode::Object::open(&mut out);
    api::encode::u64(object.dynamic("Index"), index);
    api::encode::string(object.dynamic("Epoch"), &format!("{epoch:016x}"));
    api::encode::u64(object.dynamic("ModifyIndex"), modified);
    api::encode::bool(object.dynamic("Full"), full);
    let list = object.dynamic("Changed");
    match &changed {
        QueryResult::KvList(rows) => api::encode::kv_entries(list, rows.iter().map(Arc::as_ref)),
        QueryResult::KvKeys(keys) => api::encode::strings(list, keys),
        QueryResult::ServiceHealth(rows) => api::encode::check_service_nodes(list, rows),
        _ => return read.unfit(response),
    }
    array(object.dynamic("Deleted"), &deleted, row_id);
    object.close();
    Reply::json(out)
}

fn row_id(out: &mut Vec<u8>, id: &RowId) {
    match id {
        RowId::Key(key) => api::encode::string(out, key),
        RowId::Instance { node, id } => {
            let mut object = api::encode::Object::open(out);
            api::encode::string(object.dynamic("Node"), node);
            api::encode::string(object.dynamic("ServiceID"), id);
            object.close();
        }
    }
}
