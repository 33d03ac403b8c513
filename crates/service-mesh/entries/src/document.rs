//! A config entry as written in its file, with the line number and schema field of each value.
//!
//! The API must return Consul's error texts, which clients match. [`Document`] gives file authors clearer diagnostics for the same errors.

mod choices;
mod mistakes;
#[cfg(test)]
mod tests;

pub use choices::kind_hint;
pub(crate) use choices::{PROTOCOLS, invalid_choice};
pub use mistakes::Mistake;

use std::{collections::BTreeMap, slice, sync::LazyLock};
use syntax::{Data, Member, Node};
use types::entry::{EntryKind, Field, Origin, Shape};

/// The fields of each kind, including the common fields.
static FIELDS: LazyLock<BTreeMap<EntryKind, Vec<Field>>> = LazyLock::new(|| {
    let common = |name, shape| Field { record: "", name, aliases: &[], shape, origin: Origin::Consul };
    let of_kind = |kind: &EntryKind| {
        let names = ["Kind", "Name", "Namespace", "Partition"]
            .into_iter()
            .filter(|name| *name != "Name" || kind.is_named());
        let mut fields: Vec<_> = names.map(|name| common(name, Shape::Text)).collect();
        fields.push(common("Meta", Shape::Map(Box::new(Shape::Text))));
        fields.extend(kind.shape().into_fields());
        (*kind, fields)
    };
    EntryKind::ALL.iter().map(of_kind).collect()
});

/// Keys that appear in API responses. A write may contain them, but they are ignored.
const READ_ONLY: [&str; 6] = ["CreateIndex", "ModifyIndex", "Hash", "create_index", "modify_index", "Status"];

pub(crate) fn fields_of(kind: EntryKind) -> &'static [Field] {
    FIELDS.get(&kind).map_or(&[], Vec::as_slice)
}

/// The value of a known field, or one element of that value.
pub(crate) struct Value<'a> {
    /// The field path, such as `Routes[0].Match`.
    pub(crate) path: String,
    pub(crate) field: &'static Field,
    pub(crate) shape: &'static Shape,
    pub(crate) node: &'a Node,
    /// All members of the enclosing object.
    pub(crate) siblings: &'a [Member],
}

impl Value<'_> {
    /// Returns the string value, or an empty string for other types.
    pub(crate) fn text(&self) -> &str {
        if let Data::Text(text) = &self.node.data { text } else { "" }
    }
}

struct UnknownKey<'a> {
    parent: String,
    member: &'a Member,
    known: &'static [Field],
}

/// A parsed config entry file, with its field values and unknown keys.
pub struct Document<'a> {
    root: &'a Node,
    kind: Option<EntryKind>,
    pub(crate) values: Vec<Value<'a>>,
    unknown: Vec<UnknownKey<'a>>,
}

impl<'a> Document<'a> {
    /// Matches the keys of a parsed file against the schema of its entry kind.
    pub fn new(root: &'a Node) -> Self {
        let kind = kind_member(root).and_then(|member| match &member.value.data {
            Data::Text(word) => EntryKind::parse(word),
            _ => None,
        });
        let mut document = Self { root, kind, values: Vec::new(), unknown: Vec::new() };
        if let Some(kind) = kind {
            document.add_record("", root, fields_of(kind));
        }
        document
    }

    fn add_record(&mut self, parent: &str, node: &'a Node, known: &'static [Field]) {
        let siblings = members(node);
        for member in siblings {
            let is = |name: &&str| member.key.eq_ignore_ascii_case(name);
            if parent.is_empty() && READ_ONLY.iter().any(is) {
                continue;
            }
            match known.iter().find(|field| is(&field.name) || field.aliases.iter().any(is)) {
                Some(field) => {
                    let path = join(parent, field.name);
                    self.add(Value { path, field, shape: &field.shape, node: &member.value, siblings });
                }
                None => self.unknown.push(UnknownKey { parent: parent.to_owned(), member, known }),
            }
        }
    }

    /// Adds a value and its children. The schema bounds the recursion depth.
    fn add(&mut self, value: Value<'a>) {
        let items =
            if let Data::List(items) = &value.node.data { items } else { slice::from_ref(value.node) };
        match (value.shape, items) {
            (Shape::Optional(shape), _) => self.add(Value { shape, ..value }),
            (Shape::List(shape), _) => {
                for (i, node) in items.iter().enumerate() {
                    self.add(Value { path: format!("{}[{i}]", value.path), shape, node, ..value });
                }
            }
            (Shape::Map(shape), _) if items.iter().all(|item| matches!(item.data, Data::Object(_))) => {
                for Member { key, value: node, .. } in items.iter().flat_map(members) {
                    self.add(Value { path: format!("{}[{key:.128}]", value.path), shape, node, ..value });
                }
            }
            (shape, [node]) => {
                if let Shape::Record(_, fields) = shape {
                    self.add_record(&value.path, node, fields);
                }
                self.values.push(Value { node, ..value });
            }
            _ => self.values.push(value),
        }
    }

    /// Returns the line of the value at `path`, falling back to its closest ancestor.
    pub fn line_of(&self, path: &str) -> Option<u32> {
        let rest = |value: &Value<'_>| {
            path.strip_prefix(&value.path).filter(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let containing = self.values.iter().filter_map(|value| Some((value.node, rest(value)?)));
        let (node, rest) = containing.min_by_key(|(_, rest)| rest.len())?;
        let key = members(node).iter().find(|member| rest.strip_prefix('.') == Some(&member.key));
        Some(key.map_or(node.line, |member| member.line))
    }

    /// Finds the line that a validation error refers to, from the indexes, field names and values in `message`. `None` if it is ambiguous.
    pub fn line_of_error(&self, message: &str) -> Option<u32> {
        let message = format!("{message:.1024}");
        // Error messages may use the singular or the plural of a list's name.
        let plain = |text: &str| text.to_lowercase().replace("s[", "[").replace('_', "");
        let text = plain(&message);
        let words: Vec<_> = text.split(|c: char| !c.is_alphanumeric()).collect();
        let score = |value: &Value<'_>| {
            let path = plain(&value.path);
            let positions = path.split('.').filter(|part| part.ends_with(']') && text.contains(part)).count();
            let is_quoted = !value.text().is_empty() && message.contains(&format!("{:?}", value.text()));
            (positions, is_quoted, words.contains(&plain(value.field.name).as_str()))
        };
        let own = || self.values.iter().filter(|value| !value.field.record.is_empty());
        let best = own().map(score).max().filter(|best| *best != (0, false, false))?;
        let lines: Vec<_> = own().filter(|value| score(value) == best).map(|value| value.node.line).collect();
        lines.iter().copied().min().filter(|_| best.0 > 0 || lines.len() == 1)
    }
}

/// Returns diagnostics for a rejected entry that was submitted as JSON rather than read from a file.
pub fn explain(value: &serde_json::Value) -> Vec<String> {
    let Ok(node) = syntax::json::read(&value.to_string()) else { return Vec::new() };
    let document = Document::new(&node);
    document
        .decoding_mistakes()
        .into_iter()
        .chain(document.invalid_choices())
        .map(|mistake| mistake.message)
        .collect()
}

pub(crate) fn members(node: &Node) -> &[Member] {
    if let Data::Object(members) = &node.data { members } else { &[] }
}

fn kind_member(root: &Node) -> Option<&Member> {
    members(root).iter().find(|member| matches!(member.key.as_str(), "Kind" | "kind"))
}

fn join(parent: &str, key: &str) -> String {
    if parent.is_empty() { key.to_owned() } else { format!("{parent}.{key}") }
}
