//! Topics: the parts of the state that writes touch and blocking queries subscribe to.

use crate::scope::Scope;
use smallvec::SmallVec;
use types::{
    Str, Tenancy,
    acl::AclQuery,
    entry::{EntryKey, EntryKind},
    record::status,
};

/// The state of a health check. All non-standard statuses share one state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CheckState {
    /// `passing`
    Passing,
    /// `warning`
    Warning,
    /// `critical`
    Critical,
    /// Any other status.
    Other,
}

impl CheckState {
    pub(crate) const ALL: [Self; 4] = [Self::Passing, Self::Warning, Self::Critical, Self::Other];
    /// All but [`Self::Passing`].
    pub(crate) const FAILING: [Self; 3] = [Self::Warning, Self::Critical, Self::Other];

    /// Classifies a status string.
    pub fn of(word: &str) -> Self {
        match word {
            status::PASSING => Self::Passing,
            status::WARNING => Self::Warning,
            status::CRITICAL => Self::Critical,
            _ => Self::Other,
        }
    }
}

/// A part of the state that blocking queries can subscribe to. Names are case-folded.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Topic {
    /// Node rows of a partition (scope of nodes).
    Nodes(Scope),
    /// A node's row and its service rows (scope of nodes).
    NodeServices(Scope, Str),
    /// A node's checks (scope of nodes).
    NodeChecks(Scope, Str),
    /// Names of services and their tags.
    ServiceNames(Scope),
    /// Any service row, or the node row below one.
    ServiceRows(Scope),
    /// Instances of one name, their nodes and checks.
    Service(Scope, Str),
    /// Mesh-capable instances of one service.
    Connect(Scope, Str),
    /// Checks of any state.
    Checks(Scope),
    /// Checks that are, or were, in one state.
    CheckState(Scope, CheckState),
    /// Addresses of any node or service.
    Addresses,
    /// One key. Never listed by [`crate::ChangeSet::topics`]; see [`crate::ChangeSet::kv_keys`].
    Kv(Tenancy, Str),
    /// All keys under a prefix. Never listed by [`crate::ChangeSet::topics`]; see [`crate::ChangeSet::kv_keys`].
    KvPrefix(Tenancy, Str),
    /// One configuration entry.
    ConfigEntry(Tenancy, EntryKey),
    /// Configuration entries of a kind.
    ConfigKind(Tenancy, EntryKind),
    /// All configuration entries.
    ConfigEntries(Tenancy),
    /// Configuration entries of a kind in all partitions and namespaces.
    EveryConfigKind(EntryKind),
    /// One session.
    Session(Tenancy, Str),
    /// Sessions.
    Sessions(Tenancy),
    /// Sessions on a node.
    NodeSessions(Tenancy, Str),
    /// Network coordinates of all nodes (scope of nodes).
    Coordinates(Scope),
    /// Network coordinate of one node (scope of nodes).
    Coordinate(Scope, Str),
    /// Virtual IP of a service.
    VirtualIp(Scope, Str),
    /// The row of one namespace, which holds its default policies and roles.
    Namespace(Tenancy),
    /// Access control.
    Acl(AclTopic),
    /// A whole table.
    TableTopic(TableTopic),
}

/// A topic that covers a whole table. Finer-grained topics are in [`Topic`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum TableTopic {
    /// CA roots.
    CaRoots,
    /// CA configuration.
    CaConfig,
    /// Autopilot's settings.
    Autopilot,
    /// Mesh gateways of the datacenters.
    FederationStates,
    /// Configuration entries of all partitions and namespaces.
    ConfigEntries,
    /// Partitions and namespaces that exist.
    Tenancies,
    /// Prepared queries.
    PreparedQueries,
    /// Sessions and keys with a TTL.
    Deadlines,
    /// Checks of all partitions and namespaces.
    Checks,
    /// Which local services exist, their kinds, and whether they have mesh instances. Its index advances with every service row.
    ServiceKinds,
    /// Peerings, with their secrets, trust bundles and imported names.
    Peerings,
    /// Trust bundles of peers.
    TrustBundles,
    /// Names imported from peers, and whether the mesh can reach them.
    Imports,
}

impl From<TableTopic> for Topic {
    fn from(table: TableTopic) -> Self {
        Self::TableTopic(table)
    }
}

/// A part of the ACL state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum AclTopic {
    /// Any token.
    Tokens,
    /// The token with this lower-case accessor.
    Token(Str),
    /// The policy or role with this ID.
    Linked(Str),
    /// Policies.
    Policies,
    /// Roles.
    Roles,
    /// Auth methods.
    AuthMethods,
    /// Binding rules.
    BindingRules,
}

impl AclTopic {
    /// The topic of a token, whatever the case of its accessor.
    pub fn token(accessor: &str) -> Self {
        Self::Token(types::names::fold(accessor))
    }
    /// The topics that an ACL query depends on.
    pub(crate) fn of(query: &AclQuery) -> SmallVec<Self, 3> {
        match query {
            // Results include the names of linked policies and roles.
            AclQuery::Token { accessor } => {
                SmallVec::from([Self::token(accessor), Self::Policies, Self::Roles])
            }
            AclQuery::Tokens { .. }
            | AclQuery::TokensIn { .. }
            | AclQuery::Replica { .. }
            | AclQuery::ReplicaSummary { .. }
            | AclQuery::ReplicaRows { .. } => SmallVec::from([Self::Tokens, Self::Policies, Self::Roles]),
            // These depend on the caller, whose topics `rpc` adds.
            AclQuery::Own | AclQuery::Resolve => SmallVec::new(),
            AclQuery::Policy { .. } | AclQuery::Policies { .. } => SmallVec::from([Self::Policies]),
            AclQuery::Role { .. } | AclQuery::Roles { .. } => SmallVec::from([Self::Roles, Self::Policies]),
            AclQuery::AuthMethod { .. } | AclQuery::AuthMethods { .. } => SmallVec::from([Self::AuthMethods]),
            AclQuery::BindingRule { .. } | AclQuery::BindingRules { .. } => {
                SmallVec::from([Self::BindingRules])
            }
            AclQuery::Expired { .. } => SmallVec::from([Self::Tokens]),
        }
    }
    /// Position of this topic among the indexes of [`crate::snapshot::AclState`].
    pub(crate) fn place(&self) -> usize {
        match self {
            Self::Tokens | Self::Token(_) => 0,
            Self::Policies | Self::Linked(_) => 1,
            Self::Roles => 2,
            Self::AuthMethods => 3,
            Self::BindingRules => 4,
        }
    }
}
