//! Iterates over a snapshot's records without building its state.

use super::{SnapshotError, reader::read_records, record::Record};
use serde_json::{Value, json};
use std::io::Read;
use types::{codec::lowest, format::FIRST};

/// A record, as `snapshot inspect` and `snapshot decode` show it.
#[derive(Debug)]
pub struct Seen<'a> {
    /// The record type.
    pub kind: &'static str,
    /// The encoded size.
    pub bytes: u64,
    /// The key, if this is a KV entry.
    pub key: Option<&'a str>,
    record: &'a Record,
}

impl Seen<'_> {
    /// The KV entry, if this is one.
    pub fn entry(&self) -> Option<&types::record::KvEntry> {
        if let Record::Kv(entry) = self.record { Some(entry) } else { None }
    }

    /// The record in JSON. Private keys and peering secrets are left out.
    pub fn data(&self) -> Value {
        let whole = |record: &Record| match lowest(FIRST, || serde_json::to_value(record)).0 {
            Ok(Value::Object(tagged)) => tagged.into_iter().next().map_or(Value::Null, |(_, v)| v),
            Ok(other) => other,
            Err(e) => json!({ "Error": e.to_string() }),
        };
        match self.record {
            Record::Authority(state) => json!({ "Provider": state.config.provider, "Roots": state.roots }),
            // Omit the data: a staged restore chunk may contain secrets.
            Record::Staged { id, data } => json!({ "ID": id, "Bytes": data.len() }),
            Record::Peering(row) => {
                json!({ "Peering": row.peering, "TrustBundle": row.bundle, "ImportedServices": row.names })
            }
            Record::Start { .. }
            | Record::NodeTable { .. }
            | Record::ServiceTable { .. }
            | Record::Node { .. }
            | Record::Service(_)
            | Record::Check(_)
            | Record::Group { .. }
            | Record::Connect { .. }
            | Record::KvTable { .. }
            | Record::Kv(_)
            | Record::HistoryPrefix { .. }
            | Record::KvUndo { .. }
            | Record::ReplicaPrefix(_)
            | Record::Checkers { .. }
            | Record::ExpectedPrimary(_)
            | Record::MigrationFinish(_)
            | Record::Tombstone { .. }
            | Record::Autopilot(_)
            | Record::End { .. }
            | Record::EntryTable { .. }
            | Record::Entry(_)
            | Record::FederationTable { .. }
            | Record::FederationState(_)
            | Record::AuthoritySerial(_)
            | Record::SessionTable { .. }
            | Record::Session(_)
            | Record::SessionsOfNode { .. }
            | Record::KvExpiries { .. }
            | Record::KvExpiry { .. }
            | Record::LockDelay { .. }
            | Record::Lineage { .. }
            | Record::CoordinateTable { .. }
            | Record::Coordinate { .. }
            | Record::TenancyTable { .. }
            | Record::Partition(_)
            | Record::Namespace(_)
            | Record::PreparedQueryTable { .. }
            | Record::PreparedQuery(_)
            | Record::VipTable { .. }
            | Record::Vip { .. }
            | Record::PartitionWithoutGossip(_)
            | Record::AclState(_)
            | Record::AclToken(_)
            | Record::AclPolicy(_)
            | Record::AclRole(_)
            | Record::AuthMethod(_)
            | Record::BindingRule(_)
            | Record::ExportResources { .. }
            | Record::GatewayVips
            | Record::PeeringTable(_)
            | Record::ReplicatedTenancy(..)
            | Record::PreparedQueryRe2(_) => whole(self.record),
        }
    }
}

/// Reads a whole snapshot, calling `each` for every record.
///
/// # Errors
/// The input is corrupt, truncated or of an unknown format. Records visited before the error are valid.
pub fn walk(input: impl Read, mut each: impl FnMut(&Seen<'_>)) -> Result<(), SnapshotError> {
    read_records(input, &mut |record, bytes| {
        if !matches!(record, Record::End { .. }) {
            let key = if let Record::Kv(entry) = &record { Some(entry.key.as_str()) } else { None };
            each(&Seen { kind: record.kind(), bytes, key, record: &record });
        }
        Ok(())
    })
}
