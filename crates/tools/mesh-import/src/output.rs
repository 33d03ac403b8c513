//! Prints entries as files.

pub(crate) mod tree;

use crate::{Import, Imported, crd, report::OneLine, validate::stage};
use std::fmt::Write;
use tree::Tree;
use types::entry::{ConfigEntry, EntryKind};

/// The preferred maximum width of HCL lines.
const WIDTH: usize = 100;
const FILE_NAME_MAX: usize = 120;
/// The maximum number of source objects listed in a file's header comment.
const ORIGINS_MAX: usize = 5;

/// The file format of the generated config entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// HCL files, for `config write`.
    Hcl,
    /// Kubernetes custom resources and Gateway API objects, for `kubectl apply`.
    Crd,
}

/// The output file for one config entry.
pub struct OutputFile {
    /// A file name without a directory. Sorting by name puts the entries in dependency order.
    pub name: String,
    /// The content.
    pub text: String,
    /// Whether the file contains a private key.
    pub is_secret: bool,
}

impl Import {
    /// Renders the entries, and reports settings that the format cannot express.
    pub fn render(&mut self, format: Format) -> Vec<OutputFile> {
        let (texts, extension) = match format {
            Format::Hcl => (self.entries.iter().map(|imported| hcl(&imported.entry)).collect(), "hcl"),
            Format::Crd => {
                let (texts, notes) = crd::render(self);
                self.report(notes);
                (texts, "yaml")
            }
        };
        let file = |(Imported { entry, origins }, text): (&Imported, String)| {
            let (namespace, name) = (file_part(entry.tenancy.namespace()), file_part(&entry.name));
            let more = origins.len().saturating_sub(ORIGINS_MAX);
            let named = origins[..origins.len() - more].join(", ");
            let from = if more == 0 { named } else { format!("{named} and {more} more") };
            OutputFile {
                name: format!("{:02}-{}.{namespace}.{name}.{extension}", stage(entry), entry.kind()),
                // Replace Unicode line separators too: they end a comment in YAML 1.1, but are not control characters.
                text: format!("# From {}\n{text}", OneLine(&from.replace(['\u{2028}', '\u{2029}'], " "))),
                is_secret: entry.kind() == EntryKind::InlineCertificate,
            }
        };
        self.entries.iter().zip(texts).filter(|(_, text)| !text.is_empty()).map(file).collect()
    }
}

/// A hash that is the same in every run and release (FNV-1a).
pub(crate) fn fingerprint(text: &str) -> u64 {
    types::hash::fnv1a(text.as_bytes())
}

/// A name with everything but letters, digits, `-` and `_` percent-encoded.
fn file_part(name: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let encoded: String = name.bytes().map(encode).collect();
    match encoded.len() > FILE_NAME_MAX {
        true => format!("{}~{:016x}", &encoded[..FILE_NAME_MAX - 17], fingerprint(name)),
        false => encoded,
    }
}

fn hcl(entry: &ConfigEntry) -> String {
    let mut fields = vec![("Kind".to_owned(), Tree::from(entry.kind().as_str()))];
    if entry.kind().is_named() {
        fields.push(("Name".to_owned(), Tree::from(entry.name.as_str())));
    }
    if !entry.tenancy.is_default() {
        fields.push(("Namespace".to_owned(), Tree::from(entry.tenancy.namespace())));
    }
    fields.extend(tree::fields(&entry.body));
    let mut out = String::new();
    write_members(&mut out, &fields, 0);
    out
}

/// Quotes an HCL string. The `$` of `${` is escaped, because HCL does not process escape sequences inside `${...}`.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for (i, c) in text.char_indices() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            _ if c.is_control() || text[i..].starts_with("${") => _ = write!(out, "\\u{:04x}", u32::from(c)),
            _ => out.push(c),
        }
    }
    out + "\""
}

fn key(name: &str) -> String {
    let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        && !["true", "false", "null"].contains(&name);
    if is_word { name.to_owned() } else { quoted(name) }
}

/// Formats a value on one line; `None` if that line would be longer than `room`.
fn inline(tree: &Tree, room: usize) -> Option<String> {
    let join = |open: &str, parts: &mut dyn Iterator<Item = Option<String>>, close: &str| {
        let mut out = open.to_owned();
        for (i, part) in parts.enumerate() {
            out.extend([if i == 0 { "" } else { ", " }, &part?]);
            if out.len() + close.len() > room {
                return None;
            }
        }
        Some(out + close)
    };
    match tree {
        Tree::Scalar(serde_json::Value::String(text)) => Some(quoted(text)),
        Tree::Scalar(value) => Some(value.to_string()),
        Tree::List(items) => join("[", &mut items.iter().map(|item| inline(item, room)), "]"),
        Tree::Record(members) | Tree::Map(members) if members.is_empty() => Some("{}".to_owned()),
        Tree::Record(members) | Tree::Map(members) => {
            let member =
                |(name, value): &(String, Tree)| Some(format!("{} = {}", key(name), inline(value, room)?));
            join("{ ", &mut members.iter().map(member), " }")
        }
    }
}

fn write_members(out: &mut String, members: &[(String, Tree)], indent: usize) {
    let width = members.iter().map(|(name, _)| key(name).len()).max().unwrap_or_default().min(WIDTH / 2);
    for (name, value) in members {
        _ = write!(out, "{:indent$}{:width$} = ", "", key(name));
        write_value(out, value, indent, indent + width + 3);
        out.push('\n');
    }
}

fn write_value(out: &mut String, tree: &Tree, indent: usize, column: usize) {
    match (inline(tree, WIDTH.saturating_sub(column)), tree) {
        (Some(line), _) => out.push_str(&line),
        (None, Tree::Record(members) | Tree::Map(members)) => {
            out.push_str("{\n");
            write_members(out, members, indent + 2);
            _ = write!(out, "{:indent$}}}", "");
        }
        (None, Tree::List(items)) => {
            out.push_str("[\n");
            for item in items {
                _ = write!(out, "{:indent$}  ", "");
                write_value(out, item, indent + 2, indent + 3);
                out.push_str(",\n");
            }
            _ = write!(out, "{:indent$}]", "");
        }
        (None, Tree::Scalar(_)) => {}
    }
}
