//! Session creation and invalidation, and their effects on locks, prepared queries and checks.

use crate::{
    catalog::Broken,
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{Store, nodes::RowKey},
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    error::text::missing_check,
    record::{HealthCheck, RaftIndex, Session, status},
};

/// The type of checks whose status tracks a named session.
const SESSION_CHECK_TYPE: &str = "session";

/// The IDs and row keys of the node and service checks that a session depends on.
fn depends_on(session: &Session) -> impl Iterator<Item = (&Str, RowKey)> {
    let own = &session.tenancy;
    let on_node = session.node_checks.iter().map(move |id| (id, RowKey::new(&own.node_scope(), id)));
    let of_services = session.service_checks.iter().flatten().map(move |check| {
        let tenancy = match check.namespace.as_str() {
            "" => own.clone(),
            namespace => Tenancy::new(own.partition(), namespace),
        };
        (&check.id, RowKey::new(&tenancy, &check.id))
    });
    on_node.chain(of_services)
}

impl Store {
    /// Validates the session for acquiring or releasing a lock. For a release, the session need not exist.
    pub(crate) fn may_lock(&self, tenancy: &Tenancy, session: &Str, acquires: bool) -> Result<(), Str> {
        if session.is_empty() {
            return Err("missing session".into());
        }
        match self.session_table(tenancy).and_then(|t| t.get(session)) {
            Some(_) => Ok(()),
            None if !acquires => Ok(()),
            None => Err(Str::from(format!("invalid session {:?}", session.as_str()))),
        }
    }

    /// Stores a new session.
    ///
    /// # Errors
    /// The session is invalid. Nothing was changed.
    pub(crate) fn create_session(
        &mut self,
        ctx: &ApplyCtx,
        session: &Session,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let scope = Scope::local(&session.tenancy);
        let (nodes, node) = (scope.of_nodes(), session.node.folded());
        let row = self.catalog.nodes.get(&nodes).and_then(|t| t.rows.get(&node));
        let row = row.ok_or_else(|| Str::new_static("Missing node registration"))?;
        for (id, key) in depends_on(session) {
            let check = row.checks.get(&key);
            let check = check.ok_or_else(|| Str::from(missing_check(id)))?;
            if check.status.as_str() == status::CRITICAL {
                return Err(Str::from(format!("Check '{id}' is in {} state", status::CRITICAL)));
            }
        }
        if self.session_table(&session.tenancy).is_some_and(|t| t.get(&session.id).is_some()) {
            return Err(Str::from(format!("session {:?} exists already", session.id.as_str())));
        }
        let mut session = session.clone();
        session.node = row.node.name.clone();
        session.index = RaftIndex { create: ctx.index, modify: ctx.index };
        let session = Arc::new(session);
        self.sessions.get_mut(&scope).insert(ctx.index, session.clone(), changes);
        let broken = self.update_session_checks(ctx, &session, changes);
        self.end_broken_sessions(ctx, broken, changes);
        Ok(())
    }

    /// Destroys a session, if it exists.
    pub(crate) fn end_session(
        &mut self,
        ctx: &ApplyCtx,
        tenancy: &Tenancy,
        id: &Str,
        changes: &mut ChangeSet,
    ) {
        let broken = self.remove_session(ctx, tenancy, id, changes);
        self.end_broken_sessions(ctx, broken, changes);
    }

    /// Invalidates the sessions that depend on the `broken` nodes or checks.
    ///
    /// This can cascade: ending a session may fail a check of type `session`, which ends further sessions. It terminates because no session
    /// ends twice.
    pub(crate) fn end_broken_sessions(
        &mut self,
        ctx: &ApplyCtx,
        broken: Vec<Broken>,
        changes: &mut ChangeSet,
    ) {
        let mut broken = VecDeque::from(broken);
        let mut by_node = BTreeMap::new();
        while let Some(cause) = broken.pop_front() {
            let (node, check) = match cause {
                Broken::Node(nodes, node) => ((nodes, node), None),
                Broken::Check(nodes, node, check) => ((nodes, node), Some(check)),
            };
            let dependents =
                by_node.entry(node).or_insert_with_key(|(nodes, node)| self.dependents(nodes, node));
            for session in dependents.remove(&check).unwrap_or_default() {
                broken.extend(self.remove_session(ctx, &session.tenancy, &session.id, changes));
            }
        }
    }

    /// Groups a node's sessions by the checks that they depend on. The key `None` stands for the node and lists every session.
    fn dependents(&self, nodes: &Scope, node: &Str) -> BTreeMap<Option<RowKey>, Vec<Arc<Session>>> {
        let mut out = BTreeMap::<_, Vec<_>>::new();
        let tables = self.sessions.iter().filter(|(scope, _)| scope.of_nodes() == *nodes);
        for session in tables.flat_map(|(_, table)| table.on_node(node)) {
            for check in depends_on(session).map(|(_, key)| Some(key)).chain([None]) {
                out.entry(check).or_default().push(session.clone());
            }
        }
        out
    }

    fn remove_session(
        &mut self,
        ctx: &ApplyCtx,
        tenancy: &Tenancy,
        id: &Str,
        changes: &mut ChangeSet,
    ) -> Vec<Broken> {
        if self.session_table(tenancy).is_none_or(|t| t.get(id).is_none()) {
            return Vec::new();
        }
        let scope = Scope::local(tenancy);
        let Some(session) = self.sessions.get_mut(&scope).remove(ctx.index, id, changes) else {
            return Vec::new();
        };
        self.queries.session_ended(ctx.index, id, changes);
        if self.kv_table(tenancy).is_some() {
            self.kv.get_mut(&scope).session_ended(ctx, tenancy, &session, changes);
        }
        self.update_session_checks(ctx, &session, changes)
    }

    /// Updates the node's `session` checks that track this session's name. Such a check passes while a session of that name exists.
    fn update_session_checks(
        &mut self,
        ctx: &ApplyCtx,
        session: &Session,
        changes: &mut ChangeSet,
    ) -> Vec<Broken> {
        let nodes = Scope::local(&session.tenancy).of_nodes();
        let node = session.node.folded();
        let Some(row) = self.catalog.nodes.get(&nodes).and_then(|t| t.rows.get(&node)) else {
            return Vec::new();
        };
        let tracks_session = |c: &HealthCheck| {
            c.kind.as_str() == SESSION_CHECK_TYPE
                && c.definition
                    .as_ref()
                    .is_some_and(|d| !d.session_name.is_empty() && d.session_name == session.name)
        };
        let session_checks: Vec<(RowKey, Arc<HealthCheck>)> = row
            .checks
            .iter()
            .filter(|(_, c)| tracks_session(c))
            .map(|(k, c)| (k.clone(), c.clone()))
            .collect();
        if session_checks.is_empty() {
            return Vec::new();
        }
        let active = self
            .sessions
            .iter()
            .filter(|(scope, _)| scope.of_nodes() == nodes)
            .flat_map(|(_, table)| table.on_node(&node))
            .find(|s| s.name == session.name);
        let (state, output) = match active {
            Some(s) => (status::PASSING, format!("Session '{}' in force", s.id)),
            None => (status::CRITICAL, format!("Session '{}' is invalid", session.id)),
        };
        let mut edit = self.begin(ctx, changes);
        for (key, check) in session_checks {
            if check.status.as_str() != state {
                let mut check = HealthCheck::clone(&check);
                (check.status, check.output) = (state.into(), Str::from(output.clone()));
                edit.store_check(&nodes, &node, &key, check);
            }
        }
        edit.broken
    }
}
