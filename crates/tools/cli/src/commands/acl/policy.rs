//! `acl policy create`, `read`, `update`, `list` and `delete`.

use super::{
    Context, Failure, Outcome,
    format::{FORMAT, Format, Lines, META, Record},
    object::{self, Fields, NO_MERGE, Object, commands},
};
use crate::{
    flags::{Flag, Kind},
    text::text_argument,
};
use api_client::{ClientError, Path, blocking::Client};
use serde::Deserialize;

const ID: Flag = Flag::new("id", Kind::Text, "Policy ID or a unique prefix.");
const NAME: Flag = Flag::new("name", Kind::Text, "Policy name.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Policy description.");
const RULES: Flag = Flag::new("rules", Kind::Text, "Rules in HCL or JSON, @file, or - for stdin.");
const VALID_DATACENTER: Flag = Flag::new(
    "valid-datacenter",
    Kind::List,
    "Datacenter where the policy applies. May be repeated. Default: all.",
);
const TEXT_FIELDS: &[(&str, &str)] = &[("Name", "name"), ("Description", "description")];

commands! { Policy, "acl policy";
    CREATE = create("Create a policy", "[options] -name <name>",
        "Creates a policy: a named set of rules to attach to tokens and roles.\n\n    \
         praetor acl policy create -name kv-app -rules 'key_prefix \"app/\" { policy = \"write\" }'",
        [NAME, DESCRIPTION, RULES, VALID_DATACENTER, META, FORMAT]);
    READ = read("Read a policy", "[options] (-id <id> | -name <name>)",
        "Shows a policy and its rules.", [ID, NAME, META, FORMAT]);
    UPDATE = update("Update a policy", "[options] (-id <id> | -name <name>)",
        "Updates a policy. Unspecified fields are unchanged. With -id, -name renames\nthe policy.",
        [ID, NAME, DESCRIPTION, RULES, VALID_DATACENTER, NO_MERGE, META, FORMAT]);
    LIST = list("List policies", "[options]", "Lists all policies, without their rules.", [META, FORMAT]);
    DELETE = delete("Delete a policy", "[options] (-id <id> | -name <name>)",
        "Deletes a policy. Tokens and roles that use it lose its permissions.", [ID, NAME]);
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Policy {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) description: String,
    pub(super) datacenters: Option<Vec<String>>,
    pub(super) rules: String,
    #[serde(flatten)]
    record: Record,
}

impl Object for Policy {
    const NOUN: &str = "policy";
    const PATH: &str = "/v1/acl/policy";
    const LIST_PATH: &str = "/v1/acl/policies";

    fn pretty(&self, meta: bool) -> String {
        format!("{}Rules:\n{}", describe(self, meta, false), self.rules)
    }

    fn pretty_list(mut all: Vec<&Self>, meta: bool) -> String {
        all.sort_by_key(|policy| &policy.name);
        all.iter().map(|policy| describe(policy, meta, true)).collect()
    }

    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure> {
        Self::select_by_id_or_name(context, "No such policy with name:")
    }

    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome {
        let (id, name) = object::id_or_name(&context.flags)?;
        let client = context.client()?;
        let (path, key) = match id.as_str() {
            "" => (Path::of("/v1/acl/policy/name/", &name), name),
            prefix => Self::full_id(&client, prefix).map(|id| (Self::path(&id), id))?,
        };
        let missing = format!("Error policy not found: {key}");
        let found = object::find(&client, path, format!("Error reading policy {key:?}"), &missing)
            .map_err(|e| e.advise(Self::list_hint()))?;
        format.show(context, &found.answer, Self::pretty)
    }

    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure> {
        object::require(&context.flags, &["name"])?;
        let mut policy = object::from_flags(&context.flags, TEXT_FIELDS);
        policy.insert("Datacenters".into(), context.flags.list("valid-datacenter").into());
        policy.insert("Rules".into(), rules(context)?.unwrap_or_default().into());
        Ok((context.client()?, policy))
    }

    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure> {
        // Check the flags before waiting for rules on stdin.
        object::id_or_name(&context.flags)?;
        let rules = rules(context)?;
        let (client, id) = Self::select(context)?;
        let mut policy = match context.flags.bool("no-merge") {
            true => Fields::from_iter([("ID".into(), id.as_str().into())]),
            false => object::get(&client, Self::path(&id), &format!("Error reading policy {id:?}"))?,
        };
        object::overwrite(&mut policy, &context.flags, TEXT_FIELDS);
        if let datacenters @ [_, ..] = context.flags.list("valid-datacenter") {
            policy.insert("Datacenters".into(), datacenters.into());
        }
        policy.extend(rules.map(|rules| ("Rules".into(), rules.into())));
        Ok((client, id, policy))
    }

    /// Builds the error for a failed policy deletion. For status 500, the server's reason goes on a second line, because scripts expect the
    /// first line to match Consul's.
    fn delete_failure(action: String, mut error: ClientError) -> Failure {
        let hint = match &mut error {
            ClientError::Status { status: 500, body } if !body.is_empty() => Some(std::mem::take(body)),
            other => other.hint(),
        };
        Failure { hint, ..Failure::request(action)(error) }
    }
}

fn describe(policy: &Policy, meta: bool, in_list: bool) -> String {
    let mut lines = Lines::named(&policy.id, &policy.name, in_list);
    lines.owner(&policy.record);
    lines.label("Description", &policy.description);
    lines.label("Datacenters", policy.datacenters.as_ref().map(|d| d.join(", ")).unwrap_or_default());
    lines.meta(&policy.record, meta);
    lines.finish()
}

fn rules(context: &mut Context<'_, '_>) -> Result<Option<String>, Failure> {
    let Some(given) = context.flags.given("rules").map(str::to_owned) else { return Ok(None) };
    let rules =
        text_argument(&given, context.io).map_err(|e| Failure::new(format!("Error loading rules: {e}")))?;
    if rules.trim().is_empty() {
        context.io.warn("Warning: the rules are empty, so the policy grants and denies nothing.");
    }
    Ok(Some(rules))
}
