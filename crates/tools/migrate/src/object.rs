//! The objects to copy, in a form that is independent of the product and of cluster-assigned IDs.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// A kind of object, in dependency order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Partition,
    Policy,
    Role,
    Namespace,
    AuthMethod,
    BindingRule,
    Token,
    Config,
    Query,
    Node,
    Service,
    Kv,
}

/// A set of object kinds that a copy reads and plans together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Group {
    /// Partitions, namespaces and ACL objects, which link to each other.
    Access,
    Config,
    Query,
    Catalog,
    Kv,
}

impl Group {
    pub(crate) const ALL: [Self; 5] = [Self::Access, Self::Config, Self::Query, Self::Catalog, Self::Kv];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Access => "ACLs and namespaces",
            Self::Config => "config entries",
            Self::Query => "prepared queries",
            Self::Catalog => "external services",
            Self::Kv => "KV",
        }
    }
}

pub(crate) const KINDS: [(Kind, &str, Group); 12] = [
    (Kind::Partition, "partition", Group::Access),
    (Kind::Policy, "policy", Group::Access),
    (Kind::Role, "role", Group::Access),
    (Kind::Namespace, "namespace", Group::Access),
    (Kind::AuthMethod, "auth-method", Group::Access),
    (Kind::BindingRule, "binding-rule", Group::Access),
    (Kind::Token, "token", Group::Access),
    (Kind::Config, "config", Group::Config),
    (Kind::Query, "query", Group::Query),
    (Kind::Node, "node", Group::Catalog),
    (Kind::Service, "service", Group::Catalog),
    (Kind::Kv, "kv", Group::Kv),
];

impl Kind {
    /// The kinds that exist only with ACLs. Tokens are last, because `read::access` must read them after the objects that they link to.
    pub(crate) const ACL: [Self; 5] =
        [Self::Policy, Self::Role, Self::AuthMethod, Self::BindingRule, Self::Token];

    pub(crate) fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    pub(crate) fn group(self) -> Group {
        KINDS[self as usize].2
    }
}

/// A partition and a namespace. `""` means `default`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Scope {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) partition: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) namespace: String,
}

impl Scope {
    pub(crate) fn new(partition: &str, namespace: &str) -> Self {
        let short = |name: &str| Some(name.to_lowercase()).filter(|n| n != "default").unwrap_or_default();
        Self { partition: short(partition), namespace: short(namespace) }
    }

    pub(crate) fn is_default(&self) -> bool {
        self.partition.is_empty() && self.namespace.is_empty()
    }

    /// The default namespace of the same partition.
    pub(crate) fn top(&self) -> Self {
        Self::new(&self.partition, "")
    }

    /// Returns the query parameters that select the scope.
    /// Defaults are omitted, because Consul Community Edition rejects even the value `default`.
    pub(crate) fn params(&self) -> Vec<(&'static str, String)> {
        let all = [("partition", &self.partition), ("ns", &self.namespace)];
        all.into_iter().filter(|(_, name)| !name.is_empty()).map(|(key, name)| (key, name.clone())).collect()
    }
}

/// An object's identity, which is the same in both clusters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Id {
    pub(crate) kind: Kind,
    #[serde(default, skip_serializing_if = "Scope::is_default")]
    pub(crate) scope: Scope,
    pub(crate) name: String,
}

impl Id {
    /// Consul and Praetor treat all names except KV keys as case-insensitive.
    pub(crate) fn new(kind: Kind, scope: &Scope, name: &str) -> Self {
        let name = if kind == Kind::Kv { name.to_owned() } else { name.to_lowercase() };
        Self { kind, scope: scope.clone(), name }
    }

