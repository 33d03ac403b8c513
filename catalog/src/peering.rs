//! Peering commands and queries, which span the peering table, the catalog and config entries.

mod exports;

pub(crate) use exports::topics;

use crate::{
    catalog::check_import,
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{Store, nodes::ServiceTable},
};
use std::sync::Arc;
use types::{
    PeerName, Str, Tenancy,
    command::CommandResponse,
    peering::{
        Import, Peering, PeeringCommand, PeeringQuery, PeeringRows, PeeringSecrets, PeeringState, TrustBundle,
    },
    query::QueryResult,
};

fn nodes_of(peering: &Peering) -> Scope {
    Scope { tenancy: Tenancy::new(&peering.partition, ""), peer: PeerName::new(&peering.name) }
}

impl Store {
    /// The peerings of all partitions, by partition and name.
    pub fn peerings(&self) -> impl Iterator<Item = &Arc<Peering>> {
        self.peerings.all().map(|row| &row.peering)
    }

    /// The peering with this ID.
    pub fn peering(&self, id: &str) -> Option<&Arc<Peering>> {
        self.peerings.get(id).map(|row| &row.peering)
    }

    /// The peering with this name.
    pub fn peering_named(&self, partition: &str, name: &str) -> Option<&Arc<Peering>> {
        self.peerings.named(partition, name).map(|row| &row.peering)
    }

    /// The secrets of a peering.
    pub fn peering_secrets(&self, id: &str) -> Option<&PeeringSecrets> {
        self.peerings.get(id).map(|row| &row.secrets)
    }

    /// The trust bundle of a peering.
    pub fn trust_bundle(&self, id: &str) -> Option<&Arc<TrustBundle>> {
        self.peerings.get(id)?.bundle.as_ref()
    }

    /// Namespaces and names of the services that the peer has announced.
    pub fn imported_names(&self, id: &str) -> &[(Str, Str)] {
        self.peerings.get(id).map_or(&[], |row| &row.names)
    }

    /// Namespaces and names of the services that have imported instances, including sidecars.
    pub fn imported_services(&self, peering: &Peering) -> Vec<(Str, Str)> {
        let mut names = Vec::new();
        for (scope, table) in self.imported_tables(nodes_of(peering)) {
            let spelled = table.groups.values().filter_map(|group| group.name());
            names.extend(spelled.map(|name| (Str::new(scope.tenancy.namespace()), name.clone())));
        }
        names
    }

    /// Number of imported instances, including sidecars.
    pub fn imported_instance_count(&self, peering: &Peering) -> usize {
        let groups = self.imported_tables(nodes_of(peering)).flat_map(|(_, table)| table.groups.values());
        groups.map(|group| group.instances.len()).sum()
    }

    fn imported_tables(&self, nodes: Scope) -> impl Iterator<Item = (Scope, &ServiceTable)> {
        self.catalog.services.iter().filter(move |(scope, _)| scope.of_nodes() == nodes)
    }

    pub(crate) fn apply_peering(
        &mut self,
        ctx: &ApplyCtx,
        command: &PeeringCommand,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        self.try_peering(ctx, command, changes).unwrap_or_else(CommandResponse::Refused)
    }

    fn try_peering(
        &mut self,
        ctx: &ApplyCtx,
        command: &PeeringCommand,
        changes: &mut ChangeSet,
    ) -> Result<CommandResponse, Str> {
        let index = ctx.index;
        match command {
            PeeringCommand::Accept { peering, secret } => {
                self.owner_exists(&Tenancy::new(&peering.partition, ""))?;
                self.peerings.accept(index, peering, secret, changes)?;
            }
            PeeringCommand::Dial(peering) => {
                self.owner_exists(&Tenancy::new(&peering.partition, ""))?;
                self.peerings.dial(index, peering, changes)?;
            }
            PeeringCommand::Exchange { id, establishment, pending } => {
                let right = self.peerings.exchange(index, id, establishment, pending, changes)?;
                return Ok(CommandResponse::Bool(right));
            }
            PeeringCommand::Promote { id, pending, remote } => {
                return self.peerings.promote(index, id, pending, remote, changes).map(CommandResponse::Bool);
            }
            PeeringCommand::SetStreamSecret { id, secret } => {
                self.peerings.update_dialer(index, id, changes, |row| row.secrets.active = secret.clone())?;
            }
            PeeringCommand::SetTrustBundle { id, bundle } => {
                let domain = bundle.trust_domain.as_str();
                if domain.is_empty() || bundle.root_pems.is_empty() {
                    return Err("a trust bundle needs a trust domain and a CA root".into());
                }
                if domain.eq_ignore_ascii_case(&self.authority.trust_domain()) {
                    return Err(format!("trust domain {domain:?} belongs to this cluster").into());
                }
                if !self.peerings.set_bundle(index, id, bundle, changes)? {
                    return Ok(CommandResponse::Bool(false));
                }
            }
            PeeringCommand::SetServerAddresses { id, addresses } => {
                self.peerings.update_dialer(index, id, changes, |row| {
                    Arc::make_mut(&mut row.peering).peer_server_addresses.clone_from(addresses);
                })?;
            }
            PeeringCommand::Import { id, imports } => self.import(ctx, id, imports, changes)?,
            PeeringCommand::SetImportedNames { id, names } => {
                self.peerings.set_names(index, id, names, changes)?;
            }
            PeeringCommand::Terminate { id } => self.peerings.terminate(index, id, changes)?,
            PeeringCommand::Delete { partition, name } => {
                self.peerings.mark_deleted(index, ctx.proposed_at_ms, partition, name, changes);
            }
            PeeringCommand::Purge { id, limit } => {
                return self.purge(ctx, id, *limit, changes).map(CommandResponse::Bool);
            }
        }
        Ok(CommandResponse::Ok)
    }

