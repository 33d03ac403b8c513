//! One version of the replicated state: the set of all tables.
//!
//! Each table is a submodule with its own commands, queries and snapshot records. A table imports neither the store nor another
//! table. `directory` dispatches to the tables; logic that spans several is in `apply`, `query`, `catalog`, `sessions` and `txn`.

pub(crate) mod acl;
pub(crate) mod authority;
pub(crate) mod autopilot;
pub(crate) mod coordinates;
pub(crate) mod entries;
pub(crate) mod export_resources;
pub(crate) mod federation;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod nodes;
pub(crate) mod peerings;
pub(crate) mod prepared;
pub(crate) mod sessions;
pub(crate) mod staging;
pub(crate) mod tenancies;
pub(crate) mod vips;

use crate::{cow::CopyOnWrite, prefix_map::PrefixMap, scope::Scoped};
use acl::AclTable;
use authority::Authority;
use autopilot::Autopilot;
use coordinates::CoordinateTable;
use entries::EntryTable;
use export_resources::ExportTable;
use federation::FederationTable;
use history::History;
use imbl::OrdMap;
use kv::KvTable;
use nodes::Catalog;
use peerings::PeeringTable;
use prepared::QueryTable;
use sessions::SessionTable;
use staging::Staging;
use std::sync::Arc;
use tenancies::TenancyTable;
use types::{
    PeerName, Str, Tenancy,
    ca::{CaConfig, CaProviderState, CaRoot},
    kv_replica::ReplicaPrefix,
    migration::Finish,
};
use vips::Vips;

/// One version of the state. Cloning takes constant time and shares everything.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Store {
    index: u64,
    pub(crate) catalog: CopyOnWrite<Catalog>,
    /// The index of each checker's last report, by partition. A partition stays when it loses its checkers.
    pub(crate) checkers: OrdMap<Str, OrdMap<Str, u64>>,
    pub(crate) expected_primary: Option<Str>,
    pub(crate) finish: Option<Finish>,
    pub(crate) kv: Scoped<KvTable>,
    pub(crate) histories: PrefixMap<Arc<History>>,
    pub(crate) replicas: PrefixMap<ReplicaPrefix>,
    pub(crate) entries: CopyOnWrite<Scoped<EntryTable>>,
    pub(crate) export_resources: ExportTable,
    pub(crate) acl: CopyOnWrite<AclTable>,
    pub(crate) authority: Authority,
    pub(crate) autopilot: Autopilot,
    pub(crate) federation: FederationTable,
    pub(crate) peerings: CopyOnWrite<PeeringTable>,
    pub(crate) queries: CopyOnWrite<QueryTable>,
    pub(crate) sessions: CopyOnWrite<Scoped<SessionTable>>,
    pub(crate) tenancies: CopyOnWrite<TenancyTable>,
    pub(crate) lineage: Lineage,
    pub(crate) vips: CopyOnWrite<Vips>,
    pub(crate) coordinates: CoordinateTable,
    pub(crate) staging: Option<Staging>,
}

// The compiler would derive `Send` and `Sync` from the hundreds of types in the store, and does so again for each function with bounds
// of its own that holds one, in every crate. That takes about a second each time, so they are proved once here.
#[expect(unsafe_code, reason = "the compiler checks the claim")]
const _: () = {
    // SAFETY: every field is `Send` and `Sync`, or the function below does not compile.
    unsafe impl Send for Store {}
    // SAFETY: as above.
    unsafe impl Sync for Store {}

    #[deny(unused_variables, reason = "each field must be in the result")]
    fn _fields(
        Store {
            index,
            catalog,
            checkers,
            expected_primary,
            finish,
            kv,
            histories,
            replicas,
            entries,
            export_resources,
            acl,
            authority,
            autopilot,
            federation,
            peerings,
            queries,
            sessions,
            tenancies,
            lineage,
            vips,
            coordinates,
            staging,
        }: Store,
    ) -> Box<dyn Send + Sync> {
        Box::new((
            index,
            catalog,
            checkers,
            expected_primary,
            finish,
            kv,
            histories,
            replicas,
            entries,
            export_resources,
            acl,
            authority,
            autopilot,
            federation,
            peerings,
            queries,
            sessions,
            tenancies,
            lineage,
            vips,
            coordinates,
            staging,
        ))
    }
};

/// Index adjustments after a restore, whose rows may come from a log with higher or lower indexes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Lineage {
    /// Added to a log index to get the row index.
    pub offset: u64,
    /// Minimum index of any result, so that queries from before the restore wake up and no index is reused for other rows.
    pub floor: u64,
}

impl Store {
    /// An empty state.
    pub fn new() -> Self {
        Self::default()
    }

    /// Index in the log of the last command applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The last applied index as rows and results report it, including the restore offset.
    pub fn row_index(&self) -> u64 {
        self.index + self.lineage.offset
    }

    /// The trust domain of the mesh; empty until the CA is initialized.
    pub fn trust_domain(&self) -> Str {
        self.authority.trust_domain()
    }

    /// Private signing state of the CA.
    pub fn ca_provider_state(&self) -> Option<&CaProviderState> {
        self.authority.provider_state()
    }

    /// CA configuration and roots, if the CA is initialized.
    pub fn ca(&self) -> Option<(&CaConfig, &[CaRoot])> {
        self.authority.state().map(|s| (&s.config, s.roots.as_slice()))
    }

    pub(crate) fn kv_table(&self, tenancy: &Tenancy) -> Option<&KvTable> {
        const LOCAL: &PeerName = &PeerName(None);
        self.kv.get_for(tenancy, LOCAL)
    }

    pub(crate) fn entry_table(&self, tenancy: &Tenancy) -> Option<&EntryTable> {
        const LOCAL: &PeerName = &PeerName(None);
        self.entries.get_for(tenancy, LOCAL)
    }

    pub(crate) fn session_table(&self, tenancy: &Tenancy) -> Option<&SessionTable> {
        const LOCAL: &PeerName = &PeerName(None);
        self.sessions.get_for(tenancy, LOCAL)
    }

    pub(crate) fn applied(&mut self, index: u64) {
        self.index = index;
    }
}
