//! Finds objects that the destination cluster cannot store, or that would grant more access there than in the source cluster.

use crate::{
    object::{Hold, Id, Kind, Object, items, text},
    shape::{TENANCY, is_opaque},
};
use serde_json::Value;
use types::{Tenancy, acl::TOKEN_LIFE_MIN_MS};

/// A token is copied only if it is valid for at least this much longer. The margin covers clock skew and the delay until the write.
const EXPIRY_MARGIN_MS: u64 = 5_000;

/// The properties of a cluster that determine whether an object can be copied to or from it unchanged.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Profile {
    /// The cluster's identity: its trust domain or, without a mesh, the lowest server ID.
    pub(crate) id: String,
    pub(crate) datacenter: String,
    pub(crate) praetor: bool,
    /// Whether the cluster supports namespaces, as Praetor and Consul Enterprise do.
    pub(crate) tenancy: bool,
    pub(crate) acls: bool,
    /// The accessor ID of the token in use.
    pub(crate) accessor: String,
}

/// The source, destination and settings of a copy.
pub(crate) struct Route<'a> {
    pub(crate) source: &'a Profile,
    pub(crate) dest: &'a Profile,
    /// Whether the copy includes ACL objects. Links to ACL objects can be compared only if it does.
    pub(crate) acls: bool,
    pub(crate) now_ms: u64,
}

impl Route<'_> {
    /// Returns the reason, if any, why a source object must not be written to the destination.
    pub(crate) fn hold(&self, id: &Id, object: &Object) -> Option<Hold> {
        if id.kind == Kind::Token
            && let Some(at) = api::time::parse_rfc3339(object.text("ExpirationTime"))
            && u64::try_from(at).unwrap_or(0) < self.now_ms + TOKEN_LIFE_MIN_MS + EXPIRY_MARGIN_MS
        {
            return Some(Hold::Skip("it expires within a minute"));
        }
        self.unsupported(id, object).or_else(|| self.widening(id, object)).map(Hold::Refuse)
    }

    fn unsupported(&self, id: &Id, object: &Object) -> Option<String> {
        if self.dest.tenancy {
            return None;
        }
        let feature = match id.kind {
            _ if !id.scope.is_default() || id.provides().is_some() => "namespaces and partitions",
            Kind::Config if object.text("Kind") == "sameness-group" => "sameness groups",
            Kind::Config if object.text("Kind") == "control-plane-request-limit" => "request limits",
            Kind::AuthMethod if object.text("Type") == "oidc" => "OIDC login",
            _ => enterprise_field(&object.body)?,
        };
        Some(format!("Consul Community Edition does not support {feature}"))
    }

    fn widening(&self, id: &Id, object: &Object) -> Option<String> {
        if id.kind == Kind::Namespace && !self.acls && !object.needs.is_empty() {
            return Some("its ACL defaults cannot be compared, because ACL objects are excluded".into());
        }
        let rules = object.text("Rules");
        if id.kind == Kind::Policy && self.source.tenancy != self.dest.tenancy && has_tenancy_blocks(rules) {
            return Some(
                "its namespace or partition blocks are ignored by Consul Community Edition and applied by Praetor; \
                 remove or rewrite them"
                    .into(),
            );
        }
        let (from, to) = (&self.source.datacenter, &self.dest.datacenter);
        if self.datacenter_limits(id, object).any(|applies| applies == (false, true)) {
            return Some(format!("it has grants for datacenter {to:?}, which do not apply in {from:?}"));
        }
        let drops_denial = rules.to_lowercase().contains("deny") && self.warning(id, object).is_some();
        drops_denial.then(|| format!("its deny rules apply in datacenter {from:?} and would not in {to:?}"))
    }

    /// Returns a warning if an object grants less access in the destination.
    pub(crate) fn warning(&self, id: &Id, object: &Object) -> Option<String> {
        let (from, to) = (&self.source.datacenter, &self.dest.datacenter);
        let narrows = self.datacenter_limits(id, object).any(|applies| applies == (true, false));
        narrows.then(|| format!("its grants for datacenter {from:?} do not apply in {to:?}"))
    }

    /// For each datacenter restriction in an ACL object,
    /// returns whether it lists the source datacenter, and whether it lists the destination.
    fn datacenter_limits(&self, id: &Id, object: &Object) -> impl Iterator<Item = (bool, bool)> {
        let parts: Vec<&Value> = match id.kind {
            Kind::Policy => vec![&object.body],
            Kind::Role | Kind::Token => ["ServiceIdentities", "NodeIdentities", "TemplatedPolicies"]
                .iter()
                .flat_map(|key| items(&object.body[key]))
                .collect(),
            _ => Vec::new(),
        };
        let names = |part: &Value, datacenter: &str| {
            text(part, "Datacenter") == datacenter
                || items(&part["Datacenters"]).iter().any(|dc| dc == datacenter)
        };
        parts
            .into_iter()
            .map(move |part| (names(part, &self.source.datacenter), names(part, &self.dest.datacenter)))
    }
}

