//! Writes: what goes into the Raft log, and what applying answers.
//!
//! Times, ids and random choices are made before proposing; applying is a pure function of the log.
//! Variants are only ever appended: the binary codec numbers them by position.

mod facts;
mod key_writes;

pub use facts::{Facts, Writer};

use crate::{
    acl::AclCommand,
    ca::{CaConfig, CaProviderState, CaRoot},
    codec::{self, CodecError, extensible},
    coordinate::CoordinateRow,
    entry::{ConfigEntry, EntryKey, EntryKind},
    export_resource::{ExportCommand, ExportOutcome},
    external::{self, ExternalCommand, ExternalOp},
    format::{FIRST, REVISED, of_snapshot},
    kv_history::{self, HistoryCommand, Stamp},
    kv_replica::{self, ReplicaCommand, ReplicaOp},
    migration::{self, MigrationCommand},
    names::{CheckId, DatacenterName, NodeName, PeerName, ServiceId, ServiceName, Str, Tenancy},
    peering::{self, PeeringCommand},
    prepared::PreparedQuery,
    primary::{self, PrimaryCommand},
    query::PartitionDetails,
    record::{FederationState, HealthCheck, Locality, Map, Namespace, NodeService, Partition, Session},
    txn::{TxnAnswer, TxnOp},
};
use bytes::Bytes;
use facts::{global, local, of_entry, own};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

extensible! {
    /// Upsert of a node, optionally one service, any checks (`PUT /v1/catalog/register`). Its tags are those of the node.
    #[derive(Clone, Default, PartialEq, Debug)]
    pub struct Register {
        /// Datacenter, filled before proposing.
        pub datacenter: DatacenterName,
        /// Node id or `""`.
        pub id: Str,
        /// Node name.
        pub node: NodeName,
        /// Node address.
        pub address: Str,
        /// Tagged addresses of the node.
        pub tagged_addresses: Option<Map>,
        /// Metadata of the node.
        pub node_meta: Option<Map>,
        /// Region and zone of the node.
        pub locality: Option<Locality>,
        /// An instance.
        pub service: Option<Box<NodeService>>,
        /// Checks.
        pub checks: Vec<HealthCheck>,
        /// Leave an existing node row as it is.
        pub skip_node_update: bool,
        /// Owner of the node.
        pub tenancy: Tenancy,
        /// Peer for imported rows.
        pub peer: PeerName,
    }
    named by node
}

/// Removal of an instance, a check or a node (`PUT /v1/catalog/deregister`): the first of service id, check id, node.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Deregister {
    /// Node name.
    pub node: NodeName,
    /// Instance to remove, `""` for none.
    pub service_id: ServiceId,
    /// Check to remove, `""` for none.
    pub check_id: CheckId,
    /// Owner.
    pub tenancy: Tenancy,
    /// Peer for imported rows.
    pub peer: PeerName,
}

/// A change of the key-value store.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum KvOp {
    /// Write unconditionally.
    Set {
        /// Key.
        key: Str,
        /// Value.
        value: Bytes,
        /// Flags.
        flags: u64,
    },
    /// Write if the entry's modify index equals `index`; 0 = only if absent.
    Cas {
        /// Key.
        key: Str,
        /// Value.
        value: Bytes,
        /// Flags.
        flags: u64,
        /// Expected modify index.
        index: u64,
    },
    /// Remove one key.
    Delete {
        /// Key.
        key: Str,
    },
    /// Remove if the entry's modify index equals `index`.
    DeleteCas {
        /// Key.
        key: Str,
        /// Expected modify index.
        index: u64,
    },
    /// Remove every key with this prefix.
    DeleteTree {
        /// Prefix.
        prefix: Str,
    },
    /// Write and take the lock for a session, if nobody else holds it and no lock-delay runs.
    Lock {
        /// Key.
        key: Str,
        /// Value.
        value: Bytes,
        /// Flags.
        flags: u64,
        /// The session.
        session: Str,
    },
    /// Write and give the lock back, if this session holds it.
    Unlock {
        /// Key.
        key: Str,
        /// Value.
        value: Bytes,
        /// Flags.
        flags: u64,
        /// The session.
        session: Str,
    },
    /// A write whose key goes away by itself. The time starts anew with each such write, and ends with one that names none.
    WithTtl {
        /// Time to live from when it was proposed, milliseconds.
        ttl_ms: u64,
        /// `Set`, `Cas`, `Lock` or `Unlock`.
        #[serde(deserialize_with = "crate::codec::nested")]
        write: Box<Self>,
    },
}

