//! `kv history revert -recurse`.

use super::counted;
use crate::{
    commands::{Context, Failure, Outcome},
    text::printable,
};
use api_client::blocking::Params;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Reverted {
    index: u64,
    earliest: bool,
    complete: bool,
    restored: Vec<String>,
    deleted: Vec<String>,
    forgotten: Vec<String>,
    failed: Vec<Refusal>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Refusal {
    key: String,
    error: String,
}

pub(super) fn run(session: &mut Context<'_, '_>, prefix: &str) -> Outcome {
    let flags = &session.flags;
    let to = flags
        .given("to")
        .ok_or_else(|| Failure::new("Error! Missing -to").advise("Give an index or a time."))?;
    if flags.given("modify-index").is_some() {
        return Err(Failure::new("Cannot specify both -modify-index and -recurse!"));
    }
    let is_dry_run = flags.bool("dry-run");
    // Not `to`, with which an agent of 0.3.0 would revert the single key that has the prefix's name.
    let query = Params::new()
        .with("at", to)
        .flag("recurse", true)
        .flag("dry-run", is_dry_run)
        .flag("deleted-only", flags.bool("deleted-only"));
    let client = session.client()?;
    let answer = client.put(&format!("/v1/kv-history/revert/{prefix}"), client.scoped(query), "");
    let Reverted { index, earliest, complete, restored, deleted, forgotten, failed } = answer
        .and_then(|answer| answer.json())
        .map_err(Failure::request(format!("Error reverting prefix {prefix}")))?;
    if is_dry_run {
        for (verb, keys) in [("restore", &restored), ("delete", &deleted)] {
            keys.iter().for_each(|key| session.io.say(format!("{verb} {}", printable(key))));
        }
    }
    if earliest {
        session.io.warn(
            "Warning: no write at or before that time is on record, so the earliest known state is used.",
        );
    }
    forgotten.iter().for_each(|key| session.io.warn(format!("No longer in the history: {}", printable(key))));
    failed.iter().for_each(|Refusal { key, error }| {
        session.io.warn(format!("Not reverted: {}: {}", printable(key), printable(error)));
    });
    let [restored, deleted] = [restored, deleted].map(|keys| counted(keys.len()));
    let is_whole = complete && forgotten.is_empty() && failed.is_empty();
    session.io.say(match (is_dry_run, is_whole) {
        (true, _) => format!("Would restore {restored} and delete {deleted}, to reach index {index}"),
        (false, true) => {
            format!("Success! Restored {restored} and deleted {deleted}, to reach index {index}")
        }
        (false, false) => format!("Restored {restored} and deleted {deleted}"),
    });
    if is_whole {
        return Ok(());
    }
    let failure = if complete {
        Failure::new(format!("Error! {} could not be reverted", counted(failed.len() + forgotten.len())))
    } else {
        Failure::new(format!("Error! The history does not reach back to index {index} for all keys, and deleted ones may be missing"))
            .advise("`kv export -snapshot` reads keys from a backup.")
    };
    Err(Failure { code: 2, ..failure })
}
