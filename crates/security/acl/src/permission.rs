//! ACL resources, access levels and permissions.

use std::fmt;
use types::{Str, Tenancy};

/// An ACL resource type.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(
    missing_docs,
    reason = "names are those of rules; `Intention` is the field `intentions` of a service rule"
)]
pub enum Resource {
    Acl,
    Agent,
    Event,
    Intention,
    Key,
    Keyring,
    Mesh,
    Namespace,
    Node,
    Operator,
    Peering,
    Query,
    Service,
    Session,
}

impl Resource {
    /// All resources, sorted by name.
    pub const ALL: [Self; 14] = [
        Self::Acl,
        Self::Agent,
        Self::Event,
        Self::Intention,
        Self::Key,
        Self::Keyring,
        Self::Mesh,
        Self::Namespace,
        Self::Node,
        Self::Operator,
        Self::Peering,
        Self::Query,
        Self::Service,
        Self::Session,
    ];

    /// The name used in rules and error messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Event => "event",
            Self::Intention => "intention",
            Self::Key => "key",
            Self::Keyring => "keyring",
            Self::Mesh => "mesh",
            Self::Namespace => "namespace",
            Self::Node => "node",
            Self::Operator => "operator",
            Self::Peering => "peering",
            Self::Query => "query",
            Self::Service => "service",
            Self::Session => "session",
        }
    }

    /// Parses a resource name as it appears in requests.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|r| r.name() == name)
    }

    /// Whether rules for this resource take a label, as in `service "web"`.
    pub fn is_labelled(self) -> bool {
        !matches!(self, Self::Acl | Self::Keyring | Self::Mesh | Self::Operator | Self::Peering)
    }

    /// Whether the resource is scoped to a partition instead of a namespace.
    pub fn is_partition_scoped(self) -> bool {
        matches!(
            self,
            Self::Agent
                | Self::Event
                | Self::Keyring
                | Self::Mesh
                | Self::Namespace
                | Self::Node
                | Self::Operator
                | Self::Peering
                | Self::Query
        )
    }
}

/// An access level. Each level includes the preceding ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "names are those of rules")]
pub enum Level {
    Deny,
    Read,
    /// Allows listing all keys under a prefix.
    List,
    Write,
}

impl Level {
    /// The keyword used in rules.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// Parses a level name.
    pub fn of_name(name: &str) -> Option<Self> {
        [Self::Deny, Self::Read, Self::List, Self::Write].into_iter().find(|l| l.name() == name)
    }

    /// Merges the levels of two rules with the same label: `deny` wins, then the higher level.
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        if self == Self::Deny || other == Self::Deny { Self::Deny } else { self.max(other) }
    }
}

/// A permission that a request requires.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permission {
    /// The resource type.
    pub resource: Resource,
    /// The access level.
    pub level: Level,
    /// The resource name; `None` if the resource is unlabelled or any name suffices.
    pub name: Option<Str>,
    /// The partition and namespace of the resource.
    pub tenancy: Tenancy,
}

impl Permission {
    /// Creates a permission without a resource name.
    pub fn of(resource: Resource, level: Level) -> Self {
        Self { resource, level, name: None, tenancy: Tenancy::default() }
    }
    /// Creates a permission on a named resource.
    pub fn named(resource: Resource, level: Level, tenancy: &Tenancy, name: impl AsRef<str>) -> Self {
        Self { resource, level, name: Some(Str::new(name)), tenancy: tenancy.clone() }
    }
}

/// The text that precedes the permission in a denial message.
pub(crate) const LACKS: &str = "lacks permission ";

impl Permission {
    /// Parses the missing permission from a denial message, which may come from another agent.
    pub fn lacking(refusal: &str) -> Option<Self> {
        let (_, rest) = refusal.split_once(LACKS)?;
        let (what, mut rest) = rest.strip_prefix('\'')?.split_once('\'')?;
        let (resource, level) = what.split_once(':')?;
        let mut label = |before: &str| {
            let text = rest.strip_prefix(before)?.strip_prefix('"')?;
            let mut escaped = false;
            let end = text.find(|c| {
                let ends = c == '"' && !escaped;
                escaped = c == '\\' && !escaped;
                ends
            })?;
            let plain = text[..end].replace("\\\"", "\"");
            // Give up on names with other escape sequences, which are not worth a dedicated parser.
            if plain.contains('\\') {
                return None;
            }
            rest = &text[end + 1..];
            Some(plain)
        };
        let name = label(" on ").map(Str::from);
        let partition = label(" in partition ").unwrap_or_default();
        let namespace = label(" in namespace ").unwrap_or_default();
        let resource = Resource::of_name(resource)?;
        if name.is_none() && rest.starts_with(" on ") {
            return None;
        }
        let tenancy = Tenancy::new(&partition, &namespace);
        Some(Self { resource, level: Level::of_name(level)?, name, tenancy })
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}:{}'", self.resource.name(), self.level.name())?;
        if let Some(name) = &self.name {
            write!(f, " on {:?}", name.as_str())?;
        }
        if !self.tenancy.is_default() {
            write!(f, " in partition {:?}", self.tenancy.partition())?;
            write!(f, " in namespace {:?}", self.tenancy.namespace())?;
        }
        Ok(())
    }
}
