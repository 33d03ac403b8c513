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
    Data, Format, Member, Node,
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

/// The line on which a second entry begins, which the decoder would blend with the first.
///
/// A file may repeat the `Kind` and `Name` of one entry, as when it is joined from parts, if no part replaces a value of another.
fn second_entry(text: &str) -> Option<u32> {
    let json = syntax::json::members(text);
    let joins_blocks = json.is_none();
    let members = json.or_else(|| hcl::members(text).ok())?;
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for member in &members {
        by_key.entry(member.key.to_ascii_lowercase()).or_default().push(member);
    }
    let identity =
        ["kind", "name", "namespace", "partition"].map(|key| by_key.remove(key).unwrap_or_default());
    let [kinds, names, owners @ ..] = &identity;
    let line = identity.iter().filter_map(|all| Some(all.get(1)?.line)).min()?;

    let names_another = |a: &Member, b: &Member| match (&a.value.data, &b.value.data) {
        (Data::Text(a), Data::Text(b)) => !a.is_empty() && !a.eq_ignore_ascii_case(b),
        _ => !is_same(&a.value, &b.value),
    };
    let replaces = |a: &Member, b: &Member| {
        let is_joined = joins_blocks && a.key == b.key && are_blocks(&a.value) && are_blocks(&b.value);
        !is_joined && !is_same(&a.value, &b.value)
    };
    let has_other_name =
        identity.iter().any(|all| all.windows(2).any(|pair| names_another(pair[0], pair[1])));
    let parts = kinds.len().min(names.len());
    // A part without a namespace or partition is for the one of the flags or the token.
    let has_other_owner = owners.iter().any(|all| {
        let given = all.iter().filter(|one| !matches!(&one.value.data, Data::Text(name) if name.is_empty()));
        (1..parts).contains(&given.count())
    });
    let loses_value =
        parts > 1 && by_key.values().any(|all| all.windows(2).any(|pair| replaces(pair[0], pair[1])));
    (has_other_name || has_other_owner || loses_value).then_some(line)
}

fn are_blocks(value: &Node) -> bool {
    let Data::List(items) = &value.data else { return false };
    !items.is_empty() && items.iter().all(|item| matches!(item.data, Data::Object(_)))
}

/// Whether two values differ only in their lines.
fn is_same(a: &Node, b: &Node) -> bool {
    match (&a.data, &b.data) {
        (Data::List(a), Data::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b)),
        (Data::Object(a), Data::Object(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.key == b.key && is_same(&a.value, &b.value))
        }
        (a, b) => a == b,
    }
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
            entry("defaults", "a") + &entry("defaults", "b").to_lowercase(),
            entry("defaults", "a") + &entry("defaults", "a") + "Namespace = \"team\"",
            entry("defaults", "a").replace("\"a\"", "\"a\" Namespace = \"x\"") + "Namespace = \"y\"",
            entry("defaults", "a").replace("\"a\"", "\"a\" Protocol = \"tcp\"")
                + &entry("defaults", "a")
                + "Protocol = \"http\"",
            json.replace('}', ", \"Meta\": {\"a\": \"1\"},\n\n")
                + &json.replace('{', "\"Meta\": {\"b\": \"2\"}, "),
            entry("defaults", "a") + "Name = \"b\"",
            format!("{json}\n\n{json}"),
            json.replace('}', ",\n\n\"Name\": \"b\"}"),
        ] {
            let refusal = File::parse("a", &text, &Tenancy::default()).err();
            assert_eq!(refusal.map(|refusal| refusal.mistakes[0].line), Some(3), "{text}");
        }
    }

    /// 0.3.0 stored each of these as the entry on its right.
    #[test]
    fn repetitions_within_one_entry_are_accepted() {
        let head = "Kind = \"service-intentions\"\nName = \"a\"\n";
        let source = |name: &str| format!("Sources {{ Name = \"{name}\" Action = \"allow\" }}\n");
        let (x, y, team) = (source("x"), source("y"), "Namespace = \"team\"\n");
        let both = r#"Sources = [{ Name = "x", Action = "allow" }, { Name = "y", Action = "allow" }]"#;
        let defaults = "Kind = \"service-defaults\"\nName = \"a\"\nProtocol = \"http\"\n";
        let json = r#""Kind": "service-defaults", "Name": "a", "Meta": {"b": "c"}"#;
        for (text, plain) in [
            (format!("{head}{x}{y}"), format!("{head}{both}")),
            (format!("{head}{x}{head}{y}"), format!("{head}{both}")),
            (format!("{head}{team}{x}{head}{team}{y}"), format!("{head}{team}{both}")),
            (format!("{head}{}{x}", head.to_lowercase()), format!("{head}{x}")),
            (format!("Name = \"\"\n{head}{x}"), format!("{head}{x}")),
            (format!("Name = \"A\"\n{head}{x}"), format!("{head}{x}")),
            (defaults.repeat(2), defaults.to_owned()),
            (format!("{{{json},\n{json}}}"), format!("{{{json}}}")),
        ] {
            let entry = |text| File::parse("a", text, &Tenancy::default()).ok().map(|file| file.entry);
            assert!(entry(&text).is_some() && entry(&text) == entry(&plain), "{text}");
        }
    }

    #[test]
    fn kind_must_not_be_a_list() {
        let lists = |written: &str| lists_kind(&syntax::read(written, Format::Hcl).unwrap());
        assert!(lists("Kind = [\"mesh\"]") && lists("{\"kind\": [\"mesh\"]}"));
        assert!(!lists("Kind = \"mesh\"\nTLS { Incoming = [{}] }"));
    }
}
