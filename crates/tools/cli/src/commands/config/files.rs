//! Reads config entries from files, and maps errors to line numbers.

use crate::{
    commands::{Context, Failure},
    text::text_argument,
};
use api::entry::EntryError;
use api_client::blocking::Params;
use entries::{
    document::{Document, Mistake},
    lint::{self, Finding, Problem},
};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use syntax::{
    Data, Format, Node,
    hcl::{self, OnceError, Repeated},
};
use types::{Tenancy, entry::ConfigEntry};

pub(super) struct File {
    pub(super) name: String,
    node: Node,
    /// Findings about values that the HCL parser dropped from this file.
    dropped: Vec<Finding>,
    /// The entry as API JSON.
    pub(super) value: Value,
    pub(super) entry: ConfigEntry,
}

/// The error for a file that cannot be decoded as an entry.
pub(super) struct Undecodable {
    /// The decoder's error message. Users' scripts match on its text.
    error: String,
    mistakes: Vec<Mistake>,
}

/// The text of a file, or of stdin for `-`.
fn read(session: &mut Context<'_, '_>, name: &str) -> Result<String, Failure> {
    let source = if name == "-" { name.to_owned() } else { format!("@{name}") };
    text_argument(&source, session.io).map_err(|e| Failure::new(format!("Failed to load data: {e}")))
}

fn location(name: &str, line: Option<u32>) -> String {
    let name = if name == "-" { "stdin" } else { name };
    line.map_or_else(|| name.to_owned(), |line| format!("{name}:{line}"))
}

fn lines(name: &str, mistakes: &[Mistake]) -> Vec<String> {
    mistakes.iter().map(|one| format!("{}: {}", location(name, Some(one.line)), one.message)).collect()
}

impl File {
    pub(super) fn load(session: &mut Context<'_, '_>, name: &str) -> Result<Self, Failure> {
        let text = read(session, name)?;
        Self::parse(name, &text, &session.client()?.tenancy()).map_err(|Undecodable { error, mistakes }| {
            let summary = format!("Failed to decode config entry input: {}", error.trim_end());
            Failure::new([vec![summary], lines(name, &mistakes)].concat().join("\n"))
        })
    }

    fn parse(name: &str, text: &str, tenancy: &Tenancy) -> Result<Self, Undecodable> {
        let malformed = |error: syntax::SyntaxError| {
            let message = match text.trim_start() {
                text if text.starts_with('[') => "a file holds one entry, not a list".to_owned(),
                text if text.lines().any(|line| line.to_ascii_lowercase().starts_with("kind:")) => {
                    "an entry is HCL or JSON, not YAML; apply a Kubernetes resource with kubectl".to_owned()
                }
                _ => error.what.clone(),
            };
            Undecodable { error: error.to_string(), mistakes: vec![Mistake { line: error.line, message }] }
        };
        let node = syntax::read(text, Format::Hcl).map_err(malformed)?;
        if let Some(line) = second_entry(text) {
            let message = "a second entry begins here; give each entry its own file".to_owned();
            return Err(Undecodable {
                error: "the file has several entries".to_owned(),
                mistakes: vec![Mistake { line, message }],
            });
        }
        let value = ::config::free_value(text, Format::Hcl).map_err(malformed)?;
        let decoded = if lists_kind(&node) {
            Err(EntryError::KindType)
        } else {
            api::entry::decode_for(&value, tenancy)
        };
        let entry = decoded.map_err(|error| {
            let mistakes = Document::new(&node).decoding_mistakes();
            let error = match error {
                // Print only the count, because `mistakes` lists the details with line numbers.
                EntryError::Types(all) if !mistakes.is_empty() => format!("{} error(s) decoding:", all.len()),
                other => other.to_string(),
            };
            Undecodable { error, mistakes }
        })?;
        Ok(Self { name: name.to_owned(), node, dropped: dropped(name, text), value, entry })
    }

