//! The policies, roles and identities of a token or role: their flags and their output.

use super::{Context, Failure, format::Lines, object::Object as _, policy::Policy, role::Role, templates};
use crate::flags::{Flag, Kind, Parsed};
use api_client::blocking::Client;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(super) const POLICY_ID: Flag =
    Flag::new("policy-id", Kind::List, "Policy ID or a unique prefix. May be repeated.");
pub(super) const POLICY_NAME: Flag = Flag::new("policy-name", Kind::List, "Policy name. May be repeated.");
pub(super) const ROLE_ID: Flag =
    Flag::new("role-id", Kind::List, "Role ID or a unique prefix. May be repeated.");
pub(super) const ROLE_NAME: Flag = Flag::new("role-name", Kind::List, "Role name. May be repeated.");
pub(super) const SERVICE_IDENTITY: Flag = Flag::new(
    "service-identity",
    Kind::List,
    "Service identity, as NAME or NAME:DATACENTER,... May be repeated.",
);
pub(super) const NODE_IDENTITY: Flag =
    Flag::new("node-identity", Kind::List, "Node identity, as NAME:DATACENTER. May be repeated.");
pub(super) const TEMPLATED_POLICY: Flag =
    Flag::new("templated-policy", Kind::Text, "Name of a templated policy, such as builtin/service.");
pub(super) const TEMPLATED_POLICY_FILE: Flag = Flag::new(
    "templated-policy-file",
    Kind::Text,
    "File of templated policies: TemplatedPolicies \"builtin/service\" { Name = \"web\" }",
);
pub(super) const VAR: Flag =
    Flag::new("var", Kind::List, "Templated policy variable, as NAME:VALUE. May be repeated.");
pub(super) const APPEND_TEMPLATED_POLICY: Flag =
    Flag::new("append-templated-policy", Kind::Text, "Name of a templated policy to add.");
pub(super) const APPEND_TEMPLATED_POLICY_FILE: Flag =
    Flag::new("append-templated-policy-file", Kind::Text, "File of templated policies to add.");
pub(super) const REPLACE_TEMPLATED_POLICY: Flag =
    Flag::new("replace-templated-policy", Kind::Text, "Templated policy that replaces all existing ones.");
pub(super) const REPLACE_TEMPLATED_POLICY_FILE: Flag = Flag::new(
    "replace-templated-policy-file",
    Kind::Text,
    "File of templated policies that replace all existing ones.",
);

/// A list field of a token or role, such as its policies.
pub(super) struct List {
    /// The name of the list in messages.
    pub(super) what: &'static str,
    /// The flags that add to the list.
    pub(super) flags: &'static [&'static str],
}

/// All list fields. The `roles` list and its flags apply only to tokens.
pub(super) const LISTS: [List; 5] = [
    List { what: "policies", flags: &["policy-id", "policy-name"] },
    List { what: "roles", flags: &["role-id", "role-name"] },
    List { what: "service identities", flags: &["service-identity"] },
    List { what: "node identities", flags: &["node-identity"] },
    List { what: "templated policies", flags: &["templated-policy", "templated-policy-file"] },
];

impl List {
    /// Whether one of the list's flags is set. `prefix` is prepended to the flag names.
    pub(super) fn is_given(&self, flags: &Parsed, prefix: &str) -> bool {
        self.flags.iter().any(|flag| !flags.list(&format!("{prefix}{flag}")).is_empty())
    }
}

/// List items by API field name.
pub(super) type Grants = BTreeMap<&'static str, Vec<Value>>;

/// Collects the lists whose flags are set. `prefix` is prepended to the flag names.
pub(super) fn of_flags(session: &Context<'_, '_>, client: &Client, prefix: &str) -> Result<Grants, Failure> {
    let flags = &session.flags;
    let all = |name: &str| flags.list(&format!("{prefix}{name}"));
    let mut out = Grants::new();
    let mut put = |field_name, value| out.entry(field_name).or_default().push(value);
    // Validate the arguments before making any request.
    for argument in all("service-identity") {
        put("ServiceIdentities", service_identity(argument)?);
    }
    for argument in all("node-identity") {
        put("NodeIdentities", node_identity(argument)?);
    }
    for name in all("templated-policy") {
        put("TemplatedPolicies", templates::of_flags(name, flags.list("var"))?);
    }
    for file in all("templated-policy-file") {
        templates::of_file(file)?.into_iter().for_each(|policy| put("TemplatedPolicies", policy));
    }
    all("policy-name").iter().for_each(|name| put("Policies", json!({ "Name": name })));
    for id in all("policy-id") {
        put("Policies", json!({ "ID": Policy::full_id(client, id)? }));
    }
    all("role-name").iter().for_each(|name| put("Roles", json!({ "Name": name })));
    for id in all("role-id") {
        put("Roles", json!({ "ID": Role::full_id(client, id)? }));
    }
    Ok(out)
}

fn service_identity(argument: &str) -> Result<Value, Failure> {
    match argument.split(':').collect::<Vec<_>>()[..] {
        [name] => Ok(json!({ "ServiceName": name })),
        [name, datacenters] => {
            Ok(json!({ "ServiceName": name, "Datacenters": datacenters.split(',').collect::<Vec<_>>() }))
        }
        _ => Err(Failure::new(format!("Malformed -service-identity argument: {argument:?}"))
            .advise("Write SERVICE or SERVICE:DC1,DC2.")),
    }
}

fn node_identity(argument: &str) -> Result<Value, Failure> {
    match argument.split(':').collect::<Vec<_>>()[..] {
        [name, datacenter] => Ok(json!({ "NodeName": name, "Datacenter": datacenter })),
        _ => Err(Failure::new(format!("Malformed -node-identity argument: {argument:?}"))
            .advise("Write NODE:DATACENTER, such as web-1:dc1.")),
    }
}

