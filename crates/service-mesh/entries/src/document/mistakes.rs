//! Reports unknown keys and values of the wrong type in config entry files.

use super::{Document, UnknownKey, Value, fields_of, join, kind_hint, kind_member, members};
use serde_json::Value as Json;
use std::collections::VecDeque;
use syntax::Data;
use types::{
    Str,
    entry::{self, EntryKind, Field, Hundredths, Reading, Shape, Span},
};

/// Maximum number of reported mistakes. It bounds the work, because each suggestion searches all fields.
const MISTAKES_MAX: usize = 20;

/// A mistake in a file.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Mistake {
    /// The 1-based line number.
    pub line: u32,
    /// The problem and how to fix it.
    pub message: String,
}

impl Document<'_> {
    /// Explains why the entry cannot be decoded.
    pub fn decoding_mistakes(&self) -> Vec<Mistake> {
        let Some(kind) = self.kind else { return vec![self.missing_kind()] };
        let keys = self
            .unknown
            .iter()
            .map(|key| key.mistake(&key.spelling_hint().unwrap_or_else(|| key.placement_hint(kind))));
        let types = self.values.iter().filter_map(|value| Some(value.mistake(value.expectation()?)));
        let mut all: Vec<_> = keys.chain(types).take(MISTAKES_MAX).collect();
        all.sort();
        all
    }

    /// Returns the values that are not among their field's valid choices. They may explain a validation error.
    pub fn invalid_choices(&self) -> Vec<Mistake> {
        let invalid = self.values.iter().filter_map(|value| Some(value.mistake(&value.invalid_choice()?)));
        invalid.take(MISTAKES_MAX).collect()
    }

    /// Returns the misspelt keys that decoding ignores because their values are false or empty.
    pub fn ignored_keys(&self) -> Vec<Mistake> {
        self.unknown
            .iter()
            .take(MISTAKES_MAX)
            .filter_map(|key| Some(key.mistake(&key.spelling_hint()?)))
            .collect()
    }

    fn missing_kind(&self) -> Mistake {
        let has = |key: &str| members(self.root).iter().any(|member| member.key == key);
        let kind = kind_member(self.root);
        let message = match kind.map(|member| &member.value.data) {
            _ if has("apiVersion") => "this is a Kubernetes resource; apply it with kubectl".to_owned(),
            Some(Data::Text(word)) => format!("Kind: {}", kind_hint(word)),
            Some(_) => "Kind must be one string, and a file holds one entry".to_owned(),
            None if has("service") || has("services") => {
                "this is a service definition; register it with `praetor services register`".to_owned()
            }
            None if has("config_entries") => {
                "this is an agent's file; put each entry into its own file".to_owned()
            }
            None => format!("the key Kind is required; {}", kind_hint("")),
        };
        Mistake { line: kind.map_or(1, |member| member.line), message }
    }
}

impl UnknownKey<'_> {
    fn mistake(&self, remedy: &str) -> Mistake {
        let key = join(&self.parent, &format!("{:.64}", self.member.key));
        Mistake { line: self.member.line, message: format!("unknown key {key:?}; {remedy}") }
    }

    fn spelling_hint(&self) -> Option<String> {
        let nearest = syntax::nearest(&self.member.key, self.known.iter().map(|field| field.name))?;
        Some(format!("did you mean {nearest:?}?"))
    }

    /// Suggests where a misplaced key belongs, or lists the keys that are valid here.
    fn placement_hint(&self, kind: EntryKind) -> String {
        let key = self.member.key.replace('_', "");
        if kind == EntryKind::ProxyDefaults && key.eq_ignore_ascii_case("protocol") {
            return "it belongs in Config".to_owned();
        }
        let has_key =
            |other: &&EntryKind| fields_of(**other).iter().any(|field| field.name.eq_ignore_ascii_case(&key));
        let kinds: Vec<_> = EntryKind::ALL.iter().filter(has_key).collect();
        let below = path_of_key(self.known, &key).map(|path| join(&self.parent, &path));
        match (below.or_else(|| path_of_key(fields_of(kind), &key)).as_deref(), &kinds[..]) {
            (Some(""), _) => "it belongs at the top level".to_owned(),
            (Some(path), _) => format!("it belongs in {path}"),
            (None, [other]) => format!("it belongs in an entry of kind {other}"),
            (None, _) => format!(
                "use one of: {}",
                Vec::from_iter(self.known.iter().map(|field| field.name)).join(", ")
            ),
        }
    }
}

/// Searches the schema for a field named `key`, and returns the path of the outermost record that has it.
fn path_of_key(fields: &[Field], key: &str) -> Option<String> {
    let mut pending = VecDeque::from([(String::new(), fields)]);
    while let Some((path, fields)) = pending.pop_front() {
        for field in fields {
            if field.name.eq_ignore_ascii_case(key) {
                return Some(path);
            }
            let mut shape = &field.shape;
            while let Shape::Optional(inner) | Shape::List(inner) | Shape::Map(inner) = shape {
                shape = inner;
            }
            if let Shape::Record(_, fields) = shape {
                pending.push_back((join(&path, field.name), fields));
            }
        }
    }
    None
}

impl Value<'_> {
    fn mistake(&self, message: &str) -> Mistake {
        Mistake { line: self.node.line, message: format!("{}: {message}", self.path) }
    }

    /// Returns a message that names the expected type if this value has the wrong type. The message omits the value, which may be a secret.
    fn expectation(&self) -> Option<&'static str> {
        let data = &self.node.data;
        let (is_valid, expectation) = match (self.shape, data) {
            (_, Data::Null) => return None,
            (Shape::Text, _) => (decodes_as::<Str>(data), "must be one string"),
            (Shape::Bool, _) => (decodes_as::<bool>(data), "must be true or false"),
            (Shape::Int, _) => (decodes_as::<i64>(data), "must be a whole number, without a unit"),
            (Shape::Uint, _) => (decodes_as::<u32>(data), "must be a whole number from 0 to 4294967295"),
            (Shape::Number, _) => (decodes_as::<Hundredths>(data), "must be a number, without a unit"),
            (Shape::Nanos | Shape::Span, _) => {
                (decodes_as::<Span>(data), "must be a duration with the unit ms, s, m or h, such as \"5s\"")
            }
            (_, Data::List(items)) => {
                (items.is_empty(), "must be one object, not a list or a repeated block")
            }
            _ => (matches!(data, Data::Object(_)), "must be an object, with its keys in braces"),
        };
        (!is_valid).then_some(expectation)
    }
}

/// Whether `data` decodes as `T`. Uses the real decoder, which coerces between strings, numbers and booleans.
fn decodes_as<T: entry::Value>(data: &Data) -> bool {
    let scalar: Json = match data {
        Data::Bool(value) => (*value).into(),
        Data::Int(value) => (*value).into(),
        Data::Float(value) => (*value).into(),
        Data::Text(value) => value.as_str().into(),
        Data::Null | Data::List(_) | Data::Object(_) => return false,
    };
    let duration = |text: &str| api::duration::parse_ns(text).map_err(|error| error.to_string());
    let mut reading = Reading::new(&duration);
    T::default().read(&scalar, &mut reading);
    reading.wrong.is_empty()
}
