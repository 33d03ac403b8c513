//! `namespace` and `partition`: `create`, `delete`, `list`, `read`, `update` and `write`.

use super::{
    Command, Common, Context, Failure, Outcome,
    acl::format::{FORMAT, Format},
    lookup::{is_absent, is_rewritten, try_read},
};
use crate::{
    flags::{Flag, Kind},
    text::{quote, text_argument},
};
use api_client::{
    Path,
    blocking::{Answer, Client, Params},
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, fmt::Write as _};

/// The display name and endpoints of namespaces or partitions.
struct TenancyKind {
    noun: &'static str,
    item_path: &'static str,
    list_path: &'static str,
}

const NAMESPACE: TenancyKind =
    TenancyKind { noun: "Namespace", item_path: "/v1/namespace/", list_path: "/v1/namespaces" };
const PARTITION: TenancyKind =
    TenancyKind { noun: "Partition", item_path: "/v1/partition/", list_path: "/v1/partitions" };

const NAME: Flag = Flag::new("name", Kind::Text, "Name, which must be a valid DNS label.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Free-form description.");
const META: Flag = Flag::new("meta", Kind::Bool, "Also show the Raft indexes.");
const SHOW_META: Flag = Flag::new("show-meta", Kind::Bool, "Also show the Raft indexes.");
const PAIRS: Flag = Flag::new("meta", Kind::Map, "Metadata, as key=value. May be repeated.");

/// The flags for a namespace's default policies and roles, each with the list field and link key that it sets.
const DEFAULTS: [(Flag, &str, &str); 4] = [
    (
        Flag::new("default-policy-id", Kind::List, "ID of a default policy for all tokens in the namespace."),
        "PolicyDefaults",
        "ID",
    ),
    (
        Flag::new(
            "default-policy-name",
            Kind::List,
            "Name of a default policy for all tokens in the namespace.",
        ),
        "PolicyDefaults",
        "Name",
    ),
    (
        Flag::new("default-role-id", Kind::List, "ID of a default role for all tokens in the namespace."),
        "RoleDefaults",
        "ID",
    ),
    (
        Flag::new("default-role-name", Kind::List, "Name of a default role for all tokens in the namespace."),
        "RoleDefaults",
        "Name",
    ),
];

pub(super) static NAMESPACE_CREATE: Command = Command {
    path: "namespace create",
    synopsis: "Create a namespace",
    usage: "[options] -name <name>",
    about: "Creates a namespace.",
    flags: &[
        NAME,
        DESCRIPTION,
        PAIRS,
        DEFAULTS[0].0,
        DEFAULTS[1].0,
        DEFAULTS[2].0,
        DEFAULTS[3].0,
        SHOW_META,
        FORMAT,
    ],
    common: Common::ServerPartition,
    run: |session| create(session, &NAMESPACE),
};

pub(super) static NAMESPACE_UPDATE: Command = Command {
    path: "namespace update",
    synopsis: "Update a namespace",
    usage: "[options] -name <name>",
    about: "Updates a namespace. Unspecified fields are unchanged. Metadata, policies and\n\
            roles replace the existing ones unless -merge-meta or -merge-acls is set.",
    flags: &[
        NAME,
        DESCRIPTION,
        PAIRS,
        Flag::new("merge-meta", Kind::Bool, "Merge with the existing metadata."),
        DEFAULTS[0].0,
        DEFAULTS[1].0,
        DEFAULTS[2].0,
        DEFAULTS[3].0,
        Flag::new("merge-acls", Kind::Bool, "Merge with the existing policies and roles."),
        SHOW_META,
        FORMAT,
    ],
    common: Common::ServerPartition,
    run: |session| update(session, &NAMESPACE),
};

pub(super) static NAMESPACE_WRITE: Command = Command {
    path: "namespace write",
    synopsis: "Create or update a namespace from a file",
    usage: "[options] FILE",
    about: "Writes a namespace from FILE, or from stdin if FILE is -, in HCL or JSON:\n\n    \
            Name = \"team-1\"\n    \
            Description = \"Services of the first team\"",
    flags: &[META, FORMAT],
    common: Common::ServerPartition,
    run: |session| write(session, &NAMESPACE),
};