    /// If this object is a partition or namespace, returns the scope of the objects inside it.
    pub(crate) fn provides(&self) -> Option<Scope> {
        match self.kind {
            Kind::Partition => Some(Scope::new(&self.name, "")),
            Kind::Namespace => Some(Scope::new(&self.scope.partition, &self.name)),
            _ => None,
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.name.escape_debug())?;
        self.scope.params().iter().try_for_each(|(key, name)| write!(f, " {key}={name}"))
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Digest(String);

impl Digest {
    pub(crate) fn of(value: &Value) -> Self {
        Self(STANDARD_NO_PAD.encode(&hash(value)[..18]))
    }
}

/// Hashes a JSON value, ignoring the order of fields.
fn hash(value: &Value) -> [u8; 32] {
    fn text(sha: &mut Sha256, tag: u8, text: &str) {
        sha.update([tag]);
        sha.update((text.len() as u64).to_le_bytes());
        sha.update(text);
    }
    fn feed(sha: &mut Sha256, value: &Value) {
        match value {
            Value::String(s) => text(sha, b'"', s),
            Value::Array(items) => {
                sha.update("[");
                items.iter().for_each(|item| feed(sha, item));
                sha.update("]");
            }
            Value::Object(fields) => {
                sha.update("{");
                for (key, field) in fields.iter().collect::<BTreeMap<_, _>>() {
                    text(sha, b':', key);
                    feed(sha, field);
                }
                sha.update("}");
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => text(sha, b'=', &value.to_string()),
        }
    }
    let mut sha = Sha256::new();
    feed(&mut sha, value);
    sha.finalize().into()
}

pub(crate) fn short_hash(value: &Value) -> String {
    types::text::hex(&hash(value)[..8])
}

/// Why an object is not copied. A destination object that has a `Hold` must not be changed either.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Hold {
    /// The object is not copied, because it is specific to its cluster. Holds the reason.
    Skip(&'static str),
    /// The object is selected but cannot be copied. Holds the reason.
    Refuse(String),
}

impl Hold {
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Skip(reason) => reason,
            Self::Refuse(reason) => reason,
        }
    }
}

/// One object. It has no `Debug`, because bodies contain secrets.
#[derive(Clone)]
pub(crate) struct Object {
    /// The request body of a write. For a KV key, `[flags, base64 value]`.
    pub(crate) body: Value,
    pub(crate) digest: Digest,
    /// A copy of `body` with its lists in the cluster's original order. `None` if sorting did not change that order.
    pub(crate) unsorted: Option<Box<Value>>,
    /// The object's cluster-assigned IDs. There are several only if a cluster has identical binding rules.
    pub(crate) handles: Vec<String>,
    /// `ModifyIndex`, for a check-and-set.
    pub(crate) index: u64,
    /// The object's dependencies: its parent and the objects that it links to.
    pub(crate) needs: Vec<Id>,
    pub(crate) hold: Option<Hold>,
}

impl Object {
    pub(crate) fn new(body: Value) -> Self {
        Self {
            digest: Digest::of(&body),
            body,
            unsorted: None,
            handles: Vec::new(),
            index: 0,
            needs: Vec::new(),
            hold: None,
        }
    }

    /// The body for a write to the destination.
    pub(crate) fn to_write(&self) -> Value {
        self.unsorted.as_deref().unwrap_or(&self.body).clone()
    }

    pub(crate) fn text(&self, field: &str) -> &str {
        text(&self.body, field)
    }
}

/// A string field, or `""`.
pub(crate) fn text<'a>(row: &'a Value, field: &str) -> &'a str {
    row[field].as_str().unwrap_or_default()
}

/// The items of a list, which may be `null`.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[derive(Clone, Default)]
pub(crate) struct Listing {
    pub(crate) objects: BTreeMap<Id, Object>,
    /// The cluster's partitions and namespaces, other than the default.
    pub(crate) scopes: BTreeSet<Scope>,
    /// Whether ACLs filtered the listing, so that a missing object may still exist.
    pub(crate) filtered: bool,
}

impl Listing {
    pub(crate) fn add(&mut self, (id, mut object): (Id, Object)) {
        if let Some(twin) = self.objects.remove(&id) {
            object.handles.extend(twin.handles);
        }
        self.scopes.extend(id.provides().filter(|scope| !scope.is_default()));
        self.objects.insert(id, object);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_table_of_kinds_is_in_the_order_of_the_enum() {
        for (at, (kind, name, _)) in KINDS.iter().enumerate() {
            assert_eq!((*kind as usize, json!(kind)), (at, json!(name)));
        }
    }

    #[test]
    fn digests_are_stable_because_records_store_them() {
        assert_eq!(json!(Digest::of(&json!({"b": [1, "x"], "a": null}))), "qVmpARBL41xavO1oBIWWO7Ca");
        assert_ne!(Digest::of(&json!(["ab", "c"])), Digest::of(&json!(["a", "bc"])));
    }
}
