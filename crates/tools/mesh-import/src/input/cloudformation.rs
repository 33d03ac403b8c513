//! Converts the App Mesh resources of CloudFormation templates into AWS CLI documents.
//!
//! Templates are evaluated offline, so a value can be unknown. [`restrict`] substitutes a more restrictive value where possible. Otherwise
//! the resource gets the API group [`UNRESOLVED`], and the converter denies whatever the resource might have restricted.

mod conditions;
mod functions;
mod references;
mod restrict;
#[cfg(test)]
mod tests;
mod value;

use super::{AWS_KINDS, InputError};
use crate::{
    Level, Note,
    budget::{Budget, Cost, ITEM_BYTES},
    object::{AWS_CLI, Data, Node, Object, UNRESOLVED},
};
use references::{Stack, Stacks};
use restrict::Gap;
use std::rc::Rc;
use types::{Str, names::DEFAULT};
use value::{Known, Value, members, text_of};

/// The transforms that do not change App Mesh resources.
const HARMLESS_TRANSFORMS: [&str; 2] = ["AWS::Serverless-2016-10-31", "AWS::LanguageExtensions"];
const USE_PROCESSED: &str = "import the output of aws cloudformation get-template --template-stage Processed";

pub(super) struct Template<'f> {
    pub file: &'f str,
    pub body: Node,
}

pub(super) fn is_template(document: &Node) -> bool {
    document.peek("kind").is_none()
        && document.peek("Resources").is_some_and(|all| matches!(all.data, Data::Map(_)))
}

/// Returns the App Mesh resources of all templates, and notes for the report. `given` holds the user's parameter values.
pub(super) fn read(
    templates: &[Template<'_>],
    given: &[(String, String)],
    budget: &Rc<Budget>,
) -> Result<(Vec<Object>, Vec<Note>), InputError> {
    let stacks = Stacks::new(templates, given, budget);
    let mut found = Found { objects: Vec::new(), notes: Vec::new(), budget };
    let mut costs = Vec::new();
    for stack in stacks.all() {
        let before = budget.used();
        found.template(stack);
        costs.push((stack.template().file, budget.used().minus(before)));
    }
    // Report missing values only after all templates are evaluated, because `Fn::ImportValue` evaluates parts of other templates.
    stacks.all().for_each(|stack| found.advice(stack));
    budget.check(costs.into_iter(), str::to_owned)?;
    // Reject unused parameter values, because a misspelt name would silently leave the default in effect.
    match stacks.unused() {
        Some(name) => Err(InputError::UnusedParameter(name.to_owned())),
        None => Ok((found.objects, found.notes)),
    }
}

fn kind_of(resource: &Node) -> Option<&'static str> {
    let name = text_of(resource, "Type")?.strip_prefix("AWS::AppMesh::")?;
    AWS_KINDS.iter().map(|(kind, _)| *kind).find(|kind| *kind == name)
}

fn parent_of(kind: &str) -> Option<&'static str> {
    match kind {
        "Route" => Some("VirtualRouter"),
        "GatewayRoute" => Some("VirtualGateway"),
        _ => None,
    }
}

fn has_macro(template: &Node) -> bool {
    let is_macro = |node: &Node| !node.text().is_some_and(|name| HARMLESS_TRANSFORMS.contains(&name));
    let is_transformed =
        |section| template.peek(section).is_some_and(|all| all.peek("Fn::Transform").is_some());
    ["Conditions", "Mappings", "Resources"].into_iter().any(is_transformed)
        || template.peek("Transform").is_some_and(|node| match &node.data {
            Data::List(items) => items.iter().any(is_macro),
            Data::Null | Data::Text(_) | Data::Map(_) => is_macro(node),
        })
}

struct Found<'b> {
    budget: &'b Rc<Budget>,
    objects: Vec<Object>,
    notes: Vec<Note>,
}

/// An App Mesh resource, as far as it can be evaluated.
struct Resource<'r> {
    kind: &'static str,
    id: &'r str,
    location: String,
    /// Set if it is unknown whether, or in which form, the resource was deployed. Holds the reason.
    uncertainty: Option<Str>,
    /// The resource's name properties, as (key, value): its own name, its mesh's and, for a route, its router's or gateway's.
    names: Vec<(String, Known<Str>)>,
    /// The properties without the name fields, with keys spelled as in the AWS CLI.
    properties: Value,
}