impl KvOp {
    /// The key that is written when the operation takes effect; `None` for deletions.
    pub fn written_key(&self) -> Option<&Str> {
        match self {
            Self::Set { key, .. }
            | Self::Cas { key, .. }
            | Self::Lock { key, .. }
            | Self::Unlock { key, .. } => Some(key),
            Self::WithTtl { write, .. } => write.written_key(),
            Self::Delete { .. } | Self::DeleteCas { .. } | Self::DeleteTree { .. } => None,
        }
    }
    /// Session that takes a lock (`true`) or gives it back.
    pub fn session(&self) -> Option<(&Str, bool)> {
        match self {
            Self::Lock { session, .. } => Some((session, true)),
            Self::Unlock { session, .. } => Some((session, false)),
            Self::WithTtl { write, .. } => write.session(),
            Self::Set { .. }
            | Self::Cas { .. }
            | Self::Delete { .. }
            | Self::DeleteCas { .. }
            | Self::DeleteTree { .. } => None,
        }
    }
}

/// Settings of autopilot. Durations in nanoseconds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AutopilotConfig {
    /// Remove failed servers as new ones join.
    pub cleanup_dead_servers: bool,
    /// Longest silence of a healthy server.
    pub last_contact_threshold_ns: u64,
    /// How many entries a healthy server may lag.
    pub max_trailing_logs: u64,
    /// Smallest number of servers that clean-up leaves.
    pub min_quorum: u32,
    /// How long a server must be healthy before it votes.
    pub server_stabilization_time_ns: u64,
    /// Key of the node metadata that names a server's zone, of which one server votes; empty for no zones.
    pub redundancy_zone_tag: Str,
    /// Turns automated upgrades off.
    pub disable_upgrade_migration: bool,
    /// Key of the node metadata with a server's version in automated upgrades; empty for its release.
    pub upgrade_version_tag: Str,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold_ns: 200_000_000,
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time_ns: 10_000_000_000,
            redundancy_zone_tag: Str::default(),
            disable_upgrade_migration: false,
            upgrade_version_tag: Str::default(),
        }
    }
}

