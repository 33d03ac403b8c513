//! Who may come in, as Envoy's access rules say it.

use pattern::Regex;
use serde_json::Value as Json;

/// Rules about the identities of callers.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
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

impl Rules {
    /// Reads the `rules` of a filter. Without any nobody comes in.
    ///
    /// # Errors
    /// There is one that is about more than callers.
    pub(crate) fn read(rules: &Json) -> Result<Self, String> {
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
    pub(crate) fn allow(&self, uri: &str) -> bool {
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
            Rules::read(&json!({ "action": action, "policies": { "p": policy } })).unwrap()
        };
        for (uri, fits) in
            [("spiffe://x/svc/web", true), ("spiffe://x/svc/Cron", false), ("spiffe://y/svc/web", false)]
        {
            assert_eq!((rules("ALLOW").allow(uri), rules("DENY").allow(uri)), (fits, !fits), "{uri}");
        }
        assert!(!Rules::read(&json!({})).unwrap().allow("spiffe://x/svc/web"), "no rules let nobody in");
        let paths = json!({ "policies": { "p": { "permissions": [{ "url_path": {} }], "principals": [{ "any": true }] } } });
        assert!(Rules::read(&paths).is_err());
    }
}
