//! Stored ACL tokens, policies, roles, auth methods and binding rules, with their commands and queries.
//!
//! Rules are opaque text here and in the catalog. The `acl` crate interprets them.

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

/// Accessor ID of the anonymous token.
pub const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// Secret ID of the anonymous token.
pub const ANONYMOUS_SECRET: &str = "anonymous";
/// ID of the built-in policy that allows everything.
pub const GLOBAL_MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// The description of the token that a bootstrap creates.
pub const BOOTSTRAP_DESCRIPTION: &str = "Bootstrap Token (Global Management)";
/// ID of the built-in policy that allows all reads.
pub const GLOBAL_READ_ONLY: &str = "00000000-0000-0000-0000-000000000002";
/// IDs with this prefix are reserved.
pub const RESERVED_PREFIX: &str = "00000000-0000-0000-0000-0000000000";
/// Placeholder for a redacted secret.
pub const HIDDEN: &str = "<hidden>";
/// Maximum size of a policy's rules, in bytes.
pub const RULES_BYTES_MAX: usize = 4 << 20;
/// Minimum token TTL, in milliseconds.
pub const TOKEN_LIFE_MIN_MS: u64 = 60_000;

/// A link from a token or role to a policy or role.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct AclLink {
    /// ID of the target; `""` in requests that link by name.
    pub id: Str,
    /// Name of the target. Filled in on read, not stored.
    pub name: Str,
}

/// Grants the permissions that a service and its sidecar need.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// The service.
    pub service: Str,
    /// Datacenters where this applies; empty means all.
    pub datacenters: Vec<Str>,
}

/// Grants the permissions that a node needs.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The node.
    pub node: Str,
    /// The datacenter where this applies.
    pub datacenter: Str,
}

/// A policy generated from a template.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// Name of the template.
    pub template: Str,
    /// Value of the template variable `name`, or `""`.
    pub name: Str,
    /// Datacenters where this applies; empty means all.
    pub datacenters: Vec<Str>,
}

/// The policies and identities attached to a token or role.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct AclGrants {
    /// Policies.
    pub policies: Vec<AclLink>,
    /// Service identities.
    pub services: Vec<ServiceIdentity>,
    /// Node identities.
    pub nodes: Vec<NodeIdentity>,
    /// Templated policies.
    pub templated: Vec<TemplatedPolicy>,
}

extensible! {
    /// A token.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclToken {
        /// The public accessor ID.
        pub accessor: Str,
        /// The secret ID, sent with requests.
        pub secret: SecretToken,
        /// Human-readable description.
        pub description: Str,
        /// Permissions granted directly rather than through roles.
        pub grants: AclGrants,
        /// Roles.
        pub roles: Vec<AclLink>,
        /// Whether the token is valid only in the datacenter that created it.
        pub local: bool,
        /// The auth method that created the token, or `""`.
        pub auth_method: Str,
        /// Namespace of the auth method; `""` means the token's namespace.
        pub auth_method_namespace: Str,
        /// Creation time, in Unix milliseconds.
        pub created_at_ms: u64,
        /// Expiration time, in Unix milliseconds.
        pub expires_at_ms: Option<u64>,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    added {
        /// A label for people. It need not be unique.
        pub name: Str => optional(1, format = 6),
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

    /// Whether the token has expired.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at| at <= now_ms)
    }
}

extensible! {
    /// A policy.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclPolicy {
        /// The ID, a UUID.
        pub id: Str,
        /// The name, unique within its namespace.
        pub name: Str,
        /// Human-readable description.
        pub description: Str,
        /// The policy's rules in HCL or JSON, exactly as submitted.
        pub rules: Str,
        /// Datacenters where this applies; empty means all.
        pub datacenters: Vec<Str>,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// A named set of policies and identities.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AclRole {
        /// The ID, a UUID.
        pub id: Str,
        /// The name, unique within its namespace.
        pub name: Str,
        /// Human-readable description.
        pub description: Str,
        /// The role's permissions.
        pub grants: AclGrants,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    named by name
}

