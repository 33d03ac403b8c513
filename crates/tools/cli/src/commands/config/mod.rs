//! `config read`, `list` and `delete`.

pub(super) mod check;
mod directory;
mod files;
mod owner;
pub(super) mod plan;
pub(super) mod txn;
pub(super) mod write;

use super::{Command, Common, Context, Failure, Outcome, lookup::is_absent};
use crate::{
    flags::{Flag, Kind},
    text::quote,
};
use api::entry::older_clients::{self, FIELDS_KEY};
use api_client::{ClientError, blocking::Params};
use entries::document::kind_hint;
use serde_json::Value;
use types::entry::EntryKind;

const NAME: Flag = Flag::new("name", Kind::Text, "Name of the entry.");
const KIND: Flag = Flag::new("kind", Kind::Text, "Kind of the entry, such as service-defaults.");
const MODIFY_INDEX: Flag = Flag::new("modify-index", Kind::Uint, "Expected modify index for -cas.");

pub(super) static READ: Command = Command {
    path: "config read",
    synopsis: "Read a configuration entry",
    usage: "[options] -kind <kind> -name <name>",
    about: "Shows a configuration entry as JSON.",
    flags: &[
        KIND,
        NAME,
        Flag::new(
            "consul",
            Kind::Bool,
            "Leave out the fields that only Praetor has, and list them on stderr.",
        ),
    ],
    common: Common::ServerTenancy,
    run: read,
};

pub(super) static LIST: Command = Command {
    path: "config list",
    synopsis: "List configuration entries of a kind",
    usage: "[options] -kind <kind>",
    about: "Lists the names of all configuration entries of a kind.",
    flags: &[KIND, Flag::new("filter", Kind::Text, "Filter expression for entries.")],
    common: Common::ServerTenancy,
    run: list,
};

pub(super) static DELETE: Command = Command {
    path: "config delete",
    synopsis: "Delete a configuration entry",
    usage: "[options] ([-kind <kind> -name <name>] | [-filename FILE])",
    about: "Deletes a configuration entry, identified by kind and name or by a file that\n\
            contains it. Deleting a missing entry is not an error.",
    flags: &[
        KIND,
        NAME,
        Flag::new("filename", Kind::Text, "File that contains the entry to delete."),
        Flag::new("cas", Kind::Bool, "Check-and-set: delete only if -modify-index matches."),
        MODIFY_INDEX,
    ],
    common: Common::ServerTenancy,
    run: delete,
};

/// Adds a hint with the valid config entry kinds to `failure` if `kind` is unknown.
fn with_kinds(kind: &str, failure: Failure) -> Failure {
    let kinds = EntryKind::parse(kind).is_none().then(|| format!("-kind: {}", kind_hint(kind)));
    Failure { hint: kinds.or(failure.hint), ..failure }
}

fn failed(kind: &str, what: String) -> impl FnOnce(ClientError) -> Failure {
    move |error| with_kinds(kind, Failure::request(what)(error))
}

fn kind_and_name(session: &Context<'_, '_>) -> Result<(String, String), Failure> {
    let (kind, name) = (session.flags.text("kind"), session.flags.text("name"));
    if kind.is_empty() {
        return Err(with_kinds("", Failure::new("Must specify the -kind parameter")));
    }
    if name.is_empty() {
        return Err(Failure::new("Must specify the -name parameter"));
    }
    Ok((kind.to_owned(), name.to_owned()))
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/config/{kind}/{name}")
}

