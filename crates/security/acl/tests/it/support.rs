//! Test helpers that build tokens and states from a short notation.

use acl::{Caller, Defaults, resolve};
use catalog::Store;
use serde_json::{Value, json};
use std::sync::Arc;
use types::{
    Tenancy,
    acl::{AclCommand, AclGrants, AclLink, AclPolicy, AclToken, Resolved},
    command::{Command, CommandResponse},
    entry::ConfigEntry,
};

/// Parses `PARTITION/NAMESPACE`. An empty or missing name means `default`.
pub fn at(text: &str) -> Tenancy {
    let (partition, namespace) = text.split_once('/').unwrap_or((text, ""));
    Tenancy::new(partition, namespace)
}

/// Expands comma-separated rules of the form `[PARTITION/NAMESPACE] RESOURCE [LABEL] LEVEL`. A name that ends with `*` is a prefix.
pub fn hcl(rules: &str) -> String {
    let block = |kind: &str, label: &str, body: String| match label.strip_suffix('*') {
        Some(prefix) => format!("{kind}_prefix {prefix:?} {{\n{body}}}\n"),
        None => format!("{kind} {label:?} {{\n{body}}}\n"),
    };
    let expand = |rule: &str| {
        let mut words: Vec<_> = rule.split(' ').collect();
        let zone = words[0].split_once('/').inspect(|_| _ = words.remove(0)).unwrap_or_default();
        let rule = match words[..] {
            ["policy", level] => format!("policy = {level:?}\n"),
            ["intentions", label, level] => {
                block("service", label, format!("policy = \"read\" intentions = {level:?}\n"))
            }
            [resource, label, level] => block(resource, label, format!("policy = {level:?}\n")),
            [resource, level] => format!("{resource} = {level:?}\n"),
            _ => panic!("malformed rule {rule:?}"),
        };
        let blocks = [("namespace", zone.1), ("partition", zone.0)];
        blocks
            .iter()
            .filter(|(_, name)| !name.is_empty())
            .fold(rule, |body, (kind, name)| block(kind, name, body))
    };
    rules.split(", ").filter(|rule| !rule.is_empty()).map(expand).collect()
}

/// A token with the accessor `me` and one policy, `p`.
pub fn resolved(home: &str, rules: &str) -> Resolved {
    resolved_hcl(at(home), &hcl(rules))
}

pub fn resolved_hcl(tenancy: Tenancy, text: &str) -> Resolved {
    let grants = AclGrants { policies: vec![link("p")], ..AclGrants::default() };
    let token = AclToken { accessor: "me".into(), grants, tenancy: tenancy.clone(), ..AclToken::default() };
    let policy =
        AclPolicy { id: "p".into(), name: "p".into(), rules: text.into(), tenancy, ..Default::default() };
    Resolved { token: Arc::new(token), roles: Vec::new(), policies: vec![Arc::new(policy)] }
}

pub fn link(id: &str) -> AclLink {
    AclLink { id: id.into(), ..AclLink::default() }
}

pub fn caller_with(home: &str, rules: &str, defaults: Defaults) -> Caller {
    caller_of(&resolved(home, rules), defaults)
}

/// Like [`caller_in`], with rules in HCL.
pub fn caller_hcl(home: &str, text: &str) -> Caller {
    caller_of(&resolved_hcl(at(home), text), Defaults::default())
}

fn caller_of(resolved: &Resolved, defaults: Defaults) -> Caller {
    let rights =
        resolve::authorizer(resolved, "dc1", defaults, |_, problem| panic!("{resolved:?}: {problem}"));
    Caller::of(&resolved.token, Arc::new(rights))
}

/// A caller whose token is in the tenancy `home` and has `rules`, under the default policy `deny`.
pub fn caller_in(home: &str, rules: &str) -> Caller {
    caller_with(home, rules, Defaults::default())
}

pub fn caller(rules: &str) -> Caller {
    caller_in("", rules)
}

/// Asserts that `allows` holds with these rules, and fails if any one is removed or weakened.
#[track_caller]
pub fn assert_needs(rules: &str, what: &dyn std::fmt::Debug, allows: impl Fn(&Caller) -> bool) {
    assert!(allows(&caller(rules)), "denied with {rules:?}: {what:?}");
    let all: Vec<_> = rules.split(", ").filter(|rule| !rule.is_empty()).collect();
    for (at, rule) in all.iter().enumerate() {
        let weaker = rule.strip_suffix("write").map(|head| format!("{head}read"));
        for replacement in [""].into_iter().chain(weaker.as_deref()) {
            let mut fewer = all.clone();
            fewer[at] = replacement;
            assert!(!allows(&caller(&fewer.join(", "))), "allowed with {fewer:?}: {what:?}");
        }
    }
}

/// The state after `commands`, with the partitions `team` and `other`, and the namespace `shop`.
pub fn store(commands: impl IntoIterator<Item = Command>) -> Store {
    let mut store = Store::new();
    let tenancies = [partition("team"), partition("other"), namespace(json!({ "Name": "shop" }))];
    for command in tenancies.into_iter().chain(commands) {
        let response = store.simulate(&command);
        assert!(!matches!(response, CommandResponse::Refused(_)), "{response:?}: {command:?}");
    }
    store
}

pub fn body(value: Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

pub fn partition(name: &str) -> Command {
    Command::PartitionSet(Box::new(api::request::partition(&body(json!({ "Name": name }))).unwrap().0))
}

pub fn namespace(row: Value) -> Command {
    let mut row = api::request::namespace(&body(row)).unwrap();
    row.partition = at(&row.partition).partition().into();
    Command::NamespaceSet(Box::new(row))
}

/// Builds a catalog registration from JSON. The node address defaults to 10.0.0.1.
pub fn register(mut request: Value) -> Command {
    request.as_object_mut().unwrap().entry("Address").or_insert("10.0.0.1".into());
    Command::Register(Box::new(api::request::register(&body(request)).unwrap()))
}

pub fn proxy_of(service: &str) -> Value {
    json!({ "Kind": "connect-proxy", "Service": format!("{service}-proxy"), "Port": 1, "Proxy": { "DestinationServiceName": service } })
}

pub fn entry(entry: Value) -> ConfigEntry {
    api::entry::decode(&entry).unwrap()
}

pub fn set_entry(value: Value) -> Command {
    Command::ConfigEntrySet { entry: Box::new(entry(value)), cas: None }
}

pub fn acl(command: AclCommand) -> Command {
    Command::Acl(Box::new(command))
}
