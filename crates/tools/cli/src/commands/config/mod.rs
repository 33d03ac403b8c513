//! `config write`, `read`, `list` and `delete`.

pub(super) mod check;

use super::{Command, Common, Context, Failure, Outcome};
use crate::{
    flags::{Flag, Kind},
    text::{quote, text_argument},
};
use ::config::text::{self, Data, Format, Node};
use api::entry::{
    EntryError,
    older_clients::{self, FIELDS_KEY},
};
use api_client::blocking::Params;
use serde_json::Value;
use types::{
    Str,
    entry::{ConfigEntry, EntryKind},
};

const NAME: Flag = Flag::new("name", Kind::Text, "Name of the entry.");
const KIND: Flag = Flag::new("kind", Kind::Text, "Kind of the entry, such as service-defaults.");
const MODIFY_INDEX: Flag = Flag::new("modify-index", Kind::Uint, "Expected modify index for -cas.");

pub(super) static WRITE: Command = Command {
    path: "config write",
    synopsis: "Create or update a configuration entry",
    usage: "[options] FILE",
    about: "Writes the configuration entry from FILE, or from stdin if FILE is -. The\n\
            format is HCL or JSON, with keys in either style: ServiceSubset or\n\
            service_subset.",
    flags: &[
        Flag::new(
            "cas",
            Kind::Bool,
            "Check-and-set: write only if -modify-index matches (0: the entry must not exist).",
        ),
        MODIFY_INDEX,
    ],
    common: Common::ServerTenancy,
    run: write,
};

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

/// The entry of a file or of stdin, and the parameters that say whose it is. Flags and the agent do as far as the file does not.
fn load(arg: &str, session: &mut Context<'_, '_>) -> Result<(ConfigEntry, Params), Failure> {
    let source = if arg == "-" { arg.to_owned() } else { format!("@{arg}") };
    let text =
        text_argument(&source, session.io).map_err(|e| Failure::new(format!("Failed to load data: {e}")))?;
    let refuse = |why: String| Failure::new(format!("Failed to decode config entry input: {why}"));
    let written = text::read(&text, Format::Hcl).map_err(|e| refuse(e.to_string()))?;
    if lists_kind(&written) {
        return Err(refuse(EntryError::KindType.to_string()));
    }
    let value = ::config::free_value(&text, Format::Hcl).map_err(|e| refuse(e.to_string()))?;
    let tenancy = session.client()?.tenancy();
    let entry = api::entry::decode_for(&value, &tenancy).map_err(|e| refuse(e.to_string()))?;
    let given = |name: &str| {
        let mut fields = value.as_object().into_iter().flatten();
        fields
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .and_then(|(_, v)| v.as_str())
            .unwrap_or_default()
    };
    let owner = Params::new().with_some("ns", given("Namespace")).with_some("partition", given("Partition"));
    Ok((entry, owner))
}

/// Whether the kind is a list. Elsewhere a list of one is read as its element.
fn lists_kind(written: &Node) -> bool {
    let Data::Object(members) = &written.data else { return false };
    members.iter().any(|m| matches!(m.key.as_str(), "Kind" | "kind") && matches!(m.value.data, Data::List(_)))
}

/// `kind/name`
fn label(entry: &ConfigEntry) -> String {
    format!("{}/{}", entry.kind(), api::entry::shown_name(entry))
}

