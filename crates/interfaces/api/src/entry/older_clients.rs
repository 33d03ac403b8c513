//! Preserves a config entry's Praetor-only fields across a read-modify-write by a Consul client, which drops unknown fields.
//!
//! Such a client does preserve `Meta`, so responses list the Praetor-only fields in use under the `Meta` key [`FIELDS_KEY`]. If a write has
//! that key but no Praetor-only fields, the fields are restored from the stored entry.

use super::{JsonSink, as_written, content, decode_for};
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use types::entry::{ConfigEntry, Sink};

/// The `Meta` key that lists the Praetor-only fields that a config entry uses. It is never stored.
pub const FIELDS_KEY: &str = "praetor-fields";

/// For each list in a config entry, the fields that identify an item. In any other list, an item is identified by all its Consul fields.
const IDENTITIES: [(&str, &[&str]); 9] = [
    ("Routes", &["Match"]),
    ("Rules", &["Matches"]),
    ("Sources", &["Name", "Namespace", "Partition", "Peer", "SamenessGroup"]),
    ("Services", &["Name", "Namespace", "Partition"]),
    ("Listeners", &["Name"]),
    ("Providers", &["Name"]),
    ("Headers", &["Name"]),
    ("Query", &["Name"]),
    ("VerifyClaims", &["Path"]),
];
/// Lists in which dropping a Praetor-only field could widen access.
const ACCESS_LISTS: [&str; 5] = ["Sources", "Permissions", "Providers", "VerifyClaims", "Listeners"];
/// JSON pointers to the fields of an `http-route` rule that could widen access if an older client dropped them.
const RULE_ACCESS: [&str; 2] = ["/Filters/Access", "/Priority"];

/// Removes [`FIELDS_KEY`] from a submitted entry, and returns whether the entry needs [`restore`].
pub fn take_key(written: &mut ConfigEntry) -> bool {
    written.meta.remove(FIELDS_KEY).is_some() && written.body.praetor_fields().is_empty()
}

/// The error sent to a client whose write omitted Praetor-only fields that cannot be carried over from the stored entry.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct RestoreError(String);

impl From<RestoreError> for String {
    fn from(error: RestoreError) -> Self {
        error.to_string()
    }
}

/// Returns the submitted entry with the Praetor fields of the stored entry added back.
///
/// # Errors
/// A field that restricts access cannot be matched to exactly one list item.
pub fn restore(written: &ConfigEntry, stored: &ConfigEntry) -> Result<ConfigEntry, RestoreError> {
    let mut merged = to_json(written, true);
    graft("", &to_json(stored, true), &to_json(stored, false), &mut merged).map_err(RestoreError)?;
    decode_for(&merged, &written.tenancy).map_err(|e| RestoreError(e.to_string()))
}

/// Returns the entry without its Praetor-only fields. Where such a field restricted access, the result denies that access entirely.
pub fn for_consul(entry: &ConfigEntry) -> Json {
    let mut entry = entry.clone();
    entry.meta.remove(FIELDS_KEY);
    if !entry.body.praetor_fields().is_empty() {
        if let types::entry::EntryBody::ServiceIntentions(body) = &mut entry.body
            && std::mem::take(&mut body.dry_run)
        {
            body.sources.clear();
        }
        entry.body.restrict_to_released_fields();
    }
    to_json(&entry, false)
}

