//! Authorization of inbound connections: the agent's access plan, or Envoy's RBAC rules from an agent that sends none.

use mesh::access::{Access, Caller, METADATA_KEY};
use pattern::Regex;
use serde_json::Value as Json;
use std::net::IpAddr;

/// The access policy of a filter chain.
#[derive(Clone, Debug)]
pub(crate) enum Rules {
    Plan(Access),
    Envoy(EnvoyRules),
}

impl Rules {
    /// Reads the plan of a filter chain, or else the settings of its RBAC filter.
    ///
    /// # Errors
    /// They have something that this proxy cannot evaluate.
    pub(crate) fn read(chain: &Json, rbac: &Json) -> Result<Self, String> {
        match chain["metadata"]["filter_metadata"].get(METADATA_KEY) {
            Some(plan) => serde_json::from_value(plan.clone())
                .map(Self::Plan)
                .map_err(|e| format!("its access rules need a newer proxy: {e}")),
            None => EnvoyRules::read(&rbac["rules"]).map(Self::Envoy),
        }
    }

    /// Whether a client with this identity and source address is authorized.
    pub(crate) fn allow(&self, uri: &str, address: Option<IpAddr>) -> bool {
        match self {
            Self::Plan(plan) => plan.allows(Caller { id: Some(uri), address }, None),
            Self::Envoy(rules) => rules.allow(uri),
        }
    }
}

/// Rules about the identities of callers.
#[derive(Clone, Debug)]
pub(crate) struct EnvoyRules {
    /// Those for whom a rule holds are denied, not allowed.
    denies: bool,
    principals: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    Any,
    All(Vec<Self>),
    One(Vec<Self>),
    Not(Box<Self>),
    Name(Regex),
}

impl EnvoyRules {
    /// Reads the `rules` of a filter. Without any, every client is denied.
    ///
    /// # Errors
    /// There is one that is about more than callers.
    fn read(rules: &Json) -> Result<Self, String> {
        let mut principals = Vec::new();
        for policy in rules["policies"].as_object().into_iter().flat_map(|p| p.values()) {
            let permissions = policy["permissions"].as_array().map_or(&[][..], Vec::as_slice);
            if !permissions.iter().all(|p| p["any"] == true) {
                return Err("a rule looks at more than who calls".to_owned());
            }
            principals.extend(list(&policy["principals"])?);
        }
        match rules["action"].as_str() {
            None | Some("ALLOW") => Ok(Self { denies: false, principals }),
            Some("DENY") => Ok(Self { denies: true, principals }),
            Some(other) => Err(format!("the action {other} is not known")),
        }
    }

    /// Whether a caller with this identity may come in.
    fn allow(&self, uri: &str) -> bool {
        self.principals.iter().any(|rule| rule.holds(uri)) != self.denies
    }
}

fn list(of: &Json) -> Result<Vec<Rule>, String> {
    of.as_array().into_iter().flatten().map(Rule::read).collect()
}

impl Rule {
    fn read(value: &Json) -> Result<Self, String> {
        let found = value.as_object().and_then(|fields| fields.iter().next());
        match found.map(|(key, of)| (key.as_str(), of)) {
            Some(("any", of)) if of == true => Ok(Self::Any),
            Some(("and_ids", of)) => list(&of["ids"]).map(Self::All),
            Some(("or_ids", of)) => list(&of["ids"]).map(Self::One),
            Some(("not_id", of)) => Ok(Self::Not(Box::new(Self::read(of)?))),
            Some(("authenticated", of)) => {
                let regex = of["principal_name"]["safe_regex"]["regex"].as_str().unwrap_or_default();
                if regex.is_empty() {
                    return Err("a rule does not say who is meant".to_owned());
                }
                Regex::anchored(regex).map(Self::Name).map_err(|e| e.to_string())
            }
            _ => Err(format!("a rule is not known: {value}")),
        }
    }

    fn holds(&self, uri: &str) -> bool {
        match self {
            Self::Any => true,
            Self::All(rules) => rules.iter().all(|rule| rule.holds(uri)),
            Self::One(rules) => rules.iter().any(|rule| rule.holds(uri)),
            Self::Not(rule) => !rule.holds(uri),
            Self::Name(regex) => regex.is_match(uri),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn callers_are_told_apart() {
        let name = |regex: &str| json!({ "authenticated": { "principal_name": { "safe_regex": { "regex": regex } } } });
        let but =
            json!({ "and_ids": { "ids": [name("spiffe://x/.*"), { "not_id": name(".*/svc/(?i:cron)") }] } });
        let rules = |action: &str| {
            let policy = json!({ "permissions": [{ "any": true }], "principals": [but] });
            EnvoyRules::read(&json!({ "action": action, "policies": { "p": policy } })).unwrap()
        };
        for (uri, fits) in
            [("spiffe://x/svc/web", true), ("spiffe://x/svc/Cron", false), ("spiffe://y/svc/web", false)]
        {
            assert_eq!((rules("ALLOW").allow(uri), rules("DENY").allow(uri)), (fits, !fits), "{uri}");
        }
        assert!(!EnvoyRules::read(&json!({})).unwrap().allow("spiffe://x/svc/web"), "no rules let nobody in");
        let paths = json!({ "policies": { "p": { "permissions": [{ "url_path": {} }], "principals": [{ "any": true }] } } });
        assert!(EnvoyRules::read(&paths).is_err());
    }

    #[test]
    fn a_plan_is_used_where_present_and_never_half_understood() {
        let read = |when: Json| {
            let web = json!({ "peer": "", "trust_domain": "x", "partition": "default", "namespace": "*", "name": "web" });
            let decision = json!({ "Conditional": { "permissions": [{ "when": when, "allow": false }] } });
            let plan = json!({ "default": true, "rules": [{ "source": { "Services": web }, "decision": decision }] });
            let allow_all = json!({ "rules": { "action": "DENY" } });
            Rules::read(&json!({ "metadata": { "filter_metadata": { METADATA_KEY: plan } } }), &allow_all)
        };
        let allows = |rules: &Rules, ip: &str| rules.allow("spiffe://x/ns/a/dc/b/svc/web", ip.parse().ok());
        let by_address = read(json!({ "Address": "10.0.0.0/8" })).unwrap();
        assert_eq!(
            ["10.1.1.1", "::ffff:10.1.1.1", "11.1.1.1"].map(|ip| allows(&by_address, ip)),
            [false, false, true]
        );
        assert!(!allows(&read(json!({ "Method": ["GET"] })).unwrap(), "11.1.1.1"), "it sees no requests");
        assert!(read(json!({ "Later": 1 })).is_err());
    }
}
