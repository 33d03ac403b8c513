//! `/v1/config-txn`: writes and deletes the config entries of a plan at once. Not in Consul.

use super::{cluster, in_turns, request};
use crate::{context::Ctx, error::HttpError, handlers::common::ReplyFuture, reply::Reply};
use api::entry::older_clients::FIELDS_KEY;
use bytes::Bytes;
use config_plan::Proposal;
use http::StatusCode;
use types::{
    RequestError,
    command::Command,
    error::text::{STALE_ENTRY, TWO_DATACENTERS, is_about_format},
};

pub(crate) fn put<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let mut proposals = in_turns(request::decode(&body, &ctx.tenancy())).await??;
        if proposals.is_empty() {
            return Err(HttpError::bad_request("The request has neither Entries nor Delete"));
        }
        // Such an entry comes from a client that lacks some fields, and keeps the stored ones.
        let keeps_fields = |one: &Proposal| one.entry.meta.contains_key(FIELDS_KEY) && !one.is_deletion;
        let mut stored = request::Stored::default();
        if proposals.iter().any(keeps_fields) {
            let from_primary = proposals.iter().all(|proposal| proposal.entry.kind().is_shared());
            stored = request::Stored::new(&cluster::entries(ctx, &proposals, from_primary).await?.entries);
        }
        let is_checked = ctx.flag("cas")?;
        let expected = Vec::from_iter(proposals.iter().map(|one| match is_checked {
            true => Some(one.entry.index.modify),
            false => stored.of(&one.entry).filter(|_| keeps_fields(one)).map(|old| old.index.modify),
        }));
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
    } else if refusal == TWO_DATACENTERS || is_about_format(refusal) {
        StatusCode::NOT_IMPLEMENTED
    } else {
        StatusCode::BAD_REQUEST
    }
}
