//! Determines the format version that each snapshot record requires.

use super::record::Record;
use std::collections::BTreeMap;
use types::{
    Tenancy, codec,
    format::{FIRST, Requirement},
};

/// Maximum names listed per kind and format.
const NAMES_MAX: usize = 100;

/// A tally of the snapshot records that require a format version above 1, keyed by version and record kind.
#[derive(Default)]
pub(super) struct Survey(BTreeMap<(u8, &'static str), Requirement>);

impl Survey {
    pub(super) fn add(&mut self, record: &Record) {
        let format = released_format(record).max(codec::needs(record).format);
        if format > FIRST {
            self.note(format, kind(record), || name(record));
        }
    }

    pub(super) fn note(&mut self, format: u8, kind: &'static str, name: impl FnOnce() -> Option<String>) {
        let new = || Requirement { format, kind: kind.to_owned(), ..Requirement::default() };
        let found = self.0.entry((format, kind)).or_insert_with(new);
        found.count += 1;
        if found.names.len() < NAMES_MAX {
            found.names.extend(name());
        }
    }

    /// Returns the requirements, highest format first.
    pub(super) fn finish(self) -> Vec<Requirement> {
        self.0.into_values().rev().collect()
    }
}

/// The format version that a record requires, ignoring its tagged fields.
pub(super) fn released_format(record: &Record) -> u8 {
    match record {
        Record::Entry(entry) => entry.format(),
        Record::PreparedQuery(query) => query.format(),
        Record::Authority(state) => state.config.format(),
        // This record lists every config entry kind that was ever stored, including kinds with no remaining entries.
        Record::EntryTable { kinds, .. } => {
            kinds.iter().map(|(kind, ..)| kind.format()).max().unwrap_or(FIRST)
        }
        Record::PartitionWithoutGossip(_)
        | Record::AclState(_)
        | Record::AclToken(_)
        | Record::AclPolicy(_)
        | Record::AclRole(_)
        | Record::AuthMethod(_)
        | Record::BindingRule(_) => 2,
        Record::GatewayVips
        | Record::PreparedQueryRe2(_)
        | Record::PeeringTable(_)
        | Record::Peering(_)
        | Record::ReplicatedTenancy(..) => 3,
        Record::ExportResources { .. } => 4,
        Record::HistoryPrefix { .. }
        | Record::KvUndo { .. }
        | Record::ReplicaPrefix(_)
        | Record::Checkers { .. } => 5,
        Record::ExpectedPrimary(_) | Record::MigrationFinish(_) => 6,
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
        | Record::Tombstone { .. }
        | Record::Autopilot(_)
        | Record::End { .. }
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
        | Record::Staged { .. }
        | Record::CoordinateTable { .. }
        | Record::Coordinate { .. }
        | Record::TenancyTable { .. }
        | Record::Partition(_)
        | Record::Namespace(_)
        | Record::PreparedQueryTable { .. }
        | Record::VipTable { .. }
        | Record::Vip { .. } => FIRST,
    }
}

/// Like [`Record::kind`], but gives distinct names to the records that hold table metadata instead of rows.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other records that require a format are rows")]
fn kind(record: &Record) -> &'static str {
    match record {
        Record::AclState(_) => "ACLHistory",
        Record::EntryTable { .. } => "ConfigEntryHistory",
        Record::PeeringTable(_) => "PeeringHistory",
        Record::GatewayVips => "GatewayVirtualIPs",
        Record::PreparedQueryRe2(_) => "PreparedQueryTemplate",
        Record::ReplicatedTenancy(..) => "ReplicatedNamespace",
        row => row.kind(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other records have no name")]
fn name(record: &Record) -> Option<String> {
    let within = |owner: &Tenancy, name: &str| {
        if owner.is_default() { name.to_owned() } else { format!("{owner:?}/{name}") }
    };
    Some(match record {
        Record::Node { node, .. } => within(&node.tenancy, &node.name),
        Record::Service(row) => within(&row.tenancy, &row.id),
        Record::Check(row) => within(&row.tenancy, &format!("{}/{}", row.node, row.check_id)),
        Record::Entry(row) => format!("{} {}", row.kind(), within(&row.tenancy, &row.name)),
        // Identify sessions and prepared queries by name, because their IDs are credentials.
        Record::Session(row) => within(&row.tenancy, &row.name),
        Record::PreparedQuery(row) => row.name.to_string(),
        Record::FederationState(row) => row.datacenter.to_string(),
        Record::Partition(row) => row.name.to_string(),
        Record::Namespace(row) => format!("{}/{}", row.partition, row.name),
        Record::ReplicatedTenancy(partition, name) => format!("{partition}/{name}"),
        Record::PartitionWithoutGossip(partition)
        | Record::ExportResources { partition, .. }
        | Record::Checkers { partition, .. } => partition.to_string(),
        Record::HistoryPrefix { tenancy, prefix, .. } => within(tenancy, prefix),
        Record::ExpectedPrimary(domain) => domain.to_string(),
        Record::ReplicaPrefix(row) => within(&row.tenancy, &row.prefix),
        Record::AclToken(row) => within(&row.tenancy, &row.accessor),
        Record::AclPolicy(row) => within(&row.tenancy, &row.name),
        Record::AclRole(row) => within(&row.tenancy, &row.name),
        Record::AuthMethod(row) => within(&row.tenancy, &row.name),
        Record::BindingRule(row) => within(&row.tenancy, &row.id),
        Record::Peering(row) => within(&Tenancy::new(&row.peering.partition, ""), &row.peering.name),
        Record::Authority(state) => state.config.provider.to_string(),
        _ => return None,
    })
}