fn write(session: &mut Context<'_, '_>) -> Outcome {
    let [file] = session.flags.args.as_slice() else {
        return Err(Failure::new(
            "Must provide exactly one positional argument to specify the config entry to write",
        ));
    };
    let file = file.clone();
    let (mut entry, mut query) = load(&file, session)?;
    let mut body = Vec::new();
    api::entry::encode(&mut body, &entry);
    let flags = &session.flags;
    if flags.bool("cas") {
        query = query.with("cas", flags.number::<u64>("modify-index").unwrap_or(0).to_string());
    }
    let label = label(&entry);
    let client = session.client()?;
    let answer = client
        .put("/v1/config", client.scoped(query), body)
        .map_err(Failure::request(format!("Error writing config entry {label}")))?;
    if answer.text() != "true" {
        return Err(Failure::new(format!("Config entry not updated: {label}")));
    }
    session.io.say(format!("Config entry written: {label}"));
    if older_clients::take_key(&mut entry) {
        session.io.warn(format!(
            "Kept the stored Praetor fields, because the file has the Meta key {FIELDS_KEY:?}."
        ));
    }
    if is_permissive(&entry) {
        session.io.warn(
            "WARNING: MutualTLSMode=permissive lets services accept unencrypted connections from anyone who can reach them.",
        );
    }
    Ok(())
}

fn is_permissive(entry: &ConfigEntry) -> bool {
    use types::entry::EntryBody;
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

/// `-kind` and `-name`, of which neither may be missing.
fn named(session: &Context<'_, '_>) -> Result<(String, String), Failure> {
    let (kind, name) = (session.flags.text("kind"), session.flags.text("name"));
    if kind.is_empty() {
        return Err(Failure::new("Must specify the -kind parameter"));
    }
    if name.is_empty() {
        return Err(Failure::new("Must specify the -name parameter"));
    }
    Ok((kind.to_owned(), name.to_owned()))
}

/// Path of an entry.
fn path(kind: &str, name: &str) -> String {
    format!("/v1/config/{kind}/{name}")
}

fn read(session: &mut Context<'_, '_>) -> Outcome {
    let (kind, name) = named(session)?;
    let what = format!("Error reading config entry {kind}/{name}");
    if EntryKind::parse(&kind).is_none() {
        // No agent need be asked for that.
        return Err(Failure::new(format!("{what}: invalid config entry kind: {kind}")));
    }
    let client = session.client()?;
    let answer =
        client.get(&path(&kind, &name), client.scoped(Params::new())).map_err(Failure::request(&what))?;
    let mut entry: Value = answer.json().map_err(Failure::request(&what))?;
    if let Some(fields) = entry.as_object_mut() {
        // A detail of the servers.
        fields.remove("Hash");
    }
    // Without the key, a field that is deleted from the output stays deleted when that is written back.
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
        return Err(Failure::new("Must specify the -kind parameter"));
    }
    let what = format!("Error listing config entries for kind {}", quote(&kind));
    let query = Params::new().with_some("filter", session.flags.text("filter"));
    let client = session.client()?;
    let answer =
        client.get(&format!("/v1/config/{kind}"), client.scoped(query)).map_err(Failure::request(&what))?;
    let entries: Vec<Value> = answer.json().map_err(Failure::request(&what))?;
    for entry in entries {
        let name = entry
            .get("Name")
            .and_then(Value::as_str)
            .map_or_else(|| Str::new_static(types::entry::MESH_NAME), Str::new);
        session.io.say(name);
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
        named(session)?
    } else {
        let (entry, owner) = load(&file, session)?;
        query = owner;
        (entry.kind().to_string(), api::entry::shown_name(&entry).to_string())
    };
    if cas {
        query = query.with("cas", index.to_string());
    }
    let client = session.client()?;
    let answer = client
        .delete(&path(&kind, &name), client.scoped(query), "")
        .map_err(Failure::request(format!("Error deleting config entry {kind}/{name}")))?;
    if cas && answer.text() != "true" {
        return Err(Failure::new(format!("Config entry not deleted: {kind}/{name}")));
    }
    session.io.say(format!("Config entry deleted: {kind}/{name}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_is_no_list() {
        let lists = |written: &str| lists_kind(&text::read(written, Format::Hcl).unwrap());
        assert!(lists("Kind = [\"mesh\"]") && lists("{\"kind\": [\"mesh\"]}"));
        assert!(!lists("Kind = \"mesh\"\nTLS { Incoming = [{}] }"));
    }
}
