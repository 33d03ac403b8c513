//! Access control: tokens, policies, roles, auth methods and binding rules, as they are stored, and how they change.
//!
//! What rules mean is the business of the crate `acl`; here and in the catalog they are text.

pub mod builtin;
mod defaults;

pub use defaults::NamespaceDefaults;

use crate::{
    codec::extensible,
    command::Writer,
    names::{Opaque, SecretToken, Str, Tenancy},
    record::RaftIndex,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Accessor of the token that requests without one have.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// Its secret.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// Policy that permits everything.
pub const GLOBAL_MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// The description of the token that a bootstrap creates.
pub const BOOTSTRAP_DESCRIPTION: &str = "Bootstrap Token (Global Management)";
/// Policy that permits to read everything.
pub const GLOBAL_READ_ONLY: &str = "00000000-0000-0000-0000-000000000002";
/// Ids that begin so are given to nobody.
pub const RESERVED_PREFIX: &str = "00000000-0000-0000-0000-0000000000";
/// What is shown in place of a secret.
pub const HIDDEN: &str = "<hidden>";
/// Largest text of rules, bytes.
pub const RULES_BYTES_MAX: usize = 4 << 20;
/// Shortest life of a token, milliseconds.
pub const TOKEN_LIFE_MIN_MS: u64 = 60_000;

/// What a token or role refers to.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct AclLink {
    /// Id; `""` in requests that name it.
    pub id: Str,
    /// Name; filled when it is read, not stored.
    pub name: Str,
}

/// Rules for a service and its sidecar.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// The service.
    pub service: Str,
    /// Where it counts; everywhere when empty.
    pub datacenters: Vec<Str>,
}

/// Rules for a node.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The node.
    pub node: Str,
    /// Where it counts.
    pub datacenter: Str,
}

/// Rules that are made of a template.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// Name of the template.
    pub template: Str,
    /// Its variable `name`, `""` for none.
    pub name: Str,
    /// Where it counts; everywhere when empty.
    pub datacenters: Vec<Str>,
}

/// What gives permissions, of a token or a role.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AclGrants {
    /// Policies.
    pub policies: Vec<AclLink>,
    /// Services.
    pub services: Vec<ServiceIdentity>,
    /// Nodes.
    pub nodes: Vec<NodeIdentity>,
    /// Templates.
    pub templated: Vec<TemplatedPolicy>,
}

extensible! {
    /// A token.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclToken {
        /// Its public id.
        pub accessor: Str,
        /// What requests carry.
        pub secret: SecretToken,
        /// For humans.
        pub description: Str,
        /// What it permits by itself.
        pub grants: AclGrants,
        /// Roles.
        pub roles: Vec<AclLink>,
        /// It counts in the datacenter only that made it.
        pub local: bool,
        /// The auth method that made it, `""` for none.
        pub auth_method: Str,
        /// Namespace of that method, `""` for the token's own.
        pub auth_method_namespace: Str,
        /// When it was made, Unix milliseconds.
        pub created_at_ms: u64,
        /// When it ends, Unix milliseconds.
        pub expires_at_ms: Option<u64>,
        /// Owner.
        pub tenancy: Tenancy,
        /// Indexes.
        pub index: RaftIndex,
    }
    named by accessor
}

impl AclToken {
    /// A token with the policy `global-management`.
    pub fn management(accessor: &Str, secret: &SecretToken, description: &'static str) -> Self {
        let policy = AclLink { id: Str::new_static(GLOBAL_MANAGEMENT), name: Str::default() };
        Self {
            accessor: accessor.clone(),
            secret: secret.clone(),
            description: Str::new_static(description),
            grants: AclGrants { policies: vec![policy], ..AclGrants::default() },
            ..Self::default()
        }
    }

    /// Whether its time is over.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }
}

