//! Create, read, update, list and delete for every type of ACL object.
//!
//! Error messages differ between the types because scripts written for Consul match on them.

use super::{
    Context, Failure, Outcome,
    format::{Format, capitalize},
    rule_messages,
};
use crate::{
    commands::lookup::{is_rewritten, try_read},
    flags::{Flag, Kind, Parsed},
};
use api_client::{
    ClientError, Path,
    blocking::{Answer, Client, Params},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const ID_LENGTH: usize = 36;

pub(super) const NO_MERGE: Flag = Flag::new("no-merge", Kind::Bool, "Clear fields that are not specified.");

pub(super) type Fields = Map<String, Value>;

/// A type of ACL object. Its key is the ID, or the name for auth methods.
pub(super) trait Object: DeserializeOwned {
    /// Name of the type in messages.
    const NOUN: &str;
    /// The endpoint that creates an object. It is also the path prefix of existing objects.
    const PATH: &str;
    const LIST_PATH: &str;
    const ID_FIELD: &str = "ID";
    /// Start of the message for a failed update.
    const UPDATE_ERROR: &str = "Error updating";

    /// Formats one object, with its hash and indexes if `meta` is set.
    fn pretty(&self, meta: bool) -> String;
    fn pretty_list(all: Vec<&Self>, meta: bool) -> String;
    /// Creates the API client and resolves the ID or name of the object that the flags select.
    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure>;
    /// Fetches and prints the selected object.
    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome;
    /// Creates the API client and builds the fields of a new object from the flags.
    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure>;
    /// Returns the API client, the selected object's ID or name, and its fields as updated by the flags.
    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure>;

    /// The failure to report when the agent rejects a delete.
    fn delete_failure(action: String, error: ClientError) -> Failure {
        Failure::request(action)(error)
    }

    /// The hint for an unknown ID or name.
    fn list_hint() -> String {
        format!("`acl {} list` shows those that exist.", Self::NOUN.replace(' ', "-"))
    }

    fn path(key: &str) -> Path {
        Path::of(&format!("{}/", Self::PATH), key)
    }

    /// Expands a unique ID prefix. A full ID is returned without a request.
    fn full_id(client: &Client, prefix: &str) -> Result<String, Failure> {
        if prefix.len() == ID_LENGTH {
            return Ok(prefix.to_owned());
        }
        let (noun, lowercase) = (Self::NOUN, prefix.to_ascii_lowercase());
        let action = format!("Error determining {noun} ID");
        let all: Option<Vec<Fields>> = get(client, Self::LIST_PATH, &action)?;
        let ids = all.iter().flatten().filter_map(|object| object.get(Self::ID_FIELD)?.as_str());
        match ids.filter(|id| id.to_ascii_lowercase().starts_with(&lowercase)).collect::<Vec<_>>()[..] {
            [id] => Ok(id.to_owned()),
            [] => Err(Failure::new(format!("{action}: No such {noun} ID with prefix: {prefix}"))
                .advise(Self::list_hint())),
            _ => Err(Failure::new(format!("{action}: Partial {noun} ID is not unique"))),
        }
    }

    /// Connects and resolves `-id`. Fails with the message `missing` if the flag is not set.
    fn select_by_id(context: &mut Context<'_, '_>, missing: &str) -> Result<(Client, String), Failure> {
        let prefix = required(&context.flags, "id", missing)?;
        let client = context.client()?;
        Self::full_id(&client, &prefix).map(|id| (client, id))
    }

    /// Connects and resolves `-id` or else `-name`. `unknown` is the error prefix for a name that does not exist.
    fn select_by_id_or_name(
        context: &mut Context<'_, '_>,
        unknown: &str,
    ) -> Result<(Client, String), Failure> {
        let (id, name) = id_or_name(&context.flags)?;
        let client = context.client()?;
        if !id.is_empty() {
            return Self::full_id(&client, &id).map(|id| (client, id));
        }
        let action = format!("Error determining {} ID", Self::NOUN);
        let missing = format!("{action}: {unknown} {name}");
        let path = Path::of(&format!("{}/name/", Self::PATH), &name);
        let fields =
            find(&client, path, action, &missing).map_err(|e| e.advise(Self::list_hint()))?.fields()?;
        let id = fields.get("ID").and_then(Value::as_str).ok_or_else(|| Failure::new(missing))?;
        Ok((client, id.to_owned()))
    }
}

/// Declares the commands of an [`Object`], each as `STATIC = function(synopsis, usage, description, flags);`.
macro_rules! commands {
    ($object:ty, $group:literal; $($name:ident = $verb:ident($synopsis:expr, $usage:expr, $about:expr, $flags:expr);)+) => {$(
        pub(in crate::commands) static $name: super::Command = super::Command {
            path: concat!($group, " ", stringify!($verb)),
            synopsis: $synopsis,
            usage: $usage,
            about: $about,
            flags: &$flags,
            common: super::Common::ServerTenancy,
            run: |context| {
                context.at_most(0)?;
                let format = super::format::Format::of(context)?;
                super::object::$verb::<$object>(context, format)
            },
        };
    )+};
}
pub(super) use commands;

pub(super) fn create<T: Object>(context: &mut Context<'_, '_>, format: Format) -> Outcome {
    let (client, fields) = T::build(context)?;
    let answer = put(context, &client, T::PATH.into(), fields, format!("Failed to create new {}", T::NOUN))?;
    format.show(context, &answer, T::pretty)
}

pub(super) fn read<T: Object>(context: &mut Context<'_, '_>, format: Format) -> Outcome {
    T::read(context, format)
}

pub(super) fn update<T: Object>(context: &mut Context<'_, '_>, format: Format) -> Outcome {
    let (client, key, fields) = T::edit(context)?;
    let action = format!("{} {} {key:?}", T::UPDATE_ERROR, T::NOUN);
    let old = try_read(&client, T::path(&key), Params::new());
    let answer = put(context, &client, T::path(&key), fields, action)?;
    if is_rewritten(old, &answer) {
        let why = format!("the {} {key:?} already had these settings", T::NOUN);
        context.io.unchanged(why, "-help lists the options that change it.");
    }
    format.show(context, &answer, T::pretty)
}

pub(super) fn list<T: Object>(context: &mut Context<'_, '_>, format: Format) -> Outcome {
    let client = context.client()?;
    // Only `binding-rule list` has the `-method` flag.
    let query = client.scoped(Params::new().with_some("authmethod", context.flags.text("method")));
    let failed = Failure::request(format!("Failed to retrieve the {} list", T::NOUN));
    let answer = client.get(T::LIST_PATH, query).map_err(failed)?;
    format.show(context, &answer, |all: &Vec<T>, meta| T::pretty_list(all.iter().collect(), meta))
}

pub(super) fn delete<T: Object>(context: &mut Context<'_, '_>, _format: Format) -> Outcome {
    let (client, key) = T::select(context)?;
    let failed = |error| T::delete_failure(format!("Error deleting {} {key:?}", T::NOUN), error);
    client.delete(T::path(&key), client.scoped(Params::new()), "").map_err(failed)?;
    context.io.say(format!("{} {key:?} deleted successfully", capitalize(T::NOUN)));
    Ok(())
}

/// Writes an object and prints the agent's warnings.
fn put(
    context: &mut Context<'_, '_>,
    client: &Client,
    path: Path,
    fields: Fields,
    action: String,
) -> Result<Answer, Failure> {
    let body = Value::Object(fields);
    let argument = context.flags.text("rules");
    let failed =
        |error| rule_messages::failure(&action, error, argument, body["Rules"].as_str().unwrap_or_default());
    let answer = client.put(path, client.scoped(Params::new()), body.to_string()).map_err(failed)?;
    for header in &answer.warnings {
        context.io.warn(rule_messages::warnings(header, argument));
    }
    Ok(answer)
}

/// Fetches and decodes `path`. `action` is the start of the error message.
pub(super) fn get<T: DeserializeOwned>(
    client: &Client,
    path: impl Into<Path>,
    action: &str,
) -> Result<T, Failure> {
    client.get(path, client.scoped(Params::new())).and_then(|a| a.json()).map_err(Failure::request(action))
}

pub(super) struct Found {
    pub(super) answer: Answer,
    action: String,
}

impl Found {
    pub(super) fn fields(self) -> Result<Fields, Failure> {
        self.answer.json().map_err(Failure::request(self.action))
    }
}

/// Fetches one object. `missing` is the error message for a 404, and `action` the prefix for other errors.
pub(super) fn find(client: &Client, path: Path, action: String, missing: &str) -> Result<Found, Failure> {
    let found = client.find(path, client.scoped(Params::new())).map_err(Failure::request(&action))?;
    Ok(Found { answer: found.ok_or_else(|| Failure::new(missing))?, action })
}

/// The value of a flag; fails with the message `missing` if it is empty.
pub(super) fn required(flags: &Parsed, name: &str, missing: &str) -> Result<String, Failure> {
    Some(flags.text(name).to_owned()).filter(|value| !value.is_empty()).ok_or_else(|| Failure::new(missing))
}

/// Fails with the command's help unless all these flags are set.
pub(super) fn require(flags: &Parsed, names: &[&str]) -> Outcome {
    let missing = names.iter().find(|name| flags.text(name).is_empty());
    missing.map_or(Ok(()), |name| Err(Failure::with_help(format!("Missing required '-{name}' flag"))))
}

/// Returns the values of `-id` and `-name`. Fails if neither is set.
pub(super) fn id_or_name(flags: &Parsed) -> Result<(String, String), Failure> {
    match (flags.text("id"), flags.text("name")) {
        ("", "") => Err(Failure::new("Must specify either the -id or -name parameters")),
        (id, name) => Ok((id.to_owned(), name.to_owned())),
    }
}

/// Builds request fields from `(field, flag)` pairs. An unset flag yields an empty string.
pub(super) fn from_flags(flags: &Parsed, pairs: &[(&str, &str)]) -> Fields {
    pairs.iter().map(|(field, flag)| ((*field).to_owned(), flags.text(flag).into())).collect()
}

/// Overwrites the field of each `(field, flag)` pair whose flag is set.
pub(super) fn overwrite(fields: &mut Fields, flags: &Parsed, pairs: &[(&str, &str)]) {
    fields.extend(from_flags(flags, pairs).into_iter().filter(|(_, value)| value != ""));
}
