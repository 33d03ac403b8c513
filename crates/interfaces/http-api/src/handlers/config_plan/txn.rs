//! `/v1/config-txn`: writes and deletes the config entries of a plan at once. Not in Consul.

use super::{in_turns, request};
use crate::{
    context::Ctx,
    error::HttpError,
    handlers::common::{ReplyFuture, ask, plain_options},
    reply::Reply,
};
use api::entry::older_clients::FIELDS_KEY;
use bytes::Bytes;
use http::StatusCode;
use types::{
    RequestError,
    command::Command,
    error::text::{STALE_ENTRY, TWO_DATACENTERS},
    query::{Query, QueryResult},
};

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut proposals = in_turns(request::decode(&body, &ctx.tenancy())).await??;
        if proposals.is_empty() {
            return Err(HttpError::bad_request("The request has neither Entries nor Delete"));
        }
        let (mut stored, mut expected) = (Vec::new(), Vec::new());
        for proposal in &proposals {
            let entry = &proposal.entry;
            expected.push(ctx.params.has("cas").then_some(entry.index.modify));
            // Such an entry comes from a client that lacks some fields, and keeps the stored ones.
            if entry.meta.contains_key(FIELDS_KEY) && !proposal.is_deletion {
                let (tenancy, name) = (entry.tenancy.clone(), api::entry::shown_name(entry));
                let query = Query::ConfigEntry { tenancy, kind: entry.kind(), name };
                let found = ask(ctx, query, &plain_options(ctx, ctx.datacenter())).await?.result;
                if let (QueryResult::ConfigEntry(Some(old)), Some(cas)) = (found, expected.last_mut()) {
                    cas.get_or_insert(old.index.modify);
                    stored.push(old);
                }
            }
        }
        in_turns(request::prepare(&mut proposals, &stored)).await??;
        let changes = proposals.into_iter().zip(expected).map(|(proposal, cas)| proposal.to_change(cas));
        let command = Command::EntryChanges(changes.collect());
        match ctx.server.submit.submit(ctx.datacenter().as_deref(), &ctx.token(), command).await {
            Ok(_) => Ok(Reply::bool(true)),
            Err(RequestError::Refused(why)) => Err(HttpError::new(status_of(&why), why.as_str())),
            Err(error) => Err(error.into()),
        }
    })
}

fn status_of(refusal: &str) -> StatusCode {
    if refusal.ends_with(STALE_ENTRY) {
        StatusCode::CONFLICT
    } else if refusal == TWO_DATACENTERS
        || (refusal.contains("understand format") && refusal.ends_with("nothing was changed"))
    {
        StatusCode::NOT_IMPLEMENTED
    } else {
        StatusCode::BAD_REQUEST
    }
}
