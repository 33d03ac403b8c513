//! Suggestions for unknown keys.

use crate::schema::{self, Field, Kind};

/// Maximum block depth to search for a misplaced key. A limit is needed because the schema is recursive.
const SEARCH_DEPTH: usize = 3;

/// Returns a hint for the unknown key `written` in the block at `path`, whose valid keys are `fields`.
pub(super) fn hint(written: &str, path: &str, fields: &[Field]) -> Option<String> {
    if let Some((block, key)) = written.split_once('.')
        && schema::field(fields, block).is_some()
    {
        return Some(format!("write {key} inside the block {block}"));
    }
    if written.eq_ignore_ascii_case("script") && schema::field(fields, "args").is_some() {
        return Some("write the program and its arguments as the list args".to_owned());
    }
    if path.is_empty() && written.eq_ignore_ascii_case("kind") {
        return Some(
            "apply a config entry with `praetor config write`, and keep it out of the agent's files"
                .to_owned(),
        );
    }
    // Detect an API request body that is used as a configuration file.
    if path.is_empty()
        && schema::field_any_case(&schema::SERVICE[..], written).is_some()
        && !written.eq_ignore_ascii_case("token")
    {
        return Some("a service's keys belong in the block service".to_owned());
    }
    if let Some(key) = syntax::nearest(written, fields.iter().map(|field| field.name)) {
        return Some(format!("did you mean {key}?"));
    }
    let blocks = blocks_with(written, fields, SEARCH_DEPTH);
    if (1..=3).contains(&blocks.len()) {
        return Some(format!("it belongs in the block {}", blocks.join(" or ")));
    }
    schema::field_any_case(schema::TOP, written).map(|_| "it belongs outside all blocks".to_owned())
}

/// Searches the schema under `fields` for blocks that accept `key`, and returns the paths of the outermost matches.
fn blocks_with(key: &str, fields: &[Field], depth: usize) -> Vec<String> {
    let mut paths = Vec::new();
    for field in fields {
        let Kind::Stanza(inner) = field.kind else { continue };
        if schema::field_any_case(inner, key).is_some() {
            paths.push(field.name.to_owned());
        } else if depth > 1 {
            paths.extend(
                blocks_with(key, inner, depth - 1).iter().map(|path| format!("{}.{path}", field.name)),
            );
        }
    }
    paths
}
