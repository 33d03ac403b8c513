//! `/v1/config-plan` and `/v1/config-check`. Both read the cluster's state with the request's token, and analyze it on this agent.

mod cluster;
mod request;

use super::common::ReplyFuture;
use crate::{context::Ctx, error::HttpError, reply::Reply};
use acl::Caller;
use bytes::Bytes;
use config_plan::Permissions;
use serde::Serialize;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKind},
    query::Query,
};

/// Maximum number of concurrent plans and checks. Each holds the catalog in memory and occupies a thread.
const RUNNING_MAX: usize = 2;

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
        let permit = acquire_permit().await?;
        let mut cluster = cluster::entries(ctx, &[], false).await?;
        cluster::add_catalog(ctx, &mut cluster).await?;
        compute(permit, move || {
            Ok(json!({ "Problems": config_plan::problems(&cluster, &cluster.entries), "FilteredByACLs": cluster.is_filtered }))
        })
        .await
    })
}

pub(crate) fn plan<'a>(ctx: &'a Ctx<'a>, body: Bytes) -> ReplyFuture<'a> {
    Box::pin(async move {
        let permit = acquire_permit().await?;
        let mut proposals = request::decode(&body, &ctx.tenancy())?;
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
        compute(permit, move || {
            request::prepare(&mut proposals, &cluster.entries)?;
            match is_whole {
                true => config_plan::plan(&cluster, &proposals, &token)
                    .map_err(|error| HttpError::bad_request(error.to_string())),
                false => Ok(config_plan::changes(&cluster, &proposals, &token)),
            }
        })
        .await
    })
}

/// Waits for a permit to compute a plan. The connection limit bounds the number of waiters.
async fn acquire_permit() -> Result<SemaphorePermit<'static>, HttpError> {
    RUNNING.acquire().await.map_err(|error| HttpError::internal(error.to_string()))
}

/// Runs the computation on a blocking thread. That thread holds the concurrency permit, because it keeps running even if the client
/// disconnects.
async fn compute<T: Serialize>(
    permit: SemaphorePermit<'static>,
    work: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
) -> Result<Reply, HttpError> {
    let encoded = runtime::beside(true, move || {
        let _permit = permit;
        serde_json::to_vec(&work()?).map_err(|error| HttpError::internal(error.to_string()))
    });
    encoded.await.map(Reply::json)
}