extensible! {
    /// A policy.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclPolicy {
        /// UUID text.
        pub id: Str,
        /// Unique in its namespace.
        pub name: Str,
        /// For humans.
        pub description: Str,
        /// HCL or JSON, as it was written.
        pub rules: Str,
        /// Where it counts; everywhere when empty.
        pub datacenters: Vec<Str>,
        /// Owner.
        pub tenancy: Tenancy,
        /// Indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// Permissions under a name.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclRole {
        /// UUID text.
        pub id: Str,
        /// Unique in its namespace.
        pub name: Str,
        /// For humans.
        pub description: Str,
        /// What it permits.
        pub grants: AclGrants,
        /// Owner.
        pub tenancy: Tenancy,
        /// Indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// Whom to trust about who somebody is.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AuthMethod {
        /// Unique in its namespace.
        pub name: Str,
        /// `jwt`, `oidc`, `kubernetes`, `aws-iam`.
        pub kind: Str,
        /// For humans.
        pub display_name: Str,
        /// For humans.
        pub description: Str,
        /// How long its tokens live, nanoseconds; 0 = until they are deleted.
        pub max_token_ttl_ns: u64,
        /// `local`, `global`, or `""` for `local`.
        pub token_locality: Str,
        /// Settings of its kind.
        pub config: Option<Opaque>,
        /// Which namespace new tokens are in: selector and name; the first that fits.
        pub namespace_rules: Vec<(Str, Str)>,
        /// Owner.
        pub tenancy: Tenancy,
        /// Indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// What somebody is permitted who was recognised by an auth method.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct BindingRule {
        /// UUID text.
        pub id: Str,
        /// For humans.
        pub description: Str,
        /// The method.
        pub auth_method: Str,
        /// Whom it is for, an expression over what is known of them; everybody when empty.
        pub selector: Str,
        /// `service`, `node`, `role`, `policy`, `templated-policy`.
        pub bind_type: Str,
        /// Name of what they get, with `${…}`.
        pub bind_name: Str,
        /// Variable `name` of a templated policy, with `${…}`.
        pub bind_var: Str,
        /// Owner.
        pub tenancy: Tenancy,
        /// Indexes.
        pub index: RaftIndex,
    }
    named by id
}

/// A change of access control.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AclCommand {
    /// Makes the first management token. Refused once that was done, unless `reset` is the number that the refusal names.
    Bootstrap {
        /// Accessor of the token.
        accessor: Str,
        /// Its secret.
        secret: SecretToken,
        /// The number.
        reset: Option<u64>,
    },
    /// Makes sure that a management token with this secret exists (`acl.tokens.initial_management`).
    EnsureManagement {
        /// Accessor of the token if it is made.
        accessor: Str,
        /// Its secret.
        secret: SecretToken,
        /// Tokens of agents. They are made with the first management token only, so that one that was removed stays away.
        nodes: Vec<NodeToken>,
    },
    /// The secret by which servers of this datacenter know each other's requests, renewed by each leader.
    ServerSecret(SecretToken),
    /// Stores a token.
    TokenSet(Box<TokenWrite>),
    /// Removes a token.
    TokenDelete {
        /// Its accessor.
        accessor: Str,
    },
    /// Removes the token of the request, which an auth method made.
    Logout {
        /// Its accessor.
        accessor: Str,
    },
    /// Removes tokens whose time is over.
    TokensExpire {
        /// Their accessors.
        accessors: Vec<Str>,
    },
    /// Stores a policy, a new one if its id is not known and `create` is set.
    PolicySet {
        /// The policy.
        policy: Box<AclPolicy>,
        /// It is a new one.
        create: bool,
    },
    /// Removes a policy, and every link to it.
    PolicyDelete {
        /// Its id.
        id: Str,
    },
    /// Stores a role.
    RoleSet {
        /// The role.
        role: Box<AclRole>,
        /// It is a new one.
        create: bool,
    },
    /// Removes a role, and every link to it.
    RoleDelete {
        /// Its id.
        id: Str,
    },
    /// Stores an auth method.
    AuthMethodSet {
        /// The method.
        method: Box<AuthMethod>,
    },
    /// Removes an auth method with its rules and tokens.
    AuthMethodDelete {
        /// Owner.
        tenancy: Tenancy,
        /// Its name.
        name: Str,
    },
    /// Stores a binding rule.
    BindingRuleSet {
        /// The rule.
        rule: Box<BindingRule>,
        /// It is a new one.
        create: bool,
    },
    /// Removes a binding rule.
    BindingRuleDelete {
        /// Its id.
        id: Str,
    },
    /// Rows as the primary datacenter has them, in one step.
    Replicate(Box<AclReplica>),
}

impl AclCommand {
    /// Whether the primary datacenter applies it for all. A token that counts in one datacenter only is that one's own.
    pub fn is_global(&self) -> bool {
        match self {
            Self::TokenSet(write) => !write.token.local,
            Self::TokenDelete { .. }
            | Self::Logout { .. }
            | Self::PolicySet { .. }
            | Self::PolicyDelete { .. }
            | Self::RoleSet { .. }
            | Self::RoleDelete { .. } => true,
            Self::Bootstrap { .. }
            | Self::EnsureManagement { .. }
            | Self::ServerSecret(_)
            | Self::TokensExpire { .. }
            | Self::AuthMethodSet { .. }
            | Self::AuthMethodDelete { .. }
            | Self::BindingRuleSet { .. }
            | Self::BindingRuleDelete { .. }
            | Self::Replicate(_) => false,
        }
    }

