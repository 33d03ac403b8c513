//! Maps each RPC request to the API area whose rate limit applies.

use crate::envelope::Body;
use types::{
    command::Command,
    entry::{EntryKind, RequestArea},
    query::Query,
};

#[expect(clippy::wildcard_enum_match_arm, reason = "other requests count in `Internal`")]
impl Body {
    /// Returns the API area whose rate limit applies, or `None` if exempt.
    /// Operator endpoints are exempt, as they are needed most during a flood.
    pub(crate) fn area(&self) -> Option<RequestArea> {
        Some(match self {
            Self::Query { query, .. } => return of_query(query),
            Self::Submit { command, .. } => return of_command(command),
            Self::RenewSession { .. } => RequestArea::Session,
            Self::Login(_) => RequestArea::Acl,
            Self::Peering(_) => RequestArea::Peering,
            _ => RequestArea::Internal,
        })
    }

    /// Whether this request only reads, writes or deletes the entries that limit requests.
    pub(crate) fn manages_limits(&self) -> bool {
        let kind = match self {
            Self::Query { query: Query::ConfigEntry { kind, .. }, .. } => Some(*kind),
            Self::Query { query: Query::ConfigEntries { kind, .. }, .. } => *kind,
            Self::Submit { command, .. } => entry_kind(command),
            _ => None,
        };
        kind.is_some_and(EntryKind::limits_requests)
    }
}

fn of_kind(kind: Option<EntryKind>) -> RequestArea {
    if kind == Some(EntryKind::ServiceIntentions) { RequestArea::Intention } else { RequestArea::ConfigEntry }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other queries count in `Internal`")]
fn of_query(query: &Query) -> Option<RequestArea> {
    Some(match query {
        Query::Merged(query) | Query::AllNamespaces { query, .. } => {
            // A query that wraps another query is always rate-limited, even if the inner query is exempt.
            of_query(query).unwrap_or(RequestArea::Internal)
        }
        Query::Changes(query) => of_query(&query.listing).unwrap_or(RequestArea::Internal),
        Query::Autopilot | Query::Usage | Query::Overview { .. } => return None,
        Query::Nodes { .. }
        | Query::Services { .. }
        | Query::ServiceNames { .. }
        | Query::ServiceNodes { .. }
        | Query::NodeServices { .. }
        | Query::NodeState { .. }
        | Query::ByAddress { .. }
        | Query::VirtualIp { .. }
        | Query::GatewayServices { .. } => RequestArea::Catalog,
        Query::NodeChecks { .. }
        | Query::ServiceChecks { .. }
        | Query::ChecksInState { .. }
        | Query::ServiceHealth { .. }
        | Query::KindHealth { .. }
        | Query::BelowMinimum(_)
        | Query::GroupHealth(_) => RequestArea::Health,
        Query::KvGet { .. }
        | Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::KvHistory(_)
        | Query::KvReplicas(_) => RequestArea::Kv,
        Query::CaRoots | Query::CaConfig => RequestArea::ConnectCa,
        Query::ConfigEntry { kind, .. } => of_kind(Some(*kind)),
        Query::ConfigEntries { kind, .. } => of_kind(*kind),
        Query::ExportResources { .. } => RequestArea::ConfigEntry,
        Query::Intentions { .. } => RequestArea::Intention,
        Query::Chain { .. } => RequestArea::DiscoveryChain,
        Query::Session { .. } | Query::Sessions { .. } | Query::NodeSessions { .. } => RequestArea::Session,
        Query::Txn(_) => RequestArea::Txn,
        Query::Partitions { .. } | Query::PartitionDetails { .. } | Query::Namespaces { .. } => {
            RequestArea::Tenancy
        }
        Query::Coordinates { .. } => RequestArea::Coordinate,
        Query::PreparedQueries { .. } | Query::Execute(_) => RequestArea::PreparedQuery,
        Query::Acl(_) => RequestArea::Acl,
        Query::Peering(_) => RequestArea::Peering,
        _ => RequestArea::Internal,
    })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "only these commands change one entry")]
fn entry_kind(command: &Command) -> Option<EntryKind> {
    match command {
        Command::ConfigEntrySet { entry, .. } => Some(entry.kind()),
        Command::ConfigEntryDelete { kind, .. } => Some(*kind),
        Command::EntryChange(change) => Some(change.kind()),
        _ => None,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other commands count in `Internal`")]
fn of_command(command: &Command) -> Option<RequestArea> {
    Some(match command {
        Command::AutopilotSet { .. } => return None,
        // Only a restore's first chunk is rate-limited, because rejecting a later chunk would waste the whole upload.
        Command::RestoreChunk { at: 1.., .. } | Command::RestoreCommit { .. } | Command::Migration(_) => {
            return None;
        }
        Command::Batch(commands) => commands.first().and_then(of_command).unwrap_or(RequestArea::Internal),
        Command::Register(_) | Command::Deregister(_) | Command::CheckStatus(_) => RequestArea::Catalog,
        Command::Kv { .. } | Command::KvHistory(_) | Command::KvReplica(_) => RequestArea::Kv,
        Command::Txn { .. } => RequestArea::Txn,
        Command::Export(_) | Command::EntryChanges(_) => RequestArea::ConfigEntry,
        Command::ConfigEntrySet { .. } | Command::ConfigEntryDelete { .. } | Command::EntryChange(_) => {
            of_kind(entry_kind(command))
        }
        Command::SessionCreate(_) | Command::SessionDestroy { .. } => RequestArea::Session,
        Command::CoordinateUpdates(_) => RequestArea::Coordinate,
        Command::PartitionSet(_)
        | Command::PartitionWithoutGossipSet(_)
        | Command::PartitionDelete { .. }
        | Command::NamespaceSet(_)
        | Command::NamespaceDelete { .. } => RequestArea::Tenancy,
        Command::PreparedQuerySet { .. }
        | Command::PreparedQueryRe2Set { .. }
        | Command::PreparedQueryDelete { .. } => RequestArea::PreparedQuery,
        Command::Acl(_) => RequestArea::Acl,
        _ => RequestArea::Internal,
    })
}
