//! `acl token create`, `read`, `update`, `clone`, `list` and `delete`.

use super::{
    Command, Common, Context, Failure, Outcome, expanded,
    format::{FORMAT, Format, Lines, META, Record, time},
    grants::{self, Held, LISTS, List},
    object::{self, Fields, Object, commands},
};
use crate::flags::{Flag, Kind, Parsed};
use api_client::blocking::{Client, Params};
use serde::Deserialize;
use serde_json::{Value, json};
use types::acl::ANONYMOUS;

/// Width of the label column.
const LABELS: usize = 18;
const UPDATE_WITHOUT_ID: &str = "Cannot update a token without specifying the -accessor-id parameter";

pub(super) const ACCESSOR_ID: Flag = Flag::new(
    "accessor-id",
    Kind::Text,
    "Token accessor ID, a unique prefix, or anonymous (used for requests without a token).",
);
pub(super) const OLD_ID: Flag = Flag::new("id", Kind::Text, "Deprecated: use -accessor-id.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Token description.");

commands! { Token, "acl token";
    CREATE = create("Create a token", "[options]",
        "Creates and prints a token with the specified policies, roles and identities.\n\
         Clients authenticate with the SecretID. The AccessorID identifies the token and\n\
         is not secret.\n\n    \
         praetor acl token create -description web -service-identity web",
        [Flag::new("accessor", Kind::Text, "Accessor ID, a UUID. Default: random."),
         Flag::new("secret", Kind::Text, "Secret ID, a UUID. Default: random."), DESCRIPTION,
         Flag::new("local", Kind::Bool, "Make the token valid in this datacenter only."),
         Flag::new("expires-ttl", Kind::Text, "Token lifetime, such as 24h. Default: no expiry."),
         grants::POLICY_ID, grants::POLICY_NAME, grants::ROLE_ID, grants::ROLE_NAME, grants::SERVICE_IDENTITY,
         grants::NODE_IDENTITY, grants::TEMPLATED_POLICY, grants::TEMPLATED_POLICY_FILE, grants::VAR, META, FORMAT]);
    READ = read("Read a token", "[options] (-accessor-id <id> | -self)", "Shows a token.",
        [ACCESSOR_ID, OLD_ID, Flag::new("self", Kind::Bool, "Show the current token, identified by its secret."),
         Flag::new("expanded", Kind::Bool, "Also show the token's rules and their sources."), META, FORMAT]);
    UPDATE = update("Update a token", "[options] -accessor-id <id>",
        "Updates a token's description or permissions. A specified list replaces the\n\
         existing one; the -append-* flags add to it. Unspecified fields are unchanged.",
        [ACCESSOR_ID, OLD_ID, DESCRIPTION,
         grants::POLICY_ID, grants::POLICY_NAME, grants::ROLE_ID, grants::ROLE_NAME, grants::SERVICE_IDENTITY,
         grants::NODE_IDENTITY, grants::TEMPLATED_POLICY, grants::TEMPLATED_POLICY_FILE, grants::VAR,
         Flag::new("append-policy-id", Kind::List, "ID or unique prefix of a policy to add. May be repeated."),
         Flag::new("append-policy-name", Kind::List, "Name of a policy to add. May be repeated."),
         Flag::new("append-role-id", Kind::List, "ID or unique prefix of a role to add. May be repeated."),
         Flag::new("append-role-name", Kind::List, "Name of a role to add. May be repeated."),
         Flag::new("append-service-identity", Kind::List, "Service identity to add. May be repeated."),
         Flag::new("append-node-identity", Kind::List, "Node identity to add. May be repeated."),
         grants::APPEND_TEMPLATED_POLICY, grants::APPEND_TEMPLATED_POLICY_FILE,
         grants::REPLACE_TEMPLATED_POLICY, grants::REPLACE_TEMPLATED_POLICY_FILE,
         Flag::new("merge-policies", Kind::Bool, "Deprecated: append the specified policies."),
         Flag::new("merge-roles", Kind::Bool, "Deprecated: append the specified roles."),
         Flag::new("merge-service-identities", Kind::Bool, "Deprecated: append the specified service identities."),
         Flag::new("merge-node-identities", Kind::Bool, "Deprecated: append the specified node identities."),
         META, FORMAT]);
    LIST = list("List tokens", "[options]",
        "Lists all tokens. Secrets are hidden unless the caller has acl:write.", [META, FORMAT]);
    DELETE = delete("Delete a token", "[options] -accessor-id <id>",
        "Deletes a token, which revokes access for all clients that use it.", [ACCESSOR_ID, OLD_ID]);
}

