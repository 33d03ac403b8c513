//! Session creation and invalidation, and their effects on locks, prepared queries and checks.

use crate::{
    catalog::Broken,
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{
        Store,
        nodes::RowKey,
        sessions::{SessionTable, depends_on},
    },
    topic::CheckState,
};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use types::{
    NodeName, Str, Tenancy,
    error::text::missing_check,
    record::{HealthCheck, RaftIndex, Session, status},
};

fn dependents(table: &SessionTable, cause: &Broken) -> Vec<Arc<Session>> {
    match cause {
        Broken::Node(_, node) => table.on_node(node).cloned().collect(),
        Broken::Check(_, node, check) => table
            .depending_on(node, check.namespace.as_deref().unwrap_or("default"), &check.id)
            .cloned()
            .collect(),
    }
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

    /// The stored name of the session's node, if that exists with all of the session's checks, and none of them is critical.
    pub(crate) fn healthy_node_of(&self, session: &Session) -> Result<NodeName, Str> {
        let (nodes, node) = (Scope::local(&session.tenancy).of_nodes(), session.node.folded());
        let row = self.catalog.nodes.get(&nodes).and_then(|t| t.rows.get(&node));
        let row = row.ok_or_else(|| Str::new_static("Missing node registration"))?;
        for (owner, id) in depends_on(session) {
            let check = row.checks.get(&RowKey::new(&owner, id));
            let check = check.ok_or_else(|| Str::from(missing_check(id)))?;
            if check.status.as_str() == status::CRITICAL {
                return Err(Str::from(format!("Check '{id}' is in {} state", status::CRITICAL)));
            }
        }
        Ok(row.node.name.clone())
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
        let node = self.healthy_node_of(session)?;
        if self.session_table(&session.tenancy).is_some_and(|t| t.get(&session.id).is_some()) {
            return Err(Str::from(format!("session {:?} exists already", session.id.as_str())));
        }
        let mut session = session.clone();
        session.node = node;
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
        // The scopes with sessions on each node, so that many checks do not each visit every namespace.
        let mut scopes = BTreeMap::new();
        while let Some(cause) = broken.pop_front() {
            let (Broken::Node(nodes, node) | Broken::Check(nodes, node, _)) = &cause;
            let scopes: &Vec<_> = scopes.entry((nodes.clone(), node.clone())).or_insert_with(|| {
                let used = self.sessions_in(nodes).filter(|(_, table)| table.on_node(node).next().is_some());
                used.map(|(scope, _)| scope).collect()
            });
            let tables = scopes.iter().filter_map(|scope| self.sessions.get(scope));
            let sessions: Vec<_> = tables.flat_map(|table| dependents(table, &cause)).collect();
            for session in sessions {
                broken.extend(self.remove_session(ctx, &session.tenancy, &session.id, changes));
            }
        }
    }

    /// The session tables of the partition that has these nodes.
    fn sessions_in(&self, nodes: &Scope) -> impl Iterator<Item = (Scope, &SessionTable)> {
        self.sessions.iter().filter(move |(scope, _)| scope.of_nodes() == *nodes)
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
    pub(crate) fn update_session_checks(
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
        let tracking = |state| row.checks_tracking(&session.name, state);
        if CheckState::ALL.into_iter().flat_map(tracking).next().is_none() {
            return Vec::new();
        }
        let active = self.sessions_in(&nodes).find_map(|(_, table)| table.first_named(&node, &session.name));
        let (state, output) = match active {
            Some(id) => (status::PASSING, format!("Session '{id}' in force")),
            None => (status::CRITICAL, format!("Session '{}' is invalid", session.id)),
        };
        let others = CheckState::ALL.into_iter().filter(|other| *other != CheckState::of(state));
        let keys: BTreeSet<_> = others.flat_map(tracking).collect();
        let changed: Vec<_> = keys
            .into_iter()
            .filter_map(|key| Some((key.clone(), HealthCheck::clone(row.checks.get(key)?))))
            .collect();
        let mut edit = self.begin(ctx, changes);
        for (key, mut check) in changed {
            (check.status, check.output) = (state.into(), Str::from(output.clone()));
            edit.store_check(&nodes, &node, &key, check);
        }
        edit.broken
    }
}
