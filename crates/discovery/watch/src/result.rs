//! Converts API responses to handler input.

use config::watch::Target;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A KV pair with the fields and field order that watch handlers expect. The API omits some of these fields.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Pair {
    pub(crate) key: String,
    create_index: u64,
    modify_index: u64,
    lock_index: u64,
    flags: u64,
    value: Option<String>,
    #[serde(default)]
    session: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    namespace: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    partition: String,
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "ID")]
    id: String,
}

/// Converts a response body to compact JSON. `body` is `None` if nothing was found. For an event watch, only events after `seen` are kept.
pub(crate) fn of(target: &Target, body: Option<&str>, seen: u64) -> serde_json::Result<String> {
    let Some(body) = body else {
        return Ok(if matches!(target, Target::Key(_)) { "null" } else { "[]" }.to_owned());
    };
    match target {
        Target::Key(_) => {
            let found: Option<Vec<Pair>> = serde_json::from_str(body)?;
            let first = found.unwrap_or_default().into_iter().next();
            serde_json::to_string(&first)
        }
        Target::KeyPrefix(_) => {
            let found: Option<Vec<Pair>> = serde_json::from_str(body)?;
            serde_json::to_string(&found.unwrap_or_default())
        }
        Target::Event(_) => {
            let all: Option<Vec<&RawValue>> = serde_json::from_str(body)?;
            let mut fresh = Vec::new();
            for event in all.unwrap_or_default() {
                let Event { id } = serde_json::from_str(event.get())?;
                if event_index(&id) == Some(seen) {
                    fresh.clear();
                } else {
                    fresh.push(crate::compact(event.get()));
                }
            }
            Ok(format!("[{}]", fresh.join(",")))
        }
        _ => {
            // Invalid JSON must not reach a handler.
            let raw: &RawValue = serde_json::from_str(body)?;
            Ok(crate::compact(raw.get()))
        }
    }
}

/// The index of an event list that ends with event `id`: the XOR of the UUID's two halves.
fn event_index(id: &str) -> Option<u64> {
    let hex: String = id.chars().filter(|c| *c != '-').collect();
    let number = u128::from_str_radix(&hex, 16).ok()?;
    Some((number >> 64) as u64 ^ number as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(text: &str) -> Target {
        Target::Key(text.into())
    }

    #[test]
    fn keys_have_all_members_and_events_only_new_ones() {
        let pair =
            r#"[ {"LockIndex":0,"Key":"k","Flags":0,"Value":"dg==","CreateIndex":5,"ModifyIndex":6} ]"#;
        let shown = r#"{"Key":"k","CreateIndex":5,"ModifyIndex":6,"LockIndex":0,"Flags":0,"Value":"dg==","Session":""}"#;
        assert_eq!(of(&s("k"), Some(pair), 0).unwrap(), shown);
        assert_eq!(of(&Target::KeyPrefix("k".into()), Some(pair), 0).unwrap(), format!("[{shown}]"));
        assert_eq!(of(&s("k"), None, 0).unwrap(), "null");
        assert_eq!(of(&Target::KeyPrefix("k".into()), None, 0).unwrap(), "[]");
        let (a, b) = ("00000000-0000-0001-0000-000000000002", "00000000-0000-0001-0000-000000000004");
        assert_eq!(event_index(a), Some(3));
        let events = format!(r#"[{{"ID":"{a}"}}, {{"ID":"{b}"}}]"#);
        assert_eq!(of(&Target::Event("".into()), Some(&events), 3).unwrap(), format!(r#"[{{"ID":"{b}"}}]"#));
        assert!(of(&Target::Nodes, Some("<html>"), 0).is_err());
        assert_eq!(of(&Target::Services, Some(r#"{"consul": []}"#), 0).unwrap(), r#"{"consul":[]}"#);
    }
}