/// Returns the first field that Consul Community Edition rejects or silently ignores.
fn enterprise_field(value: &Value) -> Option<&str> {
    match value {
        Value::Array(list) => list.iter().find_map(enterprise_field),
        Value::Object(fields) => fields.iter().find_map(|(key, field)| match key.as_str() {
            key if TENANCY.contains(&key) || ["SamenessGroup", "NamespaceRules"].contains(&key) => Some(key),
            key if is_opaque(key, field) => None,
            _ => enterprise_field(field),
        }),
        _ => None,
    }
}

/// Whether the ACL rules contain a namespace or partition block. Returns false for unparsable rules, which Praetor rejects anyway.
fn has_tenancy_blocks(rules: &str) -> bool {
    acl::rules::read(rules, &Tenancy::default()).is_ok_and(|rules| rules.has_tenancy_blocks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{object::Scope, shape};
    use serde_json::json;

    fn profile(datacenter: &str, tenancy: bool) -> Profile {
        Profile { datacenter: datacenter.into(), tenancy, ..Profile::default() }
    }

    fn verdict(source: &Profile, dest: &Profile, kind: Kind, row: Value) -> String {
        let (id, object) = shape::object(kind, &Scope::default(), row).unwrap();
        let route = Route { source, dest, acls: true, now_ms: 0 };
        match route.hold(&id, &object) {
            Some(hold) => format!("held: {}", hold.reason()),
            None => route.warning(&id, &object).unwrap_or_default(),
        }
    }

    #[test]
    fn blocks_that_one_product_ignores_are_refused_in_both_directions() {
        let (consul, praetor) = (profile("dc1", false), profile("dc1", true));
        for rules in [r#"Namespace_Prefix "" { acl = "write" }"#, r#"{"partition": {"default": {}}}"#] {
            let policy = json!({"Name": "p", "Rules": rules});
            assert!(verdict(&consul, &praetor, Kind::Policy, policy.clone()).starts_with("held"));
            assert!(verdict(&praetor, &consul, Kind::Policy, policy.clone()).starts_with("held"));
            assert_eq!(verdict(&praetor, &praetor, Kind::Policy, policy), "");
        }
        let policy = json!({"Name": "p", "Rules": r#"key "namespace" { policy = "read" }"#});
        assert_eq!(verdict(&consul, &praetor, Kind::Policy, policy), "");
    }

    #[test]
    fn another_datacenter_name_never_widens_access() {
        let (old, new) = (profile("old", false), profile("new", true));
        let policy = |dcs: Value, level| {
            let row = json!({"Name": "p", "Datacenters": dcs, "Rules": format!("operator = {level:?}")});
            verdict(&old, &new, Kind::Policy, row)
        };
        assert!(policy(json!(["new"]), "read").starts_with("held: it has grants"));
        assert!(policy(json!(["old"]), "deny").starts_with("held: its deny rules"));
        assert!(policy(json!(["old"]), "read").starts_with("its grants"));
        assert_eq!(policy(json!(["old", "new"]), "deny") + &policy(Value::Null, "deny"), "");
        let token = json!({"AccessorID": "a", "NodeIdentities": [{"NodeName": "n", "Datacenter": "new"}]});
        assert!(verdict(&old, &new, Kind::Token, token).starts_with("held"));
    }

    #[test]
    fn only_default_tenancy_goes_to_the_community_edition() {
        let (consul, praetor) = (profile("dc1", false), profile("dc1", true));
        let entry = |namespace| {
            let sources = json!([{"Name": "a", "Namespace": namespace, "Action": "allow"}]);
            let row = json!({"Kind": "service-intentions", "Name": "b", "Sources": sources, "Meta": {"Namespace": "x"}});
            verdict(&praetor, &consul, Kind::Config, row)
        };
        assert_eq!(entry("default"), "");
        assert_eq!(entry("team"), "held: Consul Community Edition does not support Namespace");
    }
}
