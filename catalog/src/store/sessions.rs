//! Sessions by id and by node.

use crate::{
    changes::ChangeSet,
    scope::Scope,
    snapshot::{Parts, Record},
    topic::{TableTopic, Topic},
};
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;
use types::{Str, query::QueryResult, record::Session};

/// Sessions of one partition and namespace.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct SessionTable {
    rows: OrdMap<Str, Arc<Session>>,
    /// Sessions by case-folded node name. Nodes without sessions are omitted.
    by_node: OrdMap<Str, OnNode>,
    /// Index of the last change.
    pub index: u64,
}

#[derive(Clone, Default, PartialEq, Debug)]
struct OnNode {
    ids: OrdSet<Str>,
    /// Index of the last change.
    index: u64,
}

impl SessionTable {
    pub fn get(&self, id: &str) -> Option<&Arc<Session>> {
        self.rows.get(id)
    }
    pub fn rows(&self) -> &OrdMap<Str, Arc<Session>> {
        &self.rows
    }
    pub fn session_index(&self, id: &str) -> u64 {
        self.get(id).map_or(self.index, |s| s.index.modify)
    }
    pub fn on_node<'a>(&'a self, node: &str) -> impl Iterator<Item = &'a Arc<Session>> {
        self.by_node.get(node).into_iter().flat_map(|n| n.ids.iter()).filter_map(|id| self.rows.get(id))
    }
    pub fn node_index(&self, node: &str) -> u64 {
        self.by_node.get(node).map_or(self.index, |n| n.index)
    }

    /// Answers [`types::query::Query::Session`].
    pub fn read_one(&self, id: &str) -> (QueryResult, u64) {
        (QueryResult::Sessions(self.get(id).cloned().into_iter().collect()), self.session_index(id))
    }
    /// Answers [`types::query::Query::Sessions`].
    pub fn read_all(&self) -> (QueryResult, u64) {
        (QueryResult::Sessions(self.rows.values().cloned().collect()), self.index)
    }
    /// Answers [`types::query::Query::NodeSessions`]. `node` is the lower-cased node name.
    pub fn read_on_node(&self, node: &str) -> (QueryResult, u64) {
        (QueryResult::Sessions(self.on_node(node).cloned().collect()), self.node_index(node))
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, scope: &Scope, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        let tenancy = scope.tenancy.clone();
        parts.head(Record::SessionTable { tenancy: tenancy.clone(), index: self.index });
        parts.rows(&self.rows, |_, session| Record::Session(session.clone()));
        parts.rows(&self.by_node, move |node, on| Record::SessionsOfNode {
            tenancy: tenancy.clone(),
            node: node.clone(),
            index: on.index,
        });
    }

    /// Inserts a session, without notifying watchers.
    pub fn restore(&mut self, session: Arc<Session>) {
        self.by_node.entry(session.node.folded()).or_default().ids.insert(session.id.clone());
        self.rows.insert(session.id.clone(), session);
    }
    /// Restores a node's index, which cannot be derived from its sessions.
    pub fn set_node_index(&mut self, node: Str, index: u64) {
        self.by_node.entry(node).or_default().index = index;
    }

    pub fn insert(&mut self, index: u64, session: Arc<Session>, changes: &mut ChangeSet) {
        self.restore(session.clone());
        self.touched(index, &session, changes);
    }

    pub fn remove(&mut self, index: u64, id: &str, changes: &mut ChangeSet) -> Option<Arc<Session>> {
        let session = self.rows.remove(id)?;
        if let Some(node) = self.by_node.get_mut(&session.node.folded()) {
            node.ids.remove(id);
        }
        self.touched(index, &session, changes);
        Some(session)
    }

    fn touched(&mut self, index: u64, session: &Session, changes: &mut ChangeSet) {
        self.index = index;
        let node = session.node.folded();
        if let Some(row) = self.by_node.get_mut(&node) {
            row.index = index;
            if row.ids.is_empty() {
                self.by_node.remove(&node);
            }
        }
        let tenancy = &session.tenancy;
        changes.touch(Topic::Session(tenancy.clone(), session.id.clone()));
        changes.touch(Topic::NodeSessions(tenancy.clone(), node));
        changes.touch(Topic::Sessions(tenancy.clone()));
        if session.ttl_ns > 0 {
            changes.touch(TableTopic::Deadlines);
        }
    }
}