extensible! {
    /// A trusted external identity provider.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AuthMethod {
        /// The name, unique within its namespace.
        pub name: Str,
        /// The auth method's type: `jwt`, `oidc`, `kubernetes` or `aws-iam`.
        pub kind: Str,
        /// Name shown in user interfaces.
        pub display_name: Str,
        /// Human-readable description.
        pub description: Str,
        /// TTL of the tokens that it creates, in nanoseconds; 0 means no expiry.
        pub max_token_ttl_ns: u64,
        /// The scope of the tokens that a login creates: `local` or `global`. Empty means `local`.
        pub token_locality: Str,
        /// Type-specific configuration.
        pub config: Option<Opaque>,
        /// `(selector, namespace)` pairs that choose the namespace of new tokens. The first match wins.
        pub namespace_rules: Vec<(Str, Str)>,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    added {
        /// The name of the tokens that it creates, with `${…}` interpolation.
        pub token_name_format: Str => optional(1, format = 6),
    }
    named by name
}

extensible! {
    /// Maps identities verified by an auth method to permissions.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct BindingRule {
        /// The ID, a UUID.
        pub id: Str,
        /// Human-readable description.
        pub description: Str,
        /// Name of the auth method.
        pub auth_method: Str,
        /// Filter expression over the identity's attributes; empty matches every identity.
        pub selector: Str,
        /// What the rule binds a token to: `service`, `node`, `role`, `policy` or `templated-policy`.
        pub bind_type: Str,
        /// Name of the bind target, with `${…}` interpolation.
        pub bind_name: Str,
        /// Value of a templated policy's `name` variable, with `${…}` interpolation.
        pub bind_var: Str,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    named by id
}

/// An ACL write.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AclCommand {
    /// Creates the first management token. A repeated bootstrap is rejected, unless `reset` is the reset index that the rejection reports.
    Bootstrap {
        /// Accessor of the token.
        accessor: Str,
        /// Secret ID of the token.
        secret: SecretToken,
        /// The reset index.
        reset: Option<u64>,
    },
    /// Makes sure that a management token with this secret exists (`acl.tokens.initial_management`).
    EnsureManagement {
        /// Accessor ID to use if the token is created.
        accessor: Str,
        /// Secret ID of the token.
        secret: SecretToken,
        /// Agent tokens to create together with the first management token. Later commands ignore this list, so that a deleted token stays
        /// deleted.
        nodes: Vec<NodeToken>,
    },
    /// Sets the secret that authenticates requests between this datacenter's servers. Each new leader rotates it.
    ServerSecret(SecretToken),
    /// Stores a token.
    TokenSet(Box<TokenWrite>),
    /// Removes a token.
    TokenDelete {
        /// Accessor ID.
        accessor: Str,
    },
    /// Deletes the caller's token, which an auth method created.
    Logout {
        /// Accessor ID.
        accessor: Str,
    },
    /// Deletes expired tokens.
    TokensExpire {
        /// Accessor IDs.
        accessors: Vec<Str>,
    },
    /// Updates a policy, or creates it if its ID is unknown and `create` is set.
    PolicySet {
        /// The policy.
        policy: Box<AclPolicy>,
        /// Create rather than update.
        create: bool,
    },
    /// Removes a policy, and every link to it.
    PolicyDelete {
        /// Policy ID.
        id: Str,
    },
    /// Stores a role.
    RoleSet {
        /// The role.
        role: Box<AclRole>,
        /// Create rather than update.
        create: bool,
    },
    /// Removes a role, and every link to it.
    RoleDelete {
        /// Role ID.
        id: Str,
    },
    /// Stores an auth method.
    AuthMethodSet {
        /// The method.
        method: Box<AuthMethod>,
    },
    /// Removes an auth method with its rules and tokens.
    AuthMethodDelete {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Name of the auth method.
        name: Str,
    },
    /// Stores a binding rule.
    BindingRuleSet {
        /// The rule.
        rule: Box<BindingRule>,
        /// Create rather than update.
        create: bool,
    },
    /// Removes a binding rule.
    BindingRuleDelete {
        /// Binding rule ID.
        id: Str,
    },
    /// Atomically applies rows replicated from the primary datacenter.
    Replicate(Box<AclReplica>),
}