/// One entry of the log.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Command {
    /// Nothing; used as a barrier.
    Noop,
    /// Catalog upsert.
    Register(Box<Register>),
    /// Catalog removal.
    Deregister(Deregister),
    /// Key-value change.
    Kv {
        /// Owner of the key.
        tenancy: Tenancy,
        /// The change.
        op: KvOp,
    },
    /// First root of the authority, or a rotation: stores configuration, private state and the full list of roots in one step.
    /// Answers `Bool(false)` and changes nothing if the stored configuration's modify index is not `expect_index`.
    #[serde(deserialize_with = "crate::legacy::ca::set_command")]
    CaSet {
        /// Modify index of the configuration this is based on; 0 = none yet.
        expect_index: u64,
        /// Configuration.
        config: CaConfig,
        /// Private state.
        state: CaProviderState,
        /// Roots.
        roots: Vec<CaRoot>,
    },
    /// Stores autopilot's settings, if the stored modify index equals `cas` (when given).
    AutopilotSet {
        /// Settings.
        config: AutopilotConfig,
        /// Expected modify index.
        cas: Option<u64>,
    },
    /// Forgets deletions (tombstones) up to this index.
    ReapTombstones {
        /// Highest index to forget.
        up_to: u64,
    },
    /// Several commands as one entry, each with its own answer; not a transaction.
    Batch(#[serde(deserialize_with = "crate::codec::nested")] Vec<Self>),
    /// Stores a configuration entry that is normal and keeps its own rules; those that concern other entries are looked at
    /// when it is applied. Answers `Bool`; writing what is stored already is `true` and changes nothing.
    ConfigEntrySet {
        /// The entry; its indexes do not count.
        entry: Box<ConfigEntry>,
        /// Expected modify index of the stored entry; 0 = none is stored.
        cas: Option<u64>,
    },
    /// Removes a configuration entry; answers `Bool`, `true` also when there is none.
    ConfigEntryDelete {
        /// Owner.
        tenancy: Tenancy,
        /// Kind.
        kind: EntryKind,
        /// Name.
        name: Str,
        /// Expected modify index.
        cas: Option<u64>,
    },
    /// Stores the gateways of a datacenter. In the primary datacenter `primary_modify_index` is 0 and becomes the index of this command.
    FederationStateSet {
        /// The gateways; its own indexes do not count.
        state: Box<FederationState>,
    },
    /// Forgets the gateways of a datacenter.
    FederationStateDelete {
        /// The datacenter.
        datacenter: DatacenterName,
    },
    /// Entries as the primary datacenter has them, in one step. They were checked there, so rules that concern more than
    /// one entry are not looked at again: a part of a change could break them, the whole does not.
    ReplicateConfigEntries {
        /// Entries to store.
        set: Vec<ConfigEntry>,
        /// Entries to remove.
        delete: Vec<(Tenancy, EntryKey)>,
    },
    /// Gateways as the primary datacenter knows them, in one step.
    ReplicateFederationStates {
        /// Rows to store, each with the index that the primary gave it.
        set: Vec<FederationState>,
        /// Datacenters to forget.
        delete: Vec<DatacenterName>,
    },
    /// Takes the next serial number of the authority; answers `Number`.
    CaSerial,
    /// Stores a new session. Refused when its node or one of its checks is missing, or a check is critical.
    SessionCreate(Box<Session>),
    /// Ends a session: locks are given back or their keys deleted. An unknown one is fine.
    SessionDestroy {
        /// Owner.
        tenancy: Tenancy,
        /// The session.
        id: Str,
    },
    /// All operations or none; answers `Txn`.
    Txn {
        /// Datacenter, for node rows.
        datacenter: DatacenterName,
        /// The operations, in order.
        ops: Vec<TxnOp>,
    },
    /// Removes keys whose time to live is over, each unless it was written anew: then its time is another one.
    ExpireKeys {
        /// Owner, key, and the end of its time that was seen, Unix milliseconds.
        keys: Vec<(Tenancy, Str, u64)>,
    },
    /// A piece of a snapshot that is to replace the state. The first one puts an older restore away.
    RestoreChunk {
        /// The restore.
        id: Str,
        /// How many pieces came before.
        at: u32,
        /// The piece.
        data: Bytes,
    },
    /// Replaces the state by the snapshot whose pieces came before; refused when one is missing or they are none.
    RestoreCommit {
        /// The restore.
        id: Str,
        /// How many pieces there are.
        chunks: u32,
    },
    /// Forgets the pieces of whatever restore has begun: a new leader does not go on with it.
    RestoreAbort,
    /// Stores where nodes are in the network; those of nodes that do not exist are passed over.
    CoordinateUpdates(Vec<CoordinateRow>),
    /// Stores a partition.
    PartitionSet(Box<Partition>),
    /// Removes a partition that holds nothing.
    PartitionDelete {
        /// Its name.
        name: Str,
    },
    /// Stores a namespace of a partition that exists.
    NamespaceSet(Box<Namespace>),
    /// Removes a namespace that holds nothing.
    NamespaceDelete {
        /// Its partition.
        partition: Str,
        /// Its name.
        name: Str,
    },
    /// Stores a prepared query. Refused when its name is taken, its session or, unless `create`, the query does not exist.
    PreparedQuerySet {
        /// The query, with an id; its indexes do not count.
        query: Box<PreparedQuery>,
        /// It is a new one.
        create: bool,
    },
    /// Forgets a prepared query. Refused when there is none.
    PreparedQueryDelete {
        /// Its id.
        id: Str,
    },
    /// Gives a service virtual addresses besides its own, which it has to have, and takes them from other services of its
    /// partition. Answers `ManualVips`.
    ManualVips {
        /// Owner.
        tenancy: Tenancy,
        /// The service.
        service: ServiceName,
        /// All that it is to have.
        addresses: Vec<Ipv4Addr>,
    },
    /// Stores a partition whose nodes keep to themselves in gossip (`DisableGossip`); `PartitionSet` stores all others.
    PartitionWithoutGossipSet(Box<Partition>),
    /// Changes access control.
    Acl(Box<AclCommand>),
    /// Changes a configuration entry as `ConfigEntrySet` and `ConfigEntryDelete` do, but looks at the entries of all owners: these
    /// may name each other, and those of a namespace obey its partition's.
    EntryChange(Box<EntryChange>),
    /// From here on, services that a terminating gateway links by name have a virtual IP. Earlier entries of the log assign none, as in
    /// the releases that wrote them. Idempotent.
    EnableGatewayVips,
    /// `PreparedQuerySet` for a template whose regular expression earlier releases cannot compile. The leader has validated it.
    PreparedQueryRe2Set {
        /// The query.
        query: Box<PreparedQuery>,
        /// Whether it may be new.
        create: bool,
    },
    /// Changes a peering or what was imported through it.
    Peering(Box<PeeringCommand>),
    /// Partitions and namespaces as the primary datacenter has them, in one step.
    ReplicateTenancies(Box<TenancyChanges>),
    /// Changes an export resource and the partition's `exported-services` entry together. Answers `Export`.
    Export(Box<ExportCommand>),
    /// Applies a command by rules that formats 1 to 4 lack. The leader uses it only where the result can differ:
    ///
    /// - A token or role keeps its links in the given order.
    /// - A node without an agent loses its services and checks when its ID is registered under another name.
    /// - A transaction gets a node by its ID.
    /// - A splitter has the protocol of its targets, a service with an external SNI may redirect to another service, and a TCP
    ///   ingress listener does not prevent its service from changing protocol.
    Revised(#[serde(deserialize_with = "crate::codec::nested")] Box<Self>),
    /// Changes the KV history.
    KvHistory(Box<HistoryCommand>),
    /// A whole log entry that may change keys with a history.
    Stamped {
        /// What the history records with each of them.
        stamp: Stamp,
        /// The write.
        #[serde(deserialize_with = "crate::codec::nested")]
        command: Box<Self>,
    },
    /// Changes external checks or their checkers.
    External(Box<ExternalCommand>),
    /// Changes a KV prefix that is replicated from the primary datacenter.
    KvReplica(Box<ReplicaCommand>),
    /// Changes which cluster may delete replicated data.
    Primary(PrimaryCommand),
    /// Updates a registered check with the rights of its node. The leader logs it as a [`Self::Register`].
    CheckStatus(Box<CheckStatus>),
    /// Applies all changes or none, and validates only the state after the last. Answers `Bool(true)` or `Refused`. Unlike in a single
    /// change, every expected index must match, also if the entry stays as it is.
    EntryChanges(Vec<EntryChange>),
    /// Ends a migration from Consul.
    Migration(MigrationCommand),
}

/// The result of a service's check, from an agent that can no longer write that service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckStatus {
    /// The check's partition and namespace.
    pub tenancy: Tenancy,
    /// Its node.
    pub node: NodeName,
    /// Its ID.
    pub check_id: CheckId,
    /// Its status.
    pub status: Str,
    /// Its output.
    pub output: Str,
}

