//! Maps JWT claims to identity attributes.

use crate::Identity;
use serde_json::{Map as Object, Value};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

#[derive(Clone, Default, Debug)]
pub(crate) struct Mappings {
    /// Maps scalar claims to names, which are exposed as `value.NAME`.
    pub(crate) values: BTreeMap<String, String>,
    /// Maps list claims to names, which are exposed as `list.NAME`.
    pub(crate) lists: BTreeMap<String, String>,
}

impl Mappings {
    /// Rejects two claims that map to the same name.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (setting, map) in [("ClaimMappings", &self.values), ("ListClaimMappings", &self.lists)] {
            let mut seen = BTreeSet::new();
            if let Some(twice) = map.values().find(|name| !seen.insert(*name)) {
                return Err(format!("{setting} contains multiple mappings for key {twice:?}"));
            }
        }
        Ok(())
    }

    /// Returns an identity with all mapped attributes, set to empty values.
    pub(crate) fn empty_identity(&self) -> Identity {
        Identity {
            texts: self.values.values().map(|name| (value_name(name), Str::default())).collect(),
            lists: self.lists.values().map(|name| (list_name(name), Vec::new())).collect(),
        }
    }

    /// Whether any mapped claim is missing from `claims`.
    pub(crate) fn lacks(&self, claims: &Object<String, Value>) -> bool {
        self.values.keys().chain(self.lists.keys()).any(|claim| find(claims, claim).is_none())
    }

    /// Builds the identity from an incomplete set of claims. A missing claim is treated as unknown rather than empty, so that a selector
    /// such as `guests not in list.groups` does not match.
    pub(crate) fn partial_identity(&self, claims: &Object<String, Value>) -> Result<Identity, String> {
        let mut present = self.clone();
        for map in [&mut present.values, &mut present.lists] {
            map.retain(|claim, _| find(claims, claim).is_some());
        }
        let mut attributes = present.identity(claims)?;
        // Also drop the bare `value` and `list` attributes. They enumerate all claim names, so they would be wrong for an incomplete set of
        // claims.
        attributes.lists.retain(|name, _| name.starts_with("list."));
        Ok(attributes)
    }

    /// Builds the identity from the claims. A missing claim maps to an empty value.
    ///
    /// # Errors
    /// A claim is not a string, number or boolean.
    pub(crate) fn identity(&self, claims: &Object<String, Value>) -> Result<Identity, String> {
        let mut attributes = self.empty_identity();
        for (claim, name) in &self.values {
            if let Some(value) = find(claims, claim) {
                attributes.texts.insert(value_name(name), text(claim, value)?);
            }
        }
        for (claim, name) in &self.lists {
            let list = match find(claims, claim) {
                None => continue,
                Some(Value::Array(items)) => {
                    items.iter().map(|item| text(claim, item)).collect::<Result<_, _>>()?
                }
                // Providers often send a single group as a scalar instead of a one-element list.
                Some(one) => vec![text(claim, one)?],
            };
            attributes.lists.insert(list_name(name), list);
        }
        // Expose the names of the claims that are present, for selectors such as `"nomad_service" in value`.
        for (group, mappings) in [("value", &self.values), ("list", &self.lists)] {
            let present = mappings.iter().filter(|(claim, _)| find(claims, claim).is_some());
            attributes
                .lists
                .insert(Str::new_static(group), present.map(|(_, name)| Str::new(name)).collect());
        }
        Ok(attributes)
    }
}

fn value_name(name: &str) -> Str {
    Str::from(format!("value.{name}"))
}
fn list_name(name: &str) -> Str {
    Str::from(format!("list.{name}"))
}

/// Looks up a claim by name or JSON pointer. A null claim counts as missing.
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
            // The cast saturates.
            Some(fraction) => Str::from((fraction as i64).to_string()),
            None => Str::from(n.to_string()),
        },
        Value::Null => Str::default(),
        Value::Array(_) | Value::Object(_) => {
            return Err(format!("error converting claim {claim:?} to string: it is not a scalar"));
        }
    })
}
