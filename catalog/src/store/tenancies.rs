//! The table of partitions and namespaces.
//!
//! The default partition and each default namespace always exist, and have no row until they are explicitly written.

use crate::{
    changes::ChangeSet,
    snapshot::{Parts, Record},
    topic::{TableTopic, Topic},
};
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    command::TenancyChanges,
    names::DEFAULT,
    query::{PartitionDetails, QueryResult},
    record::{Namespace, Partition, RaftIndex},
    validate::owner_name,
};

/// Raft indexes of the implicit default partition and namespaces.
const IMPLICIT_INDEX: RaftIndex = RaftIndex { create: 1, modify: 1 };

/// How many rows of each kind a partition or namespace has in other tables.
pub(crate) type Held = Vec<(&'static str, usize)>;

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct TenancyTable {
    partitions: OrdMap<Str, Arc<Partition>>,
    /// Partitions with gossip disabled.
    without_gossip: OrdSet<Str>,
    /// Namespaces by partition and name.
    namespaces: OrdMap<(Str, Str), Arc<Namespace>>,
    /// Rows replicated from the primary datacenter, as (partition, namespace). The namespace is `""` for a partition's own row.
    replicated: OrdSet<(Str, Str)>,
    /// Index of the last change.
    pub index: u64,
}

impl TenancyTable {
    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        parts.head(Record::TenancyTable { index: self.index });
        self.partitions.values().for_each(|row| parts.head(Record::Partition(row.clone())));
        self.without_gossip.iter().for_each(|name| parts.head(Record::PartitionWithoutGossip(name.clone())));
        self.namespaces.values().for_each(|row| parts.head(Record::Namespace(row.clone())));
        for (partition, name) in &self.replicated {
            parts.head(Record::ReplicatedTenancy(partition.clone(), name.clone()));
        }
    }
    /// Inserts a partition, without advancing Raft indexes or notifying watchers.
    pub fn restore_partition(&mut self, row: Arc<Partition>) {
        self.partitions.insert(row.name.clone(), row);
    }
    /// Marks a partition's gossip as disabled, without advancing Raft indexes or notifying watchers.
    pub fn restore_without_gossip(&mut self, name: Str) {
        self.without_gossip.insert(name);
    }
    /// Answers [`types::query::Query::Tenancies`].
    pub fn read_all(&self) -> (QueryResult, u64) {
        let details = |row: &Arc<Partition>| PartitionDetails {
            row: row.clone(),
            disable_gossip: self.without_gossip.contains(&row.name),
        };
        let partitions = self.partitions.values().map(details).collect();
        let namespaces = self.namespaces.values().cloned().collect();
        let replicated = self.replicated.iter().cloned().collect();
        (QueryResult::Tenancies { partitions, namespaces, replicated }, self.index)
    }
    /// Marks a row as replicated, without advancing Raft indexes or notifying watchers.
    pub fn restore_replicated(&mut self, partition: Str, namespace: Str) {
        self.replicated.insert((partition, namespace));
    }
    /// Inserts a namespace, without advancing Raft indexes or notifying watchers.
    pub fn restore_namespace(&mut self, row: Arc<Namespace>) {
        self.namespaces.insert((row.partition.clone(), row.name.clone()), row);
    }

    /// Answers [`types::query::Query::Partitions`].
    pub fn read_partitions(&self, name: Option<&Str>) -> (QueryResult, u64) {
        let one = |name: &Str| self.partition(name).into_iter().collect();
        (QueryResult::Partitions(name.map_or_else(|| self.partitions(), one)), self.index)
    }
    /// Answers [`types::query::Query::PartitionDetails`].
    pub fn read_details(&self, name: Option<&Str>) -> (QueryResult, u64) {
        let rows = name.map_or_else(|| self.partitions(), |name| self.partition(name).into_iter().collect());
        let details = |row: Arc<Partition>| PartitionDetails {
            disable_gossip: self.without_gossip.contains(&row.name),
            row,
        };
        (QueryResult::PartitionDetails(rows.into_iter().map(details).collect()), self.index)
    }
    /// Answers [`types::query::Query::Namespaces`].
    pub fn read_namespaces(&self, partition: &Str, name: Option<&Str>) -> (QueryResult, u64) {
        let one = |name: &Str| self.namespace(partition, name).into_iter().collect();
        (QueryResult::Namespaces(name.map_or_else(|| self.namespaces(partition), one)), self.index)
    }

    pub fn partition(&self, name: &str) -> Option<Arc<Partition>> {
        let always =
            || Arc::new(Partition { name: Str::new(name), index: IMPLICIT_INDEX, ..Partition::default() });
        self.partitions.get(name).cloned().or_else(|| (name == DEFAULT).then(always))
    }
    pub fn partitions(&self) -> Vec<Arc<Partition>> {
        let mut names: Vec<&str> = self.partitions.keys().map(Str::as_str).collect();
        if !self.partitions.contains_key(DEFAULT) {
            names.push(DEFAULT);
            names.sort_unstable();
        }
        names.into_iter().filter_map(|name| self.partition(name)).collect()
    }
    pub fn namespace(&self, partition: &str, name: &str) -> Option<Arc<Namespace>> {
        self.partition(partition)?;
        let key = (Str::new(partition), Str::new(name));
        let always = || {
            let (partition, name) = key.clone();
            Arc::new(Namespace { partition, name, index: IMPLICIT_INDEX, ..Namespace::default() })
        };
        self.namespaces.get(&key).cloned().or_else(|| (name == DEFAULT).then(always))
    }
    pub fn namespaces(&self, partition: &str) -> Vec<Arc<Namespace>> {
        let from = (Str::new(partition), Str::default());
        let of_partition = self.namespaces.range(from..).take_while(|((p, _), _)| p == partition);
        let mut rows: Vec<Arc<Namespace>> = of_partition.map(|(_, row)| row.clone()).collect();
        if !rows.iter().any(|row| row.name == DEFAULT) {
            rows.extend(self.namespace(partition, DEFAULT));
            rows.sort_by(|a, b| a.name.cmp(&b.name));
        }
        rows
    }
}