pub(super) static NAMESPACE_READ: Command = Command {
    path: "namespace read",
    synopsis: "Read a namespace",
    usage: "[options] NAME",
    about: "Shows a namespace.",
    flags: &[META, FORMAT],
    common: Common::ServerPartition,
    run: |session| read(session, &NAMESPACE),
};

pub(super) static NAMESPACE_LIST: Command = Command {
    path: "namespace list",
    synopsis: "List namespaces",
    usage: "[options]",
    about: "Lists the namespaces in which the token has any permission.",
    flags: &[META, FORMAT],
    common: Common::ServerPartition,
    run: |session| list(session, &NAMESPACE),
};

pub(super) static NAMESPACE_DELETE: Command = Command {
    path: "namespace delete",
    synopsis: "Delete a namespace",
    usage: "[options] NAME",
    about: "Deletes a namespace.",
    flags: &[],
    common: Common::ServerPartition,
    run: |session| delete(session, &NAMESPACE),
};

pub(super) static PARTITION_CREATE: Command = Command {
    path: "partition create",
    synopsis: "Create an admin partition",
    usage: "[options] -name <name>",
    about: "Creates an admin partition.",
    flags: &[NAME, DESCRIPTION, SHOW_META, FORMAT],
    common: Common::Server,
    run: |session| create(session, &PARTITION),
};

pub(super) static PARTITION_UPDATE: Command = Command {
    path: "partition update",
    synopsis: "Update an admin partition",
    usage: "[options] -name <name>",
    about: "Updates an admin partition. Unspecified fields are unchanged.",
    flags: &[NAME, DESCRIPTION, SHOW_META, FORMAT],
    common: Common::Server,
    run: |session| update(session, &PARTITION),
};

pub(super) static PARTITION_WRITE: Command = Command {
    path: "partition write",
    synopsis: "Create or update an admin partition from a file",
    usage: "[options] FILE",
    about: "Writes an admin partition from FILE, or from stdin if FILE is -, in HCL or\n\
            JSON.",
    flags: &[META, SHOW_META, FORMAT],
    common: Common::Server,
    run: |session| write(session, &PARTITION),
};

pub(super) static PARTITION_READ: Command = Command {
    path: "partition read",
    synopsis: "Read an admin partition",
    usage: "[options] NAME",
    about: "Shows an admin partition.",
    flags: &[META, SHOW_META, FORMAT],
    common: Common::Server,
    run: |session| read(session, &PARTITION),
};

pub(super) static PARTITION_LIST: Command = Command {
    path: "partition list",
    synopsis: "List admin partitions",
    usage: "[options]",
    about: "Lists all admin partitions.",
    flags: &[META, SHOW_META, FORMAT],
    common: Common::Server,
    run: |session| list(session, &PARTITION),
};

pub(super) static PARTITION_DELETE: Command = Command {
    path: "partition delete",
    synopsis: "Delete an admin partition",
    usage: "[options] NAME",
    about: "Deletes an admin partition.",
    flags: &[],
    common: Common::Server,
    run: |session| delete(session, &PARTITION),
};

