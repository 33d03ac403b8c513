//! The ACL table: tokens, policies, roles, auth methods and binding rules.
//!
//! Tokens and roles reference policies and roles by ID. Dangling references are dropped on read, so deleting a policy modifies no token.

mod digests;
mod lookup;
mod names;
mod read;
mod write;

use crate::{
    snapshot::{AclState, Parts, Record},
    topic::AclTopic,
};
use digests::Digests;
use imbl::OrdMap;
use lookup::Lookup;
use std::sync::{Arc, LazyLock};
use types::{
    SecretToken, Str, Tenancy,
    acl::{
        ANONYMOUS, ANONYMOUS_SECRET, AclPolicy, AclRole, AclToken, AuthMethod, BindingRule,
        GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY, ReplicaKey, builtin,
    },
    names::fold,
    record::RaftIndex,
};

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct AclTable {
    /// Tokens by accessor ID.
    tokens: OrdMap<Str, Arc<AclToken>>,
    /// Accessor IDs that contain uppercase letters, by their lowercase form.
    capitalized: Lookup<Str>,
    global_tokens: usize,
    /// Accessor IDs by secret ID.
    secrets: Lookup<Str>,
    /// Expiring tokens, ordered by expiration time and accessor ID.
    expiries: OrdMap<(u64, Str), ()>,
    /// Policies by ID. Built-in policies are stored only if modified.
    policies: OrdMap<Str, Arc<AclPolicy>>,
    /// Policy IDs by tenancy and case-folded name.
    policy_names: Lookup<(Tenancy, Str)>,
    roles: OrdMap<Str, Arc<AclRole>>,
    role_names: Lookup<(Tenancy, Str)>,
    methods: OrdMap<(Tenancy, Str), Arc<AuthMethod>>,
    rules: OrdMap<Str, Arc<BindingRule>>,
    digests: Digests,
    pub state: AclState,
}

fn anonymous() -> AclToken {
    AclToken {
        accessor: Str::new_static(ANONYMOUS),
        secret: SecretToken::new(ANONYMOUS_SECRET),
        description: Str::new_static("Anonymous Token"),
        index: RaftIndex { create: 1, modify: 1 },
        ..AclToken::default()
    }
}

impl AclTable {
    /// Whether the ACL table was never written. Such a table is left out of snapshots, so that older releases can read them.
    pub fn is_untouched(&self) -> bool {
        self.state == AclState::default()
    }
    /// The secret that authenticates requests between servers. Empty until it is generated.
    pub fn server_secret(&self) -> &SecretToken {
        &self.state.server_secret
    }
    /// Index of the last ACL bootstrap or reset, or 0 if there was none.
    pub fn bootstrapped_at(&self) -> u64 {
        self.state.bootstrapped
    }

    pub fn has_global_tokens(&self) -> bool {
        self.global_tokens > 0
    }

    pub fn index(&self, topic: &AclTopic) -> u64 {
        if let AclTopic::Linked(id) = topic {
            let stored = self.policies.get(id).map(|p| p.index).or(self.roles.get(id).map(|r| r.index));
            return stored
                .map_or(self.index(&AclTopic::Policies).max(self.index(&AclTopic::Roles)), |i| i.modify);
        }
        let AclTopic::Token(accessor) = topic else { return self.state.changed[topic.place()] };
        // Use the table's index if several accessor IDs differ only in case. The lookup may then switch to another token, whose own index
        // could be lower.
        let only = self.tokens.get(accessor).filter(|_| self.capitalized.get(accessor).is_none());
        only.map_or(self.state.changed[0], |t| t.index.modify)
    }

    /// Looks up an accessor ID case-insensitively, and returns it as stored, or `given` if there is no such token. An exact match wins,
    /// because earlier releases may have stored IDs that differ only in case.
    pub fn stored_accessor(&self, given: &Str) -> Str {
        let folded = fold(given);
        let found = [given, &folded].into_iter().find(|id| self.tokens.contains_key(*id));
        found.or_else(|| self.capitalized.get(&folded)).unwrap_or(given).clone()
    }

