//! Saves the tables as snapshot records, and loads records into the tables.

use crate::{
    scope::Scope,
    snapshot::{Parts, Record, SnapshotError},
    store::{
        Lineage, Store,
        history::History,
        nodes::{Rebuild, journal::Journal},
        staging::Staging,
        vips::{self, Vip},
    },
};
use std::sync::Arc;

impl Store {
    /// Adds the records of all tables to a snapshot.
    pub(crate) fn save(&self, parts: &mut Parts) {
        let (rows_index, vips_used) = (self.catalog.rows_index, self.vips.pool.used);
        parts.head(Record::Start { index: self.index(), rows_index, vips_used });
        if self.lineage != Lineage::default() {
            let Lineage { offset, floor } = self.lineage;
            parts.head(Record::Lineage { offset, floor });
        }
        self.catalog.save(parts);
        self.kv.iter().for_each(|(scope, table)| table.save(&scope, parts));
        self.histories.0.iter().for_each(|(prefix, history)| history.save(prefix.clone(), parts));
        self.replicas.0.values().for_each(|row| parts.head(Record::ReplicaPrefix(row.clone())));
        self.sessions.iter().for_each(|(scope, table)| table.save(&scope, parts));
        self.entries.iter().for_each(|(scope, table)| table.save(&scope, parts));
        self.export_resources.save(parts);
        self.acl.save(parts);
        self.authority.save(parts);
        self.autopilot.save(parts);
        self.vips.save(parts);
        self.coordinates.save(parts);
        self.tenancies.save(parts);
        self.queries.save(parts);
        self.federation.save(parts);
        self.peerings.save(parts);
        for (partition, checkers) in &self.checkers {
            parts.head(Record::Checkers {
                partition: partition.clone(),
                heartbeats: checkers.clone().into_iter().collect(),
            });
        }
        if let Some(domain) = &self.expected_primary {
            parts.head(Record::ExpectedPrimary(domain.clone()));
        }
        self.finish.iter().for_each(|finish| parts.head(Record::MigrationFinish(finish.clone())));
        self.staging.iter().for_each(|staging| staging.save(parts));
    }

