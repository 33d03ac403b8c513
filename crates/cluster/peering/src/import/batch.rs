//! Packs changes into Raft writes of bounded size.

use super::{Write, diff::size};
use crate::names::ServiceKey;
use std::{collections::HashMap, sync::Arc};
use types::{
    Str,
    peering::{Import, PeeringCommand},
    record::{CheckServiceNode, Node},
};

/// A new Raft write starts once the current rows reach this estimated size in bytes: about 1,000 small instances.
const WRITE_BYTES: usize = 4 << 20;
/// Estimated size of a removal, in bytes.
const REMOVAL_BYTES: usize = 1024;

/// Accumulates imported changes and packs them into Raft writes of bounded size.
pub(super) struct Batch {
    id: Str,
    closed: Vec<Write>,
    imports: Vec<Import>,
    bytes: usize,
    /// The nodes written by this batch, by case-folded name.
    nodes: HashMap<Str, Arc<Node>>,
}

impl Batch {
    pub fn new(id: Str) -> Self {
        Self { id, closed: Vec::new(), imports: Vec::new(), bytes: 0, nodes: HashMap::new() }
    }

    /// Whether the batch should accept no more resources.
    pub fn is_full(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Whether the batch already writes a different version of this node, which makes the stored row stale.
    pub fn overwrites(&self, node: &Node) -> bool {
        !self.nodes.is_empty()
            && self.nodes.get(&node.name.folded()).is_some_and(|written| **written != *node)
    }

    pub fn set(&mut self, key: &ServiceKey, row: CheckServiceNode) {
        self.nodes.insert(row.node.name.folded(), row.node.clone());
        self.change(key, size(&row), |import| import.set.push(row));
    }

    pub fn remove(&mut self, key: &ServiceKey, row: &CheckServiceNode) {
        self.change(key, REMOVAL_BYTES, |import| {
            import.remove.push((row.node.name.clone(), row.service.id.clone()));
        });
    }

    /// Closes the pending import write, then appends `command` as a separate write.
    pub fn command(&mut self, command: PeeringCommand, bytes: usize) {
        self.close();
        self.closed.push(Write { command, bytes });
    }

    pub fn finish(mut self) -> Vec<Write> {
        self.close();
        self.closed
    }

    fn change(&mut self, key: &ServiceKey, bytes: usize, change: impl FnOnce(&mut Import)) {
        let open = self.imports.pop_if(|last| last.namespace == key.namespace && last.service.0 == key.name);
        let new = || Import {
            namespace: key.namespace.clone(),
            service: key.name.clone().into(),
            ..Import::default()
        };
        let mut import = open.unwrap_or_else(new);
        change(&mut import);
        self.imports.push(import);
        self.bytes += bytes;
        if self.bytes >= WRITE_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        if !self.imports.is_empty() {
            let command =
                PeeringCommand::Import { id: self.id.clone(), imports: std::mem::take(&mut self.imports) };
            self.closed.push(Write { command, bytes: std::mem::take(&mut self.bytes) });
        }
    }
}
