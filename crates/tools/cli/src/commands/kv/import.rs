//! `kv import`.

use super::export::Entry;
use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::{missing_at_sign, text_argument},
};
use api_client::blocking::Params;
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) static COMMAND: Command = Command {
    path: "kv import",
    synopsis: "Import a JSON tree into the KV store",
    usage: "[options] DATA",
    about: "Imports entries in the format of `kv export`, one at a time. DATA is literal\n\
            JSON, @file, or - for stdin.",
    flags: &[Flag::new("prefix", Kind::Text, "Prefix to add to every key.")],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(1)?;
    let Some(argument) = session.flags.args.first().cloned() else {
        return Err(Failure::new("Error! Missing DATA argument"));
    };
    let data = text_argument(&argument, session.io).map_err(|e| Failure::new(format!("Error! {e}")))?;
    let entries = entries(&data).map_err(|e| {
        let failure = Failure {
            hint: missing_at_sign(&argument),
            ..Failure::new(format!("Cannot unmarshal data: {e}"))
        };
        failure.advise(r#"DATA must be as `kv export` prints it: [{"key": "a", "value": "BASE64"}]"#)
    })?;
    let prefix = session.flags.text("prefix").to_owned();
    // Validate all entries before writing any.
    let entries: Vec<(String, Vec<u8>, Entry)> =
        entries.into_iter().map(|entry| decode_entry(&prefix, entry)).collect::<Result<_, _>>()?;
    let client = session.client()?;
    if entries.is_empty() {
        session.io.unchanged(
            "DATA has no entries",
            "Check the prefix and the token of the `kv export` that made it.",
        );
    }
    let mut written = BTreeSet::new();
    for (key, value, entry) in entries {
        if !written.insert((entry.partition.clone(), entry.namespace.clone(), key.clone())) {
            session
                .io
                .warn(format!("Warning: DATA has the key {key:?} more than once, and the last value stays."));
        }
        let flags = if entry.flags == 0 { String::new() } else { entry.flags.to_string() };
        // The command line's namespace and partition override the file's.
        let mut query = client.scoped(Params::new().with_some("flags", &flags));
        for (name, from_file) in [("ns", &entry.namespace), ("partition", &entry.partition)] {
            if !query.has(name) {
                query = query.with_some(name, from_file);
            }
        }
        client.put(&format!("/v1/kv/{key}"), query, value).map_err(Failure::request(failed(&key)))?;
        session.io.say_name(format!("Imported: {key}"));
    }
    Ok(())
}

/// Parses an export. Also accepts the HTTP API's `?recurse` response, which has capitalized field names and `null` for an empty
/// value.
fn entries(data: &str) -> Result<Vec<Entry>, String> {
    let list: Vec<BTreeMap<String, Value>> = serde_json::from_str(data).map_err(|e| e.to_string())?;
    let entry = |(i, fields): (usize, BTreeMap<String, Value>)| {
        let fields = fields.into_iter().filter(|(_, v)| !v.is_null());
        let fields = fields.map(|(k, v)| (k.to_ascii_lowercase(), v)).collect();
        serde_json::from_value(Value::Object(fields)).map_err(|e| format!("entry {}: {e}", i + 1))
    };
    list.into_iter().enumerate().map(entry).collect()
}

fn failed(key: &str) -> String {
    format!("Error! Failed writing data for key {key}")
}

/// Validates an entry, and returns its prefixed key and decoded value.
fn decode_entry(prefix: &str, entry: Entry) -> Result<(String, Vec<u8>, Entry), Failure> {
    let key = format!("{prefix}{}", entry.key);
    if key.starts_with('/') {
        let message = format!("{}: Invalid key. Key must not begin with a '/': {key}", failed(&key));
        return Err(Failure::new(message));
    }
    match STANDARD.decode(&entry.value) {
        Ok(value) => Ok((key, value, entry)),
        Err(e) => Err(Failure::new(format!("Cannot base 64 decode data: {e} (key {key})"))),
    }
}
