//! Recovery from quorum loss, by rewriting the membership in a stopped server's files.
//!
//! Entries up to the *recovery point* are treated as committed. That point is the later of the known commit index and the last
//! membership entry. The state at that point is written as a snapshot with the new membership, and no membership entry follows it.
//! Later entries stay in the log for the new quorum to commit, as after any restart. No acknowledged write is lost, provided that the
//! surviving server had it.

use crate::{
    Peer, Server, ServerId, StartError,
    disk_loss_guard::DiskLossGuard,
    identity::{Identity, Stored},
    left_out,
    log_store::{MEMBERSHIP, decode, log_id, position},
    snapshot::SnapshotDir,
    status::{Membership, servers_of},
    storage::Storage,
    type_config::{Data, LogId, SnapshotMeta, StoredMembership},
    wal::{self, EndMarker, LogEnd, Recovered, Segments},
};
use catalog::{ApplyCtx, ChangeSet, Store};
use openraft::EntryPayload;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};
use types::{command::Proposal, format::FORMAT};

/// A summary of a server's Raft storage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The highest known term.
    pub term: u64,
    /// The index of the last log entry.
    pub last: u64,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The last index of the newest snapshot, or 0 if there is none.
    pub snapshot: u64,
    /// The latest membership.
    pub membership: Membership,
}

