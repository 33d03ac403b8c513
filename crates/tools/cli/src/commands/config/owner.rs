//! `-owner` and `-prune`, which make a directory the source of truth for some of the stored entries.

use super::{check, files::Files, plan};
use crate::{
    commands::{Context, Failure},
    flags::{Flag, Kind},
};
use api_client::blocking::{Client, Params};
use entries::lint::label;
use serde_json::{Value, json};
use std::{collections::BTreeMap, path::Path};
use types::entry::ConfigEntry;

pub(super) const OWNER: Flag = Flag::new(
    "owner",
    Kind::Text,
    "Mark the entries with this owner, and refuse to replace those of another owner or of Kubernetes.",
);
pub(super) const PRUNE: Flag = Flag::new(
    "prune",
    Kind::Bool,
    "Also delete the partition's entries of -owner that the directories do not have.",
);

/// The metadata that names the owner.
const KEY: &str = "praetor-owner";
/// The metadata by which controllers mark their entries.
const SOURCE_KEY: &str = "external-source";

/// An entry that `-prune` deletes.
pub(super) struct Pruned {
    pub(super) label: String,
    pub(super) item: Value,
}

/// Whether either flag is given.
pub(super) fn is_given(session: &Context<'_, '_>) -> bool {
    session.flags.given("owner").is_some() || session.flags.bool("prune")
}

/// Adds the owner and the index of the stored entry to each file, and returns the entries to prune.
pub(super) fn claim(
    session: &mut Context<'_, '_>,
    client: &Client,
    files: &mut Files,
) -> Result<Vec<Pruned>, Failure> {
    let (owner, prunes) = (session.flags.text("owner").to_owned(), session.flags.bool("prune"));
    if owner.is_empty() {
        return Err(Failure::new("-owner must be a name, such as that of the repository; -prune needs it"));
    }
    if prunes && (files.valid.is_empty() || !session.flags.args.iter().all(|name| Path::new(name).is_dir())) {
        return Err(Failure::new(
            "-prune needs the directories that have all entries of the owner, and no single files",
        ));
    }
    let stored = check::stored(client)?;
    let mut stored: BTreeMap<_, _> =
        stored.iter().map(|entry| (label(entry).to_lowercase(), entry)).collect();
    // Only the agent knows the namespace that the token implies.
    let changes = plan::request(client, files, &[], Params::new().flag("changes-only", true))?.changes;
    if changes.len() != files.valid.len() {
        return Err(Failure::new("The agent's plan is not for these files"));
    }
    let mut foreign = Vec::new();
    for change in changes {
        let Some((file, _)) = files.valid.get_mut(change.position) else { continue };
        let old = stored.remove(&change.entry.to_lowercase());
        let problem = match old {
            Some(old) => other_owner(old, &owner).map(|other| format!("belongs to {other:?}")),
            None => (change.modify_index != 0)
                .then(|| "is in another partition, or not replicated yet".to_owned()),
        };
        foreign.extend(problem.map(|problem| format!("{}: {} {problem}", file.name, change.entry)));
        let pairs = file.entry.meta.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let meta: BTreeMap<_, _> = pairs.chain([(KEY, owner.as_str())]).collect();
        if let Some(fields) = file.value.as_object_mut() {
            fields.retain(|key, _| {
                !matches!(key.to_lowercase().as_str(), "meta" | "modifyindex" | "modify_index")
            });
            fields.insert("Meta".to_owned(), json!(meta));
            fields.insert("ModifyIndex".to_owned(), old.map_or(0, |old| old.index.modify).into());
        }
    }
    if !foreign.is_empty() {
        let failure = Failure::new(format!("Nothing was written:\n{}", foreign.join("\n")));
        return Err(failure.advise("To take an entry over, write its file once without -owner. Name another partition with -partition, and in a secondary the primary with -datacenter."));
    }
    if !prunes {
        return Ok(Vec::new());
    }
    session.warn_if_filtered(client);
    let is_owned = |entry: &&ConfigEntry| meta(entry, KEY).is_some() && other_owner(entry, &owner).is_none();
    let pruned = |entry: &ConfigEntry| Pruned {
        label: label(entry),
        item: json!({
            "Kind": entry.kind().as_str(), "Name": api::entry::shown_name(entry).as_str(),
            "Namespace": entry.tenancy.namespace(), "ModifyIndex": entry.index.modify,
        }),
    };
    Ok(stored.into_values().filter(is_owned).map(pruned).collect())
}

fn meta<'a>(entry: &'a ConfigEntry, key: &str) -> Option<&'a str> {
    entry.meta.get(key).map(types::Str::as_str)
}

fn other_owner<'a>(entry: &'a ConfigEntry, owner: &str) -> Option<&'a str> {
    meta(entry, SOURCE_KEY).or_else(|| meta(entry, KEY).filter(|name| *name != owner))
}
