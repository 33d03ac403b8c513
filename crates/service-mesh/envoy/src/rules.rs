//! The validation rules of Envoy's API (protoc-gen-validate), as far as `schema.py` records them.

use crate::{
    EncodeError, TYPE_PREFIX, decode, encode,
    encode::{encode_error, short, within},
    schema::{Field, Form, Kind, Message, schema},
};
use serde_json::Value as Json;

/// Longest duration that Envoy accepts, in seconds.
pub const SECONDS_MAX: i64 = i64::MAX / 1_000_000_000 - 1;

type Checked = Result<(), EncodeError>;

/// Validates a message against its type's fields and rules, and returns it in Envoy's canonical JSON form.
///
/// # Errors
/// The first field that Envoy would reject.
pub fn validate(message: &str, value: &Json) -> Result<Json, EncodeError> {
    let canonical = decode(message, &encode(message, value)?).map_err(|e| encode_error(e.to_string()));
    let checked = canonical.and_then(|value| by_name(message, &value).map(|()| value));
    checked.map_err(|e| within(short(message), e))
}

fn by_name(name: &str, value: &Json) -> Checked {
    schema().find(name).map_or(Ok(()), |at| nested(&Kind::Message(at), value))
}

fn nested(kind: &Kind, value: &Json) -> Checked {
    let message = match kind {
        Kind::Message(at) => &schema().messages[*at],
        Kind::Map(types) => {
            let mut entries = value.as_object().into_iter().flatten();
            return entries.try_for_each(|(key, value)| nested(&types.1, value).map_err(|e| within(key, e)));
        }
        _ => return Ok(()),
    };
    match message.form {
        Form::Plain => {
            message.fields.iter().try_for_each(|f| field(message, f, value).map_err(|e| within(f.name, e)))
        }
        Form::Any => {
            let name = value["@type"].as_str().unwrap_or_default().trim_start_matches(TYPE_PREFIX);
            // Skip protobuf's well-known types: they have no validation rules, and an `Any` nests their content under "value".
            if name.starts_with("google.protobuf.") { Ok(()) } else { by_name(name, value) }
        }
        Form::Duration if !(0.0..=SECONDS_MAX as f64).contains(&number(value)) => {
            Err(encode_error(format!("{value} is out of range")))
        }
        _ => Ok(()),
    }
}

fn rules(field: &Field) -> impl Iterator<Item = (&str, &str)> {
    field.rules.split_whitespace().map(|rule| rule.split_once('=').unwrap_or((rule, "")))
}

fn rule<'a>(field: &'a Field, name: &str) -> Option<&'a str> {
    rules(field).find(|(rule, _)| *rule == name).map(|(_, bound)| bound)
}

fn field(message: &Message, field: &Field, parent: &Json) -> Checked {
    let value = &parent[field.name];
    if field.many {
        let items = value.as_array().map_or(&[][..], Vec::as_slice);
        let bound = |name| rule(field, name).and_then(|bound| bound.parse::<usize>().ok());
        if let Some(least) = bound("min_items").filter(|least| items.len() < *least) {
            return Err(encode_error(format!("must have at least {least} item(s)")));
        }
        if let Some(most) = bound("max_items").filter(|most| items.len() > *most) {
            return Err(encode_error(format!("must have at most {most} item(s)")));
        }
        let mut items = items.iter().enumerate();
        return items.try_for_each(|(i, item)| one(field, item).map_err(|e| within(&format!("[{i}]"), e)));
    }
    if !value.is_null() {
        return one(field, value);
    }
    if let Some(choice) = rule(field, "choice") {
        let members = message.fields.iter().filter(|f| rule(f, "choice") == Some(choice));
        let names: Vec<&str> = members.map(|f| f.name).collect();
        let chosen = names.iter().any(|name| parent.get(name).is_some());
        return if chosen {
            Ok(())
        } else {
            Err(encode_error(format!("one of {} is required", names.join(", "))))
        };
    }
    match field.kind {
        _ if rule(field, "optional").is_some() => Ok(()),
        Kind::Message(_) if rule(field, "required").is_some() => Err(encode_error("is required")),
        Kind::Message(_) => Ok(()),
        // An absent scalar is checked as its zero value.
        _ => one(field, value),
    }
}

/// Reads a JSON number, or a protobuf duration as seconds. Anything else is 0.
fn number(value: &Json) -> f64 {
    value.as_f64().or_else(|| value.as_str()?.trim_end_matches('s').parse().ok()).unwrap_or(0.0)
}

fn one(field: &Field, value: &Json) -> Checked {
    let text = value.as_str().unwrap_or_default();
    for (name, bound) in rules(field) {
        let limit: f64 = bound.parse().unwrap_or(0.0);
        let is_longer = |length: usize| field.kind == Kind::String && length as f64 > limit;
        let demand = match name {
            "skip" => return Ok(()),
            "gt" if number(value) <= limit => "be greater than ",
            "gte" if number(value) < limit => "be at least ",
            "lt" if number(value) >= limit => "be less than ",
            "lte" if number(value) > limit => "be at most ",
            "min_len" | "min_bytes" if limit > text.len() as f64 => "have a length of at least ",
            "max_len" if is_longer(text.chars().count()) => "have a length of at most ",
            "max_bytes" if is_longer(text.len()) => "have a length of at most ",
            "well_known_regex" if text.contains(['\0', '\r', '\n']) => "not contain NUL, CR or LF",
            "defined_only" if value.is_number() => "be one of the defined values",
            _ => continue,
        };
        return Err(encode_error(format!("must {demand}{bound}")));
    }
    nested(&field.kind, value)
}
