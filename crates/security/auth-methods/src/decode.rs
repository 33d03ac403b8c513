//! Decodes an auth method's `Config` as Consul does: keys are case-insensitive, and all errors are reported in one message.

use serde_json::Value;
use std::collections::BTreeMap;
use types::SecretToken;

/// The typed destination of a setting.
pub(crate) enum Slot<'a> {
    Text(&'a mut String),
    Secret(&'a mut SecretToken),
    Texts(&'a mut Vec<String>),
    Map(&'a mut BTreeMap<String, String>),
    Flag(&'a mut bool),
    OptionalFlag(&'a mut Option<bool>),
    Whole(&'a mut i64),
    /// A duration in nanoseconds, decoded from a number or a Go duration string.
    Duration(&'a mut i64),
}

impl Slot<'_> {
    /// Stores a value. A type error does not include the value, which may be a secret.
    fn fill(&mut self, name: &str, value: &Value) -> Result<(), String> {
        match (self, value) {
            (_, Value::Null) => {}
            (Self::Text(to), Value::String(text)) => to.clone_from(text),
            (Self::Secret(to), Value::String(text)) => **to = SecretToken::new(text),
            (Self::Flag(to), Value::Bool(flag)) => **to = *flag,
            (Self::OptionalFlag(to), Value::Bool(flag)) => **to = Some(*flag),
            (Self::Whole(to) | Self::Duration(to), Value::Number(n)) => {
                **to = n.as_i64().ok_or_else(|| type_error(name, "a whole number", value))?;
            }
            (Self::Duration(to), Value::String(text)) => {
                **to = api::duration::parse_ns(text)
                    .map_err(|e| format!("error decoding '{name}': {}", e.explain()))?;
            }
            (Self::Texts(to), Value::Array(items)) => {
                let mut texts = Vec::with_capacity(items.len());
                for (at, item) in items.iter().enumerate() {
                    texts.push(text(&format!("{name}[{at}]"), item)?);
                }
                **to = texts;
            }
            (Self::Map(to), Value::Object(items)) => {
                let one = |(key, item): (&String, &Value)| {
                    Ok((key.clone(), text(&format!("{name}[{key}]"), item)?))
                };
                **to = items.iter().map(one).collect::<Result<_, String>>()?;
            }
            (Self::Text(_) | Self::Secret(_), _) => return Err(type_error(name, "a string", value)),
            (Self::Flag(_) | Self::OptionalFlag(_), _) => {
                return Err(type_error(name, "true or false", value));
            }
            (Self::Whole(_), _) => return Err(type_error(name, "a whole number", value)),
            (Self::Duration(_), _) => return Err(type_error(name, "a duration such as \"30s\"", value)),
            (Self::Texts(_), _) => return Err(type_error(name, "a list of strings", value)),
            (Self::Map(_), _) => return Err(type_error(name, "a map", value)),
        }
        Ok(())
    }
}

fn text(name: &str, value: &Value) -> Result<String, String> {
    value.as_str().map(str::to_owned).ok_or_else(|| type_error(name, "a string", value))
}

fn type_error(name: &str, expected: &str, value: &Value) -> String {
    format!("'{name}' expected {expected}, got '{}'", types::entry::json_type(value))
}

/// Decodes each setting into its slot.
///
/// # Errors
/// One message that lists all errors.
pub(crate) fn decode(config: &Value, slots: &mut [(&str, Slot<'_>)]) -> Result<(), String> {
    let none = serde_json::Map::new();
    let (mut errors, mut unknown) = (Vec::new(), Vec::new());
    for (name, value) in config.as_object().unwrap_or(&none) {
        match slots.iter_mut().find(|(slot_name, _)| slot_name.eq_ignore_ascii_case(name)) {
            Some((slot_name, slot)) => errors.extend(slot.fill(slot_name, value).err()),
            None if types::unknown_fields::is_ignored(value) => {}
            None => unknown.push(name.as_str()),
        }
    }
    if !unknown.is_empty() {
        unknown.sort_unstable();
        errors.push(format!("'' has invalid keys: {}", unknown.join(", ")));
    }
    if errors.is_empty() {
        return Ok(());
    }
    errors.sort();
    let list: String = errors.iter().map(|e| format!("\n* {e}")).collect();
    Err(format!("error decoding config: {} error(s) decoding:\n{list}", errors.len()))
}
