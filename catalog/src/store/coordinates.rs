//! Network coordinates of nodes.

use crate::{
    changes::ChangeSet,
    scope::Scope,
    snapshot::{Parts, Record},
    topic::Topic,
};
use imbl::OrdMap;
use std::sync::Arc;
use types::{
    NodeName, Str,
    coordinate::{Coordinate, CoordinateRow},
    query::QueryResult,
};

/// The key of a coordinate: the node's scope, its lower-cased name, and the network segment.
type CoordinateKey = (Scope, Str, Str);

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct CoordinateTable {
    rows: OrdMap<CoordinateKey, (Arc<CoordinateRow>, u64)>,
    /// Index of the last change.
    pub index: u64,
    /// Index of the last removal.
    pub extinct: u64,
}

impl CoordinateTable {
    fn of<'a>(
        &'a self,
        nodes: &Scope,
        node: &Str,
    ) -> impl Iterator<Item = (&'a CoordinateRow, u64)> + use<'a> {
        let from: CoordinateKey = (nodes.clone(), node.clone(), Str::default());
        let (nodes, node) = (nodes.clone(), node.clone());
        self.rows
            .range(from..)
            .take_while(move |((s, n, _), _)| *s == nodes && *n == node)
            .map(|(_, (row, index))| (&**row, *index))
    }

    pub fn node_index(&self, nodes: &Scope, node: &Str) -> u64 {
        self.of(nodes, node).map(|(_, index)| index).max().unwrap_or(self.extinct)
    }

    /// Answers [`types::query::Query::Coordinates`].
    pub fn read(&self, nodes: &Scope, node: Option<&NodeName>, segment: Option<&Str>) -> (QueryResult, u64) {
        let wanted = |row: &CoordinateRow| segment.is_none_or(|s| row.segment == *s);
        match node {
            Some(name) => {
                let key = name.folded();
                let rows = self.of(nodes, &key).filter(|(row, _)| wanted(row));
                let rows = rows.map(|(row, _)| Arc::new(row.clone())).collect();
                (QueryResult::Coordinates(rows), self.node_index(nodes, &key))
            }
            None => {
                let rows = self.rows.iter().filter(|((s, _, _), (row, _))| s == nodes && wanted(row));
                (QueryResult::Coordinates(rows.map(|(_, (row, _))| row.clone()).collect()), self.index)
            }
        }
    }

    /// Stores coordinates, skipping unregistered nodes.
    pub fn update(
        &mut self,
        index: u64,
        rows: &[CoordinateRow],
        exists: impl Fn(&Scope, &Str) -> bool,
        changes: &mut ChangeSet,
    ) {
        for row in rows.iter().filter(|row| row.coordinate.is_valid()) {
            let nodes = Scope::local(&row.tenancy.node_scope());
            if exists(&nodes, &row.node.folded()) {
                self.set(index, &nodes, row, changes);
            }
        }
    }

    /// Stores a registered node's coordinate. An identical coordinate is a no-op.
    fn set(&mut self, index: u64, nodes: &Scope, row: &CoordinateRow, changes: &mut ChangeSet) {
        let key = (nodes.clone(), row.node.folded(), row.segment.clone());
        if self.rows.get(&key).is_some_and(|(old, _)| **old == *row) {
            return;
        }
        changes.touch(Topic::Coordinates(nodes.clone()));
        changes.touch(Topic::Coordinate(nodes.clone(), key.1.clone()));
        self.rows.insert(key, (Arc::new(row.clone()), index));
        self.index = index;
    }

    /// Removes a node's coordinates.
    pub fn remove(&mut self, index: u64, nodes: &Scope, node: &Str, changes: &mut ChangeSet) {
        let segments: Vec<Str> = self.of(nodes, node).map(|(row, _)| row.segment.clone()).collect();
        if segments.is_empty() {
            return;
        }
        for segment in segments {
            self.rows.remove(&(nodes.clone(), node.clone(), segment));
        }
        (self.index, self.extinct) = (index, index);
        changes.touch(Topic::Coordinates(nodes.clone()));
        changes.touch(Topic::Coordinate(nodes.clone(), node.clone()));
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        parts.head(Record::CoordinateTable { index: self.index, extinct: self.extinct });
        parts.rows(&self.rows, |_, (row, index)| Record::Coordinate { row: row.clone(), index: *index });
    }
    /// Inserts a row from a snapshot, without notifying watchers.
    pub fn restore(&mut self, row: Arc<CoordinateRow>, index: u64) {
        let nodes = Scope::local(&row.tenancy.node_scope());
        self.rows.insert((nodes, row.node.folded(), row.segment.clone()), (row, index));
    }
}

/// Computes network distances from one node to the other nodes of its partition.
pub(crate) struct Distances<'s> {
    table: &'s CoordinateTable,
    nodes: Scope,
    from: Vec<&'s CoordinateRow>,
}

impl<'s> Distances<'s> {
    /// Returns `None` if `near` has no coordinate.
    pub fn from(table: &'s CoordinateTable, nodes: Scope, near: &str) -> Option<Self> {
        let from: Vec<_> = table.of(&nodes, &types::names::fold(near)).map(|(row, _)| row).collect();
        (!from.is_empty()).then_some(Self { table, nodes, from })
    }

    /// The estimated round-trip time to `node` in nanoseconds, or [`u64::MAX`] if unknown.
    pub fn to(&self, node: &NodeName) -> u64 {
        let to = self.table.of(&self.nodes, &node.folded());
        let coordinate_in = |segment: &Str| -> Option<&Coordinate> {
            self.from.iter().find(|row| row.segment == *segment).map(|row| &row.coordinate)
        };
        let mut best = u64::MAX;
        for (row, _) in to {
            if let Some(own) = coordinate_in(&row.segment) {
                // The distance is never negative, and the cast saturates.
                best = best.min((own.distance(&row.coordinate) * 1e9) as u64);
            }
        }
        best
    }
}
