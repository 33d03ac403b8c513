//! HTTP API types shared by several components. Types that are written back to the servers preserve unknown fields.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const SOURCE: &str = "external-source";
const KUBERNETES: &str = "kubernetes";

/// Reads `null` as the empty value, as Go does. A value of another type is still an error.
pub(crate) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// An ACL policy. List responses omit the rules.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "the fields are those of the API")]
pub struct Policy {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    #[serde(default)]
    pub description: String,
    #[serde(default)]
    pub rules: String,
}

/// The body that creates or replaces an ACL policy.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "the fields are those of the API")]
pub struct PolicyRequest<'a> {
    pub name: &'a str,
    pub description: &'a str,
    pub rules: &'a str,
    pub datacenters: &'a [&'a str],
}

#[derive(Debug, Serialize, Deserialize)]
struct Link {
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(rename = "Name", skip_serializing_if = "Option::is_none")]
    name: Option<String>,
}

/// The policies of a role, token or namespace.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Links(#[serde(deserialize_with = "nullable")] Vec<Link>);

impl Links {
    /// Adds a policy by its name. Returns whether the list changed.
    pub fn add_name(&mut self, name: &str) -> bool {
        let is_new = self.0.iter().all(|link| link.name.as_deref() != Some(name));
        if is_new {
            self.0.push(Link { id: None, name: Some(name.to_owned()) });
        }
        is_new
    }

    /// Adds a policy by its ID. Returns whether the list changed.
    pub fn add_id(&mut self, id: &str) -> bool {
        let is_new = self.0.iter().all(|link| link.id.as_deref() != Some(id));
        if is_new {
            self.0.push(Link { id: Some(id.to_owned()), name: None });
        }
        is_new
    }
}

/// A stored ACL role.
#[derive(Debug, Serialize, Deserialize)]
pub struct Role {
    /// The role ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The role's policies.
    #[serde(rename = "Policies", default)]
    pub policies: Links,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A stored ACL token. It is not `Debug`, because it holds the secret.
#[derive(Serialize, Deserialize)]
pub struct Token {
    /// The accessor ID.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// The token's policies.
    #[serde(rename = "Policies", default)]
    pub policies: Links,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// A Consul namespace.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Namespace {
    /// The namespace name.
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    #[serde(default, deserialize_with = "nullable")]
    meta: BTreeMap<String, String>,
    #[serde(rename = "ACLs", skip_serializing_if = "Option::is_none")]
    acls: Option<NamespaceAcls>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NamespaceAcls {
    policy_defaults: Links,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Namespace {
    /// A namespace that is marked as created for Kubernetes.
    pub fn new(name: &str, description: Option<&str>) -> Self {
        Self {
            name: name.to_owned(),
            description: description.map(str::to_owned),
            meta: [(SOURCE.to_owned(), KUBERNETES.to_owned())].into(),
            ..Self::default()
        }
    }

    /// Whether the namespace was created for Kubernetes and has no default policy.
    pub fn needs_default_policy(&self) -> bool {
        self.meta.get(SOURCE).is_some_and(|source| source == KUBERNETES)
            && self.acls.as_ref().is_none_or(|acls| acls.policy_defaults.0.is_empty())
    }

    /// Adds a default policy for all tokens of the namespace. Returns whether the namespace changed.
    pub fn add_default_policy(&mut self, name: &str) -> bool {
        self.acls.get_or_insert_default().policy_defaults.add_name(name)
    }
}

/// The response to a transaction.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TxnResponse {
    /// The rows that the transaction wrote.
    #[serde(deserialize_with = "nullable")]
    pub results: Vec<Value>,
    #[serde(deserialize_with = "nullable")]
    errors: Vec<TxnError>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TxnError {
    what: String,
}

impl TxnResponse {
    /// Returns the error if the transaction was rolled back.
    pub fn into_error(self) -> Option<String> {
        self.errors.into_iter().next().map(|error| error.what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_object_that_is_written_back_keeps_its_other_fields() {
        let role =
            |policies| json!({ "ID": "r", "NodeIdentities": [{ "NodeName": "n" }], "Policies": policies });
        let mut decoded = Role::deserialize(role(Value::Null)).unwrap();
        assert!(decoded.policies.add_id("p") && !decoded.policies.add_id("p"));
        assert_eq!(json!(decoded), role(json!([{ "ID": "p" }])));
        assert!(Role::deserialize(role(json!("unknown"))).is_err());

        let namespace = |policies| {
            let acls = json!({ "PolicyDefaults": policies, "RoleDefaults": [{ "ID": "r" }] });
            json!({ "Name": "n", "Partition": "p", "Meta": { SOURCE: KUBERNETES }, "ACLs": acls })
        };
        let mut decoded = Namespace::deserialize(namespace(Value::Null)).unwrap();
        assert!(decoded.needs_default_policy() && decoded.add_default_policy("p"));
        assert!(!decoded.needs_default_policy());
        assert_eq!(json!(decoded), namespace(json!([{ "Name": "p" }])));
    }
}
