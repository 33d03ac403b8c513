//! Returns the keys under a prefix to an earlier state.
//!
//! All old values are read before the first write, because the writes can push them out of the history. A key that already has its old
//! value is skipped, so the request can be repeated.

use super::{CURRENT, read};
use crate::{
    context::Ctx,
    error::HttpError,
    handlers::common::{array, ask, plain_options, unexpected},
    reply::Reply,
};
use api::{
    decode::quote,
    encode::{self, Object},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use overload::current;
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str,
    command::{Command, CommandResponse},
    kv_history::{HistoryQuery, HistoryRows, Version},
    query::{Query, QueryResponse, QueryResult},
    record::{KeyRange, KvEntry},
    txn::{KvVerb, TXN_OPS_MAX, TxnOp},
};

/// The keys that are read at once. They share a confirmation by the leader.
const READS_AT_ONCE: usize = 64;
/// A transaction takes further keys while it is smaller than this.
const TXN_BYTES: usize = 256 << 10;

/// A key that differs from its earlier state.
struct Change {
    key: Str,
    /// `None` if it did not exist.
    old: Option<Arc<KvEntry>>,
    /// Its current modify index, or 0 if it is deleted.
    index: u64,
}

impl Change {
    fn bytes(&self) -> usize {
        self.key.len() + self.old.as_ref().map_or(0, |old| old.value.len())
    }
}

#[derive(Default)]
struct Plan {
    index: u64,
    /// Whether a time was given, and no write at or before it is on record.
    is_earliest: bool,
    /// Whether every write after `index` is on record.
    is_complete: bool,
    changes: Vec<Change>,
    /// Keys that were written after `index`, and whose state at that index is unknown.
    forgotten: BTreeSet<Str>,
}

pub(super) async fn run(ctx: &Ctx<'_>) -> Result<Reply, HttpError> {
    if let Some(name) = ["to", "cas"].into_iter().find(|name| ctx.params.has(name)) {
        return Err(HttpError::bad_request(format!(
            "Cannot specify {name} with recurse: give the index or time in at"
        )));
    }
    let (deleted_only, is_dry_run) = (ctx.flag("deleted-only")?, ctx.flag("dry-run")?);
    let mut plan = plan(ctx, deleted_only).await?;
    let failed = if is_dry_run { Vec::new() } else { apply(ctx, &plan.changes).await? };
    let failed_keys = BTreeSet::from_iter(failed.iter().map(|(key, _)| key));
    plan.changes.retain(|change| !failed_keys.contains(&change.key));
    Ok(show(&plan, &failed))
}

async fn history(ctx: &Ctx<'_>, query: HistoryQuery) -> Result<QueryResponse, HttpError> {
    Ok(ctx.server.query.query(Query::KvHistory(query), plain_options(ctx, ctx.datacenter())).await?)
}

/// The state of `key` at an index; `None` if the history does not reach that far.
async fn state_at(ctx: &Ctx<'_>, key: Str, at: u64) -> Result<Option<Option<Arc<KvEntry>>>, HttpError> {
    match history(ctx, HistoryQuery::Entry { tenancy: ctx.tenancy(), key, at }).await?.result {
        QueryResult::KvHistory(HistoryRows::Entry(entry)) => Ok(Some(entry)),
        QueryResult::KvHistory(HistoryRows::Forgotten | HistoryRows::Disabled) => Ok(None),
        _ => Err(unexpected()),
    }
}

/// The last index at `time_ms`, and whether that is only the earliest one on record.
fn index_at(versions: &[Version], time_ms: u64, current: u64) -> (u64, bool) {
    let stamped = || versions.iter().filter(|version| version.stamp.time_ms > 0);
    match stamped().filter(|version| version.stamp.time_ms > time_ms).map(|version| version.index).min() {
        Some(next) => (next - 1, stamped().all(|version| version.index >= next)),
        None => (current, stamped().next().is_none()),
    }
}

