//! Sample data of every kind that agents store. The requests in `fixtures/*.txt` write the data and read it back, so that the responses of
//! different releases can be compared.

mod additions;
mod datacenter;
mod record;

pub use additions::additions;
pub use datacenter::Datacenter;
pub use record::{Recorded, configure, record, unpack};

use crate::{
    cluster::wait_for,
    process::{HttpResponse, call, now},
};
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    thread,
    time::Duration,
};

/// Requests that write and read the servers' replicated state.
pub const SERVERS: &str = include_str!("../../../fixtures/servers.txt");
/// Requests that write and read an agent's local state.
pub const AGENT: &str = include_str!("../../../fixtures/agent.txt");

const STEP: Duration = Duration::from_millis(50);

/// Fields that depend on the time of the response or on the release, such as the status of API gateways.
const VOLATILE_FIELDS: [&str; 5] = ["Index", "LastContact", "consul-version", "Conditions", "ContentHash"];
/// The Raft index fields, which change when a snapshot is restored.
pub const INDEX_FIELDS: [&str; 2] = ["CreateIndex", "ModifyIndex"];

/// The response to a `GET`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Said {
    /// The HTTP status code.
    pub status: u16,
    /// The JSON body, or the text of any other body.
    pub body: Value,
}

/// Responses by path.
pub type Answers = BTreeMap<String, Said>;

struct Request<'a> {
    method: &'a str,
    path: String,
    body: String,
    /// The variable in which to save the response's `ID`.
    keep: Option<&'a str>,
}

/// Parses one request line, expanding `$name` variables from `known`.
fn request<'a>(line: &'a str, known: &BTreeMap<String, String>) -> Result<Request<'a>> {
    let (request_text, keep) = match line.rsplit_once(" => ") {
        Some((request_text, name)) => (request_text, Some(name)),
        None => (line, None),
    };
    let (method, rest) = request_text.split_once(' ').context("a method and a path")?;
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let fill = |text: &str| known.iter().fold(text.to_owned(), |t, (name, id)| t.replace(name, id));
    Ok(Request { method, path: fill(path), body: fill(body), keep })
}

fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().map(|(n, l)| (n + 1, l)).filter(|(_, l)| !l.is_empty() && !l.starts_with('#'))
}

/// Sends all write requests in `text`.
///
/// # Errors
/// A request is rejected. The message has its line number.
pub fn store(http: SocketAddr, text: &str) -> Result<()> {
    let mut known = BTreeMap::new();
    for (n, line) in lines(text) {
        let Request { method, path, body, keep } =
            request(line, &known).with_context(|| format!("line {n}"))?;
        match method {
            "GET" => continue,
            "WAIT" => {
                let there = || {
                    let HttpResponse { status, body, .. } = call(http, "GET", &path, "", "");
                    (status == 200 && !matches!(body.trim(), "null" | "[]")).then_some(())
                };
                wait_for(&format!("line {n}: {path}"), there)?;
                continue;
            }
            _ => {}
        }
        let HttpResponse { status, body: response, .. } = call(http, method, &path, &body, "");
        ensure!(
            status == 200 && response.trim() != "false",
            "line {n}: {method} {path}: {status} {response}"
        );
        if let Some(name) = keep {
            let answer: Value =
                serde_json::from_str(&response).with_context(|| format!("line {n}: {response}"))?;
            let id = answer["ID"].as_str().with_context(|| format!("line {n}: no ID in {response}"))?;
            known.insert(format!("${name}"), id.to_owned());
        }
    }
    Ok(())
}

/// Sends all read requests in `text` with the extra query parameter `param`, such as `stale`, and returns the responses.
pub fn answers(http: SocketAddr, text: &str, param: &str) -> Answers {
    let reads = lines(text).filter_map(|(_, line)| line.strip_prefix("GET "));
    reads.map(|path| (path.to_owned(), read(http, path, param))).collect()
}

fn read(http: SocketAddr, path: &str, param: &str) -> Said {
    let join = if path.contains('?') { '&' } else { '?' };
    let full = if param.is_empty() { path.to_owned() } else { format!("{path}{join}{param}") };
    let HttpResponse { status, body, .. } = call(http, "GET", &full, "", "");
    Said { status, body: serde_json::from_str(&body).unwrap_or(Value::String(body)) }
}

/// Adjusts a recorded response for a bug in the release that produced it: up to storage format 2, token listings ignored the namespace.
fn corrected(path: &str, recorded: &Said) -> Said {
    let mut response = recorded.clone();
    if let (Some(query), Value::Array(tokens)) = (path.strip_prefix("/v1/acl/tokens"), &mut response.body) {
        tokens.retain(|token| token["Namespace"].as_str() == query.strip_prefix("?ns="));
    }
    response
}

