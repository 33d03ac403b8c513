//! `acl role create`, `read`, `update`, `list` and `delete`.

use super::{
    Context, Failure, Outcome,
    format::{FORMAT, Format, Lines, META, Record},
    grants::{self, Held},
    object::{self, Fields, Found, NO_MERGE, Object, commands},
};
use crate::flags::{Flag, Kind};
use api_client::{Path, blocking::Client};
use serde::Deserialize;

const ID: Flag = Flag::new("id", Kind::Text, "Role ID or a unique prefix.");
const NAME: Flag = Flag::new("name", Kind::Text, "Role name.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Role description.");
const TEXT_FIELDS: &[(&str, &str)] = &[("Name", "name"), ("Description", "description")];

commands! { Role, "acl role";
    CREATE = create("Create a role", "[options] -name <name>",
        "Creates a role: a named set of policies and identities to attach to tokens.",
        [NAME, DESCRIPTION, grants::POLICY_ID, grants::POLICY_NAME, grants::SERVICE_IDENTITY, grants::NODE_IDENTITY,
         grants::TEMPLATED_POLICY, grants::TEMPLATED_POLICY_FILE, grants::VAR, META, FORMAT]);
    READ = read("Read a role", "[options] (-id <id> | -name <name>)", "Shows a role.", [ID, NAME, META, FORMAT]);
    UPDATE = update("Update a role", "[options] -id <id>",
        "Updates a role. The specified policies and identities are added to the existing\n\
         ones; with -no-merge they replace them.",
        [ID, Flag::new("name", Kind::Text, "New role name."), DESCRIPTION, grants::POLICY_ID, grants::POLICY_NAME,
         grants::SERVICE_IDENTITY, grants::NODE_IDENTITY, grants::TEMPLATED_POLICY, grants::TEMPLATED_POLICY_FILE,
         grants::APPEND_TEMPLATED_POLICY, grants::APPEND_TEMPLATED_POLICY_FILE, grants::REPLACE_TEMPLATED_POLICY,
         grants::REPLACE_TEMPLATED_POLICY_FILE, grants::VAR, NO_MERGE, META, FORMAT]);
    LIST = list("List roles", "[options]", "Lists all roles.", [META, FORMAT]);
    DELETE = delete("Delete a role", "[options] (-id <id> | -name <name>)",
        "Deletes a role. Tokens that use it lose its permissions.", [ID, NAME]);
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Role {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    #[serde(flatten)]
    record: Record,
    #[serde(flatten)]
    pub(super) held: Held,
}

impl Object for Role {
    const NOUN: &str = "role";
    const PATH: &str = "/v1/acl/role";
    const LIST_PATH: &str = "/v1/acl/roles";

    fn pretty(&self, meta: bool) -> String {
        describe(self, meta, false)
    }

    fn pretty_list(mut all: Vec<&Self>, meta: bool) -> String {
        all.sort_by_key(|role| &role.name);
        all.iter().map(|role| describe(role, meta, true)).collect()
    }

    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure> {
        Self::select_by_id_or_name(context, "No such role with name")
    }

    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome {
        let (id, name) = object::id_or_name(&context.flags)?;
        let client = context.client()?;
        let (path, key) = match id.as_str() {
            "" => (Path::of("/v1/acl/role/name/", &name), format!("name {name:?}")),
            prefix => Self::full_id(&client, prefix).map(|id| (Self::path(&id), format!("ID {id:?}")))?,
        };
        format.show(context, &find(&client, path, &key)?.answer, Self::pretty)
    }

    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure> {
        object::require(&context.flags, &["name"])?;
        if !grants::LISTS.iter().any(|list| list.is_given(&context.flags, "")) {
            return Err(Failure::with_help(
                "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, -node-identity, \
                 -templated-policy-file or -templated-policy at least once",
            ));
        }
        let client = context.client()?;
        let mut role = object::from_flags(&context.flags, TEXT_FIELDS);
        grants::replace(&mut role, grants::of_flags(context, &client, "")?);
        Ok((client, role))
    }

    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure> {
        let (client, id) =
            Self::select_by_id(context, "Cannot update a role without specifying the -id parameter")?;
        let [plain, added, replaced] =
            ["", "append-", "replace-"].map(|p| grants::of_flags(context, &client, p));
        let mut role = match context.flags.bool("no-merge") {
            true => Fields::from_iter([("ID".into(), id.as_str().into())]),
            false => find(&client, Self::path(&id), &format!("ID {id:?}"))?.fields()?,
        };
        object::overwrite(&mut role, &context.flags, TEXT_FIELDS);
        grants::replace(&mut role, replaced?);
        plain?.into_iter().chain(added?).for_each(|(field, list)| grants::append(&mut role, field, list));
        Ok((client, id, role))
    }
}

fn find(client: &Client, path: Path, key: &str) -> Result<Found, Failure> {
    object::find(
        client,
        path,
        format!("Error reading role with {key}"),
        &format!("Role not found with {key}"),
    )
}

fn describe(role: &Role, meta: bool, in_list: bool) -> String {
    let mut lines = Lines::named(&role.id, &role.name, in_list);
    lines.owner(&role.record);
    lines.label("Description", &role.description);
    lines.meta(&role.record, meta);
    grants::show(&role.held, &mut lines);
    lines.finish()
}
