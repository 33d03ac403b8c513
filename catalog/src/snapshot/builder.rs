//! Writes a snapshot from another system's rows, without building a `Store` in memory.

use super::{
    AclState, FRAME_BYTES_MAX, MAGIC, SnapshotError, parts::Sink, record::Record, writer::frame_head,
};
use crate::{
    changes::ChangeSet,
    scope::Scope,
    store::{
        autopilot::Autopilot,
        nodes::{RowKey, stands_for},
        peerings::{PeeringIndexes, PeeringRow},
        vips::{self, Reason, Vip, Vips},
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write,
    net::Ipv4Addr,
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule},
    ca::{AuthorityState, CaConfig, CaProviderState, CaRoot},
    command::AutopilotConfig,
    coordinate::CoordinateRow,
    entry::{ConfigEntry, EntryKind},
    names::{ANY, DEFAULT, fold},
    peering::{Peering, PeeringSecrets, SIDECAR_SUFFIX, TrustBundle},
    prepared::PreparedQuery,
    record::{
        HealthCheck, KvEntry, Namespace, Node, NodeService, Partition, RaftIndex, ServiceAddress, Session,
    },
};

/// The output format: the lowest that supports every kind of [`Row`].
const FORMAT: u16 = 3;
/// Highest accepted virtual IP, as an offset from 240.0.0.0. It bounds the servers' free list of unused addresses.
const VIRTUAL_IP_MAX: u32 = 1 << 22;

/// A row to add to a snapshot, with its Raft indexes.
///
/// Add virtual IPs first, each node before its services and checks, and each peering after the rows imported through it.
#[allow(missing_docs, clippy::large_enum_variant, reason = "variants hold the record of their name briefly")]
pub enum Row {
    VirtualIp {
        scope: Scope,
        service: Str,
        offset: u32,
        manual: Vec<Ipv4Addr>,
        index: u64,
    },
    Node(Node),
    Service(NodeService),
    Check(HealthCheck),
    Coordinate(CoordinateRow),
    Session(Session),
    Kv(KvEntry),
    Token(AclToken),
    Policy(AclPolicy),
    Role(AclRole),
    AuthMethod(AuthMethod),
    BindingRule(BindingRule),
    /// The index at which ACLs were bootstrapped.
    AclBootstrap(u64),
    /// A prepared query. `re2_only` marks a template whose regular expression older releases cannot compile; see [`crate::prepare`].
    PreparedQuery {
        query: PreparedQuery,
        re2_only: bool,
    },
    Autopilot(AutopilotConfig, RaftIndex),
    Ca {
        config: CaConfig,
        provider: CaProviderState,
        roots: Vec<CaRoot>,
        serial: u64,
    },
    Entry(ConfigEntry),
    Peering {
        peering: Peering,
        secrets: PeeringSecrets,
        bundle: Option<TrustBundle>,
    },
}

/// A table, or part of a table, that has rows and therefore needs its last-modified index recorded in the snapshot.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Table {
    Nodes(Scope),
    Services(Scope),
    MeshService(Scope, Str),
    Coordinates,
    Sessions(Tenancy),
    SessionsOfNode(Tenancy, Str),
    Kv(Tenancy),
    Acl,
    PreparedQueries,
    Peerings,
}

/// The header of a snapshot. It precedes the rows, but can be computed only after all of them are written.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    index: u64,
    vips_used: u32,
}

impl Head {
    /// Encodes the snapshot header. Writes after the restore get indexes above `index` and above every row's index.
    pub fn encode(self, index: u64) -> Vec<u8> {
        let mut start = Sink::default();
        start.put(&Record::Start {
            index: self.index.max(index),
            rows_index: self.index,
            vips_used: self.vips_used,
        });
        [MAGIC.as_slice(), &FORMAT.to_le_bytes(), &frame_head(&start.chunk), &start.chunk].concat()
    }
}

