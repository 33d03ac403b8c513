//! Nodes, services and checks.
//!
//! Rows are kept twice on purpose. A node's row holds its services and checks, which is what writes and anti-entropy look
//! at; groups hold ready-made instances for each service name, which is what readers ask for. `catalog::Edit` keeps both in step.

mod address;
mod check_list;
mod group;
pub(crate) mod journal;
mod labels;
pub(crate) mod read;
mod rebuild;

pub(crate) use check_list::CheckList;
pub(crate) use group::{Group, Instance, InstanceKey, stands_for};
pub(crate) use rebuild::Rebuild;

use crate::{
    scope::{Scope, Scoped},
    snapshot::{Part, Parts, Record, Rows, Sink},
    topic::CheckState,
};
use address::Addresses;
use imbl::{OrdMap, OrdSet};
use journal::Journal;
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    sync::Arc,
};
use types::{
    PeerName, Str, Tenancy,
    names::fold,
    query::ServiceLookup,
    record::{HealthCheck, Node, NodeService, status},
};

/// The type of checks whose status tracks a named session.
const SESSION_CHECK_TYPE: &str = "session";

/// Nodes, services and checks of all scopes.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Catalog {
    /// By partition and peer.
    pub nodes: Scoped<NodeTable>,
    /// By partition, namespace and peer.
    pub services: Scoped<ServiceTable>,
    /// Last change of any node or service row.
    pub rows_index: u64,
    pub journal: Journal,
    /// The nodes, by scope and folded name, whose instances lack a change of the current log entry. Empty between entries.
    pub outdated: BTreeMap<(Scope, Str), Outdated>,
}

/// What the instances on a node have yet to take over from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outdated {
    Checks,
    /// The node's row, and possibly its checks.
    Node,
}

/// Nodes of one partition and peer.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct NodeTable {
    /// By folded name.
    pub rows: OrdMap<Str, Arc<NodeRow>>,
    /// Folded id to folded name.
    pub by_id: OrdMap<Str, Str>,
    /// IP addresses of nodes and services. Empty for a peer, whose addresses are never looked up.
    pub addresses: Addresses,
    /// Last change of a node row.
    pub index: u64,
    /// Last time a node disappeared.
    pub extinct: u64,
}

/// Key of a service or check on a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct RowKey {
    /// Namespace, `None` for the default one.
    pub namespace: Option<Str>,
    /// Folded id.
    pub id: Str,
}

impl RowKey {
    pub fn new(tenancy: &Tenancy, id: &str) -> Self {
        let namespace = match tenancy.namespace() {
            "default" => None,
            other => Some(Str::new(other)),
        };
        Self { namespace, id: fold(id) }
    }
}

/// A node with what is registered on it.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct NodeRow {
    pub node: Arc<Node>,
    pub services: OrdMap<RowKey, Arc<NodeService>>,
    pub checks: OrdMap<RowKey, Arc<HealthCheck>>,
    /// Checks of the node itself.
    pub node_checks: Arc<CheckList>,
    /// The checks that track a session, by its name and their state.
    session_checks: OrdSet<(Str, CheckState, RowKey)>,
    /// Last change of the node row or of a service on it.
    pub services_index: u64,
    /// Last change of a check on it.
    pub checks_index: u64,
}

impl NodeRow {
    /// A node on which nothing is registered.
    pub fn new(node: Arc<Node>, index: u64) -> Self {
        Self {
            node,
            services: OrdMap::new(),
            checks: OrdMap::new(),
            node_checks: Arc::default(),
            session_checks: OrdSet::new(),
            services_index: index,
            checks_index: index,
        }
    }

    /// Inserts or replaces the check at `key` or, with `None`, removes it.
    pub fn set_check(&mut self, key: &RowKey, check: Option<&Arc<HealthCheck>>) {
        let old = match check {
            Some(check) => self.checks.insert(key.clone(), check.clone()),
            None => self.checks.remove(key),
        };
        let [was, is] = [old.as_ref(), check].map(|check| check.filter(|c| c.service_id.is_empty()));
        if was.or(is).is_some() {
            Arc::make_mut(&mut self.node_checks).set(key, is);
        }
        if let Some((name, state)) = old.as_deref().and_then(tracking) {
            self.session_checks.remove(&(name, state, key.clone()));
        }
        if let Some((name, state)) = check.and_then(|check| tracking(check)) {
            self.session_checks.insert((name, state, key.clone()));
        }
    }

    /// The keys of the checks in `state` that track sessions of this name.
    pub fn checks_tracking(&self, session: &Str, state: CheckState) -> impl Iterator<Item = &RowKey> {
        let first = (session.clone(), state, RowKey { namespace: None, id: Str::default() });
        let from = self.session_checks.range(first..);
        from.take_while(move |(name, of, _)| name == session && *of == state).map(|(_, _, key)| key)
    }
}

/// The name of the session that a check tracks, and the check's state.
fn tracking(check: &HealthCheck) -> Option<(Str, CheckState)> {
    let name = &check.definition.as_ref()?.session_name;
    let tracks = check.kind.as_str() == SESSION_CHECK_TYPE && !name.is_empty();
    tracks.then(|| (name.clone(), CheckState::of(&check.status)))
}