impl AclCommand {
    /// Whether the command is applied in the primary datacenter and replicated. Writes of local tokens are not.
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

    /// Returns which agents may submit this command.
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
    /// The node's datacenter.
    pub datacenter: Str,
    /// Accessor of the token.
    pub accessor: Str,
    /// Secret ID of the token.
    pub secret: SecretToken,
}

/// A token to be stored.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct TokenWrite {
    /// The token. Links may use a name instead of an ID. The creation time is ignored.
    pub token: AclToken,
    /// The kind of write.
    pub purpose: TokenPurpose,
    /// TTL in nanoseconds; 0 if unset. The leader converts it to an expiration time.
    pub ttl_ns: i64,
}

/// The kind of a token write.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TokenPurpose {
    /// Creates a token.
    #[default]
    Create,
    /// Updates a token's name, description and permissions.
    Update,
    /// Creates a token for an identity that an auth method has verified.
    Login,
}

/// ACL changes replicated from the primary datacenter.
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
    /// Adds a policy, role or token to the lists of objects to delete.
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

    /// Returns the modify indexes of the policies, roles and tokens to store.
    pub fn indexes(&self) -> impl Iterator<Item = u64> {
        let (policies, roles) = (self.policies.iter().map(|p| p.index), self.roles.iter().map(|r| r.index));
        policies.chain(roles).chain(self.tokens.iter().map(|t| t.index)).map(|index| index.modify)
    }
}

/// Identifies a replicated ACL object. Policies sort before roles and roles before tokens, so an object follows those that it links to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum ReplicaKey {
    /// A policy, by id.
    Policy(Str),
    /// A role, by id.
    Role(Str),
    /// A global token, by accessor.
    Token(Str),
}

/// Digests that let a secondary datacenter find changed ACL objects. The objects are hashed by ID into 256 buckets.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaSummary {
    /// The digest of each hash bucket of ACL objects; 0 for an empty bucket.
    pub buckets: BTreeMap<u8, u128>,
    /// The digest of each ACL object in those hash buckets whose digest differs from the caller's. Limited to one page, in bucket order.
    pub listed: BTreeMap<u8, Vec<(ReplicaKey, u128)>>,
}

