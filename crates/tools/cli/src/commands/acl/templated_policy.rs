//! `acl templated-policy list`, `read` and `preview`.

use super::{
    Command, Common, Context, Failure, Outcome,
    format::{FORMAT, Format, Lines, capitalize},
    object::{Object as _, required},
    policy::Policy,
    templates,
};
use crate::flags::{Flag, Kind};
use api_client::blocking::Params;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Width of the column of labels.
const LABELS: usize = 17;

const NAME: Flag = Flag::new("name", Kind::Text, "Name of the templated policy, such as builtin/service.");

pub(in crate::commands) static LIST: Command = Command {
    path: "acl templated-policy list",
    synopsis: "List templated policies",
    usage: "[options]",
    about: "Lists the names of all templated policies.",
    flags: &[FORMAT],
    common: Common::ServerTenancy,
    run: list,
};

pub(in crate::commands) static READ: Command = Command {
    path: "acl templated-policy read",
    synopsis: "Read a templated policy",
    usage: "[options] -name <name>",
    about: "Shows a templated policy's description and variables.",
    flags: &[NAME, Flag::new("meta", Kind::Bool, "Also show the schema and template."), FORMAT],
    common: Common::ServerTenancy,
    run: read,
};

pub(in crate::commands) static PREVIEW: Command = Command {
    path: "acl templated-policy preview",
    synopsis: "Preview the policy rendered by a templated policy",
    usage: "[options] (-name <name> | -file <file>)",
    about: "Renders a templated policy with the specified variables.\n\n    \
            praetor acl templated-policy preview -name builtin/service -var name:web",
    flags: &[
        NAME,
        Flag::new("var", Kind::List, "Template variable, as NAME:VALUE. May be repeated."),
        Flag::new(
            "file",
            Kind::Text,
            "File with one templated policy: TemplatedPolicies \"builtin/service\" { Name = \"web\" }",
        ),
        FORMAT,
    ],
    common: Common::ServerTenancy,
    run: preview,
};

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Template {
    template_name: String,
    schema: String,
    template: String,
    description: String,
}

/// The part of a template's JSON schema that lists its variables.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Schema {
    properties: BTreeMap<String, Property>,
    required: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Property {
    r#type: String,
}

fn pretty(template: &Template, meta: bool) -> String {
    let schema: Schema = serde_json::from_str(&template.schema).unwrap_or_default();
    let mut lines = Lines::new(LABELS);
    lines.label("Name", &template.template_name);
    lines.label("Description", &template.description);
    // Keep `consul` as the program name, because users and scripts copy this line.
    let mut example = format!("\tconsul acl token create -templated-policy {}", template.template_name);
    if schema.properties.is_empty() {
        lines.label("Input variables", "None");
    } else {
        lines.line(0, "Input variables:");
    }
    for (name, property) in &schema.properties {
        let need = if schema.required.contains(name) { "Required" } else { "Optional" };
        lines.line(0, format!("\t{}: {} - {need}", capitalize(name), capitalize(&property.r#type)));
        example.push_str(&format!(" -var {name}:api"));
    }
    lines.line(0, "Example usage:");
    lines.line(0, example);
    if meta {
        lines.line(0, "Schema:");
        lines.block(0, &template.schema);
        lines.line(0, "Raw Template:");
        lines.block(0, &template.template);
    }
    lines.finish()
}

fn list(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let format = Format::of(session)?;
    let client = session.client()?;
    let answer = client
        .get("/v1/acl/templated-policies", client.scoped(Params::new()))
        .map_err(Failure::request("Failed to retrieve the templated policies list"))?;
    format.show(session, &answer, |all: &BTreeMap<String, Value>, _| {
        all.keys().cloned().collect::<Vec<_>>().join("\n")
    })
}

fn read(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let format = Format::of(session)?;
    let name = required(&session.flags, "name", "Must specify the -name parameter")?;
    let client = session.client()?;
    let answer = client
        .get(&format!("/v1/acl/templated-policy/name/{name}"), client.scoped(Params::new()))
        .map_err(Failure::request(format!("Error reading templated policy {name:?}")))?;
    format.show(session, &answer, pretty)
}

fn preview(session: &mut Context<'_, '_>) -> Outcome {
    session.at_most(0)?;
    let format = Format::of(session)?;
    let flags = &session.flags;
    let (name, file) = (flags.text("name"), flags.text("file"));
    let (name, variables) = match (name.is_empty(), file.is_empty()) {
        (true, true) => {
            return Err(Failure::new("Cannot preview a templated policy without specifying -name or -file"));
        }
        (false, false) => {
            return Err(Failure::new("Cannot preview a templated policy with both -name and -file"));
        }
        (false, true) => (name.to_owned(), templates::variables_of(flags.list("var"))?),
        (true, false) => single(templates::of_file(file)?)?,
    };
    let client = session.client()?;
    let answer = client
        .post(
            &format!("/v1/acl/templated-policy/preview/{name}"),
            client.scoped(Params::new()),
            variables.to_string(),
        )
        .map_err(Failure::request(format!("Failed to generate the templated policy {name:?}")))?;
    format.show(session, &answer, Policy::pretty)
}

/// Returns the name and variables of a file's only templated policy.
fn single(all: Vec<Value>) -> Result<(String, Value), Failure> {
    let [one] = all.as_slice() else {
        return Err(Failure::new("Can only preview a single templated policy per file"));
    };
    let name = one.get("TemplateName").and_then(Value::as_str).unwrap_or_default().to_owned();
    let none = || Value::Object(Map::new());
    Ok((name, one.get("TemplateVariables").cloned().unwrap_or_else(none)))
}
