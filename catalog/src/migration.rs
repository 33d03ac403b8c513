//! The end of a migration: takes from Consul's state what Consul has owned, and keeps the agents' catalog and the CA.

use crate::{
    catalog,
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    snapshot::Loader,
    store::{
        Store,
        nodes::{NodeRow, RowKey},
    },
};
use std::sync::Arc;
use types::{
    PeerName, Str, Tenancy,
    command::{Deregister, Register},
    entry::{ConfigEntry, EntryKey, EntryKind},
    format::Rules,
    migration::{Finish, MIRRORED_HEALTH, Origin},
    record::{HealthCheck, NodeService, SERF_HEALTH, Session},
};

fn is_mirror(row: &NodeRow, of: Origin) -> bool {
    of.is_mirrored(&row.node.name, row.node.meta.as_ref())
}

fn has_agent(row: &NodeRow) -> bool {
    row.checks.contains_key(&RowKey::new(&Tenancy::default(), SERF_HEALTH))
}

/// The registrations that make `row`: the node, each service, and then the checks.
fn registrations(row: &NodeRow) -> impl Iterator<Item = Register> {
    let node = Register {
        datacenter: row.node.datacenter.clone(),
        id: row.node.id.clone(),
        node: row.node.name.clone(),
        address: row.node.address.clone(),
        tagged_addresses: row.node.tagged_addresses.clone(),
        node_meta: row.node.meta.clone(),
        locality: row.node.locality.clone(),
        ..Register::default()
    };
    let checks = row.checks.values().map(|check| HealthCheck::clone(check)).collect();
    let last = Register { checks, ..node.clone() };
    let services = row.services.values().map(|service| Some(Box::new(NodeService::clone(service))));
    services.map(move |service| Register { service, ..node.clone() }).chain([last])
}

/// An object of the default namespace that the bridge copies from Consul.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Copied {
    /// The token with this accessor.
    Token(Str),
    /// The policy with this ID.
    Policy(Str),
    /// The role with this ID.
    Role(Str),
    /// The auth method with this name.
    AuthMethod(Str),
    /// The binding rule with this ID.
    BindingRule(Str),
    /// A config entry.
    Entry(EntryKey),
    /// All intentions, for a request that does not name its destination.
    Intentions,
    /// The prepared query with this ID.
    Query(Str),
    /// The mirror of the node with this name, with its services and checks.
    Node(Str),
}

/// Finds out whether a take-over would be refused, and changes nothing.
#[derive(Default)]
pub struct TakeOverTrial(Loader);

impl TakeOverTrial {
    /// Loads the next chunk of Consul's converted state.
    pub fn push(&mut self, chunk: &[u8]) {
        self.0.push(chunk);
    }

    /// Applies it to a copy of `own`.
    ///
    /// # Errors
    /// The refusal.
    pub fn finish(self, own: &Store, now_ms: u64) -> Result<(), Str> {
        let consul = self.0.finish().map_err(|e| Str::from(e.to_string()))?;
        let ctx = ApplyCtx { index: own.row_index().max(consul.row_index()) + 1, proposed_at_ms: now_ms };
        own.taken_over(&ctx, consul).map(drop)
    }
}

impl Store {
    /// How far `migrate finish` has come, if it was ever run.
    pub fn finish(&self) -> Option<&Finish> {
        self.finish.as_ref()
    }

    /// The index of the object's last change, or `None` if it does not exist.
    pub fn copied_index(&self, object: &Copied) -> Option<u64> {
        let tenancy = &Tenancy::default();
        let index = match object {
            Copied::Token(accessor) => self.acl.token(accessor)?.index,
            Copied::Policy(id) => self.acl.policy(id)?.index,
            Copied::Role(id) => self.acl.role(id)?.index,
            Copied::AuthMethod(name) => self.acl.method(tenancy, name)?.index,
            Copied::BindingRule(id) => self.acl.rule(id)?.index,
            Copied::Entry(key) => self.entry_table(tenancy)?.get(key)?.index,
            Copied::Intentions => {
                return Some(self.entry_table(tenancy)?.kind_index(EntryKind::ServiceIntentions));
            }
            Copied::Node(name) => {
                let row = self.node_row(tenancy, &PeerName::default(), name)?;
                return Some(row.services_index.max(row.checks_index));
            }
            Copied::Query(id) => self.queries.get(id)?.index,
        };
        Some(index.modify)
    }

    pub(crate) fn set_finish(&mut self, finish: Finish) -> Result<(), Str> {
        if self.finish == Some(Finish::Done) {
            return Err("the migration is finished".into());
        }
        self.finish = Some(finish);
        Ok(())
    }

    pub(crate) fn seal(&mut self, restore: &Str) -> Result<(), Str> {
        let allow_loss = self
            .finish()
            .and_then(Finish::running)
            .ok_or(Str::new_static("migrate finish is not running"))?;
        self.set_finish(Finish::Sealed { allow_loss, restore: restore.clone() })
    }

