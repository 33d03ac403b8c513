//! The default policies and roles of a namespace, which apply to all of its tokens.

use super::{ANONYMOUS, AclLink, AclToken, GLOBAL_MANAGEMENT, Resolved};
use crate::{
    names::{Opaque, Str},
    record::Namespace,
};
use serde_json::{Value, json};

const POLICIES: &str = "PolicyDefaults";
const ROLES: &str = "RoleDefaults";

/// The `ACLs` field of a namespace. The linked policies and roles are in the `default` namespace of the same partition.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct NamespaceDefaults {
    /// The policies that apply to every token of the namespace (`PolicyDefaults`).
    pub policies: Vec<AclLink>,
    /// The roles that apply to every token of the namespace (`RoleDefaults`).
    pub roles: Vec<AclLink>,
}

impl NamespaceDefaults {
    /// Parses the `ACLs` field of a namespace. Keys are case-insensitive.
    ///
    /// # Errors
    /// The message for the client, which names the malformed key.
    pub fn of(namespace: &Namespace) -> Result<Self, Str> {
        let acls = namespace.acls.as_ref().map_or(Value::Null, Opaque::to_json);
        let mut defaults = Self::default();
        for block in items(&acls) {
            let block = block.as_object().ok_or("Invalid Namespace: ACLs must be an object")?;
            for (key, value) in block.iter().filter(|(_, value)| !value.is_null()) {
                let links = match key {
                    _ if key.eq_ignore_ascii_case(POLICIES) => &mut defaults.policies,
                    _ if key.eq_ignore_ascii_case(ROLES) => &mut defaults.roles,
                    _ => return Err(format!("Invalid Namespace: unknown field {key:?} in ACLs").into()),
                };
                for item in items(value) {
                    let invalid =
                        || format!("Invalid Namespace: each item of ACLs.{key} needs an ID or a Name");
                    links.push(link(item).ok_or_else(invalid)?);
                }
            }
        }
        Ok(defaults)
    }

    /// Whether the namespace has neither default policies nor default roles.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty() && self.roles.is_empty()
    }

    /// Encodes the defaults as the namespace's stored `ACLs` field.
    pub fn to_opaque(&self) -> Opaque {
        let list = |links: &[AclLink]| -> Value {
            links.iter().map(|link| json!({ "ID": link.id.as_str(), "Name": link.name.as_str() })).collect()
        };
        Opaque::from_json(&json!({ POLICIES: list(&self.policies), ROLES: list(&self.roles) }))
    }

    /// Returns a copy of `token` with the default links added. The links' IDs must be set.
    pub fn added_to(&self, token: &AclToken) -> AclToken {
        let mut token = token.clone();
        for (own, more) in [(&mut token.grants.policies, &self.policies), (&mut token.roles, &self.roles)] {
            own.extend(more.iter().cloned());
            own.sort_by(|a, b| a.id.cmp(&b.id));
            own.dedup_by(|a, b| a.id == b.id);
        }
        token
    }
}

impl Resolved {
    /// Whether namespace defaults apply to this token. The anonymous token is excluded, so that requests without a token gain nothing.
    /// Management tokens are excluded, because a default policy with a narrower scope would override their rules.
    pub fn takes_defaults(&self) -> bool {
        self.token.accessor != ANONYMOUS && self.policies.iter().all(|policy| policy.id != GLOBAL_MANAGEMENT)
    }
}

/// Returns the items of a list. A single value counts as a one-element list, because HCL may yield a lone block.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
            std::slice::from_ref(value)
        }
    }
}

fn link(item: &Value) -> Option<AclLink> {
    let fields = item.as_object()?;
    let text = |name: &str| {
        let found = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.and_then(|(_, value)| value.as_str()).unwrap_or_default()
    };
    let link = AclLink { id: text("ID").to_lowercase().into(), name: Str::new(text("Name")) };
    (link != AclLink::default()).then_some(link)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(acls: &Value) -> Result<NamespaceDefaults, Str> {
        NamespaceDefaults::of(&Namespace { acls: Some(Opaque::from_json(acls)), ..Namespace::default() })
    }

    #[test]
    fn json_and_hcl_shapes_are_parsed() {
        let expected = NamespaceDefaults {
            policies: vec![AclLink { id: Str::default(), name: "p".into() }],
            roles: vec![AclLink { id: "ab".into(), name: Str::default() }],
        };
        for acls in [
            json!({ "PolicyDefaults": [{ "ID": "", "Name": "p" }], "RoleDefaults": [{ "ID": "AB" }] }),
            json!([{ "policydefaults": { "name": "p" } }, { "roledefaults": [{ "id": "ab" }] }]),
            expected.to_opaque().to_json(),
        ] {
            assert_eq!(parse(&acls).as_ref(), Ok(&expected), "{acls}");
        }
        assert!(parse(&json!({ "PolicyDefaults": null, "RoleDefaults": [] })).unwrap().is_empty());
    }

    #[test]
    fn errors_name_the_key() {
        for (acls, key) in [
            (json!("p"), "ACLs must be"),
            (json!({ "Policies": [] }), "\"Policies\""),
            (json!({ "PolicyDefaults": ["p"] }), "ACLs.PolicyDefaults"),
            (json!({ "RoleDefaults": [{}] }), "ACLs.RoleDefaults"),
        ] {
            assert!(parse(&acls).unwrap_err().contains(key), "{acls}");
        }
    }
}
