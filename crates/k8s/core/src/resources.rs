//! Custom resources for config entries and external services: their definitions, translation and reconciliation.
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

/// The finalizer that blocks a resource's deletion until its Consul object is removed.
pub const FINALIZER: &str = "finalizers.consul.hashicorp.com";

/// Identifies a resource's Consul object within its kind. Names are lowercased, because Consul ignores case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    /// The Consul namespace.
    pub namespace: String,
    /// The name of the config entry, or the location of the service instance.
    pub name: String,
}

/// The desired state of a valid resource.
#[derive(Clone, Debug)]
pub enum Content {
    /// A config entry without metadata, validated and encoded as the servers do it.
    Entry(Value),
    /// An instance in the catalog.
    Registration(Box<external::Registration>),
    /// A peering.
    Peering(peering::Request),
}

/// A custom resource and the Consul object that it translates to.
#[derive(Clone, Debug)]
pub struct Resource {
    /// The resource's kind.
    pub kind: &'static Kind,
    /// The Kubernetes namespace, empty for a `Registration`.
    pub namespace: String,
    /// The resource's name.
    pub name: String,
    /// The resource's UID.
    pub uid: String,
    /// The `resourceVersion`.
    pub version: String,
    /// The generation of the spec.
    pub generation: i64,
    /// The `creationTimestamp`, which sorts chronologically.
    pub created: String,
    /// Whether deletion was requested.
    pub deleting: bool,
    /// Whether the resource is gone from Kubernetes and exists only in [`History`].
    pub vanished: bool,
    /// The resource's finalizers.
    pub finalizers: Vec<String>,
    /// Whether the resource may take ownership of a config entry that something else created.
    pub migrate: bool,
    /// The resource's status.
    pub status: Status,
    /// The Consul object that the resource configures. It is set even if the spec is invalid, so that a bad edit does not orphan the entry.
    pub target: Target,
    /// The desired state, or the validation error.
    pub content: Result<Content, String>,
}

impl Resource {
    /// Decodes a custom resource of the given `kind` and translates its spec.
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

    /// Returns the config entry, if the resource is valid and has one.
    pub fn entry(&self) -> Option<&Value> {
        if let Ok(Content::Entry(entry)) = &self.content { Some(entry) } else { None }
    }

    /// Returns the catalog registration of a valid `Registration`.
    pub fn registration(&self) -> Option<&external::Registration> {
        if let Ok(Content::Registration(registration)) = &self.content { Some(registration) } else { None }
    }

    /// Returns the peering request of a valid resource of one of [`PEERING_KINDS`].
    pub fn peering(&self) -> Option<&peering::Request> {
        if let Ok(Content::Peering(request)) = &self.content { Some(request) } else { None }
    }

    /// Whether the resource has [`FINALIZER`].
    pub fn held(&self) -> bool {
        self.finalizers.iter().any(|name| name == FINALIZER)
    }

    /// Whether the resource was deleted but its Consul object may still exist.
    pub fn is_leaving(&self) -> bool {
        self.vanished || (self.deleting && self.held())
    }

    /// Whether the controller must list the entries in the resource's Consul namespace. True if the resource is valid, or was valid earlier
    /// and may still have an entry.
    pub fn needs_listing(&self) -> bool {
        let namespace = &self.target.namespace;
        let is_possible = namespace == ANY || validate::owner_name("namespace", namespace).is_ok();
        self.content.is_ok() || ((self.held() || self.vanished) && is_possible)
    }

    /// Whether the desired state is unchanged from `earlier`. Ignores the status and unrelated metadata.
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

/// Why a manifest is refused, as a message for its author.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidManifest(String);

/// Validates a manifest offline, and describes its Consul object. `None` if its kind is not in [`KINDS`] or [`PEERING_KINDS`].
///
/// Rules that involve other entries, such as the protocol that a splitter needs, are checked only by the servers.
pub fn check(object: &Value, install: &Install) -> Option<Result<String, InvalidManifest>> {
    let TypeMeta { api_version, kind } = TypeMeta::deserialize(object).ok()?;
    let version = api_version.strip_prefix(GROUP)?.strip_prefix('/')?;
    let kind = Kind::named(kind)?;
    if version != VERSION {
        return Some(Err(InvalidManifest(format!("apiVersion: must be {GROUP}/{VERSION}"))));
    }
    let Resource { target, content, .. } = Resource::read(kind, object, install);
    Some(content.map_err(InvalidManifest).map(|content| match content {
        Content::Registration(registration) => {
            format!("service {}/{}", target.namespace, registration.service_name())
        }
        Content::Peering(_) => format!("peering {}", target.name),
        Content::Entry(_) => format!("{} {}/{}", kind.entry, target.namespace, target.name),
    }))
}

#[cfg(test)]
mod tests;
