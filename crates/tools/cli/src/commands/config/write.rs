//! `config write`.

use super::{
    MODIFY_INDEX, check,
    files::{self, File, Files},
    owner, plan,
    txn::{self, Unwritten},
};
use crate::{
    commands::{Command, Common, Context, Failure, Outcome, lookup::try_read},
    flags::{Flag, Kind},
};
use api::entry::older_clients::FIELDS_KEY;
use api_client::blocking::{Client, Params};
use config_plan::report::{Action, Change};
use entries::lint::{self, Problem};
use serde_json::Value;
use std::{collections::BTreeMap, path::Path, sync::Arc};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryBody},
};

pub(in crate::commands) static WRITE: Command = Command {
    path: "config write",
    synopsis: "Create or update configuration entries",
    usage: "[options] FILE|DIRECTORY...",
    about: "Writes the configuration entry from each FILE, or from stdin if FILE is -. The\n\
            format is HCL or JSON, with keys in either style: ServiceSubset or\n\
            service_subset. Several entries are written at once: all of them, or none.\n\
            With -prune, it first shows the plan. Likely mistakes cause warnings.",
    flags: &[
        Flag::new(
            "cas",
            Kind::Bool,
            "Check-and-set: write only if -modify-index matches (0: the entry must not exist).",
        ),
        MODIFY_INDEX,
        owner::OWNER,
        owner::PRUNE,
    ],
    common: Common::ServerTenancy,
    run,
};

fn run(session: &mut Context<'_, '_>) -> Outcome {
    match session.flags.args.clone().as_slice() {
        [] => Err(Failure::new(
            "Must provide exactly one positional argument to specify the config entry to write, or several files or directories",
        )),
        [name] if !Path::new(name).is_dir() && !owner::is_given(session) => {
            let file = File::load(session, name)?;
            let client = session.client()?;
            let prepared = file.prepared().ok();
            // A plan reads all entries, so it only confirms what a read of this one suggests.
            let is_likely = prepared.as_ref().is_some_and(|entry| has_stored_hash(&client, &file, entry));
            let repeated = if is_likely { already_stored(&client, &[&file.value]) } else { Vec::new() };
            write(session, &client, &file)?;
            report_repeated(session, &repeated, 1);
            let valid = Vec::from_iter(prepared.map(|entry| (file, entry)));
            warn(session, &client, &Files { valid, invalid: Vec::new() });
            Ok(())
        }
        _ if session.flags.bool("cas") => Err(Failure::new("-cas needs a single file, and no -owner")),
        _ => write_all(session),
    }
}

fn has_stored_hash(client: &Client, file: &File, prepared: &ConfigEntry) -> bool {
    let path = super::path(prepared.kind().as_str(), &api::entry::shown_name(prepared));
    try_read(client, &path, file.owner()).is_some_and(|stored: Value| stored["Hash"] == prepared.hash)
}

/// The labels of the entries that a write would leave as they are; none if the agent makes no plan.
fn already_stored(client: &Client, entries: &[&Value]) -> Vec<String> {
    let plan = plan::request_for(client, entries, &[], Params::new().flag("changes-only", true));
    let changes = plan.map(|plan| plan.changes).unwrap_or_default().into_iter();
    changes.filter(|change| change.action == Action::None).map(|change| change.entry).collect()
}

/// Says how many of the `total` writes and deletions had no effect.
fn report_repeated(session: &mut Context<'_, '_>, repeated: &[String], total: usize) {
    let remedy = "`config plan` shows what a file would change.";
    match repeated {
        [] => {}
        [only] if total == 1 => session.io.unchanged(format!("{only} already had this content"), remedy),
        all if all.len() == total => {
            session.io.unchanged(format!("all {total} entries already had this content"), remedy);
        }
        some => session.io.warn(format!(
            "Changed {} of {total} entries. The rest already had this content.",
            total.saturating_sub(some.len())
        )),
    }
}

fn refuse(reasons: &[String]) -> Outcome {
    match reasons.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(format!("Nothing was written:\n{}", reasons.join("\n")))),
    }
}