/// An ACL read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum AclQuery {
    /// The caller's own token. Needs no permission.
    Own,
    /// One token.
    Token {
        /// Accessor ID.
        accessor: Str,
    },
    /// Tokens that match all non-empty filters.
    Tokens {
        /// Selects only the tokens linked to the policy with this ID.
        policy: Str,
        /// Selects only the tokens linked to the role with this ID.
        role: Str,
        /// Selects only the tokens created by this auth method.
        auth_method: Str,
        /// Selects only the tokens with a service identity of this name.
        service: Str,
    },
    /// One policy by id, or by name.
    Policy {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// The policy's ID, or empty to look the policy up by name.
        id: Str,
        /// The policy's name, used if `id` is empty.
        name: Str,
    },
    /// Policies.
    Policies {
        /// Partition and namespace.
        tenancy: Tenancy,
    },
    /// One role by id, or by name.
    Role {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// The role's ID, or empty to look the role up by name.
        id: Str,
        /// The role's name, used if `id` is empty.
        name: Str,
    },
    /// All roles, or the roles linked to a policy.
    Roles {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Selects only the roles linked to the policy with this ID; empty selects all roles.
        policy: Str,
    },
    /// One auth method.
    AuthMethod {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Name of the auth method.
        name: Str,
    },
    /// Auth methods.
    AuthMethods {
        /// Partition and namespace.
        tenancy: Tenancy,
    },
    /// One binding rule.
    BindingRule {
        /// Binding rule ID.
        id: Str,
    },
    /// All binding rules, or the rules of one auth method.
    BindingRules {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Selects only the binding rules of this auth method; empty selects all rules.
        auth_method: Str,
    },
    /// The caller's token with its roles and policies, for an agent that authorizes locally. Needs no permission.
    Resolve,
    /// All rows that secondary datacenters replicate.
    Replica {
        /// Whether to include tokens.
        tokens: bool,
    },
    /// Tokens that have expired by `now_ms`, for the leader to delete.
    Expired {
        /// The current time, in Unix milliseconds.
        now_ms: u64,
    },
    /// Returns digests of the replicated ACL objects. Needs format 3. A token without `acl:write` gets the response to a `Replica` query
    /// instead, because the digests are derived from secrets.
    ReplicaSummary {
        /// The caller's bucket digests. The response lists the rows of buckets that differ.
        known: BTreeMap<u8, u128>,
    },
    /// Fetches replicated rows as [`AclAnswer::Replica`], in the order of `keys`, up to the page size. Needs format 3.
    ReplicaRows {
        /// The rows to fetch. Missing rows are reported as removed.
        keys: Vec<ReplicaKey>,
    },
    /// Like `Tokens`, but limited to one namespace. Needs format 3.
    TokensIn {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Selects only the tokens linked to the policy with this ID.
        policy: Str,
        /// Selects only the tokens linked to the role with this ID.
        role: Str,
        /// Selects only the tokens created by this auth method.
        auth_method: Str,
        /// Selects only the tokens with a service identity of this name.
        service: Str,
    },
}

/// The result of an ACL query.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant answers the query of the same name")]
pub enum AclAnswer {
    Tokens(Vec<Arc<AclToken>>),
    Policies(Vec<Arc<AclPolicy>>),
    Roles(Vec<Arc<AclRole>>),
    AuthMethods(Vec<Arc<AuthMethod>>),
    BindingRules(Vec<Arc<BindingRule>>),
    /// The resolved token with its policies, or `None` if the token does not exist.
    Resolved(Option<Box<Resolved>>),
    Replica(Box<AclReplica>),
    Expired(Vec<Str>),
    ReplicaSummary(Box<ReplicaSummary>),
}

impl AclAnswer {
    /// Returns the tokens, or `None` for another variant.
    pub fn tokens(self) -> Option<Vec<Arc<AclToken>>> {
        if let Self::Tokens(rows) = self { Some(rows) } else { None }
    }
    /// Returns the policies, or `None` for another variant.
    pub fn policies(self) -> Option<Vec<Arc<AclPolicy>>> {
        if let Self::Policies(rows) = self { Some(rows) } else { None }
    }
    /// Returns the roles, or `None` for another variant.
    pub fn roles(self) -> Option<Vec<Arc<AclRole>>> {
        if let Self::Roles(rows) = self { Some(rows) } else { None }
    }
    /// Returns the auth methods, or `None` for another variant.
    pub fn auth_methods(self) -> Option<Vec<Arc<AuthMethod>>> {
        if let Self::AuthMethods(rows) = self { Some(rows) } else { None }
    }
    /// Returns the binding rules, or `None` for another variant.
    pub fn binding_rules(self) -> Option<Vec<Arc<BindingRule>>> {
        if let Self::BindingRules(rows) = self { Some(rows) } else { None }
    }
}

/// A token with the roles and policies that determine its permissions.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Resolved {
    /// The token.
    pub token: Arc<AclToken>,
    /// The token's roles.
    pub roles: Vec<Arc<AclRole>>,
    /// Policies of the token and of its roles, each once.
    pub policies: Vec<Arc<AclPolicy>>,
}