/// Writes rows as a snapshot, keeping only their names in memory.
///
/// It also generates the records that follow from the rows: table indexes, partitions, namespaces, missing virtual IPs and imported service
/// names.
pub struct Builder<W> {
    out: W,
    sink: Sink,
    tables: BTreeSet<Table>,
    tenancies: BTreeSet<Tenancy>,
    nodes: BTreeSet<(Scope, Str)>,
    /// The services of the most recently added node.
    on_node: BTreeSet<RowKey>,
    /// The original spelling of each case-folded service name.
    services: BTreeMap<Scope, BTreeMap<Str, Str>>,
    entry_kinds: BTreeMap<Tenancy, BTreeSet<EntryKind>>,
    vips: Vips,
    vip_offsets: BTreeSet<u32>,
    bootstrapped: u64,
}

impl<W: Write> Builder<W> {
    /// Creates a builder that writes the snapshot's rows to `out`. The bytes that must precede them are returned by [`Builder::finish`].
    pub fn new(out: W) -> Self {
        Self {
            out,
            sink: Sink { records: 1, ..Sink::default() },
            tables: BTreeSet::new(),
            tenancies: BTreeSet::new(),
            nodes: BTreeSet::new(),
            on_node: BTreeSet::new(),
            services: BTreeMap::new(),
            entry_kinds: BTreeMap::new(),
            vips: Vips::default(),
            vip_offsets: BTreeSet::new(),
            bootstrapped: 0,
        }
    }

    /// Adds a row.
    ///
    /// # Errors
    /// The row contradicts an earlier one or is too large, or writing fails.
    pub fn add(&mut self, row: Row) -> Result<(), SnapshotError> {
        let record = match row {
            Row::VirtualIp { scope, service, offset, manual, index } => {
                let vip = Vip { number: offset, manual, index, ..Vip::default() };
                return self.virtual_ip(scope, &service, vip);
            }
            Row::Node(node) => self.node(node)?,
            Row::Service(service) => self.service(service)?,
            Row::Check(check) => {
                self.tables.insert(Table::Services(Scope::new(&check.tenancy, &check.peer)));
                Record::Check(Arc::new(check))
            }
            Row::Coordinate(row) => {
                self.tables.insert(Table::Coordinates);
                Record::Coordinate { row: Arc::new(row), index: 1 }
            }
            Row::Session(session) => {
                self.tables.insert(Table::SessionsOfNode(session.tenancy.clone(), session.node.folded()));
                self.uses(&session.tenancy, Table::Sessions);
                Record::Session(Arc::new(session))
            }
            Row::Kv(entry) => {
                self.uses(&entry.tenancy, Table::Kv);
                Record::Kv(Arc::new(entry))
            }
            Row::Token(row) => {
                self.uses(&row.tenancy, |_| Table::Acl);
                Record::AclToken(Arc::new(row))
            }
            Row::Policy(row) => {
                self.uses(&row.tenancy, |_| Table::Acl);
                Record::AclPolicy(Arc::new(row))
            }
            Row::Role(row) => {
                self.uses(&row.tenancy, |_| Table::Acl);
                Record::AclRole(Arc::new(row))
            }
            Row::AuthMethod(row) => {
                self.uses(&row.tenancy, |_| Table::Acl);
                Record::AuthMethod(Arc::new(row))
            }
            Row::BindingRule(row) => Record::BindingRule(Arc::new(row)),
            Row::AclBootstrap(index) => {
                self.tables.insert(Table::Acl);
                self.bootstrapped = index;
                return Ok(());
            }
            Row::PreparedQuery { query, re2_only } => {
                self.tables.insert(Table::PreparedQueries);
                if re2_only {
                    self.put(&Record::PreparedQueryRe2(query.id.clone()))?;
                }
                Record::PreparedQuery(Arc::new(query))
            }
            Row::Autopilot(config, index) => Record::Autopilot(Autopilot { config, index }),
            Row::Ca { config, provider, roots, serial } => {
                self.put(&Record::AuthoritySerial(serial))?;
                let roots_index = roots.iter().map(|root| root.index.modify).max().unwrap_or(0);
                Record::Authority(Box::new(AuthorityState {
                    config,
                    provider,
                    roots,
                    roots_index,
                    ..Default::default()
                }))
            }
            Row::Entry(entry) => self.entry(entry),
            Row::Peering { peering, secrets, bundle } => {
                let home = Tenancy::new(&peering.partition, "");
                self.uses(&home, |_| Table::Peerings);
                let names = self.exported_by(&Scope::new(&home, &PeerName::new(&peering.name)));
                let (peering, bundle) = (Arc::new(peering), bundle.map(Arc::new));
                Record::Peering(Arc::new(PeeringRow { peering, secrets, bundle, staged: None, names }))
            }
        };
        self.put(&record)
    }

