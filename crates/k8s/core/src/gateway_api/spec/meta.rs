//! Metadata and references, shared by all kinds.

use crate::gateway_api::keys::{Key, Kind};
use serde::Serialize;
use std::collections::BTreeMap;

/// Labels or annotations.
pub(in crate::gateway_api) type Labels = BTreeMap<String, String>;

structs! {
    #[serde(default)]
    struct Metadata {
        uid: String,
        resource_version: Option<String>,
        generation: i64,
        /// The creation time as RFC 3339 in UTC, so that string order is chronological order.
        creation_timestamp: String,
        deletion_timestamp: Option<String>,
        labels: Labels,
        annotations: Labels,
        owner_references: Vec<Owner>,
    }

    struct Owner {
        kind: String,
        name: String,
        uid: String,
    }

    /// A reference to a parent, backend, target or other object. Statuses echo it verbatim.
    #[derive(Serialize)]
    struct Reference {
        group: Option<String>,
        kind: Option<String>,
        namespace: Option<String>,
        name: String,
        section_name: Option<String>,
        port: Option<u16>,
    }
}

impl Metadata {
    pub(in crate::gateway_api) fn annotation(&self, name: &str) -> Option<&str> {
        self.annotations.get(name).map(String::as_str)
    }

    pub(in crate::gateway_api) fn is_terminating(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub(in crate::gateway_api) fn is_owned_by(&self, owner: &Self) -> bool {
        self.owner_references.iter().any(|reference| reference.uid == owner.uid)
    }
}

impl Reference {
    /// Whether the reference is to `kind`. An unset group or kind is taken from `default`.
    pub(in crate::gateway_api) fn is(&self, kind: Kind, default: Kind) -> bool {
        self.group.as_deref().unwrap_or(default.group()) == kind.group()
            && self.kind.as_ref().map_or(default == kind, |name| *name == kind.to_string())
    }

    /// Returns the key of the referenced object. The namespace defaults to the namespace of `from`.
    pub(in crate::gateway_api) fn target(&self, kind: Kind, from: &Key) -> Key {
        Key::new(kind, self.namespace.as_ref().unwrap_or(&from.namespace), &self.name)
    }

    /// Returns `sectionName`, or `""` for a reference to the whole object.
    pub(in crate::gateway_api) fn section(&self) -> &str {
        self.section_name.as_deref().unwrap_or_default()
    }
}
