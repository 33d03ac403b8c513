//! Decodes a syntax tree into settings. All type errors and unknown keys are collected, with line numbers.

mod nearest;
mod remedy;
mod value;

pub(crate) use value::free;

use crate::{
    merge::Settings,
    origin::Origin,
    schema::{self, Field},
    text::{Data, Member, Node},
};
use types::{Str, validate::error_list};

/// Type errors and unknown keys in a configuration source.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.text())]
pub struct DecodeError {
    types: Vec<String>,
    unknown: Vec<String>,
}

impl DecodeError {
    /// Formats the error. Unknown keys are reported only if there are no type errors.
    fn text(&self) -> String {
        if self.types.is_empty() {
            return error_list(self.unknown.iter());
        }
        let list: Vec<String> = self.types.iter().map(|e| format!("* {e}")).collect();
        format!("{} error(s) decoding:\n\n{}", self.types.len(), list.join("\n"))
    }
}

/// The settings and warnings of one source.
#[derive(Debug, Default)]
pub struct Decoded {
    /// The settings.
    pub settings: Settings,
    /// Warnings.
    pub warnings: Vec<String>,
}

/// Decodes a syntax tree against the configuration schema.
///
/// # Errors
/// All type errors or, if there are none, all unknown keys.
pub fn decode(root: &Node) -> Result<Decoded, DecodeError> {
    decode_file("", root)
}

/// Like [`decode`], and records the file name for later messages.
pub(crate) fn decode_file(name: &str, root: &Node) -> Result<Decoded, DecodeError> {
    let mut d = Decoder { file: Str::new(name), ..Decoder::default() };
    let settings = d.stanza(root, &Path::default(), schema::TOP).unwrap_or_default();
    if d.types.is_empty() && d.unknown.is_empty() {
        Ok(Decoded { settings, warnings: d.warnings })
    } else {
        Err(DecodeError { types: d.types, unknown: d.unknown })
    }
}

/// The path of a value, such as `service.checks[1].http`.
#[derive(Clone, Default)]
struct Path(String);

impl Path {
    fn key(&self, name: &str) -> Self {
        if self.0.is_empty() { Self(name.to_owned()) } else { Self(format!("{}.{name}", self.0)) }
    }
    fn index(&self, at: impl std::fmt::Display) -> Self {
        Self(format!("{}[{at}]", self.0))
    }
}

#[derive(Default)]
struct Decoder {
    file: Str,
    types: Vec<String>,
    unknown: Vec<String>,
    warnings: Vec<String>,
}

impl Decoder {
    /// Decodes an object, or a list that contains a single object.
    fn stanza(&mut self, node: &Node, path: &Path, fields: &[Field]) -> Option<Settings> {
        let members = self.object(node, path)?;
        let mut out = Settings::default();
        out.1.block = Some(self.origin(unwrap_single(node).line));
        out.1.keys.reserve_exact(members.len());
        for m in members {
            let Some(field) = schema::field_any_case(fields, &m.key) else {
                self.unknown_key(m, path, fields);
                continue;
            };
            if path.0 == "audit.sink[]" && field.name == "name" {
                self.warnings
                    .push("config key audit.sink[].name is deprecated and should be removed".to_owned());
            }
            let at = path.key(field.name);
            if let Some(v) = self.value(&m.value, &at, field.kind) {
                out.0.insert(Str::new_static(field.name), v);
                out.1.keys.push((field.name, self.origin(m.line)));
            }
        }
        Some(out)
    }

    fn origin(&self, line: u32) -> Origin {
        Origin { file: self.file.clone(), line }
    }

    /// The members of an object, or of a list of one object.
    fn object<'n>(&mut self, node: &'n Node, path: &Path) -> Option<&'n [Member]> {
        match &unwrap_single(node).data {
            Data::Object(members) => Some(members),
            Data::Null => None,
            other => {
                let got = remedy::type_name(other);
                let remedy = remedy::for_block(&path.0, other);
                self.types
                    .push(format!("'{}' expected a map, got '{got}' (line {}); {remedy}", path.0, node.line));
                None
            }
        }
    }

    fn unknown_key(&mut self, m: &Member, path: &Path, fields: &[Field]) {
        let hint = nearest::hint(&m.key, &path.0, fields).map(|hint| format!(", {hint}")).unwrap_or_default();
        self.unknown.push(format!("invalid config key {} (line {}{hint})", path.key(&m.key).0, m.line));
    }
}

/// Unwraps single-element lists, for places where no list is expected.
fn unwrap_single(node: &Node) -> &Node {
    let mut at = node;
    while let Data::List(items) = &at.data {
        let [only] = items.as_slice() else { break };
        at = only;
    }
    at
}

#[cfg(test)]
mod tests;