    /// Who may have it written.
    pub fn writer(&self) -> Writer {
        match self {
            Self::EnsureManagement { .. }
            | Self::ServerSecret(_)
            | Self::TokensExpire { .. }
            | Self::Replicate(_) => Writer::Server,
            Self::Bootstrap { .. }
            | Self::TokenSet(_)
            | Self::TokenDelete { .. }
            | Self::Logout { .. }
            | Self::PolicySet { .. }
            | Self::PolicyDelete { .. }
            | Self::RoleSet { .. }
            | Self::RoleDelete { .. }
            | Self::AuthMethodSet { .. }
            | Self::AuthMethodDelete { .. }
            | Self::BindingRuleSet { .. }
            | Self::BindingRuleDelete { .. } => Writer::Agent,
        }
    }
}

/// A token for the agent of a node (`acl.tokens.initial_nodes`).
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeToken {
    /// Name of the node.
    pub node: Str,
    /// Its datacenter.
    pub datacenter: Str,
    /// Accessor of the token.
    pub accessor: Str,
    /// Its secret.
    pub secret: SecretToken,
}

/// A token to be stored.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct TokenWrite {
    /// The token. Links may have a name in place of an id; when it was made does not count.
    pub token: AclToken,
    /// What the request wants to do.
    pub purpose: TokenPurpose,
    /// How long it is to live, nanoseconds; 0 = not given. The leader turns it into an end.
    pub ttl_ns: i64,
}

/// What a request wants to do with a token.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TokenPurpose {
    /// A new one.
    #[default]
    Create,
    /// Another description, other permissions.
    Update,
    /// A new one, for somebody whom an auth method has recognised.
    Login,
}

/// Rows of the primary datacenter.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct AclReplica {
    /// Policies to store.
    pub policies: Vec<AclPolicy>,
    /// Policies to remove.
    pub policies_gone: Vec<Str>,
    /// Roles to store.
    pub roles: Vec<AclRole>,
    /// Roles to remove.
    pub roles_gone: Vec<Str>,
    /// Global tokens to store.
    pub tokens: Vec<AclToken>,
    /// Global tokens to remove.
    pub tokens_gone: Vec<Str>,
}

impl AclReplica {
    /// Adds a row to remove.
    pub fn remove(&mut self, key: ReplicaKey) {
        match key {
            ReplicaKey::Policy(id) => self.policies_gone.push(id),
            ReplicaKey::Role(id) => self.roles_gone.push(id),
            ReplicaKey::Token(accessor) => self.tokens_gone.push(accessor),
        }
    }

    /// Number of rows to remove.
    pub fn removals(&self) -> usize {
        self.policies_gone.len() + self.roles_gone.len() + self.tokens_gone.len()
    }

    /// Modify indexes of the rows to store.
    pub fn indexes(&self) -> impl Iterator<Item = u64> {
        let (policies, roles) = (self.policies.iter().map(|p| p.index), self.roles.iter().map(|r| r.index));
        policies.chain(roles).chain(self.tokens.iter().map(|t| t.index)).map(|index| index.modify)
    }
}

/// Identifies a replicated row. A row sorts after those that it can link to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum ReplicaKey {
    /// A policy, by id.
    Policy(Str),
    /// A role, by id.
    Role(Str),
    /// A global token, by accessor.
    Token(Str),
}

/// Digests of the replicated rows, which are spread over 256 buckets by their ids.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaSummary {
    /// Digest of every bucket; 0 for an empty one.
    pub buckets: BTreeMap<u8, u128>,
    /// Digests of all rows of the first buckets that differ, as many buckets as fit in a page.
    pub listed: BTreeMap<u8, Vec<(ReplicaKey, u128)>>,
}