/// A recovery failure. Nothing was changed unless the variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The files cannot be read.
    #[error(transparent)]
    Open(#[from] StartError),
    /// There is nothing to recover.
    #[error("this server never joined a cluster: its log is empty")]
    Empty,
    /// The new membership is invalid.
    #[error("invalid set of servers: {0}")]
    Set(String),
    /// A log entry cannot be applied, or the snapshot cannot be written. The recovery can be retried.
    #[error("cannot write the state with the new set of servers: {0}")]
    Write(#[source] io::Error),
}

struct RecoveryState {
    record: Record,
    snapshots: SnapshotDir,
    store: Store,
    /// The last entry that is treated as committed.
    point: LogId,
    end: LogEnd,
}

/// Summarizes the storage of server `id`. Its only change is to truncate a torn log tail, as at startup.
///
/// # Errors
/// The files are unreadable or empty.
pub fn inspect(id: ServerId, storage: &Storage) -> Result<Record, RecoveryError> {
    find(id, storage).map(|found| found.record)
}

/// Replaces the membership in the storage of server `id` with `servers`.
///
/// # Errors
/// The membership is invalid, or the files cannot be read or written.
pub fn rewrite(id: ServerId, storage: &Storage, servers: &[Server]) -> Result<Record, RecoveryError> {
    let members = build_membership(servers)?;
    let found = find(id, storage)?;
    // Give the cluster a new identity if the recovery excludes a server, so that the excluded server cannot rejoin with a divergent log.
    // Always do so if several servers survive: they must all reach the same identity, yet some may not know that a server was excluded.
    let leaves_out = servers.len() > 1
        || found.record.membership.servers.iter().any(|old| members.get_node(&old.id).is_none());
    // If an earlier recovery excluded this server, the new cluster identity must supersede the one that the earlier recovery created.
    let superseded_by = left_out::read(storage).map_err(RecoveryError::Write)?;
    if let Some(stored) =
        Stored::load(&*storage.files, &storage.dir)?.filter(|_| leaves_out || superseded_by.is_some())
    {
        let lineage = stored.identity.lineage.max(superseded_by.unwrap_or(0));
        let identity = Identity { lineage, ..stored.identity }.recovered(members.nodes().map(|(id, _)| *id));
        Stored { identity, agreed: false }
            .save(&*storage.files, &storage.dir)
            .map_err(RecoveryError::Write)?;
    }
    let membership = StoredMembership::new(Some(found.point), members);
    let meta = SnapshotMeta { last_log_id: Some(found.point), last_membership: membership };
    found.snapshots.write(&meta, found.store).map_err(RecoveryError::Write)?;
    DiskLossGuard::remove_marker(&*storage.files, &storage.dir).map_err(RecoveryError::Write)?;
    EndMarker::new(storage.files.clone(), storage.dir.clone())
        .write(found.end)
        .map_err(RecoveryError::Write)?;
    left_out::clear(storage).map_err(RecoveryError::Write)?;
    Ok(Record { membership: servers_of(&meta.last_membership), snapshot: found.point.index, ..found.record })
}

type Members = openraft::Membership<ServerId, Peer>;

fn build_membership(servers: &[Server]) -> Result<Members, RecoveryError> {
    let voters: BTreeSet<ServerId> = servers.iter().filter(|s| s.voter).map(|s| s.id).collect();
    if voters.is_empty() {
        return Err(RecoveryError::Set("none of them votes".to_owned()));
    }
    let nodes: BTreeMap<ServerId, Peer> = servers.iter().map(|s| (s.id, s.peer.clone())).collect();
    if nodes.len() != servers.len() {
        return Err(RecoveryError::Set("one of them is named twice".to_owned()));
    }
    Members::new(vec![voters], nodes).map_err(|e| RecoveryError::Set(e.to_string()))
}

fn find(id: ServerId, storage: &Storage) -> Result<RecoveryState, RecoveryError> {
    let io = |path: &std::path::Path| {
        let path = path.to_owned();
        move |source| StartError::Io { path, source }
    };
    let files = storage.files.clone();
    let dir = storage.dir.join("snapshots");
    let snapshots = SnapshotDir::open(files.clone(), dir.clone()).map_err(io(&dir))?;
    let newest = snapshots.newest(FORMAT)?;
    let snapshot_index =
        newest.as_ref().map_or(0, |(meta, ..)| crate::type_config::index(meta.last_log_id.as_ref()));
    // The segment size matters only for new segments, and recovery creates none.
    let segments = Segments::new(files, storage.dir.join("log"), id, 0);
    let mut log: Recovered =
        wal::recover(&segments, usize::MAX, |log| log.is_understood(FORMAT, snapshot_index, &storage.dir))?;
    log.continues(snapshot_index, &dir)?;
    snapshots.tidy().map_err(io(&dir))?;
    // As at startup, drop entries that conflict with the snapshot. They were never committed.
    if let Some(snapshot_end) = newest.as_ref().and_then(|(meta, ..)| meta.last_log_id.as_ref()).map(position)
        && log.contradicts(snapshot_end)
    {
        log.truncate(snapshot_end.index);
    }
    let (mut applied, mut membership, mut store) = match newest {
        Some((meta, store, _)) => (meta.last_log_id, meta.last_membership, store),
        None => (None, StoredMembership::default(), Store::new()),
    };
    // Log indexes start at 0, so "nothing applied" differs from "applied up to 0".
    let first = applied.as_ref().map_or(0, |id| id.index + 1);
    let snapshot = crate::type_config::index(applied.as_ref());
    let last = log.entries.back().map_or(snapshot, |e| e.pos.index.max(snapshot));
    let committed = log.committed.map_or(snapshot, |p| p.index.max(snapshot)).min(last);
    let change = log.entries.iter().rev().find(|e| e.kind == MEMBERSHIP).map_or(0, |e| e.pos.index);
    let upto = committed.max(change);
    let term = log.vote.map_or(0, |v| v.term).max(log.entries.back().map_or(0, |e| e.pos.term));
    let mut changes = ChangeSet::new();
    for entry in log.entries {
        if entry.pos.index < first || entry.pos.index > upto {
            continue;
        }
        let data = entry.data.unwrap_or_default();
        let log_id = log_id(entry.pos);
        match decode(entry.pos, entry.kind, data).map_err(RecoveryError::Write)?.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => membership = StoredMembership::new(Some(log_id), members),
            EntryPayload::Normal(data) => apply(&mut store, &log_id, &data, &mut changes)?,
        }
        changes.clear();
        applied = Some(log_id);
    }
    let point = applied.ok_or(RecoveryError::Empty)?;
    let record = Record { term, last, committed, snapshot, membership: servers_of(&membership) };
    Ok(RecoveryState { record, snapshots, store, point, end: segments.end().map_err(io(segments.dir()))? })
}

fn apply(store: &mut Store, id: &LogId, data: &Data, changes: &mut ChangeSet) -> Result<(), RecoveryError> {
    let proposal: Proposal = types::codec::decode(&data.0).map_err(|e| {
        let what = format!("log entry {} cannot be applied by this version: {e}", id.index);
        RecoveryError::Write(io::Error::new(io::ErrorKind::InvalidData, what))
    })?;
    let ctx = ApplyCtx { index: id.index, proposed_at_ms: proposal.proposed_at_ms };
    store.apply(&ctx, &proposal.command, changes);
    Ok(())
}
