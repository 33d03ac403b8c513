//! From the claims of a token to what is known of somebody.

use crate::Identity;
use serde_json::{Map as Object, Value};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// Which claims are known by which names.
#[derive(Clone, Default, Debug)]
pub(crate) struct Mappings {
    /// Claim to name: single values, known as `value.NAME`.
    pub(crate) values: BTreeMap<String, String>,
    /// Claim to name: lists, known as `list.NAME`.
    pub(crate) lists: BTreeMap<String, String>,
}

impl Mappings {
    /// Refuses two claims with one name.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (setting, map) in [("ClaimMappings", &self.values), ("ListClaimMappings", &self.lists)] {
            let mut seen = BTreeSet::new();
            if let Some(twice) = map.values().find(|name| !seen.insert(*name)) {
                return Err(format!("{setting} contains multiple mappings for key {twice:?}"));
            }
        }
        Ok(())
    }

    /// What will be known of anybody, without values.
    pub(crate) fn blank(&self) -> Identity {
        Identity {
            texts: self.values.values().map(|name| (value_name(name), Str::default())).collect(),
            lists: self.lists.values().map(|name| (list_name(name), Vec::new())).collect(),
        }
    }

    /// Whether claims lack something that has a name.
    pub(crate) fn lacks(&self, claims: &Object<String, Value>) -> bool {
        self.values.keys().chain(self.lists.keys()).any(|claim| find(claims, claim).is_none())
    }

    /// The identity from an incomplete set of claims. A missing claim is unknown rather than empty, so that a selector such as
    /// `guests not in list.groups` does not match.
    ///
    /// # Errors
    /// As [`Self::identity`].
    pub(crate) fn partial_identity(&self, claims: &Object<String, Value>) -> Result<Identity, String> {
        let mut present = self.clone();
        for map in [&mut present.values, &mut present.lists] {
            map.retain(|claim, _| find(claims, claim).is_some());
        }
        let mut known = present.identity(claims)?;
        // Which claims exist is unknown, too.
        known.lists.retain(|name, _| name.starts_with("list."));
        Ok(known)
    }

    /// What claims tell. One that is not there is empty.
    ///
    /// # Errors
    /// A claim is no text, number or truth value.
    pub(crate) fn identity(&self, claims: &Object<String, Value>) -> Result<Identity, String> {
        let mut known = self.blank();
        for (claim, name) in &self.values {
            if let Some(value) = find(claims, claim) {
                known.texts.insert(value_name(name), text(claim, value)?);
            }
        }
        for (claim, name) in &self.lists {
            let list = match find(claims, claim) {
                None => continue,
                Some(Value::Array(items)) => {
                    items.iter().map(|item| text(claim, item)).collect::<Result<_, _>>()?
                }
                // Who is in one group is often said to be in it, and not in a list of it.
                Some(one) => vec![text(claim, one)?],
            };
            known.lists.insert(list_name(name), list);
        }
        // For selectors such as `"nomad_service" in value`: the names of the claims that are present.
        for (group, mappings) in [("value", &self.values), ("list", &self.lists)] {
            let present = mappings.iter().filter(|(claim, _)| find(claims, claim).is_some());
            known.lists.insert(Str::new_static(group), present.map(|(_, name)| Str::new(name)).collect());
        }
        Ok(known)
    }
}

fn value_name(name: &str) -> Str {
    Str::from(format!("value.{name}"))
}
fn list_name(name: &str) -> Str {
    Str::from(format!("list.{name}"))
}

/// A claim by its name, or by the JSON pointer to it. One without a value is not there.
fn find<'a>(claims: &'a Object<String, Value>, claim: &str) -> Option<&'a Value> {
    let found = match claim.strip_prefix('/') {
        None => claims.get(claim),
        Some(path) => {
            let plain = |part: &str| part.replace("~1", "/").replace("~0", "~");
            let (first, rest) =
                path.split_once('/').map_or((path, None), |(first, rest)| (first, Some(rest)));
            let top = claims.get(&plain(first))?;
            rest.map_or(Some(top), |rest| top.pointer(&format!("/{rest}")))
        }
    };
    found.filter(|value| !value.is_null())
}

fn text(claim: &str, value: &Value) -> Result<Str, String> {
    Ok(match value {
        Value::String(text) => Str::new(text),
        Value::Bool(flag) => Str::new_static(if *flag { "true" } else { "false" }),
        Value::Number(n) => match n.as_f64().filter(|_| n.is_f64()) {
            // The cast ends at the largest whole number.
            Some(fraction) => Str::from((fraction as i64).to_string()),
            None => Str::from(n.to_string()),
        },
        Value::Null => Str::default(),
        Value::Array(_) | Value::Object(_) => {
            return Err(format!("error converting claim {claim:?} to string: it is no single value"));
        }
    })
}