fn read(session: &mut Context<'_, '_>) -> Outcome {
    let (kind, name) = kind_and_name(session)?;
    let what = format!("Error reading config entry {kind}/{name}");
    if EntryKind::parse(&kind).is_none() {
        // Reject an invalid kind without contacting the agent.
        return Err(with_kinds(&kind, Failure::new(format!("{what}: invalid config entry kind: {kind}"))));
    }
    let client = session.client()?;
    let answer =
        client.get(&path(&kind, &name), client.scoped(Params::new())).map_err(Failure::request(&what))?;
    let mut entry: Value = answer.json().map_err(Failure::request(&what))?;
    if let Some(fields) = entry.as_object_mut() {
        // The hash is internal to the servers.
        fields.remove("Hash");
    }
    // Remove the `Meta` key that lists the entry's Praetor-only fields. With that key, a field that the user deletes from the output would
    // be restored on the next write.
    if let Some(Value::String(names)) = take_fields_key(&mut entry)
        && session.flags.bool("consul")
    {
        let decoded = api::entry::decode(&entry).map_err(|e| Failure::new(format!("{what}: {e}")))?;
        entry = older_clients::for_consul(&decoded);
        let names = names.replace(',', ", ");
        session.io.warn(format!(
            "Left out: {names}. Callers, listeners and routes that they restrict are denied or left out."
        ));
    }
    session.io.put(&api::encode::pretty(entry.to_string().as_bytes()));
    Ok(())
}

fn take_fields_key(entry: &mut Value) -> Option<Value> {
    let meta = entry.get_mut("Meta")?.as_object_mut()?;
    let names = meta.remove(FIELDS_KEY)?;
    if meta.is_empty() {
        entry.as_object_mut()?.remove("Meta");
    }
    Some(names)
}

fn list(session: &mut Context<'_, '_>) -> Outcome {
    let kind = session.flags.text("kind").to_owned();
    if kind.is_empty() {
        return Err(with_kinds("", Failure::new("Must specify the -kind parameter")));
    }
    let what = format!("Error listing config entries for kind {}", quote(&kind));
    let query = Params::new().with_some("filter", session.flags.text("filter"));
    let client = session.client()?;
    let answer = client
        .get(&format!("/v1/config/{kind}"), client.scoped(query))
        .map_err(failed(&kind, what.clone()))?;
    let entries: Vec<Value> = answer.json().map_err(Failure::request(&what))?;
    for entry in entries {
        session.io.say_name(entry["Name"].as_str().unwrap_or(types::entry::MESH_NAME));
    }
    Ok(())
}

fn delete(session: &mut Context<'_, '_>) -> Outcome {
    let flags = &session.flags;
    let (kind, name, file) = (flags.text("kind"), flags.text("name"), flags.text("filename").to_owned());
    if file.is_empty() && kind.is_empty() {
        return Err(Failure::new("Must specify the -kind or -filename parameter"));
    }
    if !file.is_empty() && (!kind.is_empty() || !name.is_empty()) {
        return Err(Failure::new("filename can't be used with kind or name"));
    }
    let cas = flags.bool("cas");
    let index = flags.number::<u64>("modify-index").unwrap_or(0);
    if cas && index == 0 {
        return Err(Failure::new("Must specify a -modify-index greater than 0 with -cas"));
    }
    if !cas && index != 0 {
        return Err(Failure::new("Cannot specify -modify-index without -cas"));
    }
    let mut query = Params::new();
    let (kind, name) = if file.is_empty() {
        kind_and_name(session)?
    } else {
        let file = files::File::load(session, &file)?;
        query = file.owner();
        (file.entry.kind().to_string(), api::entry::shown_name(&file.entry).to_string())
    };
    let client = session.client()?;
    let was_absent = is_absent(&client, &path(&kind, &name), query.clone());
    if cas {
        query = query.with("cas", index.to_string());
    }
    let answer = client
        .delete(&path(&kind, &name), client.scoped(query), "")
        .map_err(failed(&kind, format!("Error deleting config entry {kind}/{name}")))?;
    if cas && answer.text() != "true" {
        return Err(Failure::new(format!("Config entry not deleted: {kind}/{name}")));
    }
    session.io.say(format!("Config entry deleted: {kind}/{name}"));
    if was_absent {
        session.io.unchanged(
            format!("{kind}/{name} did not exist"),
            &format!("`config list -kind {kind}` lists the entries."),
        );
    }
    Ok(())
}