pub(in crate::commands) static CLONE: Command = Command {
    path: "acl token clone",
    synopsis: "Clone a token",
    usage: "[options] -accessor-id <id>",
    about: "Creates and prints a token with the permissions of an existing one. The\ndescription defaults to that of the original.",
    flags: &[ACCESSOR_ID, OLD_ID, DESCRIPTION, META, FORMAT],
    common: Common::ServerTenancy,
    run: clone,
};

/// For each list field of a token, the flag that makes `update` append to the list instead of replacing it.
const MERGE: [(&str, &str); 4] = [
    ("Policies", "merge-policies"),
    ("Roles", "merge-roles"),
    ("ServiceIdentities", "merge-service-identities"),
    ("NodeIdentities", "merge-node-identities"),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Token {
    #[serde(rename = "AccessorID")]
    accessor_id: String,
    #[serde(rename = "SecretID")]
    secret_id: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    local: bool,
    #[serde(default)]
    auth_method: String,
    #[serde(default)]
    auth_method_namespace: String,
    #[serde(default)]
    create_time: String,
    expiration_time: Option<String>,
    #[serde(flatten)]
    record: Record,
    #[serde(flatten)]
    pub(super) held: Held,
}

impl Object for Token {
    const NOUN: &str = "token";
    const PATH: &str = "/v1/acl/token";
    const LIST_PATH: &str = "/v1/acl/tokens";
    const ID_FIELD: &str = "AccessorID";
    const UPDATE_ERROR: &str = "Failed to update";

    fn pretty(&self, meta: bool) -> String {
        let mut lines = head(self, meta);
        grants::show(&self.held, &mut lines);
        lines.finish()
    }

    fn pretty_list(all: Vec<&Self>, meta: bool) -> String {
        all.iter().map(|token| token.pretty(meta)).collect::<Vec<_>>().join("\n")
    }

    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure> {
        let client = context.client()?;
        accessor(context, &client, "Must specify the -accessor-id parameter").map(|id| (client, id))
    }

    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome {
        let (own, expand) = (context.flags.bool("self"), context.flags.bool("expanded"));
        if own && expand {
            return Err(Failure::new(
                "Cannot use both -expanded and -self. Instead, use -expanded and -accessor-id=<accessor id>.",
            ));
        }
        let (client, id) = if own { (context.client()?, "self".to_owned()) } else { Self::select(context)? };
        let action = if own { "Error reading token".into() } else { format!("Error reading token {id:?}") };
        let query = client.scoped(Params::new().flag("expanded", expand));
        let answer = client.get(Self::path(&id), query).map_err(Failure::request(action))?;
        match expand {
            true => format.show(context, &answer, expanded::pretty),
            false => format.show(context, &answer, Self::pretty),
        }
    }

    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure> {
        let flags = &context.flags;
        if !LISTS.iter().any(|list| list.is_given(flags, "")) {
            return Err(Failure::with_help(
                "Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, -service-identity, \
                 -node-identity, -templated-policy, or -templated-policy-file at least once",
            ));
        }
        let texts = [("AccessorID", "accessor"), ("SecretID", "secret"), ("Description", "description")];
        let mut token = object::from_flags(flags, &texts);
        token.insert("Local".into(), flags.bool("local").into());
        token.extend(duration(flags, "expires-ttl")?.map(|ttl| ("ExpirationTTL".into(), ttl)));
        let client = context.client()?;
        grants::replace(&mut token, grants::of_flags(context, &client, "")?);
        Ok((client, token))
    }

    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure> {
        let both =
            |list: &&List| list.is_given(&context.flags, "") && list.is_given(&context.flags, "append-");
        if let Some(list) = LISTS.iter().find(both) {
            return Err(Failure::new(conflict_message(list)));
        }
        let client = context.client()?;
        let id = accessor(context, &client, UPDATE_WITHOUT_ID)?;
        let mut replaced = grants::of_flags(context, &client, "")?;
        replaced.append(&mut grants::of_flags(context, &client, "replace-")?);
        let added = grants::of_flags(context, &client, "append-")?;
        let mut token = object::get(&client, Self::path(&id), &format!("Error reading token {id:?}"))?;
        object::overwrite(&mut token, &context.flags, &[("Description", "description")]);
        let merges = |field| MERGE.iter().any(|(list, flag)| *list == field && context.flags.bool(flag));
        let (merged, replaced) = replaced.into_iter().partition(|(field, _)| merges(*field));
        grants::replace(&mut token, replaced);
        merged.into_iter().chain(added).for_each(|(field, list)| grants::append(&mut token, field, list));
        Ok((client, id, token))
    }
}

/// Formats a token without its policies, roles and identities.
pub(super) fn head(token: &Token, meta: bool) -> Lines {
    let mut lines = Lines::new(LABELS);
    lines.label("AccessorID", &token.accessor_id);
    lines.label("SecretID", &token.secret_id);
    lines.owner(&token.record);
    lines.some("Name", &token.name);
    lines.label("Description", &token.description);
    lines.label("Local", token.local);
    if !token.auth_method.is_empty() {
        lines.label(
            "Auth Method",
            format!("{} (Namespace: {})", token.auth_method, token.auth_method_namespace),
        );
    }
    lines.label("Create Time", time(&token.create_time));
    if let Some(at) = &token.expiration_time {
        lines.label("Expiration Time", time(at));
    }
    lines.meta(&token.record, meta);
    lines
}

/// Resolves `-accessor-id` or `-id`. Fails with the message `missing` if neither is set.
pub(super) fn accessor(
    context: &mut Context<'_, '_>,
    client: &Client,
    missing: &str,
) -> Result<String, Failure> {
    let deprecated = context.flags.text("accessor-id").is_empty();
    let id = object::required(&context.flags, if deprecated { "id" } else { "accessor-id" }, missing)?;
    if deprecated {
        context.io.warn("Use the -accessor-id parameter to specify token by Accessor ID");
    }
    full_accessor(client, &id)
}

/// Expands an accessor ID prefix or the word `anonymous`.
pub(super) fn full_accessor(client: &Client, id: &str) -> Result<String, Failure> {
    if id == "anonymous" { Ok(ANONYMOUS.to_owned()) } else { Token::full_id(client, id) }
}

pub(super) fn duration(flags: &Parsed, name: &str) -> Result<Option<Value>, Failure> {
    let Some(text) = flags.given(name).filter(|t| !t.is_empty()) else { return Ok(None) };
    match ::api::duration::parse_ns(text) {
        Ok(_) => Ok(Some(Value::from(text))),
        Err(e) => Err(Failure::duration(name, text, &e)),
    }
}

fn clone(context: &mut Context<'_, '_>) -> Outcome {
    context.at_most(0)?;
    let format = Format::of(context)?;
    let client = context.client()?;
    let id = accessor(context, &client, UPDATE_WITHOUT_ID)?;
    let path = format!("/v1/acl/token/{id}/clone");
    let body = json!({ "Description": context.flags.text("description") }).to_string();
    let answer = client
        .put(&path, client.scoped(Params::new()), body)
        .map_err(Failure::request(format!("Error cloning token {id:?}")))?;
    format.show(context, &answer, Token::pretty)
}

fn conflict_message(list: &List) -> String {
    let (names, what) = (list.flags.join("/"), list.what);
    let noun = if list.flags.len() > 1 { "flags" } else { "flag" };
    let with = |prefix: &str| {
        list.flags.iter().map(|flag| format!("-{prefix}{flag}")).collect::<Vec<_>>().join(" or ")
    };
    format!(
        "Cannot combine the use of {names} {noun} with append- variants. To set or overwrite existing {what}, use {}. To append \
         to existing {what}, use {}.",
        with(""),
        with("append-"),
    )
}