impl TenancyTable {
    pub(crate) fn set_partition(
        &mut self,
        index: u64,
        row: &Partition,
        disable_gossip: bool,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        owner_name("partition", &row.name)?;
        if disable_gossip {
            self.without_gossip.insert(row.name.clone());
        } else {
            self.without_gossip.remove(&row.name);
        }
        let mut row = row.clone();
        let old = self.partition(&row.name);
        row.index = RaftIndex { create: old.map_or(index, |o| o.index.create), modify: index };
        self.restore_partition(Arc::new(row));
        self.touch_tenancies(index, changes);
        Ok(())
    }

    pub(crate) fn set_namespace(
        &mut self,
        index: u64,
        row: &Namespace,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        owner_name("namespace", &row.name)?;
        if self.partition(&row.partition).is_none() {
            return Err(Str::from(format!("partition {:?} does not exist", row.partition.as_str())));
        }
        let mut row = row.clone();
        let old = self.namespace(&row.partition, &row.name);
        row.index = RaftIndex { create: old.map_or(index, |o| o.index.create), modify: index };
        touch_namespace(&row.partition, &row.name, changes);
        self.restore_namespace(Arc::new(row));
        self.touch_tenancies(index, changes);
        Ok(())
    }

    /// Deletes an empty partition. A missing one is not an error.
    ///
    /// # Errors
    /// The message for the client, which lists the remaining contents.
    pub fn delete_partition(
        &mut self,
        index: u64,
        name: &Str,
        held: Held,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        self.check_partition_delete(name, held)?;
        self.remove(index, &(name.clone(), Str::default()), changes);
        Ok(())
    }

