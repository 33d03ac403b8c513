//! The effective settings as `/v1/agent/self` shows them. Secrets are replaced by `hidden`.

mod agent;
mod definitions;
mod network;

use crate::{merge::Value, settings::RuntimeConfig};
use api::duration::{self, GoDuration};
use serde_json::{Map, Value as Json, json};
use std::time::Duration;
use types::SecretToken;

/// Renders all settings under Consul's `DebugConfig` field names.
pub fn debug_config(c: &RuntimeConfig) -> Json {
    joined([
        agent::node(c),
        agent::process(c),
        agent::mesh(c),
        network::addresses(c),
        network::timing(c),
        network::consensus(c),
        network::answers(c),
        definitions::all(c),
    ])
}

/// One object with the fields of all `parts`.
fn joined(parts: impl IntoIterator<Item = Json>) -> Json {
    let mut out = Map::new();
    for part in parts {
        if let Json::Object(part) = part {
            out.extend(part);
        }
    }
    Json::Object(out)
}

/// Formats a duration as Go does.
fn dur(d: Duration) -> Json {
    Json::String(duration::format(d))
}

/// Formats the configured duration at `path`, or `unset` if there is none. A negative duration is shown as is, though it acts as zero.
fn written(c: &RuntimeConfig, path: &str, unset: Duration) -> Json {
    match c.written.get(path) {
        Some(Value::Text(s)) => Json::String(GoDuration(duration::parse_ns(s).unwrap_or(0)).to_string()),
        _ => dur(unset),
    }
}

/// Formats a port, or -1 if it is disabled.
fn port(p: Option<u16>) -> Json {
    json!(p.map_or(-1, i64::from))
}

/// Formats a rate limit. Unlimited is shown as the maximum value.
fn rate(r: Option<f64>) -> Json {
    json!(r.unwrap_or(f64::MAX))
}

/// Shows only whether a secret is set.
fn secret(t: &SecretToken) -> Json {
    hidden(!t.is_empty())
}

/// Shows a URL, unless it has userinfo or a query string, which may hold credentials.
fn url(text: &str) -> Json {
    if text.contains(['@', '?']) { hidden(true) } else { json!(text) }
}

fn hidden(set: bool) -> Json {
    Json::String(if set { "hidden" } else { "" }.to_owned())
}

#[cfg(test)]
mod tests;