    fn import(
        &mut self,
        ctx: &ApplyCtx,
        id: &str,
        imports: &[Import],
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let nodes = nodes_of(&self.peerings.live(id)?.peering);
        imports.iter().try_for_each(check_import)?;
        let addresses = self.vips.rows.len();
        // No sessions need to be invalidated here, because a session never depends on an imported row.
        let mut edit = self.begin(ctx, changes);
        imports.iter().for_each(|import| edit.import(&nodes, import));
        // Wake the imported-services listing if a virtual IP was added or removed. An imported service has a virtual IP exactly when it is
        // reachable through the mesh.
        if self.vips.rows.len() != addresses || self.vips.extinct == ctx.index {
            self.peerings.touch_imports(ctx.index, changes);
        }
        if imports.iter().any(|import| !import.remove.is_empty()) {
            self.drop_empty_tables(ctx.index, &nodes);
        }
        Ok(())
    }

    fn purge(&mut self, ctx: &ApplyCtx, id: &str, limit: u32, changes: &mut ChangeSet) -> Result<bool, Str> {
        let peering = self.peering(id).cloned().ok_or_else(|| format!("peering {id:?} does not exist"))?;
        if peering.is_live() {
            return Err(format!("peering {:?} is in use and cannot be purged", peering.name.as_str()).into());
        }
        let nodes = nodes_of(&peering);
        let done = self.begin(ctx, changes).purge(&nodes, limit);
        self.drop_empty_tables(ctx.index, &nodes);
        if done && peering.state == PeeringState::Deleting {
            self.catalog.journal.forget(&nodes);
            self.peerings.remove(ctx.index, id, changes);
        }
        Ok(done)
    }

    /// Drops the tables of a peer's imported rows once they are empty, so that the peer cannot grow the state without bound. Empty local
    /// tables are kept, because they hold Raft indexes.
    fn drop_empty_tables(&mut self, index: u64, nodes: &Scope) {
        let has_nodes = self.catalog.nodes.get(nodes).is_some_and(|table| !table.rows.is_empty());
        // Node checks are stored in the default namespace's service table, so keep that table while the peer has nodes.
        let unused =
            |scope: &Scope, table: &ServiceTable| table.groups.is_empty() && !(has_nodes && scope == nodes);
        let empty = self.imported_tables(nodes.clone()).filter(|(scope, table)| unused(scope, table));
        for scope in empty.map(|(scope, _)| scope).collect::<Vec<_>>() {
            self.catalog.services.remove(&scope);
            self.peerings.index.dropped = index;
        }
        if !has_nodes {
            self.catalog.nodes.remove(nodes);
        }
    }

    pub(crate) fn read_peering(&self, query: &PeeringQuery) -> (QueryResult, u64) {
        let home = query.tenancy();
        let rows = match query {
            PeeringQuery::Peerings { partition, name: Some(name) } => {
                PeeringRows::Peerings(self.peering_named(partition, name).cloned().into_iter().collect())
            }
            PeeringQuery::Peerings { partition, name: None } => PeeringRows::Peerings(
                self.peerings.in_partition(partition).map(|r| r.peering.clone()).collect(),
            ),
            PeeringQuery::TrustBundles { service, .. } => {
                PeeringRows::TrustBundles(self.trust_bundles(&home, service.as_ref()))
            }
            PeeringQuery::Exports { .. } => PeeringRows::Exports(self.exports(&home)),
            PeeringQuery::Imports { .. } => PeeringRows::Imports(self.imports(&home)),
        };
        (QueryResult::Peering(rows), self.newest(&self.peering_topics(query)))
    }
}
