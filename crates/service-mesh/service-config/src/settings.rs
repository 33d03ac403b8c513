//! The opaque `Config` maps of proxies and upstreams.

use serde_json::{Map, Value as Json};
use std::collections::BTreeSet;
use types::Opaque;

/// A JSON object whose key lookups ignore case and underscores, and whose numbers may be strings.
#[derive(Clone, Default, Debug)]
pub struct Settings(Map<String, Json>);

fn plain(key: &str) -> impl Iterator<Item = u8> + '_ {
    key.bytes().filter(|b| *b != b'_').map(|b| b.to_ascii_lowercase())
}

/// Merges `more` into `base`, replacing existing settings even if their keys are spelled differently.
pub fn overlay(base: &mut Map<String, Json>, more: Map<String, Json>) {
    let replaced: BTreeSet<Vec<u8>> = more.keys().map(|key| plain(key).collect()).collect();
    base.retain(|key, _| !replaced.contains(&plain(key).collect::<Vec<u8>>()));
    base.extend(more);
}

/// The only `proxy-defaults` `Config` key that the Raft state machine reads. The state machine recognizes only this exact spelling.
pub(crate) const PROTOCOL: &str = "protocol";

/// If a proxy-defaults `Config` spells its protocol key differently, such as `Protocol`, returns a copy that also has the key `protocol`.
/// Returns `None` otherwise.
///
/// The Raft state machine recognizes only `protocol`, and uses it to decide which config entries to accept. The key is added before the
/// Raft proposal, not at apply time, so that every release applies the log identically.
pub fn with_protocol_alias(config: &Opaque) -> Option<Opaque> {
    let mut settings = Settings::new(Some(config));
    let protocol = settings.get(PROTOCOL)?.clone();
    let added = settings.0.insert(PROTOCOL.to_owned(), protocol).is_none();
    added.then(|| Opaque::from_json(&Json::Object(settings.0)))
}

/// Undoes [`with_protocol_alias`], so that clients read back what they wrote.
pub fn without_protocol_alias(config: &Opaque) -> Option<Opaque> {
    let mut settings = Settings::new(Some(config));
    let alias = settings.0.remove(PROTOCOL)?;
    (settings.get(PROTOCOL) == Some(&alias)).then(|| Opaque::from_json(&Json::Object(settings.0)))
}

impl Settings {
    /// Reads the settings from a stored opaque `Config` map.
    pub fn new(from: Option<&Opaque>) -> Self {
        Self::of(from.map(Opaque::to_json))
    }
    /// Wraps a JSON object. Any other value yields empty settings.
    pub fn of(value: Option<Json>) -> Self {
        match value {
            Some(Json::Object(fields)) => Self(fields),
            _ => Self::default(),
        }
    }

    /// Looks up a value, preferring the exact spelling of the key.
    pub fn get(&self, name: &str) -> Option<&Json> {
        let exact = self.0.get(name);
        exact.or_else(|| self.0.iter().find(|(key, _)| plain(key).eq(plain(name))).map(|(_, value)| value))
    }
    /// Returns a string, or `""` if it is missing.
    pub fn text(&self, name: &str) -> &str {
        self.get(name).and_then(Json::as_str).unwrap_or_default()
    }
    /// Returns an integer, coercing strings and floats.
    pub fn number(&self, name: &str) -> Option<i64> {
        match self.get(name)? {
            Json::String(text) => text.trim().parse().ok(),
            #[allow(clippy::cast_possible_truncation, reason = "saturating")]
            other => other.as_i64().or_else(|| other.as_f64().map(|f| f as i64)),
        }
    }
    /// Returns a boolean, coercing strings and numbers. False if it is missing.
    pub fn flag(&self, name: &str) -> bool {
        self.get(name) == Some(&Json::Bool(true))
            || self.text(name).eq_ignore_ascii_case("true")
            || self.number(name) == Some(1)
    }
    /// Returns a duration in nanoseconds, from a string such as `"5s"` or a number.
    pub fn nanos(&self, name: &str) -> Option<i64> {
        match self.get(name)? {
            Json::String(text) if text.trim() == "0" => Some(0),
            Json::String(text) => duration_ns(text),
            other => other.as_i64(),
        }
    }
    /// Returns a list. A single value counts as a list of one, because a configuration file may give a one-element list in that form.
    pub fn list(&self, name: &str) -> &[Json] {
        match self.get(name) {
            None | Some(Json::Null) => &[],
            Some(Json::Array(list)) => list,
            Some(one) => std::slice::from_ref(one),
        }
    }
    /// Returns a nested object. A single-element list is unwrapped, as in configuration files.
    pub fn inner(&self, name: &str) -> Option<Self> {
        let value = match self.get(name)? {
            Json::Array(list) if list.len() == 1 => list[0].clone(),
            other => other.clone(),
        };
        value.is_object().then(|| Self::of(Some(value)))
    }
}

/// Parses a duration such as `1h30m`, `1.5s` or `200ms`.
pub fn duration_ns(text: &str) -> Option<i64> {
    #[allow(clippy::cast_possible_truncation, reason = "saturating")]
    types::text::duration_ns(text.trim()).map(|ns| ns as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_later_setting_wins_in_any_spelling() {
        let object = |value: Json| value.as_object().cloned().unwrap();
        let mut base = object(json!({ "protocol": "http", "Bind_Port": 1, "other": 2 }));
        overlay(&mut base, object(json!({ "Protocol": "tcp", "bind_port": 3 })));
        assert_eq!(base, object(json!({ "Protocol": "tcp", "bind_port": 3, "other": 2 })));
    }

    #[test]
    fn the_protocol_alias_is_reversible() {
        let written = Opaque::from_json(&json!({ "Protocol": "http" }));
        let stored = with_protocol_alias(&written).unwrap();
        assert_eq!(stored.to_json()["protocol"], "http");
        assert_eq!(without_protocol_alias(&stored), Some(written));
        for config in
            [json!({}), json!({ "protocol": "http" }), json!({ "protocol": "http", "Protocol": "tcp" })]
        {
            let config = Opaque::from_json(&config);
            assert_eq!((with_protocol_alias(&config), without_protocol_alias(&config)), (None, None));
        }
    }

    #[test]
    fn keys_and_values_as_people_write_them() {
        let written = json!({ "ConnectTimeoutMs": "70", "max_pending": 3.0, "Interval": "1m30s", "limits": [{ "a": 1 }] });
        let s = Settings::new(Some(&Opaque::from_json(&written)));
        assert_eq!((s.number("connect_timeout_ms"), s.number("max_pending")), (Some(70), Some(3)));
        assert_eq!(s.nanos("interval"), Some(90_000_000_000));
        assert_eq!(s.inner("limits").unwrap().number("a"), Some(1));
        let lists = json!({ "one": "a", "two": ["a", "b"], "of": { "Name": "x" }, "none": null });
        let lists = Settings::of(Some(lists));
        assert_eq!(["one", "two", "of", "none", "no"].map(|name| lists.list(name).len()), [1, 2, 1, 0, 0]);
        assert_eq!(
            (duration_ns("1.5s"), duration_ns("5"), duration_ns("x")),
            (Some(1_500_000_000), None, None)
        );
    }
}