fn to_json(entry: &ConfigEntry, praetor_fields: bool) -> Json {
    let mut text = Vec::new();
    let mut json = JsonSink { praetor_fields, ..JsonSink::new(&mut text) };
    json.begin_object();
    content(&mut json, &as_written(entry));
    json.end_object();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Copies the fields that an older client dropped back into `written`. `full` is the stored value. `known` is `full` without the fields
/// that such a client does not know.
fn graft(name: &str, full: &Json, known: &Json, written: &mut Json) -> Result<(), String> {
    match (full, known, written) {
        (Json::Object(full), Json::Object(known), Json::Object(written)) => {
            for (key, value) in full {
                match known.get(key) {
                    None => drop(written.insert(key.clone(), value.clone())),
                    Some(known) if known == value => {}
                    Some(known) => match written.get_mut(key).filter(|v| !v.is_null()) {
                        Some(written) => graft(key, value, known, written)?,
                        // This block has only Praetor fields, so the client saw it as empty and omitted it. Restore the whole block.
                        None if pruned(known).is_null() => drop(written.insert(key.clone(), value.clone())),
                        None => {}
                    },
                }
            }
            Ok(())
        }
        (Json::Array(full), Json::Array(known), Json::Array(written)) => {
            graft_list(name, full, known, written)
        }
        _ => Ok(()),
    }
}

fn graft_list(name: &str, full: &[Json], known: &[Json], written: &mut [Json]) -> Result<(), String> {
    let mut stored: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (i, item) in known.iter().enumerate() {
        stored.entry(identity(name, item)).or_default().push(i);
    }
    let mut positions: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (i, item) in written.iter().enumerate() {
        positions.entry(identity(name, item)).or_default().push(i);
    }
    let has_new = positions.keys().any(|id| !stored.contains_key(id));
    for (id, items) in &stored {
        let Some(first) = items.iter().find(|i| full.get(**i) != known.get(**i)) else { continue };
        let targets = positions.get(id).map_or(&[][..], Vec::as_slice);
        let unclear = if targets.is_empty() { has_new } else { targets.len() != items.len() };
        let restricts = |i: &usize| {
            full.get(*i).is_some_and(|item| RULE_ACCESS.iter().any(|path| item.pointer(path).is_some()))
        };
        if unclear && (ACCESS_LISTS.contains(&name) || items.iter().any(restricts)) {
            return Err(format!(
                "{name}[{first}] has fields that this client does not know, and cannot be found in the written list; \
                 use `praetor config write`, or remove the Meta key {FIELDS_KEY:?} to drop them"
            ));
        }
        for (from, to) in items.iter().zip(targets) {
            if let (Some(full), Some(known), Some(item)) =
                (full.get(*from), known.get(*from), written.get_mut(*to))
            {
                graft("", full, known, item)?;
            }
        }
    }
    Ok(())
}

fn identity(list: &str, item: &Json) -> String {
    match IDENTITIES.iter().find(|(name, _)| *name == list) {
        Some((_, keys)) => keys.iter().map(|key| pruned(&item[key])).collect::<Json>().to_string(),
        None => pruned(item).to_string(),
    }
}

/// Strips empty blocks, which clients freely add or omit. Returns null if nothing remains.
fn pruned(value: &Json) -> Json {
    match value {
        Json::Object(fields) => {
            let fields = fields.iter().map(|(key, v)| (key.clone(), pruned(v)));
            let kept: Map<String, Json> = fields.filter(|(_, v)| !v.is_null()).collect();
            if kept.is_empty() { Json::Null } else { Json::Object(kept) }
        }
        Json::Array(items) => items.iter().map(pruned).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{decode, encode_response};
    use serde_json::json;
    use types::entry::EntryKind;

    /// Simulates a Consul client that reads `stored`, applies `edit` and writes the entry back.
    fn rewritten(stored: &Json, edit: impl Fn(&mut Json)) -> Result<Json, String> {
        let stored = decode(stored).unwrap();
        let mut seen = to_json(&stored, false);
        edit(&mut seen);
        Ok(to_json(&restore(&decode(&seen).unwrap(), &stored)?, true))
    }

    #[test]
    fn every_field_survives_an_unchanged_write() {
        for kind in EntryKind::ALL {
            let stored =
                to_json(&ConfigEntry { body: kind.sample(), ..ConfigEntry::new(*kind, "web") }, true);
            assert_eq!(rewritten(&stored, |_| {}).unwrap(), stored);
        }
    }

    #[test]
    fn a_rule_with_access_cannot_lose_it_with_its_match() {
        let rule = json!({ "Matches": [{ "Path": { "Value": "/a" } }], "Filters": { "Access": [{ "Action": "deny" }] } });
        let stored = json!({ "Kind": "http-route", "Name": "web", "Rules": [rule] });
        let refused =
            rewritten(&stored, |seen| seen["Rules"][0]["Matches"][0]["Path"]["Value"] = "/b".into());
        assert!(refused.unwrap_err().starts_with("Rules[0] has fields"));
    }

    #[test]
    fn only_a_write_with_the_key_and_without_the_fields_keeps_them() {
        let entry = decode(&json!({ "Kind": "service-router", "Name": "web", "Unmatched": 404 })).unwrap();
        let mut response = Vec::new();
        encode_response(&mut response, &entry);
        let mut response: Json = serde_json::from_slice(&response).unwrap();
        assert_eq!(response["Meta"], json!({ FIELDS_KEY: "Unmatched" }));
        let mut written = decode(&response).unwrap();
        assert!(!take_key(&mut written) && written == entry);
        response["Unmatched"] = Json::Null;
        assert!(take_key(&mut decode(&response).unwrap()));
        response["Meta"] = Json::Null;
        assert!(!take_key(&mut decode(&response).unwrap()));
    }

    #[test]
    fn routes_are_recognised_by_their_match() {
        let route =
            |path: &str, to: Json| json!({ "Match": { "HTTP": { "PathPrefix": path } }, "Destination": to });
        let (a, b) = (json!({ "HostRewrite": "a" }), json!({ "Service": "b", "HostRewrite": "b" }));
        let stored = json!({ "Kind": "service-router", "Name": "web", "Routes": [route("/a", a.clone()), route("/b", b)] });
        let written = json!([
            route("/new", json!({})),
            route("/b", json!({ "Service": "c" })),
            route("/a", Json::Null)
        ]);
        let merged = rewritten(&stored, |entry| entry["Routes"] = written.clone()).unwrap();
        let b = json!({ "Service": "c", "HostRewrite": "b" });
        assert_eq!(merged["Routes"], json!([route("/new", json!({})), route("/b", b), route("/a", a)]));
    }

    #[test]
    fn a_condition_on_access_is_never_lost() {
        let limited = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/admin" }, "IPs": ["10.0.0.0/8"] });
        let public = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/public" } });
        let source = json!({ "Name": "web", "Permissions": [limited, public] });
        let stored = json!({ "Kind": "service-intentions", "Name": "db", "Sources": [source] });
        let edited = |pointer: &'static str, to: Json| {
            rewritten(&stored, |entry| *entry.pointer_mut(pointer).unwrap() = to.clone())
        };
        let other = edited("/Sources/0/Permissions/1/HTTP/PathPrefix", "/open".into()).unwrap();
        assert_eq!(other["Sources"][0]["Permissions"][0], limited);
        let removed = edited("/Sources/0/Permissions", json!([public])).unwrap();
        assert_eq!(removed["Sources"][0]["Permissions"], json!([public]));
        let changed = edited("/Sources/0/Permissions/0/HTTP/PathPrefix", "/root".into());
        assert!(changed.unwrap_err().starts_with("Permissions[0] has fields"));
        assert!(edited("/Sources/0/Name", "api".into()).unwrap_err().starts_with("Sources[0] has fields"));

        let exported = for_consul(&decode(&stored).unwrap());
        assert_eq!(
            (&exported["Sources"][0]["Action"], &exported["Sources"][0]["Permissions"]),
            (&json!("deny"), &Json::Null)
        );
        let dry_run = json!({ "Kind": "service-intentions", "Name": "db", "DryRun": true, "Sources": [{ "Name": "a", "Action": "allow" }] });
        assert_eq!(for_consul(&decode(&dry_run).unwrap())["Sources"], Json::Null);
    }
}
