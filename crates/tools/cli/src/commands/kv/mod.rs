//! `kv`: reads and writes the key-value store.

pub(super) mod changes;
pub(super) mod delete;
pub(super) mod export;
pub(super) mod get;
pub(super) mod history;
pub(super) mod import;
pub(super) mod put;
pub(super) mod replication;
mod revert_tree;

use super::{Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    table::columns,
};
use api_client::blocking::Params;
use serde_json::Value;

const FORMAT: Flag = Flag::new("format", Kind::Text, "Output format: pretty or json. Default: pretty.");

/// The first argument as a key or prefix: without a leading slash, and empty if it is missing.
fn key_argument(session: &Context<'_, '_>) -> String {
    let given = session.flags.args.first().map_or("", String::as_str);
    given.strip_prefix('/').unwrap_or(given).to_owned()
}

/// Returns the command's single, required key or prefix argument. `/` stands for the empty prefix.
fn required_argument(session: &Context<'_, '_>, name: &str) -> Result<String, Failure> {
    session.at_most(1)?;
    match session.flags.args.first() {
        Some(given) if !given.is_empty() => Ok(key_argument(session)),
        _ => Err(Failure::new(format!("Error! Missing {name} argument"))),
    }
}

/// A number of keys, with the noun.
fn counted(keys: usize) -> String {
    format!("{keys} {}", if keys == 1 { "key" } else { "keys" })
}

/// Warns that a `*` in a prefix is no wildcard.
fn warn_of_star(session: &mut Context<'_, '_>, prefix: &str, group: &str) {
    if let Some((before, _)) = prefix.split_once('*') {
        let meant = if before.is_empty() { "/" } else { before };
        session.io.warn(format!(
            "Warning: a prefix is literal, so this one covers only keys that contain the *. \
             To cover all keys under {meant:?}, run `kv {group} disable` for {prefix:?} and enable {meant:?}."
        ));
    }
}

/// Fetches a list of objects, and prints it as JSON or as a table of the given fields.
fn print_list(session: &mut Context<'_, '_>, path: &str, query: Params, fields: &[&str]) -> Outcome {
    let json = session.wants_json()?;
    let client = session.client()?;
    let failed = || Failure::request("Error querying Consul agent");
    let answer = client.get(path, client.scoped(query)).map_err(failed())?;
    let rows: Vec<Value> = answer.json().map_err(failed())?;
    let cell = |value: &Value| match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if !text.is_empty() => text.clone(),
        other => other.to_string(),
    };
    let mut table = vec![fields.iter().map(|field| (*field).to_owned()).collect()];
    table.extend(rows.iter().map(|row| fields.iter().map(|field| cell(&row[field])).collect()));
    if json {
        session.io.say_json(watch::indent(&answer.text(), 4));
    } else {
        session.io.say(columns(&table));
    }
    if rows.is_empty() {
        session.warn_if_filtered(&client);
    }
    Ok(())
}