    /// After a success, any take-over uses a snapshot that is yet to be taken.
    pub(crate) fn unseal(&mut self) -> Result<(), Str> {
        match self.finish.clone() {
            Some(Finish::Sealed { allow_loss, .. }) => self.set_finish(Finish::Running { allow_loss }),
            Some(other) => self.set_finish(other),
            None => Ok(()),
        }
    }

    /// Keys and sessions keep their IDs and indexes, so that locks and check-and-set operations go on. The caller wakes all queries.
    ///
    /// # Errors
    /// Nothing was changed.
    pub(crate) fn take_over(&mut self, ctx: &ApplyCtx, id: &Str, consul: Self) -> Result<(), Str> {
        if !matches!(&self.finish, Some(Finish::Sealed { restore, .. }) if restore == id) {
            return Err("Consul may have accepted a write since its snapshot".into());
        }
        *self = self.taken_over(ctx, consul)?;
        Ok(())
    }

    fn taken_over(&self, ctx: &ApplyCtx, consul: Self) -> Result<Self, Str> {
        let (mut next, changes) = (self.clone(), &mut ChangeSet::new());
        next.take_external_nodes(ctx, &consul, changes)?;
        next.take_entries(ctx, &consul, changes);
        (next.kv, next.histories, next.replicas) = (consul.kv, consul.histories, consul.replicas);
        (next.sessions, next.queries, next.acl) = (consul.sessions, consul.queries, consul.acl);
        next.acl.state.server_secret = self.server_secret().clone();
        next.adopt_sessions(ctx, changes);
        next.begin(ctx, changes).refresh_instances();
        next.finish = Some(Finish::Done);
        Ok(next)
    }

    fn default_nodes(&self) -> Vec<Arc<NodeRow>> {
        let table = self.catalog.nodes.get(&Scope::local(&Tenancy::default()).of_nodes());
        table.into_iter().flat_map(|table| table.rows.values().cloned()).collect()
    }

    /// Removes all mirrors, and registers Consul's external nodes as Consul has them, with the definitions of their checks.
    fn take_external_nodes(
        &mut self,
        ctx: &ApplyCtx,
        consul: &Self,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        for row in self.default_nodes().iter().filter(|row| is_mirror(row, Origin::Consul)) {
            let request = Deregister { node: row.node.name.clone(), ..Deregister::default() };
            self.edit(ctx, changes, |edit| catalog::deregister(edit, &request))?;
        }
        for row in
            consul.default_nodes().iter().filter(|row| !is_mirror(row, Origin::Praetor) && !has_agent(row))
        {
            let node = &row.node;
            if self.node_row(&node.tenancy, &node.peer, &node.name).is_some_and(has_agent) {
                continue;
            }
            // A registration would rename that node.
            if let Some(twin) = self.node_with_id(&node.tenancy, &node.id).filter(|twin| has_agent(twin)) {
                let (name, twin) = (&node.name, &twin.node.name);
                return Err(format!(
                    "the external node {name}: it has the ID of {twin}; deregister it in Consul, and register it again without that ID"
                )
                .into());
            }
            for request in registrations(row) {
                self.edit(ctx, changes, |edit| catalog::register(edit, &request, Rules::Revised))
                    .map_err(|why| Str::from(format!("the external node {}: {why}", node.name)))?;
            }
        }
        Ok(())
    }

    /// The bridge's copy may lack the last changes.
    fn take_entries(&mut self, ctx: &ApplyCtx, consul: &Self, changes: &mut ChangeSet) {
        let all = |store: &Self| -> Vec<ConfigEntry> {
            store
                .entries
                .iter()
                .flat_map(|(_, table)| table.list(None))
                .map(|entry| ConfigEntry::clone(entry))
                .collect()
        };
        let is_gone = |entry: &ConfigEntry| {
            consul.entry_table(&entry.tenancy).is_none_or(|table| table.get(&entry.key()).is_none())
        };
        let gone = Vec::from_iter(
            all(self).into_iter().filter(is_gone).map(|entry| (entry.tenancy.clone(), entry.key())),
        );
        self.replicate_entries(ctx.index, &all(consul), &gone, changes);
    }

    /// Binds the sessions to this catalog's checks, and ends those whose node or checks have failed here.
    fn adopt_sessions(&mut self, ctx: &ApplyCtx, changes: &mut ChangeSet) {
        let all = Vec::from_iter(self.sessions.iter().flat_map(|(_, table)| table.rows().values().cloned()));
        let mut adopted = Vec::with_capacity(all.len());
        for session in all {
            let mut session = Session::clone(&session);
            for id in session.node_checks.iter_mut().filter(|id| *id == MIRRORED_HEALTH) {
                *id = SERF_HEALTH.into();
            }
            let (table, session) =
                (self.sessions.get_mut(&Scope::local(&session.tenancy)), Arc::new(session));
            table.remove(ctx.index, &session.id, changes);
            table.insert(ctx.index, session.clone(), changes);
            adopted.push(session);
        }
        for session in &adopted {
            let broken = self.update_session_checks(ctx, session, changes);
            self.end_broken_sessions(ctx, broken, changes);
        }
        for session in adopted {
            if self.healthy_node_of(&session).is_err() {
                self.end_session(ctx, &session.tenancy, &session.id, changes);
            }
        }
    }
}