fn write_all(session: &mut Context<'_, '_>) -> Outcome {
    let client = session.client()?;
    let mut files = Files::read(session, &client.tenancy())?;
    refuse(&Vec::from_iter(files.invalid.iter().map(files::describe)))?;
    let is_owned = owner::is_given(session);
    let pruned = if is_owned { owner::claim(session, &client, &mut files)? } else { Vec::new() };
    let deletions = Vec::from_iter(pruned.iter().map(|one| one.item.clone()));
    if session.flags.bool("prune") {
        plan::show(session, &plan::request(&client, &files, &deletions, Params::new())?);
    }
    let changes = || plan::request(&client, &files, &deletions, Params::new().flag("changes-only", true));
    let entries = Vec::from_iter(files.valid.iter().map(|(file, _)| &file.value));
    let repeated = already_stored(&client, &entries);
    match txn::write(&client, &entries, &deletions, is_owned) {
        Ok(()) => {
            files.valid.iter().for_each(|(file, _)| report(session, &file.entry));
            pruned.iter().for_each(|one| session.io.say(format!("Config entry deleted: {}", one.label)));
        }
        Err(Unwritten::NotTogether(why)) if is_owned => {
            refuse(&[format!("-owner needs one write, but {why}")])?;
        }
        Err(Unwritten::NotTogether(why)) => write_each(session, &client, &files, &changes()?.changes, &why)?,
        Err(Unwritten::Refused(failure)) => {
            // A plan tells which files are at fault.
            refuse(&changes().map(|plan| refusals(&files, &plan.changes)).unwrap_or_default())?;
            return Err(failure);
        }
        Err(Unwritten::Failed(failure)) => return Err(failure),
    }
    report_repeated(session, &repeated, entries.len() + deletions.len());
    warn(session, &client, &files);
    Ok(())
}

fn refusals(files: &Files, changes: &[Change]) -> Vec<String> {
    let reason = |change: &Change| {
        let name = files.valid.get(change.position).map_or("-prune", |(file, _)| &file.name);
        match change.error.as_str() {
            _ if !change.writable => {
                Some(format!("{name}: Permission denied: the token may not write {}", change.entry))
            }
            "" => None,
            error => Some(format!("{name}: {}", plan::with_remedy(error))),
        }
    };
    changes.iter().filter_map(reason).collect()
}

/// Writes the files in the order of `changes`, because they cannot be written together.
fn write_each(
    session: &mut Context<'_, '_>,
    client: &Client,
    files: &Files,
    changes: &[Change],
    why: &str,
) -> Outcome {
    let ordered =
        Vec::from_iter(changes.iter().filter_map(|change| Some(&files.valid.get(change.position)?.0)));
    if ordered.len() != files.valid.len() {
        return refuse(&["the agent's plan is not for these files".to_owned()]);
    }
    refuse(&refusals(files, changes))?;
    if let Some(change) = changes.iter().find(|change| change.needs_one_write) {
        return refuse(&[format!("{} is valid only together with other entries, but {why}", change.entry)]);
    }
    session.io.warn(format!("Warning: writing the entries one by one, because {why}"));
    for (done, file) in ordered.iter().enumerate() {
        write(session, client, file).map_err(|failure| {
            let progress = format!(
                "Stopped after {done} of {} entries. Run the command again to continue.",
                ordered.len()
            );
            Failure { message: failure.message.map(|message| format!("{message}\n{progress}")), ..failure }
        })?;
    }
    Ok(())
}

fn label(entry: &ConfigEntry) -> String {
    format!("{}/{}", entry.kind(), api::entry::shown_name(entry))
}

