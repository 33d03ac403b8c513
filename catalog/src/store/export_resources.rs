//! Export resources by partition.
//!
//! Every change of a partition's resources also changes its `exported-services` entry, so the table has no index or topic of its own.

use crate::snapshot::{Parts, Record};
use imbl::OrdMap;
use std::sync::Arc;
use types::{Str, export_resource::ExportResource};

/// The resources of each partition that has any, ordered by ID.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct ExportTable(OrdMap<Str, Vec<Arc<ExportResource>>>);

impl ExportTable {
    /// The resources of a partition.
    pub fn get(&self, partition: &str) -> &[Arc<ExportResource>] {
        self.0.get(partition).map_or(&[], Vec::as_slice)
    }

    /// Replaces the resources of a partition.
    pub fn replace(&mut self, partition: &str, rows: Vec<Arc<ExportResource>>) {
        if rows.is_empty() {
            self.0.remove(partition);
        } else {
            self.0.insert(Str::new(partition), rows);
        }
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        parts.rows(&self.0, |partition, rows| Record::ExportResources {
            partition: partition.clone(),
            rows: rows.clone(),
        });
    }
}