/// The difference between the partitions and namespaces of the primary datacenter and the local ones.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct TenancyChanges {
    /// Partitions to store.
    pub partitions: Vec<PartitionDetails>,
    /// Namespaces to store.
    pub namespaces: Vec<Namespace>,
    /// Namespaces to remove, as partition and name.
    pub removed_namespaces: Vec<(Str, Str)>,
    /// Partitions to remove.
    pub removed_partitions: Vec<Str>,
}

/// A change of a configuration entry.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum EntryChange {
    /// Stores one.
    Set {
        /// The entry; its indexes do not count.
        entry: ConfigEntry,
        /// Expected modify index of the stored entry; 0 = none is stored.
        cas: Option<u64>,
    },
    /// Removes one.
    Delete {
        /// Owner.
        tenancy: Tenancy,
        /// Kind.
        kind: EntryKind,
        /// Name.
        name: Str,
        /// Expected modify index.
        cas: Option<u64>,
    },
}

impl EntryChange {
    /// The owner and key of the entry.
    pub fn place(&self) -> (&Tenancy, EntryKey) {
        match self {
            Self::Set { entry, .. } => (&entry.tenancy, entry.key()),
            Self::Delete { tenancy, kind, name, .. } => (tenancy, EntryKey::new(*kind, name)),
        }
    }

