//! `kv export`.

use super::get::{Pair, fetch};
use crate::commands::{Command, Common, Context, Failure, Outcome};
use api_client::blocking::Params;
use serde::{Deserialize, Serialize};

pub(crate) static COMMAND: Command = Command {
    path: "kv export",
    synopsis: "Export a tree from the KV store as JSON",
    usage: "[options] [PREFIX]",
    about: "Prints the entries under PREFIX (default: all entries) as JSON for `kv\n\
            import`.",
    flags: &[],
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
    let client = session.client()?;
    let pairs: Vec<Pair> = fetch(&client, prefix, Params::new().flag("recurse", true))?.unwrap_or_default();
    let entries: Vec<Entry> = pairs.into_iter().map(Pair::into_entry).collect();
    let text = crate::text::json_with_tabs(&entries)
        .map_err(|e| Failure::new(format!("Error exporting KV data: {e}")))?;
    session.io.say(text);
    session.warn_if_filtered(&client);
    Ok(())
}
