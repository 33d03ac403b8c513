//! Converts Envoy RBAC rules to an access plan, for an older agent that sends no such plan.
//!
//! RBAC principals are Boolean expressions over sets of services. Any two such sets are disjoint or nested, so the smallest set that
//! contains a caller determines the value of every expression. Emitting one rule per set, smallest first, therefore gives the same
//! decisions.

use crate::json::{list, text};
use percent_encoding::percent_decode_str;
use proxy_plan::{
    Str,
    access::{Access, Decision, Rule, Services, Source},
};
use serde_json::Value as Json;
use std::collections::BTreeSet;

const ANY: &str = "*";

enum Principal {
    All(Vec<Self>),
    One(Vec<Self>),
    Not(Box<Self>),
    Services(Services),
}

/// Converts the `rules` of an RBAC filter. Without rules, every caller is denied.
pub(super) fn convert(rules: &Json) -> Result<Access, String> {
    let denies = match text(rules, "action") {
        "" | "ALLOW" => false,
        "DENY" => true,
        other => return Err(format!("unknown RBAC action {other}")),
    };
    let (mut principals, mut sets) = (Vec::new(), BTreeSet::new());
    for policy in rules["policies"].as_object().into_iter().flat_map(|policies| policies.values()) {
        if !list(policy, "permissions").iter().all(|permission| permission["any"] == true) {
            return Err("an access rule needs HTTP requests".to_owned());
        }
        principals.extend(Principal::read_all(list(policy, "principals"), &mut sets)?);
    }
    let policies = Principal::One(principals);
    let mut sets = Vec::from_iter(sets);
    sets.sort_by_key(|set| (set.namespace == ANY, set.name == ANY));
    let rule = |set: Services| Rule {
        decision: Decision::Always(policies.holds(Some(&set)) != denies),
        source: Source::Services(set),
    };
    Ok(Access { default: policies.holds(None) != denies, rules: sets.into_iter().map(rule).collect() })
}

impl Principal {
    fn read_all(values: &[Json], sets: &mut BTreeSet<Services>) -> Result<Vec<Self>, String> {
        values.iter().map(|value| Self::read(value, sets)).collect()
    }

    fn read(value: &Json, sets: &mut BTreeSet<Services>) -> Result<Self, String> {
        let unknown = || format!("unknown access rule {value}");
        let (kind, operand) =
            value.as_object().and_then(|fields| fields.iter().next()).ok_or_else(unknown)?;
        Ok(match kind.as_str() {
            "any" if operand == true => Self::All(Vec::new()),
            "and_ids" => Self::All(Self::read_all(list(operand, "ids"), sets)?),
            "or_ids" => Self::One(Self::read_all(list(operand, "ids"), sets)?),
            "not_id" => Self::Not(Box::new(Self::read(operand, sets)?)),
            "authenticated" => {
                let set = services(text(operand, "principal_name.safe_regex.regex")).ok_or_else(unknown)?;
                sets.insert(set.clone());
                Self::Services(set)
            }
            _ => return Err(unknown()),
        })
    }

    /// Evaluates the principal for a caller, given the smallest service set that contains it.
    fn holds(&self, caller: Option<&Services>) -> bool {
        match self {
            Self::All(all) => all.iter().all(|principal| principal.holds(caller)),
            Self::One(any) => any.iter().any(|principal| principal.holds(caller)),
            Self::Not(principal) => !principal.holds(caller),
            Self::Services(set) => caller.is_some_and(|caller| {
                (&set.trust_domain, &set.partition) == (&caller.trust_domain, &caller.partition)
                    && (set.namespace == ANY || set.namespace == caller.namespace)
                    && (set.name == ANY || set.name == caller.name)
            }),
        }
    }
}

/// Parses a generated SPIFFE ID regex back into a service set.
fn services(regex: &str) -> Option<Services> {
    let (prefix, rest) = regex.strip_prefix("^spiffe://")?.strip_suffix('$')?.split_once("/ns/")?;
    let (namespace, name) = rest.split_once("/dc/[^/]+/svc/")?;
    let (trust_domain, partition) = match prefix.split_once("/ap/") {
        Some((domain, partition)) => {
            (domain, component(partition).filter(|name| name != ANY && name != "default")?)
        }
        None => (prefix, "default".into()),
    };
    let (namespace, name) = (component(namespace)?, component(name)?);
    // Reject a source such as `*/web`. It overlaps `shop/*`, but neither contains the other, which the access rules cannot express.
    (namespace != ANY || name == ANY).then_some(Services {
        peer: Str::default(),
        trust_domain: literal(trust_domain)?.into(),
        partition,
        namespace,
        name,
    })
}

/// Parses one component of the regex into a lowercase name or `*`.
fn component(regex: &str) -> Option<Str> {
    if regex == "[^/]+" {
        return Some(ANY.into());
    }
    let encoded = literal(regex.strip_prefix("(?i:")?.strip_suffix(')')?)?;
    let name = percent_decode_str(&encoded).decode_utf8().ok()?.to_ascii_lowercase();
    (name != ANY && connect_ca::encode_component(&name).eq_ignore_ascii_case(&encoded)).then(|| name.into())
}

/// The literal string that `regex` matches; `None` if it contains regex operators.
fn literal(regex: &str) -> Option<String> {
    let (mut out, mut chars) = (String::new(), regex.chars());
    while let Some(c) = chars.next() {
        out.push(match c {
            '\\' => chars.next().filter(|escaped| escaped.is_ascii_punctuation() && *escaped != '/')?,
            c if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '%') => c,
            _ => return None,
        });
    }
    Some(out)
}
