//! What can be permitted, and how much of it.

use std::fmt;
use types::{Str, Tenancy};

/// A kind of thing that rules speak of.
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
    /// All, in the order of their names.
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

    /// The name in rules and refusals.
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

    /// The one of this name, as requests spell it.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|r| r.name() == name)
    }

    /// Whether rules name single ones.
    pub fn is_labelled(self) -> bool {
        !matches!(self, Self::Acl | Self::Keyring | Self::Mesh | Self::Operator | Self::Peering)
    }

    /// Whether it belongs to a partition as a whole, whatever the namespace.
    pub fn is_of_partition(self) -> bool {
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

/// How much a rule gives; each level includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(missing_docs, reason = "names are those of rules")]
pub enum Level {
    Deny,
    Read,
    /// All keys below a prefix at once.
    List,
    Write,
}

impl Level {
    /// The word in rules.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// The level of this name.
    pub fn of_name(name: &str) -> Option<Self> {
        [Self::Deny, Self::Read, Self::List, Self::Write].into_iter().find(|l| l.name() == name)
    }

    /// Which of two rules for the same thing holds: `deny`, then the one that gives more.
    #[must_use]
    pub fn merged(self, other: Self) -> Self {
        if self == Self::Deny || other == Self::Deny { Self::Deny } else { self.max(other) }
    }
}

/// Something that a request needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Permission {
    /// Of what.
    pub resource: Resource,
    /// How much.
    pub level: Level,
    /// Of which one; `None` where there is but one, or any will do.
    pub name: Option<Str>,
    /// Whose it is.
    pub tenancy: Tenancy,
}

impl Permission {
    /// For something that has no name.
    pub fn of(resource: Resource, level: Level) -> Self {
        Self { resource, level, name: None, tenancy: Tenancy::default() }
    }
    /// For one thing.
    pub fn named(resource: Resource, level: Level, tenancy: &Tenancy, name: impl AsRef<str>) -> Self {
        Self { resource, level, name: Some(Str::new(name)), tenancy: tenancy.clone() }
    }
}

/// What stands before the permission in a refusal.
pub(crate) const LACKS: &str = "lacks permission ";

impl Permission {
    /// The permission that a refusal names, which may have come from another agent.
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
            // Names with other escapes are not worth a reader of their own.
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
