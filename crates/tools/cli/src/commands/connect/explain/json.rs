//! Reads API responses. A missing field counts as empty.

use serde_json::{Value as Json, json};
use types::{
    entry::{ConfigEntry, EntryBody},
    names::DEFAULT,
};

pub(crate) fn list(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}
pub(crate) fn text<'a>(of: &'a Json, key: &str) -> &'a str {
    of[key].as_str().unwrap_or_default()
}

/// Counts the instances in a health response that have no critical check.
pub(crate) fn healthy(rows: &[Json]) -> usize {
    rows.iter().filter(|row| list(&row["Checks"]).iter().all(|c| text(c, "Status") != "critical")).count()
}

pub(crate) fn or_default(namespace: &str) -> &str {
    if namespace.is_empty() { DEFAULT } else { namespace }
}

/// Decodes parts of a response as the fields of an entry of `kind`. `None` if they come from a later release, and have new fields.
pub(crate) fn entry(kind: &str, mut fields: Json) -> Option<ConfigEntry> {
    (fields["Kind"], fields["Name"]) = (kind.into(), "explained".into());
    api::entry::decode(&fields).ok()
}

/// Decodes one item of the list `key` of an entry of `kind`.
pub(crate) fn item(kind: &str, key: &str, item: &Json) -> Option<EntryBody> {
    entry(kind, json!({ key: [item] })).map(|entry| entry.body)
}