    pub(crate) fn check_partition_delete(&self, name: &str, mut held: Held) -> Result<(), Str> {
        if name == DEFAULT {
            return Err("the default partition cannot be deleted".into());
        }
        let namespaces = self.namespaces(name).iter().filter(|n| n.name != DEFAULT).count();
        held.push(("namespaces", namespaces));
        refuse_if_held("partition", name, &held)
    }

    /// Deletes an empty namespace. A missing one is not an error.
    ///
    /// # Errors
    /// The message for the client, which lists the remaining contents.
    pub fn delete_namespace(
        &mut self,
        index: u64,
        partition: &Str,
        name: &Str,
        held: &[(&'static str, usize)],
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        check_namespace_delete(name, held)?;
        if !name.is_empty() {
            self.remove(index, &(partition.clone(), name.clone()), changes);
        }
        Ok(())
    }

    /// Atomically stores rows from the primary datacenter, and marks them as replicated.
    ///
    /// # Errors
    /// A row has an invalid name or no partition.
    pub fn store_replicas(
        &mut self,
        index: u64,
        diff: &TenancyChanges,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let (mut next, mut touched) = (self.clone(), ChangeSet::new());
        for details in &diff.partitions {
            next.set_partition(index, &details.row, details.disable_gossip, &mut touched)?;
            next.replicated.insert((details.row.name.clone(), Str::default()));
        }
        for row in &diff.namespaces {
            next.set_namespace(index, row, &mut touched)?;
            next.replicated.insert((row.partition.clone(), row.name.clone()));
        }
        if !(diff.partitions.is_empty() && diff.namespaces.is_empty()) {
            *self = next;
            diff.namespaces.iter().for_each(|row| touch_namespace(&row.partition, &row.name, changes));
            self.touch_tenancies(index, changes);
        }
        Ok(())
    }

    /// Removes a partition or namespace if it was replicated from the primary datacenter.
    pub fn remove_replica(&mut self, index: u64, key: &(Str, Str), changes: &mut ChangeSet) {
        if self.replicated.contains(key) {
            self.remove(index, key, changes);
        }
    }

    /// Removes a namespace. If the namespace is `""`, removes the partition and its default namespace's row.
    fn remove(&mut self, index: u64, key: &(Str, Str), changes: &mut ChangeSet) {
        let (partition, name) = key;
        let found = match name.is_empty() {
            true => self.partitions.remove(partition).is_some(),
            false => self.namespaces.remove(key).is_some(),
        };
        if !found {
            return;
        }
        self.replicated.remove(key);
        if name.is_empty() {
            self.without_gossip.remove(partition);
            self.remove(index, &(partition.clone(), Str::new_static(DEFAULT)), changes);
        } else {
            touch_namespace(partition, name, changes);
        }
        self.touch_tenancies(index, changes);
    }

    fn touch_tenancies(&mut self, index: u64, changes: &mut ChangeSet) {
        self.index = index;
        changes.touch(TableTopic::Tenancies);
    }
}

fn touch_namespace(partition: &str, name: &str, changes: &mut ChangeSet) {
    changes.touch(Topic::Namespace(Tenancy::new(partition, name)));
}

pub(crate) fn check_namespace_delete(name: &str, held: &[(&'static str, usize)]) -> Result<(), Str> {
    if name == DEFAULT {
        return Err("the default namespace cannot be deleted".into());
    }
    refuse_if_held("namespace", name, held)
}

fn refuse_if_held(what: &str, name: &str, held: &[(&str, usize)]) -> Result<(), Str> {
    let held: Vec<String> =
        held.iter().filter(|(_, n)| *n > 0).map(|(kind, n)| format!("{kind}: {n}")).collect();
    if held.is_empty() {
        return Ok(());
    }
    Err(Str::from(format!("{what} {name:?} is not empty, remove what it holds first ({})", held.join(", "))))
}
