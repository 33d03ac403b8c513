//! The difference between two versions of an entry.

use crate::report::FieldChange;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use types::entry::ConfigEntry;

/// Keys that identify an entry, or that the servers set.
const NOT_CONTENT: [&str; 8] =
    ["Kind", "Name", "Namespace", "Partition", "Hash", "CreateIndex", "ModifyIndex", "Status"];
/// Keys of an intention source that the legacy intention API sets, and that an entry cannot.
const LEGACY: [&str; 3] = ["LegacyID", "LegacyCreateTime", "LegacyUpdateTime"];
const SOURCE_LISTS: [&str; 2] = ["Sources", "DryRunSources"];
/// The JSON keys that identify an intention source, each with the label that precedes its value in a diff, as in `peer:east`.
const SOURCE_NAME: [(&str, &str); 5] = [
    ("Peer", "peer:"),
    ("SamenessGroup", "sameness-group:"),
    ("Partition", "partition:"),
    ("Namespace", ""),
    ("Name", ""),
];
/// Name suffixes of the fields, headers and map keys whose values are redacted in a diff, because diffs end up in CI logs.
const SECRETS: [&str; 7] = ["key", "jwks", "authorization", "cookie", "token", "secret", "password"];
/// Maximum length of a field path in a diff. Deeper values are compared as a whole, because each nested change repeats its path.
const PATH_BYTES_MAX: usize = 256;

/// Returns the user-defined fields of an entry, or `null` for `None`.
pub(crate) fn content(entry: Option<&ConfigEntry>) -> Json {
    let Some(entry) = entry else { return Json::Null };
    let mut bytes = Vec::new();
    api::entry::encode(&mut bytes, entry);
    // JSON that is nested too deeply to be parsed is compared as text.
    let mut value =
        serde_json::from_slice(&bytes).unwrap_or_else(|_| Json::from(String::from_utf8_lossy(&bytes)));
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|key, _| !NOT_CONTENT.contains(&key.as_str()));
    }
    let sources = value.get_mut("Sources").and_then(Json::as_array_mut).into_iter().flatten();
    for source in sources.filter_map(Json::as_object_mut) {
        source.retain(|key, _| !LEGACY.contains(&key.as_str()));
    }
    value
}

pub(crate) fn fields(before: &Json, after: &Json) -> Vec<FieldChange> {
    let [old, new] = [before, after].map(|value| {
        let mut leaves = BTreeMap::new();
        flatten(String::new(), value, &mut leaves);
        leaves
    });
    let paths: BTreeSet<_> =
        old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect();
    let change = |path: &String| {
        let is_secret = SECRETS.iter().any(|ending| path.to_ascii_lowercase().ends_with(ending));
        let shown = |value: &&Json| {
            if is_secret { "(hidden)".into() } else { Json::clone(value) }
        };
        let [before, after] = [&old, &new].map(|leaves| leaves.get(path).map(shown).unwrap_or_default());
        FieldChange { path: path.clone(), before, after }
    };
    if paths.is_empty() { reordered_sources(before, after) } else { paths.into_iter().map(change).collect() }
}

/// The diff of an update that only reorders the sources of a `service-intentions` entry.
fn reordered_sources(before: &Json, after: &Json) -> Vec<FieldChange> {
    let changes = SOURCE_LISTS.map(|path| {
        let [before, after] = [before, after]
            .map(|entry| entry[path].as_array().into_iter().flatten().map(source_name).collect());
        FieldChange { path: path.to_owned(), before, after }
    });
    changes.into_iter().filter(|change| change.before != change.after).collect()
}

fn source_name(source: &Json) -> String {
    let part = |(key, prefix): &(&str, &str)| Some(format!("{prefix}{}", source[key].as_str()?));
    Vec::from_iter(SOURCE_NAME.iter().filter_map(part)).join("/")
}

fn flatten<'a>(path: String, value: &'a Json, leaves: &mut BTreeMap<String, &'a Json>) {
    match value {
        Json::Null => {}
        Json::String(text) if text.is_empty() => {}
        _ if path.len() > PATH_BYTES_MAX => drop(leaves.insert(path, value)),
        Json::Object(fields)
            if !(fields.is_empty() && (path.ends_with(']') || path.starts_with("Subsets."))) =>
        {
            for (key, inner) in fields {
                flatten(if path.is_empty() { key.clone() } else { format!("{path}.{key}") }, inner, leaves);
            }
        }
        // Identify intention sources by name instead of position, because their order has no meaning.
        Json::Array(sources) if SOURCE_LISTS.contains(&path.as_str()) => {
            for source in sources {
                let name = source_name(source);
                let is_implied = |key: &str| {
                    matches!(key, "Precedence" | "Type") || SOURCE_NAME.iter().any(|one| one.0 == key)
                };
                for (key, inner) in
                    source.as_object().into_iter().flatten().filter(|(key, _)| !is_implied(key))
                {
                    flatten(format!("{path}[{name}].{key}"), inner, leaves);
                }
            }
        }
        Json::Array(items) if items.iter().any(Json::is_object) => {
            for (i, item) in items.iter().enumerate() {
                flatten(format!("{path}[{i}]"), item, leaves);
            }
        }
        _ => drop(leaves.insert(path, value)),
    }
}
