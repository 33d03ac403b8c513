//! `/v1/config-plan` and `/v1/config-check`. Both read the cluster's state with the request's token, and analyze it on this agent.

mod cluster;
mod request;
pub(crate) mod txn;

use super::common::ReplyFuture;
use crate::{context::Ctx, error::HttpError, reply::Reply};
use acl::Caller;
use bytes::Bytes;
use config_plan::Permissions;
use overload::current;
use serde::Serialize;
use serde_json::json;
use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKind},
    query::Query,
};

/// Maximum number of concurrent plans and checks. Each holds the catalog in memory.
const RUNNING_MAX: usize = 2;
/// What each plan or check counts towards the memory budget, which thereby bounds those that wait and shares them among callers.
const PLACE_BYTES: usize = 4 << 20;

static RUNNING: Semaphore = Semaphore::const_new(RUNNING_MAX);

/// The request's resolved token; `None` if ACLs are disabled.
struct Token(Option<Caller>);

impl Permissions for Token {
    fn may_read(&self, kind: EntryKind, tenancy: &Tenancy, name: &str) -> bool {
        self.0
            .as_ref()
            .zip(acl::reads::entry_permission(kind, tenancy, name))
            .is_none_or(|(caller, needed)| caller.rights.has(&needed))
    }

    fn may_write(&self, entry: &ConfigEntry) -> bool {
        self.0.as_ref().is_none_or(|caller| {
            acl::writes::change_entry(caller, entry.kind(), &entry.tenancy, &entry.name).is_ok()
        })
    }
}

pub(crate) fn check<'a>(ctx: &'a Ctx<'a>, _body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let (problems, is_filtered) = problems(ctx).await?;
        encode(&json!({ "Problems": problems, "FilteredByACLs": is_filtered }))
    })
}

/// The problems of the partition's entries, and whether ACLs hide anything.
pub(super) async fn problems(ctx: &Ctx<'_>) -> Result<(Vec<entries::lint::Finding>, bool), HttpError> {
    let _permit = admit().await?;
    let mut cluster = cluster::entries(ctx, &[], false).await?;
    cluster::add_catalog(ctx, &mut cluster).await?;
    Ok((in_turns(config_plan::problems(&cluster, &cluster.entries)).await?, cluster.is_filtered))
}

pub(crate) fn plan<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let _permit = admit().await?;
        let mut proposals = in_turns(request::decode(&body, &ctx.tenancy())).await??;
        // Require read access to each proposed entry. Otherwise a stored entry that ACLs hide would be mistaken for a missing one.
        if let Some(caller) = &ctx.caller {
            for entry in proposals.iter().map(|proposal| &proposal.entry) {
                let query = Query::ConfigEntry {
                    tenancy: entry.tenancy.clone(),
                    kind: entry.kind(),
                    name: entry.name.clone(),
                };
                acl::needs::need(&query, false).check(caller)?;
            }
        }
        let is_whole = !ctx.params.has("changes-only");
        // Replicated entries are written in the primary datacenter, so read from there: a secondary's replica may lag.
        let from_primary = !is_whole && proposals.iter().all(|proposal| proposal.entry.kind().is_shared());
        let mut cluster = cluster::entries(ctx, &proposals, from_primary).await?;
        if is_whole {
            cluster::add_catalog(ctx, &mut cluster).await?;
        }
        let token = Token(ctx.caller.clone());
        in_turns(request::prepare(&mut proposals, &request::Stored::new(&cluster.entries))).await??;
        let plan = match is_whole {
            true => in_turns(config_plan::plan(&cluster, &proposals, &token))
                .await?
                .map_err(|error| HttpError::bad_request(error.to_string()))?,
            false => in_turns(config_plan::changes(&cluster, &proposals, &token)).await?,
        };
        encode(&plan)
    })
}

/// Waits for a permit to compute a plan, unless the caller has too many waiting.
async fn admit() -> Result<SemaphorePermit<'static>, HttpError> {
    current::prepare(PLACE_BYTES, || None::<()>).await?;
    current::keep(PLACE_BYTES)?;
    // The plans that wait must not take the room of the few that run.
    current::exempt();
    RUNNING.acquire().await.map_err(|error| HttpError::internal(error.to_string()))
}

/// Runs a computation that waits only in [`config_plan::pause`], one slice in each turn. It ends when the request is dropped.
async fn in_turns<T>(work: impl Future<Output = T>) -> Result<T, HttpError> {
    let mut work = pin!(work);
    loop {
        current::next_turn().await?;
        let end = current::slice().map(|slice| Instant::now() + slice);
        loop {
            match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(done) => return Ok(done),
                Poll::Pending if end.is_some_and(|end| Instant::now() >= end) => break,
                Poll::Pending => {}
            }
        }
    }
}

fn encode(answer: &impl Serialize) -> Result<Reply, HttpError> {
    serde_json::to_vec(answer).map(Reply::json).map_err(|error| HttpError::internal(error.to_string()))
}
