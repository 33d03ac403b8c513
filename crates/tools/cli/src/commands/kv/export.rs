//! `kv export`.

use super::get::{Pair, fetch};
use crate::{
    StateRecord,
    commands::{Command, Common, Context, Failure, Outcome, snapshot::inspect},
    flags::{Flag, Kind},
};
use api_client::blocking::Params;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use std::path::Path;
use types::Tenancy;

pub(crate) static COMMAND: Command = Command {
    path: "kv export",
    synopsis: "Export a tree from the KV store as JSON",
    usage: "[options] [PREFIX]",
    about: "Prints the entries under PREFIX (default: all entries) as JSON for `kv\n\
            import`.",
    flags: &[Flag::new(
        "snapshot",
        Kind::Text,
        "Read this snapshot of Praetor or Consul instead of asking an agent.",
    )],
    common: Common::ServerTenancy,
    run,
};

/// A KV entry in the export format.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) key: String,
    #[serde(default)]
    pub(super) flags: u64,
    /// The value, base64-encoded.
    #[serde(default)]
    pub(super) value: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) namespace: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) partition: String,
}

fn run(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(1)?;
    let prefix = session.flags.args.first().cloned().unwrap_or_default();
    let prefix = prefix.strip_prefix('/').unwrap_or(&prefix);
    if let Some(file) = session.flags.given("snapshot").map(str::to_owned) {
        let entries = from_snapshot(session, Path::new(&file), prefix)?;
        return print(session, &entries);
    }
    let client = session.client()?;
    let pairs: Vec<Pair> = fetch(&client, prefix, Params::new().flag("recurse", true))?.unwrap_or_default();
    print(session, &Vec::from_iter(pairs.into_iter().map(Pair::into_entry)))?;
    session.warn_if_filtered(&client);
    Ok(())
}

fn print(session: &mut Context<'_, '_>, entries: &[Entry]) -> Outcome {
    let text = crate::text::json_with_tabs(&entries)
        .map_err(|e| Failure::new(format!("Error exporting KV data: {e}")))?;
    session.io.say_json(text);
    Ok(())
}

/// A key in a snapshot of Consul.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ConsulEntry {
    key: String,
    flags: Option<u64>,
    value: Option<String>,
    namespace: Option<String>,
    partition: Option<String>,
}

fn entry_of(record: &StateRecord<'_>) -> serde_json::Result<(Tenancy, String, u64, String)> {
    if let Some(entry) = record.entry {
        return Ok((
            entry.tenancy.clone(),
            entry.key.to_string(),
            entry.flags,
            STANDARD.encode(&entry.value),
        ));
    }
    let ConsulEntry { key, flags, value, namespace, partition } = serde_json::from_str(&(record.data)())?;
    let tenancy = Tenancy::new(&partition.unwrap_or_default(), &namespace.unwrap_or_default());
    Ok((tenancy, key, flags.unwrap_or(0), value.unwrap_or_default()))
}

fn from_snapshot(session: &mut Context<'_, '_>, file: &Path, prefix: &str) -> Result<Vec<Entry>, Failure> {
    let (wanted, mut entries, mut damaged) = (session.client()?.tenancy(), Vec::new(), None);
    let [namespace, partition] = [wanted.namespace(), wanted.partition()]
        .map(|name| if wanted.is_default() { "" } else { name }.to_owned());
    inspect::walk(session.local, inspect::open(file)?.1, |record| {
        let Some(name) = record.key.filter(|key| key.starts_with(prefix)) else { return };
        match entry_of(record) {
            Ok((tenancy, key, flags, value)) if tenancy == wanted => {
                entries.push(Entry {
                    key,
                    flags,
                    value,
                    namespace: namespace.clone(),
                    partition: partition.clone(),
                });
            }
            Ok(_) => {}
            Err(error) => {
                damaged = Some(Failure::new(format!("Error reading key {name:?} of the snapshot: {error}")));
            }
        }
    })?;
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    damaged.map_or(Ok(entries), Err)
}
