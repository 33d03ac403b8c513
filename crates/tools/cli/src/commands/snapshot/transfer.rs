//! `snapshot save` and `snapshot restore`.

use crate::{
    commands::{Command, Common, Context, Failure, Outcome},
    flags::{Flag, Kind},
    text::{os_error, os_words},
};
use api_client::blocking::Params;
use archive::{Limits, Meta};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use platform::fs::Existing;
use serde::Deserialize;
use std::{
    fs::File,
    io::{self, BufReader, Write},
    path::{Path, PathBuf},
};

pub(crate) static SAVE: Command = Command {
    path: "snapshot save",
    synopsis: "Back up the cluster state to a snapshot file",
    usage: "[options] FILE",
    about: "Saves a backup of the cluster state. The snapshot is verified before it is\n\
            renamed to FILE. It contains all data, including secrets: protect it as you\n\
            would a server.",
    flags: &[Flag::new(
        "append-filename",
        Kind::Text,
        "Comma-separated fields to add to the file name: version, dc, node, status (leader or follower).",
    )],
    common: Common::Server,
    run: save,
};

pub(crate) static RESTORE: Command = Command {
    path: "snapshot restore",
    synopsis: "Restore the cluster state from a snapshot",
    usage: "[options] FILE",
    about: "Replaces the entire cluster state with the backup in FILE, which Praetor or\n\
            Consul has saved. A corrupt file changes nothing.",
    flags: &[Flag::new(
        "allow-loss",
        Kind::Bool,
        "Restore a Consul snapshot without the records that cannot be carried. `snapshot inspect` lists them.",
    )],
    common: Common::Server,
    run: restore,
};

pub(super) fn file_argument(session: &Context<'_, '_>) -> Result<PathBuf, Failure> {
    match session.flags.args.as_slice() {
        [] => Err(Failure::with_help("Missing FILE argument")),
        [file] => Ok(PathBuf::from(file)),
        more => Err(Failure::with_help(format!("Too many arguments (expected 1, got {})", more.len()))),
    }
}

/// The failure of `opening` or `creating` the snapshot file at `path`.
pub(super) fn open_failed(verb: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let action = format!("open {}", path.display());
    move |e| Failure::new(format!("Error {verb} snapshot file: {}", os_error(&action, &e)))
}

/// Returns a progress bar for `length` bytes. It is shown until dropped, and only if standard error is a terminal.
pub(super) fn progress(message: &'static str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {bytes}/{total_bytes}")
        .unwrap_or_else(|_template| ProgressStyle::default_bar());
    ProgressBar::new(length).with_style(style).with_message(message).with_finish(ProgressFinish::AndClear)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentSelf {
    config: AgentConfig,
    stats: Option<serde_json::Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    datacenter: String,
    node_name: String,
    version: String,
}

/// Inserts the agent attributes selected by `-append-filename` before the file's extension.
fn append_filename(file: &Path, attributes: &str, agent: &AgentSelf) -> Result<PathBuf, String> {
    let mut name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
    for part in attributes.split(',').map(str::trim).filter(|p| !p.is_empty()) {
        let value = match part {
            "version" => agent.config.version.clone(),
            "dc" => agent.config.datacenter.clone(),
            "node" => agent.config.node_name.clone(),
            "status" => {
                let raft = agent.stats.as_ref().and_then(|s| s.get("raft")?.get("state")?.as_str());
                raft.unwrap_or("client").to_lowercase()
            }
            other => {
                return Err(format!(
                    "-append-filename {other:?}: valid values are version, dc, node and status"
                ));
            }
        };
        name.push('-');
        name.push_str(&value);
    }
    if let Some(extension) = file.extension() {
        name.push('.');
        name.push_str(&extension.to_string_lossy());
    }
    Ok(file.with_file_name(name))
}

fn save(session: &mut Context<'_, '_>) -> Outcome {
    let mut file = file_argument(session)?;
    let client = session.client()?;
    let attributes = session.flags.text("append-filename").to_owned();
    if !attributes.is_empty() {
        let agent: AgentSelf = client
            .get("/v1/agent/self", Params::new())
            .and_then(|a| a.json())
            .map_err(Failure::request("Error saving snapshot"))?;
        file = append_filename(&file, &attributes, &agent).map_err(Failure::new)?;
    }
    let unverified = PathBuf::from(format!("{}.unverified", file.display()));
    let mut out = platform::fs::create(&unverified, Existing::Truncate, 0o600)
        .map_err(open_failed("creating", &unverified))?;
    let saved = (|| {
        let mut failed = None;
        let stopped = client
            .follow("/v1/snapshot", client.scoped(Params::new()), |data| {
                if failed.is_none() {
                    failed = out.write_all(data).err();
                }
            })
            .map_err(Failure::request("Error saving snapshot"))?;
        let broken = |e: io::Error| Failure::new(format!("Error writing snapshot file: {}", os_words(&e)));
        if let Some(e) = failed {
            return Err(broken(e));
        }
        if stopped {
            return Err(Failure::new("Error saving snapshot: interrupted"));
        }
        out.sync_all().map_err(broken)?;
        let meta =
            verify(&unverified).map_err(|e| Failure::new(format!("Error verifying snapshot file: {e}")))?;
        platform::fs::rename(&unverified, &file).map_err(|e| {
            Failure::new(format!("Error renaming {}: {}", unverified.display(), os_words(&e)))
        })?;
        Ok(meta)
    })();
    if saved.is_err() {
        // Remove the unverified file, if it still exists, so that it is not mistaken for a snapshot.
        let _ = std::fs::remove_file(&unverified);
    }
    session.io.say(format!("Saved and verified snapshot to index {}", saved?.index));
    Ok(())
}

fn verify(path: &Path) -> Result<Meta, String> {
    let file = File::open(path).map_err(|e| os_words(&e))?;
    archive::read(BufReader::new(file), Limits::default(), io::sink()).map_err(|e| e.to_string())
}

fn restore(session: &mut Context<'_, '_>) -> Outcome {
    let path = file_argument(session)?;
    let opened = File::open(&path).and_then(|f| f.metadata().map(|m| (f, m.len())));
    let (file, length) = opened.map_err(open_failed("opening", &path))?;
    let client = session.client()?;
    let params = client.scoped(Params::new().flag("allow-loss", session.flags.bool("allow-loss")));
    let bar = progress("Sending", length);
    let shown = bar.clone();
    let answer = client.put_file("/v1/snapshot", params, file, length, move |sent| {
        shown.set_position(sent);
        if sent == length {
            shown.set_message("Sent; the servers are loading it");
        }
    });
    bar.finish_and_clear();
    let dropped = answer.map_err(Failure::request("Error restoring snapshot"))?.text();
    if !dropped.is_empty() {
        session.io.warn(dropped.trim_end());
    }
    session.io.say("Restored snapshot");
    Ok(())
}