impl Found<'_> {
    fn note(&mut self, level: Level, object: &str, field: &str, text: String) {
        if self.budget.spend(Cost::memory(1, 4 * ITEM_BYTES + object.len() + field.len() + text.len())) {
            self.notes.push(Note {
                object: object.to_owned(),
                field: field.to_owned(),
                ..Note::general(level, text)
            });
        }
    }

    fn template(&mut self, stack: Stack<'_>) {
        let Template { file, body } = stack.template();
        let (mut others, has_macro) = (0, has_macro(body));
        if has_macro {
            self.note(Level::Lost, file, "Transform", format!("macros are not run; {USE_PROCESSED}"));
        }
        for (id, node) in members(body.peek("Resources")) {
            let (location, field) = (format!("{file}:{}", node.line), format!("Resources.{id}"));
            if id.starts_with("Fn::") {
                self.note(Level::Lost, &location, &field, format!("it is not expanded; {USE_PROCESSED}"));
                self.unexpanded(file, id, node);
                continue;
            }
            let (kind, name) = (kind_of(node), text_of(node, "Type").unwrap_or_default());
            let is_stack = ["AWS::CloudFormation::Stack", "AWS::Serverless::Application"].contains(&name);
            if kind.is_none() && !is_stack {
                match name.is_empty()
                    || name.to_ascii_lowercase().starts_with("aws::appmesh")
                    || name.ends_with("::MODULE")
                {
                    true => {
                        self.note(Level::Lost, &location, &field, "this type is not converted".to_owned());
                    }
                    false => others += 1,
                }
                continue;
            }
            let exists = if has_macro { Err("a macro may change it".into()) } else { stack.exists(node) };
            match (kind, exists) {
                (_, Ok(false)) => {
                    self.note(Level::Ignored, &location, &field, "its condition is false".to_owned());
                }
                (None, _) => {
                    let text = "a nested stack is not read; add its template, and give the parameters that it gets here";
                    self.note(Level::Lost, &location, &field, text.to_owned());
                }
                (Some(kind), exists) => {
                    let kinds = [kind, "Mesh"]
                        .into_iter()
                        .take(if kind == "Mesh" { 1 } else { 2 })
                        .chain(parent_of(kind));
                    let keys: Vec<String> = kinds.map(|kind| format!("{kind}Name")).collect();
                    let names = keys
                        .iter()
                        .map(|key| (value::cli_key(key).to_string(), stack.attribute(id, key)))
                        .collect();
                    let is_wanted = |key: &str| {
                        !["Tags", "MeshOwner"].contains(&key) && !keys.iter().any(|name| name == key)
                    };
                    let properties = stack.properties(node, is_wanted).with_cli_keys();
                    self.resource(Resource {
                        kind,
                        id,
                        location,
                        uncertainty: exists.err(),
                        names,
                        properties,
                    });
                }
            }
        }
        if others > 0 {
            self.note(
                Level::Ignored,
                file,
                "Resources",
                format!("{others} of other types, which the import does not use"),
            );
        }
    }

    /// Adds the App Mesh resources inside a template loop that could not be expanded. Only their kinds are known.
    fn unexpanded(&mut self, file: &str, id: &str, node: &Node) {
        if let Some(kind) = kind_of(node) {
            let (location, reason) = (format!("{file}:{}", node.line), Str::from("it is in a loop"));
            return self.resource(Resource {
                kind,
                id,
                location,
                uncertainty: Some(reason.clone()),
                names: Vec::new(),
                properties: Value::Unknown(reason),
            });
        }
        match &node.data {
            Data::List(items) => items.iter().for_each(|item| self.unexpanded(file, id, item)),
            Data::Map(members) => members.iter().for_each(|(id, member)| self.unexpanded(file, id, member)),
            Data::Null | Data::Text(_) => {}
        }
    }

    fn resource(&mut self, Resource { kind, id, location, uncertainty, names, properties }: Resource<'_>) {
        let known = |i: usize| names.get(i).and_then(|(_, name)| name.as_deref().ok());
        let (name, scope) = (known(0).unwrap_or(id), [1, 2].map(|i| known(i).unwrap_or_default().to_owned()));
        let title = format!("{kind}/{name}");
        let unnamed = names
            .iter()
            .find_map(|(key, name)| Some(Gap { field: key.clone(), reason: name.clone().err()? }));
        let (retained_properties, mut replaced) =
            (restrict::retained_properties(kind, &properties), Vec::new());
        let outcome = match uncertainty.map(|reason| Gap { field: String::new(), reason }).or(unnamed) {
            Some(gap) => Err(gap),
            None => restrict::replace_unknown(properties, &mut replaced),
        };
        let (group, body) = match outcome {
            Ok(body) => (AWS_CLI, body),
            // If a Mesh cannot be evaluated, convert it with default settings. This fails closed: its only restriction is the egress
            // filter, which drops traffic by default.
            Err(gap) if kind == "Mesh" => {
                replaced = vec![(gap, "it counts as a mesh that drops egress")];
                (AWS_CLI, Value::Absent)
            }
            Err(gap) => {
                replaced = vec![(gap, "the resource is left out")];
                (UNRESOLVED, retained_properties)
            }
        };
        for (Gap { field, reason }, consequence) in replaced {
            self.note(Level::Lost, &title, &field, format!("{reason}, so {consequence} ({location})"));
        }
        let body = body.into_node().unwrap_or_else(|| Node::new(Data::map(Vec::new()), 0));
        let mut object = Object::new([group, kind, DEFAULT, name], location, body, self.budget);
        object.scope = scope;
        if group == UNRESOLVED {
            object.root().skip();
        }
        self.objects.push(object);
    }

    /// Reports the values that a template lacked, and the defaults that it used.
    fn advice(&mut self, stack: Stack<'_>) {
        let (file, (missing, defaults)) = (stack.template().file, stack.needs());
        if !missing.is_empty() {
            self.note(
                Level::Todo,
                file,
                "",
                format!("give -parameter NAME=VALUE for {}", missing.join(", ")),
            );
        }
        if !defaults.is_empty() {
            let text = format!(
                "check that the stack had the defaults of {}, or give -parameter NAME=VALUE",
                defaults.join(", ")
            );
            self.note(Level::Todo, file, "Parameters", text);
        }
    }
}