    /// The entry to store; `None` for a deletion.
    pub fn entry(&self) -> Option<&ConfigEntry> {
        if let Self::Set { entry, .. } = self { Some(entry) } else { None }
    }

    /// The kind of the entry.
    pub fn kind(&self) -> EntryKind {
        match self {
            Self::Set { entry, .. } => entry.kind(),
            Self::Delete { kind, .. } => *kind,
        }
    }

    fn facts(&self) -> Facts {
        of_entry(self.kind(), self.entry().map_or(self.kind().format(), ConfigEntry::format).max(2))
    }
}

impl Command {
    /// The highest [`ConfigEntry::format_of_agents`] among the entries that a client writes with this command.
    #[expect(clippy::wildcard_enum_match_arm, reason = "replication and restores cannot wait for an upgrade")]
    pub fn format_of_agents(&self) -> u8 {
        let highest = match self {
            Self::ConfigEntrySet { entry, .. } => Some(entry.format_of_agents()),
            Self::Batch(commands) => commands.iter().map(Self::format_of_agents).max(),
            Self::Revised(command) | Self::Stamped { command, .. } => Some(command.format_of_agents()),
            _ => self
                .entry_changes()
                .iter()
                .filter_map(EntryChange::entry)
                .map(ConfigEntry::format_of_agents)
                .max(),
        };
        highest.unwrap_or(FIRST)
    }

    /// The changes of [`Self::EntryChange`] or [`Self::EntryChanges`]; none for other commands.
    pub fn entry_changes(&self) -> &[EntryChange] {
        if let Self::EntryChange(change) = self {
            std::slice::from_ref(change)
        } else if let Self::EntryChanges(changes) = self {
            changes
        } else {
            &[]
        }
    }

    /// Discards the chunks of the restore `id`, and of no other. Servers of every release do so when they refuse a commit of no chunks.
    pub fn discard_restore(id: Str) -> Self {
        Self::RestoreCommit { id, chunks: 0 }
    }

    /// The ID of the restore whose staged snapshot this command uses up, and the number of its chunks.
    pub fn committed_restore(&self) -> Option<(&Str, u32)> {
        if let Self::RestoreCommit { id, chunks }
        | Self::Migration(MigrationCommand::TakeOver { id, chunks }) = self
        {
            Some((id, *chunks))
        } else {
            None
        }
    }

    /// The command inside [`Self::Revised`] and [`Self::Stamped`], or this one.
    pub fn unwrapped(&self) -> &Self {
        if let Self::Revised(command) | Self::Stamped { command, .. } = self {
            command.unwrapped()
        } else {
            self
        }
    }