    /// Finishes the snapshot, and returns the header to prepend to the output. `index` must be at least the highest row index.
    ///
    /// # Errors
    /// Writing fails.
    pub fn finish(mut self, index: u64) -> Result<Head, SnapshotError> {
        for table in std::mem::take(&mut self.tables) {
            self.put(&self.table_record(table, index))?;
        }
        for (scope, names) in std::mem::take(&mut self.services) {
            for name in names.into_keys() {
                self.put(&Record::Group { scope: scope.clone(), name, index })?;
            }
        }
        for (tenancy, kinds) in std::mem::take(&mut self.entry_kinds) {
            let kinds = kinds.into_iter().map(|kind| (kind, index, 0)).collect();
            self.put(&Record::EntryTable { tenancy, index, kinds })?;
        }
        self.put_tenancies(index)?;
        let vips = std::mem::take(&mut self.vips);
        if vips.for_gateways {
            self.put(&Record::GatewayVips)?;
        }
        for ((scope, name), Vip { number, by_instances, by_entries, manual, index, .. }) in vips.rows {
            self.put(&Record::Vip { scope, name, number, by_instances, by_entries, manual, index })?;
        }
        self.put(&Record::End { records: self.sink.records })?;
        self.flush()?;
        self.out.flush()?;
        Ok(Head { index, vips_used: vips.pool.used })
    }

    fn put(&mut self, record: &Record) -> Result<(), SnapshotError> {
        self.sink.put(record);
        if self.sink.failed || self.sink.chunk.len() > FRAME_BYTES_MAX {
            return Err(SnapshotError::Damaged("a row is too large"));
        }
        if self.sink.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), SnapshotError> {
        if !self.sink.chunk.is_empty() {
            self.out.write_all(&frame_head(&self.sink.chunk))?;
            self.out.write_all(&self.sink.chunk)?;
            self.sink.chunk.clear();
        }
        Ok(())
    }

    fn uses(&mut self, tenancy: &Tenancy, table: impl FnOnce(Tenancy) -> Table) {
        self.tenancies.insert(tenancy.clone());
        self.tables.insert(table(tenancy.clone()));
    }

    fn virtual_ip(&mut self, scope: Scope, service: &str, vip: Vip) -> Result<(), SnapshotError> {
        if !(1..=VIRTUAL_IP_MAX).contains(&vip.number) {
            return Err(SnapshotError::Damaged("a virtual IP is not between 240.0.0.1 and 240.64.0.0"));
        }
        // Fail if this virtual IP is already assigned to another service.
        if self.vips.rows.len() != self.vip_offsets.len() || !self.vip_offsets.insert(vip.number) {
            return Err(SnapshotError::Damaged("two services have one virtual IP"));
        }
        self.vips.pool.used = self.vips.pool.used.max(vip.number);
        match self.vips.rows.insert((scope, fold(service)), vip) {
            Some(_) => Err(SnapshotError::Damaged("a service has two virtual IPs")),
            None => Ok(()),
        }
    }

    fn node(&mut self, node: Node) -> Result<Record, SnapshotError> {
        let scope = Scope::new(&node.tenancy, &node.peer).of_nodes();
        if !self.nodes.insert((scope.clone(), node.name.folded())) {
            return Err(SnapshotError::Damaged("a node appears twice"));
        }
        self.on_node.clear();
        self.tenancies.insert(scope.tenancy.clone());
        self.tables.insert(Table::Nodes(scope));
        let index = node.index.modify;
        Ok(Record::Node { node: Arc::new(node), services_index: index, checks_index: index })
    }