    /// Loads one snapshot record. Records must arrive in the order that [`Store::save`] produces.
    ///
    /// # Errors
    /// The record is inconsistent with earlier ones.
    pub(crate) fn load(&mut self, rebuild: &mut Rebuild, record: Record) -> Result<(), SnapshotError> {
        let catalog = &mut self.catalog;
        match record {
            Record::Start { vips_used, .. } if vips_used > vips::LAST => {
                return Err(SnapshotError::Damaged("the virtual IP counter exceeds the address range"));
            }
            Record::Start { index, rows_index, vips_used } => {
                catalog.rows_index = rows_index;
                self.applied(index);
                self.vips.pool.used = vips_used;
            }
            Record::NodeTable { scope, index, extinct } => {
                let table = catalog.nodes.get_mut(&scope);
                (table.index, table.extinct) = (index, extinct);
            }
            Record::ServiceTable {
                scope,
                names_index,
                rows_index,
                extinct,
                connect_extinct,
                checks_index,
                state_index,
            } => {
                let t = catalog.services.get_mut(&scope);
                (t.names_index, t.rows_index, t.extinct) = (names_index, rows_index, extinct);
                (t.connect_extinct, t.checks_index, t.state_index) =
                    (connect_extinct, checks_index, state_index);
            }
            Record::Node { node, services_index, checks_index } => {
                rebuild.node(catalog, node, services_index, checks_index);
            }
            Record::Service(service) => rebuild.service(service),
            Record::Check(check) => rebuild.check(check),
            Record::Group { scope, name, index } => {
                rebuild.finish_node(catalog);
                let group = catalog.services.get_mut(&scope).groups.get_mut(&name);
                Arc::make_mut(group.ok_or(SnapshotError::Damaged("a service has no instances"))?).index =
                    index;
            }
            Record::Connect { scope, name, index } => {
                rebuild.finish_node(catalog);
                let group = catalog.services.get_mut(&scope).connect.get_mut(&name);
                let group =
                    Arc::make_mut(group.ok_or(SnapshotError::Damaged("a mesh service has no instances"))?);
                group.index = index;
            }
            Record::KvTable { tenancy, index, reaped } => {
                self.kv.get_mut(&Scope::local(&tenancy)).set_indexes(index, reaped);
            }
            Record::Kv(entry) => drop(self.kv.get_mut(&Scope::local(&entry.tenancy)).insert(entry)),
            Record::HistoryPrefix { tenancy, prefix, retention, horizon } => {
                self.histories.0.insert((tenancy, prefix), Arc::new(History::new(retention, horizon)));
            }
            Record::Checkers { partition, heartbeats } => {
                self.checkers.insert(partition, heartbeats.into_iter().collect());
            }
            Record::MigrationFinish(finish) => self.finish = Some(finish),
            Record::ExpectedPrimary(domain) => self.expected_primary = Some(domain),
            Record::ReplicaPrefix(row) => {
                self.replicas.0.insert((row.tenancy.clone(), row.prefix.clone()), row);
            }
            Record::KvUndo { tenancy, undo } => {
                self.history_of(&tenancy, &undo.key)
                    .ok_or(SnapshotError::Damaged("a version of a key has no prefix"))?
                    .insert(undo);
            }
            Record::Tombstone { tenancy, key, index } => {
                self.kv.get_mut(&Scope::local(&tenancy)).bury(key, index);
            }
            Record::SessionTable { tenancy, index } => {
                self.sessions.get_mut(&Scope::local(&tenancy)).index = index;
            }
            Record::Session(session) => {
                self.sessions.get_mut(&Scope::local(&session.tenancy)).restore(session);
            }
            Record::SessionsOfNode { tenancy, node, index } => {
                self.sessions.get_mut(&Scope::local(&tenancy)).set_node_index(node, index);
            }
            Record::KvExpiries { tenancy, index } => {
                self.kv.get_mut(&Scope::local(&tenancy)).set_expiries_index(index);
            }
            Record::KvExpiry { tenancy, key, at } => {
                self.kv.get_mut(&Scope::local(&tenancy)).restore_expiry(key, at);
            }
            Record::LockDelay { tenancy, key, until } => {
                self.kv.get_mut(&Scope::local(&tenancy)).restore_delay(key, until);
            }
            Record::Lineage { offset, floor } => self.lineage = Lineage { offset, floor },
            Record::Staged { id, data } => {
                let staging = self.staging.get_or_insert_with(|| Staging { id, ..Staging::default() });
                staging.push(data);
            }
            Record::TenancyTable { index } => self.tenancies.index = index,
            Record::Partition(row) => self.tenancies.restore_partition(row),
            Record::PartitionWithoutGossip(name) => self.tenancies.restore_without_gossip(name),
            Record::ReplicatedTenancy(partition, name) => self.tenancies.restore_replicated(partition, name),
            Record::Namespace(row) => self.tenancies.restore_namespace(row),
            Record::AclState(state) => self.acl.state = *state,
            Record::AclToken(row) => self.acl.put_token(row),
            Record::AclPolicy(row) => self.acl.put_policy(row),
            Record::AclRole(row) => self.acl.put_role(row),
            Record::AuthMethod(row) => self.acl.put_method(row),
            Record::BindingRule(row) => self.acl.put_rule(row),
            Record::Authority(state) => self.authority.restore(*state),
            Record::AuthoritySerial(serial) => self.authority.restore_serial(serial),
            Record::Autopilot(autopilot) => self.autopilot = autopilot,
            Record::EntryTable { tenancy, index, kinds } => {
                self.entries.get_mut(&Scope::local(&tenancy)).set_indexes(index, kinds);
            }
            Record::Entry(entry) => self.entries.get_mut(&Scope::local(&entry.tenancy)).insert(entry),
            Record::ExportResources { partition, rows } => self.export_resources.replace(&partition, rows),
            Record::FederationTable { index, extinct } => {
                (self.federation.index, self.federation.extinct) = (index, extinct);
            }
            Record::FederationState(row) => self.federation.restore(row),
            Record::CoordinateTable { index, extinct } => {
                (self.coordinates.index, self.coordinates.extinct) = (index, extinct);
            }
            Record::PreparedQueryTable { index } => self.queries.index = index,
            Record::PreparedQuery(query) => self.queries.restore(query),
            Record::PeeringTable(index) => self.peerings.index = index,
            Record::Peering(row) => self.peerings.restore(row),
            Record::GatewayVips => self.vips.for_gateways = true,
            Record::PreparedQueryRe2(id) => self.queries.mark_re2_only(id),
            Record::VipTable { extinct } => self.vips.extinct = extinct,
            Record::Vip { scope, name, number, by_instances, by_entries, manual, index } => {
                let manual_index = self.row_index();
                let vip =
                    Vip { number, by_instances, by_entries, by_gateways: 0, manual, index, manual_index };
                self.vips.rows.insert((scope, name), vip);
            }
            Record::Coordinate { row, index } => self.coordinates.restore(row, index),
            Record::End { .. } => {
                rebuild.finish_node(catalog);
                self.vips.rebuilt().map_err(SnapshotError::Damaged)?;
                self.restore_gateway_links();
                self.catalog.journal = Journal::starting_at(self.row_index());
            }
        }
        Ok(())
    }
}