    /// Whether it writes a terminating gateway's entry, so that the leader proposes [`Self::EnableGatewayVips`] first.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only configuration entry writes matter")]
    pub fn writes_terminating_gateway(&self) -> bool {
        let is_gateway = |entry: &ConfigEntry| entry.kind() == EntryKind::TerminatingGateway;
        match self.unwrapped() {
            Self::ConfigEntrySet { entry, .. } => is_gateway(entry),
            changes @ (Self::EntryChange(_) | Self::EntryChanges(_)) => {
                changes.entry_changes().iter().filter_map(EntryChange::entry).any(is_gateway)
            }
            Self::ReplicateConfigEntries { set, .. } => set.iter().any(is_gateway),
            Self::Batch(commands) => commands.iter().any(Self::writes_terminating_gateway),
            _ => false,
        }
    }

    /// The table of all commands. It has no arm for the rest, so that whoever adds one has to say who may write it, whose it is, and
    /// who understands it.
    pub fn facts(&self) -> Facts {
        match self {
            Self::ConfigEntrySet { entry, .. } => of_entry(entry.kind(), entry.format()),
            Self::ConfigEntryDelete { kind, .. } => of_entry(*kind, kind.format()),
            // The leader of a datacenter tells the primary one about its gateways.
            Self::FederationStateSet { .. } | Self::FederationStateDelete { .. } => {
                Facts { writer: Writer::AnyServer, ..global(FIRST) }
            }
            Self::Batch(commands) => commands.iter().map(Self::facts).fold(local(FIRST), Facts::and),
            Self::Kv { op, .. } => local(op.format()),
            Self::Txn { ops, .. } => local(ops.iter().map(TxnOp::format).max().unwrap_or(FIRST)),
            Self::ReplicateConfigEntries { set, delete } => {
                let removed = delete.iter().map(|(_, key)| key.kind.format());
                own(set.iter().map(|e| e.format()).chain(removed).max().unwrap_or(FIRST))
            }
            // The first piece has the header; servers that could not read the whole would keep another state than the others.
            Self::RestoreChunk { at: 0, data, .. } => local(of_snapshot(data)),
            Self::CaSet { config, .. } => own(config.format()),
            Self::CaSerial
            | Self::ReapTombstones { .. }
            | Self::ReplicateFederationStates { .. }
            | Self::ExpireKeys { .. }
            | Self::RestoreAbort => own(FIRST),
            Self::Noop
            | Self::Register(_)
            | Self::Deregister(_)
            | Self::CoordinateUpdates(_)
            | Self::PreparedQueryDelete { .. }
            | Self::AutopilotSet { .. }
            | Self::SessionCreate(_)
            | Self::SessionDestroy { .. }
            | Self::RestoreChunk { .. }
            | Self::RestoreCommit { .. }
            | Self::PartitionSet(_)
            | Self::PartitionDelete { .. }
            | Self::NamespaceSet(_)
            | Self::NamespaceDelete { .. }
            | Self::ManualVips { .. } => local(FIRST),
            Self::PreparedQuerySet { query, .. } => local(query.format()),
            Self::PreparedQueryRe2Set { .. } => local(3),
            Self::PartitionWithoutGossipSet(_) => local(2),
            Self::Export(_) => local(4),
            Self::Revised(command) => own(command.facts().format.max(REVISED)),
            Self::Stamped { command, .. } => own(command.facts().format.max(kv_history::FORMAT)),
            Self::KvHistory(command) if matches!(**command, HistoryCommand::Expire { .. }) => {
                own(kv_history::FORMAT)
            }
            Self::KvHistory(_) => local(kv_history::FORMAT),
            Self::KvReplica(command) => match command.op {
                ReplicaOp::Enable { .. } | ReplicaOp::Disable => local(kv_replica::FORMAT),
                ReplicaOp::Apply { .. } => own(kv_replica::FORMAT),
            },
            Self::External(command) => match command.op {
                ExternalOp::Report { .. } | ExternalOp::Release => local(external::FORMAT),
                ExternalOp::Expire { .. } | ExternalOp::FailUnchecked => own(external::FORMAT),
            },
            Self::CheckStatus(_) => local(6),
            Self::Migration(_) => own(migration::FORMAT),
            Self::Primary(PrimaryCommand::Keep) => own(primary::FORMAT),
            Self::Primary(PrimaryCommand::Accept(_)) => local(primary::FORMAT),
            Self::EnableGatewayVips | Self::ReplicateTenancies(_) => own(3),
            Self::Peering(_) => own(peering::FORMAT),
            Self::Acl(command) => Facts { writer: command.writer(), global: command.is_global(), format: 2 },
            Self::EntryChange(change) => change.facts(),
            Self::EntryChanges(changes) => changes.iter().map(EntryChange::facts).fold(local(6), Facts::and),
        }
    }