    fn service(&mut self, mut service: NodeService) -> Result<Record, SnapshotError> {
        if self.nodes.is_empty() || !self.on_node.insert(RowKey::new(&service.tenancy, &service.id)) {
            return Err(SnapshotError::Damaged("a service appears twice or has no node"));
        }
        let scope = Scope::new(&service.tenancy, &service.peer);
        // Record only local namespaces, because a peer's namespaces need not exist in this cluster.
        if scope.peer.is_local() {
            self.tenancies.insert(scope.tenancy.clone());
        }
        if let Some(name) = stands_for(&service) {
            self.vips.hold(service.index.create, &scope, &name, Reason::Instances, &mut ChangeSet::new());
            if let Some(vip) = self.vips.get(&scope, &name) {
                let address = ServiceAddress { address: vips::address(vip.number), port: service.port };
                service.tagged_addresses.get_or_insert_default().insert(vips::VIRTUAL_TAG.into(), address);
            }
            self.tables.insert(Table::MeshService(scope.clone(), name));
        }
        let names = self.services.entry(scope.clone()).or_default();
        names.insert(service.service.folded(), service.service.0.clone());
        self.tables.insert(Table::Services(scope));
        Ok(Record::Service(Arc::new(service)))
    }

    fn entry(&mut self, entry: ConfigEntry) -> Record {
        let key = entry.key();
        if vips::ENTRY_KINDS.contains(&key.kind) && key.name != ANY {
            let scope = Scope::local(&entry.tenancy);
            self.vips.hold(entry.index.create, &scope, &key.name, Reason::Entries, &mut ChangeSet::new());
        }
        self.vips.for_gateways |= key.kind == EntryKind::TerminatingGateway;
        let is_wildcard = entry.is_for_all_namespaces();
        self.tenancies.insert(if is_wildcard { entry.tenancy.node_scope() } else { entry.tenancy.clone() });
        self.entry_kinds.entry(entry.tenancy.clone()).or_default().insert(key.kind);
        Record::Entry(Arc::new(entry))
    }

    /// Namespaces and names of the services that were imported from a peer, with each sidecar counted as its service.
    fn exported_by(&self, peer: &Scope) -> Vec<(Str, Str)> {
        let mut all = BTreeSet::new();
        for (scope, names) in self.services.iter().filter(|(scope, _)| scope.of_nodes() == *peer) {
            let names = names.values().map(|name| name.strip_suffix(SIDECAR_SUFFIX).unwrap_or(name));
            all.extend(names.map(|name| (Str::new(scope.tenancy.namespace()), Str::new(name))));
        }
        all.into_iter().collect()
    }

    fn table_record(&self, table: Table, index: u64) -> Record {
        match table {
            Table::Nodes(scope) => Record::NodeTable { scope, index, extinct: 0 },
            Table::Services(scope) => Record::ServiceTable {
                scope,
                names_index: index,
                rows_index: index,
                extinct: 0,
                connect_extinct: 0,
                checks_index: index,
                state_index: [index; 4],
            },
            Table::MeshService(scope, name) => Record::Connect { scope, name, index },
            Table::Coordinates => Record::CoordinateTable { index, extinct: 0 },
            Table::Sessions(tenancy) => Record::SessionTable { tenancy, index },
            Table::SessionsOfNode(tenancy, node) => Record::SessionsOfNode { tenancy, node, index },
            Table::Kv(tenancy) => Record::KvTable { tenancy, index, reaped: index },
            Table::Acl => Record::AclState(Box::new(AclState {
                bootstrapped: self.bootstrapped,
                changed: [index; 5],
                ..AclState::default()
            })),
            Table::PreparedQueries => Record::PreparedQueryTable { index },
            Table::Peerings => Record::PeeringTable(PeeringIndexes {
                rows: index,
                bundles: index,
                imports: index,
                dropped: 0,
            }),
        }
    }

    fn put_tenancies(&mut self, index: u64) -> Result<(), SnapshotError> {
        let mut all = std::mem::take(&mut self.tenancies);
        all.extend(all.iter().map(Tenancy::node_scope).collect::<Vec<_>>());
        all.remove(&Tenancy::default());
        if !all.is_empty() {
            self.put(&Record::TenancyTable { index })?;
        }
        let index = RaftIndex { create: index, modify: index };
        for tenancy in all {
            let (partition, name) = (Str::new(tenancy.partition()), Str::new(tenancy.namespace()));
            self.put(&if name == DEFAULT {
                Record::Partition(Arc::new(Partition { name: partition, index, ..Partition::default() }))
            } else {
                Record::Namespace(Arc::new(Namespace { partition, name, index, ..Namespace::default() }))
            })?;
        }
        Ok(())
    }
}