/// A namespace or partition, as returned by the API.
#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Shown {
    name: String,
    description: String,
    meta: Option<BTreeMap<String, String>>,
    #[serde(rename = "ACLs")]
    acls: Option<Defaults>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Defaults {
    policy_defaults: Option<Vec<Link>>,
    role_defaults: Option<Vec<Link>>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Link {
    #[serde(rename = "ID")]
    id: String,
    name: String,
}

fn format_single(shown: &Shown, indexes: bool) -> String {
    let mut out = format!("Name: {}\n", shown.name);
    if !shown.description.is_empty() {
        let _ = writeln!(out, "Description:\n   {}", shown.description);
    }
    format_details(&mut out, shown, indexes, "");
    out.trim_end().to_owned()
}

fn format_list_item(shown: &Shown, indexes: bool) -> String {
    let mut out = format!("{}:\n   Description:\n", shown.name);
    if !shown.description.is_empty() {
        let _ = writeln!(out, "      {}", shown.description);
    }
    format_details(&mut out, shown, indexes, "   ");
    out
}

/// Appends the ACL defaults, metadata and indexes. Writing to a `String` cannot fail.
fn format_details(out: &mut String, shown: &Shown, indexes: bool, indent: &str) {
    if let Some(acls) = &shown.acls {
        let _ = writeln!(out, "{indent}ACLs:");
        for (title, links) in [("Policies", &acls.policy_defaults), ("Roles", &acls.role_defaults)] {
            let links = links.as_deref().unwrap_or_default();
            if !links.is_empty() {
                let _ = writeln!(out, "{indent}   Default {title}:");
            }
            for Link { id, name } in links {
                let separator = if id.is_empty() || name.is_empty() { "" } else { " / " };
                let _ = writeln!(out, "{indent}      {id}{separator}{name}");
            }
        }
    }
    if let Some(meta) = shown.meta.as_ref().filter(|meta| !meta.is_empty()) {
        let _ = writeln!(out, "{indent}Meta:");
        for (key, value) in meta {
            let _ = writeln!(out, "{indent}   {key}: {value}");
        }
    }
    if indexes {
        let _ = writeln!(out, "{indent}Create Index: {}", shown.create_index);
        let _ = writeln!(out, "{indent}Modify Index: {}", shown.modify_index);
    }
}

fn required(session: &Context<'_, '_>) -> Result<String, Failure> {
    session.at_most(0)?;
    match session.flags.text("name") {
        "" => Err(Failure::with_help("Missing required '-name' flag")),
        name => Ok(name.to_owned()),
    }
}

/// Returns the single positional argument. `what` names it in the error message.
fn argument(session: &Context<'_, '_>, what: &str) -> Result<String, Failure> {
    match session.flags.args.as_slice() {
        [one] if !one.is_empty() => Ok(one.clone()),
        _ => Err(Failure::with_help(format!("Must provide exactly one argument: {what}"))),
    }
}

fn fetch(client: &Client, kind: &TenancyKind, name: &str) -> Result<Option<Answer>, Failure> {
    client
        .find(Path::of(kind.item_path, name), client.scoped(Params::new()))
        .map_err(Failure::request(format!("Error reading {} {}", kind.noun.to_lowercase(), quote(name))))
}

/// Applies the flags to a partition or namespace definition. `merge` is `[metadata, ACL defaults]`: true merges the new values into the
/// existing ones, and false replaces them.
fn apply_flags(session: &Context<'_, '_>, object: &mut Map<String, Value>, merge: [bool; 2]) {
    let flags = &session.flags;
    let [merge_meta, merge_acls] = merge;
    if let Some(description) = flags.given("description") {
        object.insert("Description".into(), description.into());
    }
    let pairs = flags.map("meta");
    if !pairs.is_empty() {
        let old = object.remove("Meta").filter(|_| merge_meta);
        let mut meta = old.and_then(|m| m.as_object().cloned()).unwrap_or_default();
        meta.extend(pairs.into_iter().map(|(key, value)| (key.to_owned(), Value::from(value))));
        object.insert("Meta".into(), meta.into());
    }
    let given = DEFAULTS.iter().flat_map(|(flag, field, key)| {
        flags
            .list(flag.name)
            .iter()
            .map(move |value| (*field, Map::from_iter([((*key).to_owned(), json!(value))])))
    });
    let given: Vec<_> = given.collect();
    if given.is_empty() {
        return;
    }
    let old = object.remove("ACLs").filter(|_| merge_acls);
    let mut acls = old.and_then(|acls| acls.as_object().cloned()).unwrap_or_default();
    for (field, link) in given {
        let links = acls.entry(field).or_insert(Value::Null);
        match links {
            Value::Array(links) => links.push(link.into()),
            other => *other = Value::Array(vec![link.into()]),
        }
    }
    object.insert("ACLs".into(), acls.into());
}

/// Writes a definition, and prints the stored result.
fn put(
    session: &mut Context<'_, '_>,
    client: &Client,
    format: Format,
    (kind, name): (&TenancyKind, &str),
    old: Option<Map<String, Value>>,
    object: Map<String, Value>,
) -> Outcome {
    let answer = client
        .put(Path::of(kind.item_path, name), client.scoped(Params::new()), Value::Object(object).to_string())
        .map_err(Failure::request(format!("Error writing {} {}", kind.noun.to_lowercase(), quote(name))))?;
    if is_rewritten(old, &answer) {
        let noun = kind.noun.to_lowercase();
        let why = format!("the {noun} {} already had these settings", quote(name));
        session.io.unchanged(why, &format!("`{noun} read` shows them."));
    }
    format.show(session, &answer, format_single)
}

fn create(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    let (name, format) = (required(session)?, Format::of(session)?);
    let client = session.client()?;
    if fetch(&client, kind, &name)?.is_some() {
        let (noun, path) = (kind.noun, kind.noun.to_lowercase());
        return Err(Failure::new(format!(
            "{noun} {} exists already; \"{path} update\" changes it",
            quote(&name)
        )));
    }
    let mut object = Map::from_iter([("Name".to_owned(), json!(name))]);
    apply_flags(session, &mut object, [false; 2]);
    put(session, &client, format, (kind, &name), None, object)
}

fn update(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    let (name, format) = (required(session)?, Format::of(session)?);
    let client = session.client()?;
    let old = fetch(&client, kind, &name)?.ok_or_else(|| not_found(kind, &name))?;
    let mut object = old.json().map_err(|e| Failure::new(e.to_string()))?;
    apply_flags(session, &mut object, [session.flags.bool("merge-meta"), session.flags.bool("merge-acls")]);
    put(session, &client, format, (kind, &name), old.json().ok(), object)
}

fn not_found(kind: &TenancyKind, name: &str) -> Failure {
    Failure::new(format!("{} not found: {name}", kind.noun))
}

fn write(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    let file = argument(session, "a file with the definition, or - for stdin")?;
    let format = Format::of(session)?;
    let source = if file == "-" { file } else { format!("@{file}") };
    let refuse = |reason: String| {
        Failure::new(format!("Failed to decode {} input: {reason}", kind.noun.to_lowercase()))
    };
    let text =
        text_argument(&source, session.io).map_err(|e| Failure::new(format!("Failed to load data: {e}")))?;
    let value =
        ::config::free_value(&text, ::config::text::Format::Hcl).map_err(|e| refuse(e.to_string()))?;
    let Value::Object(object) = value else { return Err(refuse("expected an object".into())) };
    let name =
        object.iter().find(|(key, _)| key.eq_ignore_ascii_case("name")).and_then(|(_, name)| name.as_str());
    let name =
        name.filter(|name| !name.is_empty()).ok_or_else(|| refuse("Name is missing".into()))?.to_owned();
    let client = session.client()?;
    let old = try_read(&client, Path::of(kind.item_path, &name), Params::new());
    put(session, &client, format, (kind, &name), old, object)
}

fn read(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    let (name, format) = (argument(session, "the name")?, Format::of(session)?);
    let client = session.client()?;
    let answer = fetch(&client, kind, &name)?.ok_or_else(|| not_found(kind, &name))?;
    format.show(session, &answer, format_single)
}

fn list(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    session.at_most(0)?;
    let format = Format::of(session)?;
    let client = session.client()?;
    let answer = client
        .get(kind.list_path, client.scoped(Params::new()))
        .map_err(Failure::request(format!("Error listing {}s", kind.noun.to_lowercase())))?;
    format.show(session, &answer, |all: &Vec<Shown>, indexes| {
        all.iter().map(|one| format_list_item(one, indexes)).collect()
    })
}

fn delete(session: &mut Context<'_, '_>, kind: &TenancyKind) -> Outcome {
    let name = argument(session, "the name")?;
    let client = session.client()?;
    let noun = kind.noun.to_lowercase();
    let was_absent = is_absent(&client, Path::of(kind.item_path, &name), Params::new());
    client
        .delete(Path::of(kind.item_path, &name), client.scoped(Params::new()), "")
        .map_err(Failure::request(format!("Error deleting {noun} {}", quote(&name))))?;
    session.io.say(format!("{} {} deleted", kind.noun, quote(&name)));
    if was_absent {
        session.io.unchanged(
            format!("there was no {noun} {name:?}"),
            &format!("`{noun} list` lists those that exist."),
        );
    }
    Ok(())
}