/// Services and checks of one partition, namespace and peer.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct ServiceTable {
    /// Instances by folded service name.
    pub groups: OrdMap<Str, Arc<Group>>,
    /// Instances by the folded name they stand for in the mesh.
    pub connect: OrdMap<Str, Arc<Group>>,
    /// Last change of the set of names and tags.
    pub names_index: u64,
    /// Last change of a service row, or of the node below one.
    pub rows_index: u64,
    /// Last time a service name disappeared.
    pub extinct: u64,
    /// Last time a name lost its last mesh instance.
    pub connect_extinct: u64,
    /// Last change of a check.
    pub checks_index: u64,
    /// Last change of a check that is or was in this state.
    pub state_index: [u64; 4],
    /// Checks that do not pass, by folded node name and check id: nearly all checks pass, and those who watch for the
    /// others should not read them all.
    pub failing: OrdMap<(Str, Str), Failing>,
}

/// A check that does not pass.
#[derive(Clone, Debug)]
pub(crate) struct Failing {
    pub check: Arc<HealthCheck>,
    /// Since when, Unix milliseconds; 0 when that was before the snapshot that this server began with. Snapshots do not tell it.
    pub since_ms: u64,
}

// Servers that began with different snapshots have the same state.
impl PartialEq for Failing {
    fn eq(&self, other: &Self) -> bool {
        self.check == other.check
    }
}

impl ServiceTable {
    /// Lists a check that does not pass, or lists it no more.
    pub fn list_failing(&mut self, node: &Str, id: &Str, check: Option<&Arc<HealthCheck>>, now_ms: u64) {
        let key = (node.clone(), id.clone());
        match check.filter(|c| c.status.as_str() != status::PASSING) {
            Some(check) => {
                let since_ms = self.failing.get(&key).map_or(now_ms, |known| known.since_ms);
                self.failing.insert(key, Failing { check: check.clone(), since_ms });
            }
            None => {
                self.failing.remove(&key);
            }
        }
    }
    /// The instances that a lookup finds without gateways, and the index of their last change.
    pub fn group(&self, lookup: ServiceLookup, folded: &str) -> (Option<&Arc<Group>>, u64) {
        let (group, extinct) = match lookup {
            ServiceLookup::Plain => (self.groups.get(folded), self.extinct),
            ServiceLookup::Connect => (self.connect.get(folded), self.connect_extinct),
            ServiceLookup::Ingress | ServiceLookup::ApiGateway => (None, 0),
        };
        (group, group.map_or(extinct, |group| group.index))
    }
    pub fn group_index(&self, folded: &str) -> u64 {
        self.groups.get(folded).map_or(self.extinct, |g| g.index)
    }
    pub fn connect_index(&self, folded: &str) -> u64 {
        self.connect.get(folded).map_or(self.connect_extinct, |g| g.index)
    }
    pub fn state_index(&self, state: CheckState) -> u64 {
        self.state_index[state as usize]
    }
}

impl NodeTable {
    pub fn services_index(&self, folded: &str) -> u64 {
        self.rows.get(folded).map_or(self.extinct, |r| r.services_index)
    }
    pub fn checks_index(&self, folded: &str) -> u64 {
        self.rows.get(folded).map_or(self.extinct, |r| r.checks_index)
    }
}

/// Nodes, each followed by its services and checks.
struct NodeRows {
    rows: OrdMap<Str, Arc<NodeRow>>,
    after: Option<Str>,
    /// What is left of the services and checks of the last one.
    on_it: VecDeque<Box<dyn Part>>,
}

impl Part for NodeRows {
    fn write(&mut self, out: &mut Sink) -> bool {
        if let Some(part) = self.on_it.front_mut() {
            if !part.write(out) {
                self.on_it.pop_front();
            }
            return true;
        }
        let from = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let Some((key, row)) = self.rows.range::<_, Str>((from, Bound::Unbounded)).next() else {
            return false;
        };
        out.put(&Record::Node {
            node: row.node.clone(),
            services_index: row.services_index,
            checks_index: row.checks_index,
        });
        self.on_it.push_back(Box::new(Rows::new(&row.services, |_, s| Record::Service(s.clone()))));
        self.on_it.push_back(Box::new(Rows::new(&row.checks, |_, c| Record::Check(c.clone()))));
        self.after = Some(key.clone());
        true
    }
}

impl Catalog {
    /// Gives a snapshot what it needs to build the tables again.
    pub fn save(&self, parts: &mut Parts) {
        for (scope, t) in self.nodes.iter() {
            parts.head(Record::NodeTable { scope, index: t.index, extinct: t.extinct });
            parts.part(NodeRows { rows: t.rows.clone(), after: None, on_it: VecDeque::new() });
        }
        for (scope, t) in self.services.iter() {
            parts.head(Record::ServiceTable {
                scope: scope.clone(),
                names_index: t.names_index,
                rows_index: t.rows_index,
                extinct: t.extinct,
                connect_extinct: t.connect_extinct,
                checks_index: t.checks_index,
                state_index: t.state_index,
            });
            let of = scope.clone();
            parts.rows(&t.groups, move |name, group| Record::Group {
                scope: of.clone(),
                name: name.clone(),
                index: group.index,
            });
            parts.rows(&t.connect, move |name, group| Record::Connect {
                scope: scope.clone(),
                name: name.clone(),
                index: group.index,
            });
        }
    }

    /// The nodes that a scope's rows live on.
    pub fn node_table(&self, tenancy: &Tenancy, peer: &PeerName) -> Option<&NodeTable> {
        if tenancy.is_default() {
            self.nodes.get_for(tenancy, peer)
        } else {
            self.nodes.get(&Scope { tenancy: tenancy.node_scope(), peer: peer.clone() })
        }
    }
}

/// Scope of a row on a node.
pub(crate) fn row_scope(nodes: &Scope, key: &RowKey) -> Scope {
    match &key.namespace {
        None => nodes.clone(),
        Some(ns) => Scope { tenancy: Tenancy::new(nodes.tenancy.partition(), ns), peer: nodes.peer.clone() },
    }
}