    pub fn token(&self, accessor: &str) -> Option<Arc<AclToken>> {
        let stored = self.tokens.get(accessor).cloned();
        stored.or_else(|| (accessor == ANONYMOUS).then(|| Arc::new(anonymous())))
    }
    /// Looks up a token by its secret ID.
    pub fn token_by_secret(&self, secret: &str) -> Option<Arc<AclToken>> {
        match secret {
            "" | ANONYMOUS_SECRET => self.token(ANONYMOUS),
            secret => self.tokens.get(self.secrets.get(secret)?).cloned(),
        }
    }
    pub fn policy(&self, id: &str) -> Option<Arc<AclPolicy>> {
        static BUILTIN: LazyLock<Vec<Arc<AclPolicy>>> = LazyLock::new(|| {
            [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY]
                .into_iter()
                .filter_map(builtin::policy)
                .map(Arc::new)
                .collect()
        });
        self.policies.get(id).or_else(|| BUILTIN.iter().find(|policy| policy.id == id)).cloned()
    }
    /// The policy with exactly this name.
    pub fn policy_named(&self, tenancy: &Tenancy, name: &str) -> Option<Arc<AclPolicy>> {
        self.policies_spelled(tenancy, name).find(|p| p.name == name)
    }
    /// The policies that match this name case-insensitively. Earlier releases allowed names that differ only in case.
    fn policies_spelled<'a>(
        &'a self,
        tenancy: &'a Tenancy,
        name: &'a str,
    ) -> impl Iterator<Item = Arc<AclPolicy>> {
        let stored = self.policy_names.holders(&(tenancy.clone(), fold(name))).map(Str::as_str);
        let found = stored.chain([GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY]).filter_map(|id| self.policy(id));
        found.filter(move |p| p.tenancy == *tenancy && (p.name == name || fold(&p.name) == fold(name)))
    }
    pub fn policies(&self, tenancy: &Tenancy) -> Vec<Arc<AclPolicy>> {
        let missing =
            [GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY].into_iter().filter(|id| !self.policies.contains_key(*id));
        let mut all: Vec<_> =
            self.policies.values().cloned().chain(missing.filter_map(|id| self.policy(id))).collect();
        all.retain(|p| p.tenancy == *tenancy);
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }
    pub fn role(&self, id: &str) -> Option<&Arc<AclRole>> {
        self.roles.get(id)
    }
    /// The role with exactly this name.
    pub fn role_named(&self, tenancy: &Tenancy, name: &str) -> Option<&Arc<AclRole>> {
        self.roles_spelled(tenancy, name).find(|r| r.name == name)
    }
    /// The roles that match this name case-insensitively.
    fn roles_spelled(&self, tenancy: &Tenancy, name: &str) -> impl Iterator<Item = &Arc<AclRole>> + use<'_> {
        self.role_names.holders(&(tenancy.clone(), fold(name))).filter_map(|id| self.roles.get(id))
    }
    pub fn method(&self, tenancy: &Tenancy, name: &str) -> Option<&Arc<AuthMethod>> {
        self.methods.get(&(tenancy.clone(), Str::new(name)))
    }
    pub fn rule(&self, id: &str) -> Option<&Arc<BindingRule>> {
        self.rules.get(id)
    }

    /// The tenancy of each policy, role and auth method. Binding rules share their auth method's tenancy.
    pub fn tenancies(&self) -> impl Iterator<Item = &Tenancy> {
        let (policies, roles) = (self.policies.values(), self.roles.values());
        let methods = self.methods.values().map(|m| &m.tenancy);
        policies.map(|p| &p.tenancy).chain(roles.map(|r| &r.tenancy)).chain(methods)
    }

    /// Counts the rows of each kind in the tenancies that match `owner`.
    pub fn held_by(&self, owner: impl Fn(&Tenancy) -> bool) -> [(&'static str, usize); 2] {
        let tokens = self.tokens.values().filter(|t| owner(&t.tenancy)).count();
        let policies = self.policies.values().filter(|p| owner(&p.tenancy)).count();
        let roles = self.roles.values().filter(|r| owner(&r.tenancy)).count();
        let methods = self.methods.values().filter(|m| owner(&m.tenancy)).count();
        [("tokens", tokens), ("policies, roles and auth methods", policies + roles + methods)]
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if self.is_untouched() {
            return;
        }
        parts.head(Record::AclState(Box::new(self.state.clone())));
        parts.rows(&self.policies, |_, row| Record::AclPolicy(row.clone()));
        parts.rows(&self.roles, |_, row| Record::AclRole(row.clone()));
        parts.rows(&self.methods, |_, row| Record::AuthMethod(row.clone()));
        parts.rows(&self.rules, |_, row| Record::BindingRule(row.clone()));
        parts.rows(&self.tokens, |_, row| Record::AclToken(row.clone()));
    }

    /// Inserts a token, without advancing Raft indexes or notifying watchers.
    pub fn put_token(&mut self, row: Arc<AclToken>) {
        self.take_token(&row.accessor.clone());
        if let Some(at) = row.expires_at_ms {
            self.expiries.insert((at, row.accessor.clone()), ());
        }
        let folded = fold(&row.accessor);
        if folded != row.accessor {
            self.capitalized.insert(folded, row.accessor.clone());
        }
        self.secrets.insert(Str::new(row.secret.expose()), row.accessor.clone());
        if !row.local {
            self.global_tokens += 1;
            self.digests.insert(
                ReplicaKey::Token(row.accessor.clone()),
                &AclToken { index: RaftIndex::default(), ..AclToken::clone(&row) },
            );
        }
        self.tokens.insert(row.accessor.clone(), row);
    }
    fn take_token(&mut self, accessor: &str) -> Option<Arc<AclToken>> {
        let row = self.tokens.remove(accessor)?;
        if !row.local {
            self.global_tokens -= 1;
            self.digests.remove(&ReplicaKey::Token(row.accessor.clone()));
        }
        self.capitalized.remove(&fold(accessor), accessor);
        self.secrets.remove(&Str::new(row.secret.expose()), accessor);
        if let Some(at) = row.expires_at_ms {
            self.expiries.remove(&(at, row.accessor.clone()));
        }
        Some(row)
    }
    /// Inserts a policy, without advancing Raft indexes or notifying watchers.
    pub fn put_policy(&mut self, row: Arc<AclPolicy>) {
        self.take_policy(&row.id.clone());
        self.policy_names.insert((row.tenancy.clone(), fold(&row.name)), row.id.clone());
        self.digests.insert(
            ReplicaKey::Policy(row.id.clone()),
            &AclPolicy { index: RaftIndex::default(), ..AclPolicy::clone(&row) },
        );
        self.policies.insert(row.id.clone(), row);
    }
    fn take_policy(&mut self, id: &str) -> Option<Arc<AclPolicy>> {
        let row = self.policies.remove(id)?;
        self.digests.remove(&ReplicaKey::Policy(row.id.clone()));
        self.policy_names.remove(&(row.tenancy.clone(), fold(&row.name)), id);
        Some(row)
    }
    /// Inserts a role, without advancing Raft indexes or notifying watchers.
    pub fn put_role(&mut self, row: Arc<AclRole>) {
        self.take_role(&row.id.clone());
        self.role_names.insert((row.tenancy.clone(), fold(&row.name)), row.id.clone());
        self.digests.insert(
            ReplicaKey::Role(row.id.clone()),
            &AclRole { index: RaftIndex::default(), ..AclRole::clone(&row) },
        );
        self.roles.insert(row.id.clone(), row);
    }
    fn take_role(&mut self, id: &str) -> Option<Arc<AclRole>> {
        let row = self.roles.remove(id)?;
        self.digests.remove(&ReplicaKey::Role(row.id.clone()));
        self.role_names.remove(&(row.tenancy.clone(), fold(&row.name)), id);
        Some(row)
    }
    /// Inserts an auth method, without advancing Raft indexes or notifying watchers.
    pub fn put_method(&mut self, row: Arc<AuthMethod>) {
        self.methods.insert((row.tenancy.clone(), row.name.clone()), row);
    }
    /// Inserts a binding rule, without advancing Raft indexes or notifying watchers.
    pub fn put_rule(&mut self, row: Arc<BindingRule>) {
        self.rules.insert(row.id.clone(), row);
    }
}