pub(super) fn replace(object: &mut Map<String, Value>, grants: Grants) {
    object.extend(grants.into_iter().map(|(field, list)| (field.to_owned(), list.into())));
}

/// Appends items to a list field of `object`, skipping duplicates.
pub(super) fn append(object: &mut Map<String, Value>, field_name: &str, new: Vec<Value>) {
    let list = object.entry(field_name).or_insert(Value::Null);
    if !list.is_array() {
        *list = json!([]);
    }
    let Some(list) = list.as_array_mut() else { return };
    for item in new {
        if !list.iter().any(|old| is_same(field_name, old, &item)) {
            list.push(item);
        }
    }
}

/// Whether the list item `new`, from the flags, duplicates the stored item `old`. A stored policy or role link has both ID and name, while
/// a flag gives only one.
fn is_same(field_name: &str, old: &Value, new: &Value) -> bool {
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else { return false };
    let is_link = matches!(field_name, "Policies" | "Roles");
    let has_all = new.iter().all(|(k, v)| old.get(k) == Some(v));
    has_all && (is_link || old.keys().all(|k| k == "TemplateID" || new.contains_key(k)))
}

/// The policies, roles and identities of a token or role.
#[derive(Deserialize, Default, Debug)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Held {
    pub(super) policies: Option<Vec<Link>>,
    pub(super) roles: Option<Vec<Link>>,
    service_identities: Option<Vec<ServiceIdentity>>,
    node_identities: Option<Vec<NodeIdentity>>,
    templated_policies: Option<Vec<TemplatedPolicy>>,
}

/// A link to a policy or role.
#[derive(Deserialize, Default, Debug)]
#[serde(default)]
pub(super) struct Link {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Name")]
    pub(super) name: String,
}

#[derive(Deserialize, Debug)]
#[serde(rename_all = "PascalCase")]
struct ServiceIdentity {
    service_name: String,
    datacenters: Option<Vec<String>>,
}

#[derive(Deserialize, Debug)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentity {
    node_name: String,
    datacenter: String,
}

#[derive(Deserialize, Debug)]
#[serde(rename_all = "PascalCase")]
struct TemplatedPolicy {
    template_name: String,
    template_variables: Option<BTreeMap<String, Value>>,
    datacenters: Option<Vec<String>>,
}

fn format_datacenters(datacenters: Option<&Vec<String>>) -> String {
    datacenters.filter(|d| !d.is_empty()).map_or_else(|| "all".to_owned(), |d| d.join(", "))
}

/// Prints a section for each non-empty list.
pub(super) fn show(held: &Held, lines: &mut Lines) {
    show_links("Policies", held.policies.as_ref(), lines);
    show_links("Roles", held.roles.as_ref(), lines);
    show_identities(held, lines);
}

fn show_links(title: &str, links: Option<&Vec<Link>>, lines: &mut Lines) {
    section(title, links, lines, |link, lines| lines.line(1, format!("{} - {}", link.id, link.name)));
}

/// Prints the service identities, node identities and templated policies.
pub(super) fn show_identities(held: &Held, lines: &mut Lines) {
    section("Service Identities", held.service_identities.as_ref(), lines, |i, lines| {
        lines.line(
            1,
            format!("{} (Datacenters: {})", i.service_name, format_datacenters(i.datacenters.as_ref())),
        );
    });
    section("Node Identities", held.node_identities.as_ref(), lines, |i, lines| {
        lines.line(1, format!("{} (Datacenter: {})", i.node_name, i.datacenter));
    });
    section("Templated Policies", held.templated_policies.as_ref(), lines, |p, lines| {
        lines.line(1, &p.template_name);
        for (name, value) in p.template_variables.iter().flatten() {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let mut letters = name.chars();
            let first = letters.next().map(|c| c.to_ascii_uppercase());
            lines.line(2, format!("{}: {value}", first.into_iter().chain(letters).collect::<String>()));
        }
        lines.line(2, format!("Datacenters: {}", format_datacenters(p.datacenters.as_ref())));
    });
}

fn section<T>(title: &str, list: Option<&Vec<T>>, lines: &mut Lines, one: impl Fn(&T, &mut Lines)) {
    if let Some(list) = list.filter(|l| !l.is_empty()) {
        lines.line(0, format!("{title}:"));
        list.iter().for_each(|item| one(item, lines));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn append_skips_duplicates() {
        let mut token = json!({
            "Policies": [{ "ID": "1", "Name": "p" }],
            "ServiceIdentities": [{ "ServiceName": "web", "Datacenters": ["dc1"] }],
            "TemplatedPolicies": [{ "TemplateID": "9", "TemplateName": "builtin/dns" }],
        });
        let token = token.as_object_mut().unwrap();
        append(token, "Policies", vec![json!({ "Name": "p" }), json!({ "ID": "1" }), json!({ "Name": "q" })]);
        append(token, "ServiceIdentities", vec![json!({ "ServiceName": "web" })]);
        append(token, "TemplatedPolicies", vec![json!({ "TemplateName": "builtin/dns" })]);
        append(token, "NodeIdentities", vec![json!({ "NodeName": "n", "Datacenter": "dc1" })]);
        let count = |field_name: &str| token[field_name].as_array().unwrap().len();
        assert_eq!(
            [
                count("Policies"),
                count("ServiceIdentities"),
                count("TemplatedPolicies"),
                count("NodeIdentities")
            ],
            [2, 2, 1, 1]
        );
    }
}