async fn plan(ctx: &Ctx<'_>, deleted_only: bool) -> Result<Plan, HttpError> {
    let (tenancy, prefix, at) = (ctx.tenancy(), Str::new(ctx.tail), ctx.params.get("at"));
    // No key has this name, so its state is known exactly when the history is complete. Reading it fails unless one history covers the prefix.
    let unused = Str::from(format!("{prefix}{}", char::MAX));
    read(ctx, HistoryQuery::Entry { tenancy: tenancy.clone(), key: unused.clone(), at: CURRENT })
        .await
        .map(drop)?;
    let range = KeyRange { tenancy: tenancy.clone(), key: prefix.clone(), recurse: true };
    let QueryResponse { meta, result } = history(ctx, HistoryQuery::Versions(range)).await?;
    let QueryResult::KvHistory(HistoryRows::Versions(versions)) = result else { return Err(unexpected()) };
    if meta.filtered_by_acls {
        let text =
            format!("Permission denied: the token lacks key:read on some keys under {}", quote(&prefix));
        return Err(HttpError::new(StatusCode::FORBIDDEN, text));
    }
    let (index, is_earliest) = match (at.parse(), api::time::parse_rfc3339(at)) {
        (Ok(index), _) if index <= meta.index => (index, false),
        (Ok(index), _) => {
            return Err(HttpError::bad_request(format!(
                "Index {index} is after the current one, {}",
                meta.index
            )));
        }
        (_, Some(time_ms)) => index_at(&versions, u64::try_from(time_ms).unwrap_or(0), meta.index),
        _ => {
            return Err(HttpError::bad_request(format!(
                "Invalid at {}: expected an index, or a time in RFC 3339",
                quote(at)
            )));
        }
    };
    let mut plan = Plan { index, is_earliest, ..Plan::default() };
    let newest = versions.chunk_by(|a, b| a.key == b.key).filter_map(<[_]>::first);
    let is_wanted = |newest: &&Version| newest.index > index && (newest.size.is_none() || !deleted_only);
    let written: Vec<_> =
        newest.filter(is_wanted).map(|newest| (newest.key.clone(), newest.size.is_some())).collect();
    let mut states =
        stream::iter(written).map(|(key, exists)| compare(ctx, key, exists, index)).buffered(READS_AT_ONCE);
    while let Some((key, state)) = states.try_next().await? {
        match state {
            None => drop(plan.forgotten.insert(key)),
            Some(change) => plan.changes.extend(change),
        }
    }
    current::keep(plan.changes.iter().map(Change::bytes).sum())?;
    // Last, because the history may have lost versions while they were read.
    plan.is_complete = state_at(ctx, unused, index).await?.is_some();
    if !plan.is_complete && !deleted_only {
        let listing =
            ask(ctx, Query::KvList { tenancy, prefix }, &plain_options(ctx, ctx.datacenter())).await?;
        let QueryResult::KvList(entries) = listing.result else { return Err(unexpected()) };
        let is_recorded = |key: &Str| versions.binary_search_by(|version| version.key.cmp(key)).is_ok();
        let unrecorded =
            entries.iter().filter(|entry| entry.index.modify > index && !is_recorded(&entry.key));
        plan.forgotten.extend(unrecorded.map(|entry| entry.key.clone()));
    }
    Ok(plan)
}

/// `None` if the earlier state of the key is unknown, and otherwise its change, if it needs one. A key that was deleted must stay so until it is written.
async fn compare(
    ctx: &Ctx<'_>,
    key: Str,
    exists: bool,
    at: u64,
) -> Result<(Str, Option<Option<Change>>), HttpError> {
    let Some(old) = state_at(ctx, key.clone(), at).await? else { return Ok((key, None)) };
    let now = if exists { state_at(ctx, key.clone(), CURRENT).await?.flatten() } else { None };
    let [before, after] = [&old, &now].map(|entry| entry.as_ref().map(|entry| (&entry.value, entry.flags)));
    let differs = before != after;
    let change =
        differs.then(|| Change { key: key.clone(), old, index: now.map_or(0, |now| now.index.modify) });
    Ok((key, Some(change)))
}

