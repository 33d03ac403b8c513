//! `acl binding-rule create`, `read`, `update`, `list` and `delete`.

use super::{
    Context, Failure, Outcome,
    format::{FORMAT, Format, LABELS, Lines, META, Record},
    object::{self, Fields, Found, NO_MERGE, Object, commands},
};
use crate::flags::{Flag, Kind, Parsed};
use api_client::blocking::Client;
use serde::Deserialize;
use std::collections::BTreeMap;

const ID: Flag = Flag::new("id", Kind::Text, "Binding rule ID or a unique prefix.");
const METHOD: Flag = Flag::new("method", Kind::Text, "Auth method name.");
const DESCRIPTION: Flag = Flag::new("description", Kind::Text, "Binding rule description.");
const SELECTOR: Flag =
    Flag::new("selector", Kind::Text, "Logins to match, such as 'value.team == \"ops\"'. Default: all.");
const BIND_TYPE: Flag = Flag::new(
    "bind-type",
    Kind::Text,
    "Grant type: service (default), node, role, policy or templated-policy.",
);
const BIND_NAME: Flag = Flag::new("bind-name", Kind::Text, "Name to bind, such as 'web-${value.user}'.");
const BIND_VARS: Flag = Flag::new("bind-vars", Kind::Map, "Templated policy variable. May be repeated.");

commands! { Rule, "acl binding-rule";
    CREATE = create("Create a binding rule", "[options] -method <name> -bind-name <name>",
        "Creates a binding rule, which grants permissions to logins of an auth method.",
        [METHOD, BIND_TYPE, BIND_NAME, BIND_VARS, SELECTOR, DESCRIPTION, META, FORMAT]);
    READ = read("Read a binding rule", "[options] -id <id>", "Shows a binding rule.", [ID, META, FORMAT]);
    UPDATE = update("Update a binding rule", "[options] -id <id>",
        "Updates a binding rule. Unspecified fields are unchanged.",
        [ID, BIND_TYPE, BIND_NAME, BIND_VARS, SELECTOR, DESCRIPTION, NO_MERGE, META, FORMAT]);
    LIST = list("List binding rules", "[options]",
        "Lists all binding rules, or with -method those of one auth method.", [METHOD, META, FORMAT]);
    DELETE = delete("Delete a binding rule", "[options] -id <id>",
        "Deletes a binding rule. Existing tokens keep the permissions it granted.", [ID]);
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Rule {
    #[serde(rename = "ID")]
    id: String,
    description: String,
    auth_method: String,
    selector: String,
    bind_type: String,
    bind_name: String,
    bind_vars: Option<BTreeMap<String, String>>,
    #[serde(flatten)]
    record: Record,
}

impl Object for Rule {
    const NOUN: &str = "binding rule";
    const PATH: &str = "/v1/acl/binding-rule";
    const LIST_PATH: &str = "/v1/acl/binding-rules";

    fn pretty(&self, meta: bool) -> String {
        let mut lines = Lines::new(LABELS);
        lines.label("ID", &self.id);
        describe(self, meta, lines)
    }

    fn pretty_list(all: Vec<&Self>, meta: bool) -> String {
        all.iter().map(|rule| describe(rule, meta, Lines::below(&rule.id, LABELS))).collect()
    }

    fn select(context: &mut Context<'_, '_>) -> Result<(Client, String), Failure> {
        Self::select_by_id(context, "Must specify the -id parameter")
    }

    fn read(context: &mut Context<'_, '_>, format: Format) -> Outcome {
        let (client, id) = Self::select_by_id(context, "Must specify the -id parameter.")?;
        format.show(context, &find(&client, &id)?.answer, Self::pretty)
    }

    fn build(context: &mut Context<'_, '_>) -> Result<(Client, Fields), Failure> {
        object::require(&context.flags, &["method", "bind-name"])?;
        let mut rule = object::from_flags(&context.flags, &[("AuthMethod", "method")]);
        rule.insert("BindType".into(), "service".into());
        Ok((context.client()?, apply_flags(&context.flags, rule)))
    }

    fn edit(context: &mut Context<'_, '_>) -> Result<(Client, String, Fields), Failure> {
        let (client, id) =
            Self::select_by_id(context, "Cannot update a binding rule without specifying the -id parameter")?;
        let mut rule = find(&client, &id)?.fields()?;
        if context.flags.bool("no-merge") {
            rule.retain(|field, _| matches!(field.as_str(), "ID" | "AuthMethod"));
            rule.insert("BindType".into(), "service".into());
        }
        Ok((client, id, apply_flags(&context.flags, rule)))
    }
}

fn find(client: &Client, id: &str) -> Result<Found, Failure> {
    let missing = format!("Binding rule not found with ID {id:?}");
    object::find(client, Rule::path(id), format!("Error reading binding rule {id:?}"), &missing)
}

fn describe(rule: &Rule, meta: bool, mut lines: Lines) -> String {
    lines.owner(&rule.record);
    lines.label("AuthMethod", &rule.auth_method);
    lines.label("Description", &rule.description);
    lines.label("BindType", &rule.bind_type);
    lines.label("BindName", &rule.bind_name);
    if let Some(vars) = rule.bind_vars.as_ref().filter(|v| !v.is_empty()) {
        lines.label("BindVars", vars.iter().map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>().join(", "));
    }
    lines.label("Selector", &rule.selector);
    lines.meta(&rule.record, meta);
    lines.finish()
}

fn apply_flags(flags: &Parsed, mut rule: Fields) -> Fields {
    object::overwrite(&mut rule, flags, &[("Description", "description"), ("Selector", "selector")]);
    object::overwrite(&mut rule, flags, &[("BindType", "bind-type"), ("BindName", "bind-name")]);
    if flags.given("bind-vars").is_some() {
        rule.insert("BindVars".into(), flags.map("bind-vars").into_iter().collect());
    }
    rule
}