/// Removes the rows that earlier releases lack: the keyrings of the partitions' gossip pools.
fn without_additions(path: &str, mut response: Said) -> Said {
    if let ("/v1/operator/keyring", Value::Array(pools)) = (path, &mut response.body) {
        // Keep only the keyrings of the default partition. An older client agent reports a keyring's partition in `Messages`.
        pools.retain(|pool| pool["Partition"].is_null() && pool["Messages"]["(partition)"].is_null());
    }
    response
}

/// Waits until the agent's responses match `before`, ignoring the fields in `except`.
///
/// # Errors
/// A response still differs after a minute.
pub fn wait_same(http: SocketAddr, before: &Answers, param: &str, except: &[&str]) -> Result<()> {
    let start = now();
    let mut open: BTreeSet<&String> = before.keys().collect();
    loop {
        let mut different = Vec::new();
        open.retain(|path| {
            let [then, now] = [corrected(path, &before[*path]), read(http, path, param)]
                .map(|response| without_additions(path, response));
            let found = differences(path, &then, &now, except);
            different.extend(found.iter().take(3).cloned());
            !found.is_empty()
        });
        if open.is_empty() {
            return Ok(());
        }
        if start.elapsed() > *crate::cluster::WAIT_TIMEOUT {
            bail!("{} answers are not as they were:\n{}", open.len(), different.join("\n"));
        }
        thread::sleep(STEP);
    }
}

/// Lists the values of `before` that are missing or changed in `now`. Later releases may add fields, so those are ignored.
pub fn differences(path: &str, before: &Said, now: &Said, except: &[&str]) -> Vec<String> {
    if before.status != now.status {
        return vec![format!("{path}: status {} was {}: {}", now.status, before.status, now.body)];
    }
    let mut out = Vec::new();
    compare(path, &before.body, &now.body, except, &mut out);
    out
}

fn compare(at: &str, before: &Value, now: &Value, except: &[&str], out: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let counts = |name: &str| !except.contains(&name) && !VOLATILE_FIELDS.contains(&name);
            for (name, was) in before.iter().filter(|(name, _)| counts(name)) {
                compare(&format!("{at} .{name}"), was, now.get(name).unwrap_or(&Value::Null), except, out);
            }
        }
        (Value::Array(before), Value::Array(now)) => {
            // Ignore inactive CA roots, because they are pruned some days after a rotation.
            let lasts = |v: &&Value| v["Active"] != false;
            let (before, now): (Vec<_>, Vec<_>) =
                (before.iter().filter(lasts).collect(), now.iter().filter(lasts).collect());
            if before.len() != now.len() {
                return out.push(format!("{at}: {} rows were {}: {now:?}", now.len(), before.len()));
            }
            for (n, (was, is)) in before.iter().zip(now).enumerate() {
                compare(&format!("{at} [{n}]"), was, is, except, out);
            }
        }
        // `null` and an empty list are equivalent.
        (Value::Null, Value::Array(now)) if now.is_empty() => {}
        // Two kinds of `ModifyIndex` may be higher than recorded. The CA's rises when an old root is pruned, which depends on the date. An
        // API gateway's rises on a status change, which it did not do in released versions.
        (Value::Number(before), Value::Number(now))
            if (at.starts_with("/v1/connect/ca/") || at.starts_with("/v1/config/api-gateway"))
                && at.ends_with(".ModifyIndex")
                && now.as_u64() > before.as_u64() => {}
        _ if before == now => {}
        _ => out.push(format!("{at}: {now} was {before}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn later_releases_may_add_fields_but_not_remove_them() {
        let response = |body| Said { status: 200, body };
        let count = |before, now| differences("/", &response(before), &response(now), &["place"]).len();
        assert_eq!(count(json!({"a": [1]}), json!({"a": [1], "b": 2})), 0);
        assert_eq!(count(json!({"a": 1, "b": 2}), json!({"a": 1})), 1);
        assert_eq!(count(json!({"a": [1]}), json!({"a": [1, 2]})), 1);
        assert_eq!(count(json!([{"a": "x"}]), json!([{"a": "y"}])), 1);
        assert_eq!(count(json!({"place": 1, "LastContact": 2}), json!({"place": 3})), 0);
        assert_eq!(
            differences("/", &response(json!(1)), &Said { status: 404, body: json!(1) }, &[]).len(),
            1
        );
    }

    #[test]
    fn request_lines_are_parsed_and_expanded() -> Result<()> {
        let known = BTreeMap::from([("$lock".to_owned(), "1-2".to_owned())]);
        let r = request(r#"PUT /v1/kv/a?acquire=$lock {"a": "$lock ${b}"} => next"#, &known)?;
        assert_eq!((r.method, &*r.path, r.keep), ("PUT", "/v1/kv/a?acquire=1-2", Some("next")));
        assert_eq!(r.body, r#"{"a": "1-2 ${b}"}"#);
        assert!(request("GET", &known).is_err());
        Ok(())
    }
}
