//! Single-row lookups, used to authorize and validate a write before it is proposed.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    query::execute::execute,
    scope::Scope,
    store::{Store, nodes::RowKey},
    topic::Topic,
};
use std::sync::Arc;
use types::{
    PeerName, SecretToken, Tenancy,
    acl::{AclPolicy, AclRole, AclToken, BindingRule},
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryKind},
    names::fold,
    prepared::{Execute, PreparedQuery},
    record::{HealthCheck, Node, NodeService, Session},
};

impl Store {
    pub(crate) fn node_row(
        &self,
        tenancy: &Tenancy,
        peer: &PeerName,
        node: &str,
    ) -> Option<&crate::store::nodes::NodeRow> {
        let table = self.catalog.nodes.get(&Scope::new(tenancy, peer).of_nodes())?;
        table.rows.get(&fold(node)).map(|row| &**row)
    }
    /// The `control-plane-request-limit` and `rate-limit` entries.
    pub fn request_limits(&self) -> Vec<Arc<ConfigEntry>> {
        let table = self.entry_table(&Tenancy::default());
        let of_kind = |kind| table.into_iter().flat_map(move |table| table.list(Some(kind)));
        of_kind(EntryKind::RequestLimit).chain(of_kind(EntryKind::RateLimit)).cloned().collect()
    }
    /// Returns a Raft index that changes whenever the result of [`Self::request_limits`] does.
    pub fn request_limits_index(&self) -> u64 {
        let index = |kind| self.topic_index(&Topic::ConfigKind(Tenancy::default(), kind));
        index(EntryKind::RequestLimit).max(index(EntryKind::RateLimit))
    }
    /// The node of this name.
    pub fn node(&self, tenancy: &Tenancy, peer: &PeerName, node: &str) -> Option<&Arc<Node>> {
        self.node_row(tenancy, peer, node).map(|row| &row.node)
    }
    /// Returns a node's name in its stored letter case. Node lookups ignore case, but ACL rules do not.
    pub fn node_name<'a>(&'a self, tenancy: &Tenancy, peer: &PeerName, given: &'a str) -> &'a str {
        self.node(tenancy, peer, given).map_or(given, |node| &node.name)
    }
    /// The node with this ID.
    pub fn node_by_id(&self, tenancy: &Tenancy, peer: &PeerName, id: &str) -> Option<&Arc<Node>> {
        let table = self.catalog.node_table(tenancy, peer)?;
        table.rows.get(table.by_id.get(&fold(id))?).map(|row| &row.node)
    }
    /// Dry-runs a command on a copy of the state, without logging it.
    /// All lock delays count as expired, because the command has no timestamp yet.
    pub fn simulate(&mut self, command: &Command) -> CommandResponse {
        /// A time after every lock delay. It is half the maximum, so that adding a new lock delay cannot overflow.
        const FAR_FUTURE_MS: u64 = u64::MAX / 2;
        let ctx = ApplyCtx { index: self.index() + 1, proposed_at_ms: FAR_FUTURE_MS };
        self.apply(&ctx, command, &mut ChangeSet::new())
    }
    /// The instance with this id on a node.
    pub fn service_on(
        &self,
        tenancy: &Tenancy,
        peer: &PeerName,
        node: &str,
        id: &str,
    ) -> Option<&Arc<NodeService>> {
        self.node_row(tenancy, peer, node)?.services.get(&RowKey::new(tenancy, id))
    }
    /// The check with this id on a node.
    pub fn check_on(
        &self,
        tenancy: &Tenancy,
        peer: &PeerName,
        node: &str,
        id: &str,
    ) -> Option<&Arc<HealthCheck>> {
        self.node_row(tenancy, peer, node)?.checks.get(&RowKey::new(tenancy, id))
    }
    /// The session with this id.
    pub fn session(&self, tenancy: &Tenancy, id: &str) -> Option<&Arc<Session>> {
        self.session_table(tenancy)?.get(id)
    }
    /// The prepared query with this id.
    pub fn prepared_query(&self, id: &str) -> Option<&Arc<PreparedQuery>> {
        self.queries.get(id)
    }
    /// The token with this accessor.
    pub fn acl_token(&self, accessor: &str) -> Option<Arc<AclToken>> {
        self.acl.token(accessor)
    }
    /// Looks up a token by its secret ID. The anonymous token always exists.
    pub fn acl_token_by_secret(&self, secret: &str) -> Option<Arc<AclToken>> {
        self.acl.token_by_secret(secret)
    }
    /// Returns the token with the names of its linked policies and roles filled in.
    pub fn shown_token(&self, token: &Arc<AclToken>) -> Arc<AclToken> {
        self.acl.shown_token(token)
    }
    /// The policy with this id.
    pub fn acl_policy(&self, id: &str) -> Option<Arc<AclPolicy>> {
        self.acl.policy(id)
    }
    /// The role with this id.
    pub fn acl_role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.acl.role(id)
    }
    /// The binding rule with this id.
    pub fn binding_rule(&self, id: &str) -> Option<&Arc<BindingRule>> {
        self.acl.rule(id)
    }
    /// The secret that authenticates requests between servers. Empty until a leader generates it.
    pub fn server_secret(&self) -> &SecretToken {
        self.acl.server_secret()
    }
    /// Whether any global token is stored. In a secondary datacenter, that means that tokens have been replicated.
    pub fn has_global_tokens(&self) -> bool {
        self.acl.has_global_tokens()
    }
    /// Index of the last ACL bootstrap or reset, or 0 if there was none.
    pub fn bootstrapped_at(&self) -> u64 {
        self.acl.bootstrapped_at()
    }
    /// The token stored with a prepared query, or empty. It replaces the caller's token when the query is executed.
    pub fn token_of(&self, request: &Execute) -> SecretToken {
        let explain = Execute { explain: true, ..request.clone() };
        execute(self, &explain).query.map(|query| query.token.clone()).unwrap_or_default()
    }
}