    /// Returns the namespace and partition set in the file. If unset, they default from the flags, the token and the agent.
    pub(super) fn owner(&self) -> Params {
        let given = |name: &str| {
            let mut fields = self.value.as_object().into_iter().flatten();
            fields
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
                .and_then(|(_, v)| v.as_str())
                .unwrap_or_default()
        };
        Params::new().with_some("ns", given("Namespace")).with_some("partition", given("Partition"))
    }

    /// The entry as it would be stored, or why it is invalid.
    pub(super) fn prepared(&self) -> Result<Arc<ConfigEntry>, Vec<Finding>> {
        let mut entry = self.entry.clone();
        let checked = entries::prepare(&mut entry).and_then(|()| mesh::check_extensions(&entry));
        let Err(refusal) = checked else { return Ok(Arc::new(entry)) };
        let (document, error) = (Document::new(&self.node), one_line(&refusal.to_string()));
        let choices = document.invalid_choices();
        if choices.is_empty() {
            return Err(vec![invalid(&self.name, document.line_of_error(&error), error)]);
        }
        Err(choices.into_iter().map(|one| invalid(&self.name, Some(one.line), one.message)).collect())
    }

    /// Reports misspelt keys that the decoder ignored, and values that the parser dropped.
    pub(super) fn ignored_keys(&self) -> Vec<Finding> {
        let misspelt = Document::new(&self.node).ignored_keys().into_iter();
        let all =
            misspelt.map(|one| invalid(&self.name, Some(one.line), one.message)).chain(self.dropped.clone());
        all.map(|finding| Finding { problem: Problem::Suspicious, ..finding }).collect()
    }

    /// The location, as `FILE:LINE`, of a field of this config entry.
    pub(super) fn location_of(&self, field: &str) -> String {
        // Omit the line for an intention source. Sources are stored sorted by precedence, so their indexes do not match the file.
        let line = Document::new(&self.node).line_of(field).filter(|_| !field.contains("Sources["));
        location(&self.name, line)
    }
}

/// Reports what the HCL parser silently accepts: a duplicate key, or a final key without a value.
fn dropped(name: &str, text: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Err(OnceError::Repeated(Repeated { key, line, .. })) = hcl::read_once(text) {
        found.push(invalid(
            name,
            Some(line),
            format!("{key:?} is set twice; a file holds one entry, and each key once"),
        ));
    }
    if hcl::read(&format!("{text}\n[]")).is_ok() {
        let line = text.trim_end().lines().count().try_into().ok();
        found.push(invalid(name, line, "the last key has no value; is the file cut off?".to_owned()));
    }
    found
}

/// Builds a finding about a file, with the line number as its field.
fn invalid(name: &str, line: Option<u32>, message: String) -> Finding {
    let field = line.map(|line| format!("line {line}")).unwrap_or_default();
    Finding { entry: name.to_owned(), field, problem: Problem::Invalid, message }
}

/// Formats a finding about a file as `FILE:LINE: MESSAGE`.
pub(super) fn describe(finding: &Finding) -> String {
    let line = finding.field.strip_prefix("line ").and_then(|line| line.parse().ok());
    format!("{}: {}", location(&finding.entry, line), finding.message)
}

pub(super) fn one_line(message: &str) -> String {
    Vec::from_iter(message.split_whitespace()).join(" ").trim_start_matches("1 error occurred: * ").to_owned()
}

/// The line on which a file sets a second `Kind` or `Name`. The decoder would merge both entries into one.
fn second_entry(text: &str) -> Option<u32> {
    let members = syntax::json::members(text).or_else(|| hcl::members(text).ok())?;
    let all = |key: &str| {
        Vec::from_iter(members.iter().filter(|one| one.key.eq_ignore_ascii_case(key)).map(|one| &one.value))
    };
    let repeats = [all("Kind"), all("Name")];
    let differs = |values: &Vec<&Node>| values.windows(2).any(|pair| pair[0].data != pair[1].data);
    let is_second = repeats.iter().all(|values| values.len() > 1) || repeats.iter().any(differs);
    repeats.iter().filter_map(|values| Some(values.get(1)?.line)).min().filter(|_| is_second)
}

