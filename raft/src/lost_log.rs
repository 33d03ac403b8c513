//! Detects at startup that the tail of the log is missing.

use crate::{
    RaftConfig,
    log_store::{MEMBERSHIP, decode},
    type_config::SnapshotMeta,
    wal::{LogEnd, Recovered, Segments},
};
use faults::Fault;
use openraft::EntryPayload;
use std::io;

/// If the log ends before its `recorded` end, describes what is missing. Earlier releases did not record the end, so with their data only
/// the loss of the whole log is detected.
pub(crate) fn missing(recorded: Option<LogEnd>, found: LogEnd, has_snapshot: bool) -> Option<String> {
    let description = match recorded {
        _ if faults::on(Fault::LostLogUnnoticed) => return None,
        Some(recorded) if recorded <= found => return None,
        None if !has_snapshot || found.segment > 0 => return None,
        Some(recorded) if recorded.segment == found.segment => {
            format!("segment {:016x} has {} of its {} bytes", found.segment, found.len, recorded.len)
        }
        Some(_) if found.segment > 0 => format!("the segments after {:016x} are missing", found.segment),
        _ => "all segments are missing".to_owned(),
    };
    Some(description)
}

/// Whether the surviving log and snapshot list this server as the only voter, in which case no peer can have the lost entries. Does
/// blocking I/O.
pub(crate) fn is_only_voter(
    config: &RaftConfig,
    segments: &Segments,
    found: &Recovered,
    snapshot: Option<&SnapshotMeta>,
) -> io::Result<bool> {
    let snapshot_index = snapshot.and_then(|meta| meta.last_log_id).map(|id| id.index);
    let last = found
        .entries
        .iter()
        .rfind(|entry| entry.kind == MEMBERSHIP && Some(entry.pos.index) > snapshot_index);
    let entry =
        last.map(|entry| decode(entry.pos, entry.kind, segments.read(&entry.place)?.into())).transpose()?;
    let members = match entry.as_ref().map(|entry| &entry.payload) {
        Some(EntryPayload::Membership(members)) => Some(members),
        _ => snapshot.map(|meta| meta.last_membership.membership()),
    };
    Ok(members.map_or(config.bootstraps_alone, |members| members.voter_ids().eq([config.id])))
}