    /// Lowest format that a server must understand to apply it, with all tagged fields of its records.
    pub fn format(&self) -> u8 {
        self.facts().format.max(codec::needs(self).format)
    }

    /// Whether it needs the form of [`Self::renewed`]. What does not is written for the first release, so that there is a way back.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only format 1 commands have a newer form")]
    pub fn is_dated(&self) -> bool {
        match self {
            Self::ConfigEntrySet { entry, .. } => entry.looks_elsewhere(),
            Self::ConfigEntryDelete { tenancy, kind, .. } => {
                !tenancy.is_default() || *kind == EntryKind::SamenessGroup
            }
            Self::Batch(commands) => commands.iter().any(Self::is_dated),
            _ => false,
        }
    }

    /// The form that all servers of this release understand.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "only format 1 commands have a newer form")]
    pub fn renewed(self) -> Self {
        let change = match self {
            Self::ConfigEntrySet { entry, cas } => EntryChange::Set { entry: *entry, cas },
            Self::ConfigEntryDelete { tenancy, kind, name, cas } => {
                EntryChange::Delete { tenancy, kind, name, cas }
            }
            Self::Batch(commands) => return Self::Batch(commands.into_iter().map(Self::renewed).collect()),
            other => return other,
        };
        Self::EntryChange(Box::new(change))
    }

    /// Whether all datacenters share what it changes.
    pub fn is_global(&self) -> bool {
        self.facts().global
    }
}

/// A command with what the proposer fixed.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// Wall time of the proposer, Unix milliseconds.
    pub proposed_at_ms: u64,
    /// The command.
    pub command: Command,
}

impl Proposal {
    /// The entry of the log, which begins with the format that it needs.
    ///
    /// # Errors
    /// It has no binary form.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        codec::encode_as(self.command.facts().format, self)
    }

    /// Whether the encoded proposal is a [`Command::RestoreChunk`]. Reads only its first bytes.
    pub fn is_restore_chunk(encoded: &[u8]) -> bool {
        /// The position of the variant, which the released formats fix.
        const RESTORE_CHUNK: u32 = 19;
        codec::peek::<(u64, u32)>(encoded).is_some_and(|(_proposed_at_ms, variant)| variant == RESTORE_CHUNK)
    }
}

/// What applying a command answers.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum CommandResponse {
    /// Done.
    Ok,
    /// Whether a conditional command took effect.
    Bool(bool),
    /// Refused by the state machine; the text is part of the public API. Nothing was changed.
    Refused(Str),
    /// Answers of a batch.
    Batch(#[serde(deserialize_with = "crate::codec::nested")] Vec<Self>),
    /// A number that was handed out.
    Number(u64),
    /// Results or errors of a transaction.
    Txn(Box<TxnAnswer>),
    /// The services that lost an address; `None`: the one that was to have them has none of its own.
    ManualVips(Option<Vec<(Tenancy, Str)>>),
    /// The result of [`Command::Export`].
    Export(ExportOutcome),
}
