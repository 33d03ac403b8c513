//! Custom resources for config entries and external services: their definitions, their translation, and what to do about them.
//!
//! [`Resource::read`] translates an object. [`plan::entries`] compares resources with the stored entries.

#[cfg(test)]
mod crds;
pub mod external;
mod history;
mod kinds;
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
use serde_json::Value;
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
    pub status: Value,
    /// Known even if the spec is invalid, so that a mistake in an edit does not orphan the entry.
    pub target: Target,
    /// The config entry without metadata or the catalog registration, or why there is none.
    pub content: Result<Value, String>,
}

impl Resource {
    /// Translates an object of this kind.
    pub fn read(kind: &'static Kind, object: &Value, install: &Install) -> Self {
        let metadata = &object["metadata"];
        let owned = |key: &str| text(&metadata[key]).to_owned();
        let namespace = match text(&metadata["namespace"]) {
            _ if !kind.namespaced() => "",
            "" => "default",
            namespace => namespace,
        };
        let (target, content) = if kind == REGISTRATION {
            external::translate(object, install)
        } else if PEERING_KINDS.contains(&kind) {
            peering::translate(object)
        } else {
            translate::entry(kind, namespace, object, install)
        };
        let all = serde::Deserialize::deserialize(&metadata["annotations"]).ok();
        let migrate = annotations::Annotations(all.as_ref()).boolean("migrate-entry");
        Self {
            kind,
            namespace: namespace.to_owned(),
            name: owned("name"),
            uid: owned("uid"),
            version: owned("resourceVersion"),
            generation: metadata["generation"].as_i64().unwrap_or_default(),
            created: owned("creationTimestamp"),
            deleting: !metadata["deletionTimestamp"].is_null(),
            vanished: false,
            finalizers: items(&metadata["finalizers"]).map(|name| text(name).to_owned()).collect(),
            migrate: migrate == Ok(Some(true)),
            status: object["status"].clone(),
            target,
            content: migrate.map_err(|e| e.to_string()).and(content),
        }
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
    let version = text(&object["apiVersion"]).strip_prefix(GROUP)?.strip_prefix('/')?;
    let kind = Kind::named(text(&object["kind"]))?;
    if version != VERSION {
        return Some(Err(format!("apiVersion: must be {GROUP}/{VERSION}")));
    }
    let Resource { target, content, .. } = Resource::read(kind, object, install);
    Some(content.map(|content| match kind == REGISTRATION {
        true => format!("service {}/{}", target.namespace, text(&content["service"]["service"])),
        false if PEERING_KINDS.contains(&kind) => format!("peering {}", target.name),
        false => format!("{} {}/{}", kind.entry, target.namespace, target.name),
    }))
}

/// The string, or `""` for any other value.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of a list, or none for any other value.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests;
