//! Custom resources for config entries and external services: their definitions, their translation, and what to do about them.
//!
//! [`Resource::read`] translates an object. [`plan::entries`] compares resources with the stored entries.

#[cfg(test)]
mod crds;
pub mod external;
mod history;
mod kinds;
mod manifest;
pub mod peering;
pub mod plan;
pub(crate) mod shape;
pub mod status;
mod translate;

pub use history::History;
pub use kinds::{
    GROUP, KINDS, Kind, PEERING_ACCEPTOR, PEERING_DIALER, PEERING_KINDS, REGISTRATION, TERMINATING_GATEWAY,
    VERSION,
};

use crate::{annotations, install::Install};
use manifest::{Manifest, TypeMeta};
use serde::Deserialize as _;
use serde_json::Value;
use status::Status;
use std::fmt;
use types::{names::ANY, validate};

/// Holds a resource until what it created in Consul is removed.
pub const FINALIZER: &str = "finalizers.consul.hashicorp.com";

/// What a resource stands for in Consul, within its kind. Names are lowercase, because Consul ignores their case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The Consul namespace.
    pub namespace: String,
    /// The name of the config entry, or the location of the service instance.
    pub name: String,
}

/// What a valid resource asks for.
#[derive(Clone, Debug)]
pub enum Content {
    /// A config entry without metadata, validated and encoded as the servers do it.
    Entry(Value),
    /// An instance in the catalog.
    Registration(Box<external::Registration>),
    /// A peering.
    Peering(peering::Request),
}

/// A custom resource and its translation.
#[derive(Clone, Debug)]
pub struct Resource {
    /// Its kind.
    pub kind: &'static Kind,
    /// Its Kubernetes namespace, empty for a `Registration`.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
    /// Its `resourceVersion`.
    pub version: String,
    /// The generation of its spec.
    pub generation: i64,
    /// Its `creationTimestamp`, which sorts chronologically.
    pub created: String,
    /// Whether its deletion was requested.
    pub deleting: bool,
    /// Whether it no longer exists, and only [`History`] remembers it.
    pub vanished: bool,
    /// Its finalizers.
    pub finalizers: Vec<String>,
    /// Whether it may adopt an entry that somebody else wrote.
    pub migrate: bool,
    /// Its status.
    pub status: Status,
    /// Known even if the spec is invalid, so that a mistake in an edit does not orphan the entry.
    pub target: Target,
    /// What it asks for, or why it is invalid.
    pub content: Result<Content, String>,
}

impl Resource {
    /// Translates an object of this kind.
    pub fn read(kind: &'static Kind, object: &Value, install: &Install) -> Self {
        let manifest = Manifest::decode(object);
        let namespace = match manifest.metadata.namespace.as_str() {
            _ if !kind.namespaced() => String::new(),
            "" => "default".to_owned(),
            namespace => namespace.to_owned(),
        };
        let (target, content) = if kind == REGISTRATION {
            external::translate(&manifest, install)
        } else if PEERING_KINDS.contains(&kind) {
            peering::translate(&manifest)
        } else {
            translate::entry(kind, &namespace, &manifest, install)
        };
        let Manifest { metadata, status, malformed, .. } = manifest;
        let migrate = annotations::Annotations(metadata.annotations.as_ref()).boolean("migrate-entry");
        let problem = malformed.or_else(|| migrate.as_ref().err().map(ToString::to_string));
        Self {
            kind,
            namespace,
            name: metadata.name,
            uid: metadata.uid.unwrap_or_default(),
            version: metadata.resource_version.unwrap_or_default(),
            generation: metadata.generation.unwrap_or_default(),
            created: metadata.creation_timestamp.unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            vanished: false,
            finalizers: metadata.finalizers.unwrap_or_default(),
            migrate: migrate == Ok(Some(true)),
            status,
            target,
            content: problem.map_or(content, Err),
        }
    }

    /// Its config entry, if it is valid and has one.
    pub fn entry(&self) -> Option<&Value> {
        if let Ok(Content::Entry(entry)) = &self.content { Some(entry) } else { None }
    }

    /// Its catalog registration, if it is a valid `Registration`.
    pub fn registration(&self) -> Option<&external::Registration> {
        if let Ok(Content::Registration(registration)) = &self.content { Some(registration) } else { None }
    }

    /// Its request, if it is a valid resource of one of [`PEERING_KINDS`].
    pub fn peering(&self) -> Option<&peering::Request> {
        if let Ok(Content::Peering(request)) = &self.content { Some(request) } else { None }
    }

    /// Whether it has [`FINALIZER`].
    pub fn held(&self) -> bool {
        self.finalizers.iter().any(|name| name == FINALIZER)
    }

    /// Whether it was deleted, and what it created in Consul may still exist.
    pub fn is_leaving(&self) -> bool {
        self.vanished || (self.deleting && self.held())
    }

    /// Whether its Consul namespace must be listed: it is valid, or it once was and may have an entry there.
    pub fn needs_listing(&self) -> bool {
        let namespace = &self.target.namespace;
        let is_possible = namespace == ANY || validate::owner_name("namespace", namespace).is_ok();
        self.content.is_ok() || ((self.held() || self.vanished) && is_possible)
    }

    /// Whether it asks for the same as `earlier`, so that only its status or unrelated metadata can differ.
    pub fn same_request(&self, earlier: &Self) -> bool {
        let request = |r: &Self| (r.generation, r.deleting, r.migrate, r.content.is_ok());
        self.uid == earlier.uid && request(self) == request(earlier)
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{}", self.kind.kind, self.namespace, self.name)
    }
}

/// Validates a manifest offline, and names what it becomes in Consul. `None` if it is not of one of [`KINDS`] or [`PEERING_KINDS`].
///
/// Rules that involve other entries, such as the protocol that a splitter needs, are checked only by the servers.
pub fn check(object: &Value, install: &Install) -> Option<Result<String, String>> {
    let TypeMeta { api_version, kind } = TypeMeta::deserialize(object).ok()?;
    let version = api_version.strip_prefix(GROUP)?.strip_prefix('/')?;
    let kind = Kind::named(kind)?;
    if version != VERSION {
        return Some(Err(format!("apiVersion: must be {GROUP}/{VERSION}")));
    }
    let Resource { target, content, .. } = Resource::read(kind, object, install);
    Some(content.map(|content| match content {
        Content::Registration(registration) => {
            format!("service {}/{}", target.namespace, registration.service_name())
        }
        Content::Peering(_) => format!("peering {}", target.name),
        Content::Entry(_) => format!("{} {}/{}", kind.entry, target.namespace, target.name),
    }))
}

#[cfg(test)]
mod tests;