fn write(session: &mut Context<'_, '_>, client: &Client, file: &File) -> Outcome {
    let (entry, mut query, mut body) = (&file.entry, file.owner(), Vec::new());
    api::entry::encode(&mut body, entry);
    if session.flags.bool("cas") {
        query = query.with("cas", session.flags.number::<u64>("modify-index").unwrap_or(0).to_string());
    }
    let label = label(entry);
    let answer = client.put("/v1/config", client.scoped(query), body).map_err(|error| {
        let mistakes =
            file.prepared().err().map(|all| Vec::from_iter(all.iter().map(files::describe)).join("\n"));
        let help = mistakes.or_else(|| plan::remedy(&error.to_string()).map(str::to_owned));
        let failure = Failure::request(format!("Error writing config entry {label}"))(error);
        Failure { hint: failure.hint.or(help), ..failure }
    })?;
    if answer.text() != "true" {
        let hint = "Its ModifyIndex is not the expected one. `praetor config read` shows the current entry.";
        return Err(Failure::new(format!("Config entry not updated: {label}")).advise(hint));
    }
    report(session, entry);
    Ok(())
}

fn report(session: &mut Context<'_, '_>, entry: &ConfigEntry) {
    session.io.say(format!("Config entry written: {}", label(entry)));
    if entry.tenancy != Tenancy::default() {
        let (namespace, partition) = (entry.tenancy.namespace(), entry.tenancy.partition());
        session.io.warn(format!("It is in the namespace {namespace} of the partition {partition}."));
    }
    if entry.meta.contains_key(FIELDS_KEY) {
        session.io.warn(format!(
            "Kept the stored Praetor fields, because the file has the Meta key {FIELDS_KEY:?}."
        ));
    }
    if is_permissive(entry) {
        session.io.warn(
            "WARNING: MutualTLSMode=permissive lets services accept unencrypted connections from anyone who can reach them.",
        );
    }
}

fn is_permissive(entry: &ConfigEntry) -> bool {
    match &entry.body {
        EntryBody::ServiceDefaults(b) => {
            b.mutual_tls_mode == "permissive"
                || b.ports.iter().any(|port| port.mutual_tls_mode == "permissive")
        }
        EntryBody::ProxyDefaults(b) => b.mutual_tls_mode == "permissive",
        EntryBody::Mesh(b) => b.allow_enabling_permissive_mutual_tls,
        _ => false,
    }
}

/// Prints lint warnings for the config entries that were just written.
fn warn(session: &mut Context<'_, '_>, client: &Client, files: &Files) {
    for key in files.ignored_keys() {
        session.io.warn(format!("Warning: {}", files::describe(&key)));
    }
    let by_label: BTreeMap<_, _> =
        files.valid.iter().map(|(file, entry)| (lint::label(entry), file)).collect();
    let written: Vec<Arc<ConfigEntry>> = files.valid.iter().map(|(_, entry)| entry.clone()).collect();
    let live = || {
        let (mut report, mut skipped) = (lint::check(&written), Vec::new());
        let extends = written.iter().any(|entry| config_plan::has_extensions(entry));
        // Fetch the stored entries only if needed. Most entries do not reference other entries and can be checked alone.
        if extends || !(report.findings.is_empty() && report.targets.is_empty()) {
            let all = check::with_stored(client, &written)?;
            report = lint::check_selected(&all, |entry| by_label.contains_key(&lint::label(entry)));
            skipped = check::of_extensions(client, &all, &written)?;
        }
        check::confirm(client, report).map(|findings| [findings, skipped].concat())
    };
    let findings = live().unwrap_or_else(|failure| {
        session
            .io
            .warn(format!("Warning: references were not checked: {}", failure.message.unwrap_or_default()));
        lint::check(&written).findings.into_iter().filter(|one| one.problem == Problem::Suspicious).collect()
    });
    // Skip findings that say an entry is invalid. The servers accepted the write, so they can only mean that the token cannot read a
    // related entry.
    for finding in findings.iter().filter(|finding| finding.problem != Problem::Invalid) {
        let location =
            by_label.get(&finding.entry).map(|file| file.location_of(&finding.field)).unwrap_or_default();
        let colon = if finding.field.is_empty() { "" } else { ": " };
        session.io.warn(format!("Warning: {location}: {}{colon}{}", finding.field, finding.message));
    }
    if !findings.is_empty() {
        session.warn_if_filtered(client);
    }
}
