//! Descriptions of config entry fields, from the source of the manual's pages.

use types::entry::Field;

/// Lines of the form `Record.Field = default | description`; the default is optional.
const FIELDS: &str = include_str!("../../../../service-mesh/entries/src/manual/fields.txt");

/// Returns the description of a field of the record `holder`.
///
/// The field's default is stated in the text and not as the schema's `default`, which generated clients would send in every request.
pub(super) fn description(holder: &str, field: &Field) -> String {
    let find = |record: &str| {
        let key = format!("{record}.{} ", field.name);
        FIELDS.lines().find_map(|line| line.strip_prefix(&key)?.split_once("| "))
    };
    let found = find(holder).or_else(|| find(field.record));
    let (default, text) = found.unwrap_or_else(|| panic!("fields.txt lacks {holder}.{}", field.name));
    match default.strip_prefix("= ") {
        Some(default) => format!("{}. Default: `{}`.", without_links(text), default.trim_end()),
        None => format!("{}.", without_links(text)),
    }
}

/// Replaces each Markdown link with its text, because the targets are relative to the manual.
fn without_links(text: &str) -> String {
    let Some((head, rest)) = text.split_once("](") else { return text.to_owned() };
    let (before, label) = head.rsplit_once('[').expect("the start of a link");
    let (_target, after) = rest.split_once(')').expect("the end of a link");
    format!("{before}{label}{}", without_links(after))
}
