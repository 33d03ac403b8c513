//! Reads API responses. A missing field counts as empty.

use serde_json::Value as Json;
use types::names::DEFAULT;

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