/// Whether `Kind` is written as a list. The decoder would not notice, because it unwraps single-element lists.
fn lists_kind(written: &Node) -> bool {
    let Data::Object(members) = &written.data else { return false };
    members.iter().any(|m| matches!(m.key.as_str(), "Kind" | "kind") && matches!(m.value.data, Data::List(_)))
}

#[derive(Default)]
pub(super) struct Files {
    /// The valid files, each with its normalized entry.
    pub(super) valid: Vec<(File, Arc<ConfigEntry>)>,
    pub(super) invalid: Vec<Finding>,
}

impl Files {
    pub(super) fn read(session: &mut Context<'_, '_>, tenancy: &Tenancy) -> Result<Self, Failure> {
        let names = super::directory::files(session)?;
        let (mut files, mut seen) = (Self::default(), BTreeMap::new());
        for name in &names {
            let parsed = File::parse(name, &read(session, name)?, tenancy).map_err(
                |Undecodable { error, mistakes }| match mistakes.is_empty() {
                    true => vec![invalid(name, None, one_line(&error))],
                    false => {
                        mistakes.into_iter().map(|one| invalid(name, Some(one.line), one.message)).collect()
                    }
                },
            );
            match parsed.and_then(|file| Ok((file.prepared()?, file))) {
                Ok((entry, file)) => match seen.insert((entry.tenancy.clone(), entry.key()), name) {
                    Some(earlier) => {
                        let message =
                            format!("an earlier file also defines {}: {earlier}", lint::label(&entry));
                        files.invalid.push(invalid(name, None, message));
                    }
                    None => files.valid.push((file, entry)),
                },
                Err(findings) => files.invalid.extend(findings),
            }
        }
        Ok(files)
    }

    pub(super) fn ignored_keys(&self) -> Vec<Finding> {
        self.valid.iter().flat_map(|(file, _)| file.ignored_keys()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_keys_are_reported() {
        for (rest, expected) in [
            ("Kind = \"mesh\"", "a:2: \"Kind\" is set twice"),
            ("Meta =", "a:2: the last key has no value"),
            ("Peerng = false", "a:2: unknown key"),
        ] {
            let file =
                File::parse("a", &format!("Kind = \"mesh\"\n{rest}"), &Tenancy::default()).ok().unwrap();
            assert!(describe(&file.ignored_keys()[0]).starts_with(expected), "{rest}");
        }
    }

    #[test]
    fn a_file_with_two_entries_is_refused() {
        let entry = |kind: &str, name: &str| format!("Kind = \"service-{kind}\"\nName = \"{name}\"\n");
        let json = r#"{"Kind": "service-defaults", "Name": "a"}"#;
        for text in [
            entry("defaults", "a") + &entry("defaults", "b"),
            entry("defaults", "a") + &entry("resolver", "a"),
            entry("defaults", "a") + &entry("defaults", "a").to_lowercase(),
            entry("defaults", "a") + "Name = \"b\"",
            format!("{json}\n\n{json}"),
            json.replace('}', ",\n\n\"Name\": \"b\"}"),
        ] {
            let refusal = File::parse("a", &text, &Tenancy::default()).err();
            assert_eq!(refusal.map(|refusal| refusal.mistakes[0].line), Some(3), "{text}");
        }
    }

    #[test]
    fn kind_must_not_be_a_list() {
        let lists = |written: &str| lists_kind(&syntax::read(written, Format::Hcl).unwrap());
        assert!(lists("Kind = [\"mesh\"]") && lists("{\"kind\": [\"mesh\"]}"));
        assert!(!lists("Kind = \"mesh\"\nTLS { Incoming = [{}] }"));
    }
}