/// Writes the changes with check-and-set. Returns the keys that were refused, with the reasons.
async fn apply(ctx: &Ctx<'_>, mut changes: &[Change]) -> Result<Vec<(Str, Str)>, HttpError> {
    let (datacenter, mut failed, total) = (ctx.datacenter(), Vec::new(), changes.len());
    let home = datacenter.clone().unwrap_or_else(|| ctx.config.datacenter.clone());
    while !changes.is_empty() {
        let mut bytes = 0;
        let fits = |change: &&Change| {
            let before = bytes;
            bytes += change.bytes();
            before < TXN_BYTES
        };
        let mut batch: Vec<_> = changes.iter().take(TXN_OPS_MAX).take_while(fits).collect();
        let done = total - changes.len() - failed.len();
        changes = &changes[batch.len()..];
        while !batch.is_empty() {
            let ops = batch.iter().map(|change| operation(ctx, change)).collect();
            let command = Command::Txn { datacenter: home.clone().into(), ops };
            let written = ctx.server.submit.submit(datacenter.as_deref(), &ctx.token(), command).await;
            let (_, answer) = written.map_err(|error| interrupted(error.into(), done))?;
            let CommandResponse::Txn(answer) = answer else { return Err(unexpected()) };
            if answer.errors.is_empty() {
                break;
            }
            let (mut positions, before) = (0.., batch.len());
            batch.retain(|change| {
                let position = positions.next();
                let refusal = answer.errors.iter().find(|(at, _)| Some(*at) == position);
                failed.extend(refusal.map(|(_, why)| (change.key.clone(), why.clone())));
                refusal.is_none()
            });
            if batch.len() == before {
                return Err(unexpected());
            }
        }
    }
    Ok(failed)
}

/// A refusal says that nothing was changed, which holds only for the first transaction.
fn interrupted(error: HttpError, done: usize) -> HttpError {
    if done == 0 {
        return error;
    }
    HttpError::internal(format!("Stopped after {done} keys; repeat the request to go on: {}", error.text))
}

fn operation(ctx: &Ctx<'_>, Change { key, old, index }: &Change) -> TxnOp {
    TxnOp::Kv {
        tenancy: ctx.tenancy(),
        verb: if old.is_some() { KvVerb::Cas } else { KvVerb::DeleteCas },
        key: key.clone(),
        value: old.as_ref().map(|old| old.value.clone()).unwrap_or_default(),
        flags: old.as_ref().map_or(0, |old| old.flags),
        index: *index,
        session: Str::default(),
    }
}

fn show(plan: &Plan, failed: &[(Str, Str)]) -> Reply {
    let mut out = Vec::new();
    let mut object = Object::open(&mut out);
    encode::u64(object.dynamic("Index"), plan.index);
    encode::bool(object.dynamic("Earliest"), plan.is_earliest);
    encode::bool(object.dynamic("Complete"), plan.is_complete);
    for (name, existed) in [("Restored", true), ("Deleted", false)] {
        let changes = plan.changes.iter().filter(|change| change.old.is_some() == existed);
        array(object.dynamic(name), changes, |out, change| encode::string(out, &change.key));
    }
    array(object.dynamic("Forgotten"), &plan.forgotten, |out, key| encode::string(out, key));
    array(object.dynamic("Failed"), failed, |out, (key, why)| {
        let mut failure = Object::open(out);
        encode::string(failure.dynamic("Key"), key);
        encode::string(failure.dynamic("Error"), why);
        failure.close();
    });
    object.close();
    Reply::json(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::kv_history::Stamp;

    #[test]
    fn a_time_selects_the_state_before_the_next_write() {
        let version = |(index, time_ms)| Version {
            key: "k".into(),
            index,
            stamp: Stamp { time_ms, ..Stamp::default() },
            size: None,
        };
        let versions = [(30, 3000), (20, 2000), (5, 0)].map(version);
        let selected = [1000, 2000, 2999, 3000].map(|time_ms| index_at(&versions, time_ms, 99));
        assert_eq!(selected, [(19, true), (29, false), (29, false), (99, false)]);
    }
}