/// A question about access control.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum AclQuery {
    /// The token of the request itself; needs no permission.
    Own,
    /// One token.
    Token {
        /// Its accessor.
        accessor: Str,
    },
    /// Tokens that meet all conditions that are not empty.
    Tokens {
        /// Id of a policy.
        policy: Str,
        /// Id of a role.
        role: Str,
        /// Name of an auth method.
        auth_method: Str,
        /// Name of a service identity.
        service: Str,
    },
    /// One policy by id, or by name.
    Policy {
        /// Owner.
        tenancy: Tenancy,
        /// Id, `""` to look by name.
        id: Str,
        /// Name.
        name: Str,
    },
    /// Policies.
    Policies {
        /// Owner.
        tenancy: Tenancy,
    },
    /// One role by id, or by name.
    Role {
        /// Owner.
        tenancy: Tenancy,
        /// Id, `""` to look by name.
        id: Str,
        /// Name.
        name: Str,
    },
    /// Roles, or those with a policy.
    Roles {
        /// Owner.
        tenancy: Tenancy,
        /// Id of the policy, `""` for all roles.
        policy: Str,
    },
    /// One auth method.
    AuthMethod {
        /// Owner.
        tenancy: Tenancy,
        /// Its name.
        name: Str,
    },
    /// Auth methods.
    AuthMethods {
        /// Owner.
        tenancy: Tenancy,
    },
    /// One binding rule.
    BindingRule {
        /// Its id.
        id: Str,
    },
    /// Binding rules, or those of a method.
    BindingRules {
        /// Owner.
        tenancy: Tenancy,
        /// Name of the method, `""` for all.
        auth_method: Str,
    },
    /// What the token of the request refers to, for an agent that decides by itself; needs no permission.
    Resolve,
    /// Everything that secondary datacenters copy.
    Replica {
        /// With tokens.
        tokens: bool,
    },
    /// Tokens whose time is over at this moment, Unix milliseconds (leader duty).
    Expired {
        /// The moment.
        now_ms: u64,
    },
    /// Digests of the replicated rows. Needs format 3. Digests cover secrets, so a token without `acl:write` gets the answer of
    /// `Replica` instead.
    ReplicaSummary {
        /// Digests of buckets as the sender has them. The rows of those that differ are listed.
        known: BTreeMap<u8, u128>,
    },
    /// Replicated rows, as [`AclAnswer::Replica`]: the first of `keys`, as many as fit in a page. Needs format 3.
    ReplicaRows {
        /// The rows. Those that do not exist are answered as removed.
        keys: Vec<ReplicaKey>,
    },
    /// As `Tokens`, of one namespace. Needs format 3.
    TokensIn {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Id of a policy.
        policy: Str,
        /// Id of a role.
        role: Str,
        /// Name of an auth method.
        auth_method: Str,
        /// Name of a service identity.
        service: Str,
    },
}

/// Rows of an answer about access control.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant answers the query of the same name")]
pub enum AclAnswer {
    Tokens(Vec<Arc<AclToken>>),
    Policies(Vec<Arc<AclPolicy>>),
    Roles(Vec<Arc<AclRole>>),
    AuthMethods(Vec<Arc<AuthMethod>>),
    BindingRules(Vec<Arc<BindingRule>>),
    /// `None`: there is no such token.
    Resolved(Option<Box<Resolved>>),
    Replica(Box<AclReplica>),
    Expired(Vec<Str>),
    ReplicaSummary(Box<ReplicaSummary>),
}

impl AclAnswer {
    /// The tokens, if that is what it holds.
    pub fn tokens(self) -> Option<Vec<Arc<AclToken>>> {
        if let Self::Tokens(rows) = self { Some(rows) } else { None }
    }
    /// The policies, if that is what it holds.
    pub fn policies(self) -> Option<Vec<Arc<AclPolicy>>> {
        if let Self::Policies(rows) = self { Some(rows) } else { None }
    }
    /// The roles, if that is what it holds.
    pub fn roles(self) -> Option<Vec<Arc<AclRole>>> {
        if let Self::Roles(rows) = self { Some(rows) } else { None }
    }
    /// The auth methods, if that is what it holds.
    pub fn auth_methods(self) -> Option<Vec<Arc<AuthMethod>>> {
        if let Self::AuthMethods(rows) = self { Some(rows) } else { None }
    }
    /// The binding rules, if that is what it holds.
    pub fn binding_rules(self) -> Option<Vec<Arc<BindingRule>>> {
        if let Self::BindingRules(rows) = self { Some(rows) } else { None }
    }
}

/// A token with all that decides what it permits.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Resolved {
    /// The token.
    pub token: Arc<AclToken>,
    /// Its roles.
    pub roles: Vec<Arc<AclRole>>,
    /// Policies of the token and of its roles, each once.
    pub policies: Vec<Arc<AclPolicy>>,
}
