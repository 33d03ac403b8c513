//! Tests each validation rule and its error message.

mod chain;
mod gateway;
mod intention;
mod proxy;
mod request_limit;
mod service;

use crate::read;
use serde_json::{Value, json};
use types::entry::EntryBody;

fn check(cases: Vec<(Value, &str)>) {
    for (value, expected) in cases {
        let found = read(&value).map(|e| e.name.to_string()).unwrap_err().to_string();
        assert!(found == expected, "{value}\n  expected {expected:?}\n  found    {found:?}");
    }
}

fn list(text: &str) -> String {
    format!("1 error occurred:\n\t* {text}\n\n")
}

/// Builds an entry named `x` from `kind` and `fields`.
fn entry(kind: &str, fields: Value) -> Value {
    let mut v = json!({"Kind": kind, "Name": "x"});
    let all = v.as_object_mut().unwrap();
    all.extend(fields.as_object().unwrap().clone());
    v
}

#[test]
fn metadata_is_bounded() {
    let long = "k".repeat(129);
    let many: serde_json::Map<_, _> = (0..65).map(|n| (n.to_string(), json!(""))).collect();
    check(vec![
        (
            entry("service-resolver", json!({"Meta": {&long: "v"}})),
            &list(&format!("Meta key \"{long}\" exceeds maximum length 128")),
        ),
        (
            entry("service-defaults", json!({"Meta": {"k": "v".repeat(513)}})),
            &list("Meta value for key \"k\" exceeds maximum length 512"),
        ),
        (entry("ingress-gateway", json!({"Meta": many})), &list("Meta exceeds maximum element count 64")),
    ]);
}

#[test]
fn regexes_use_envoys_syntax() {
    let no = |place: &str| format!("{place} \"/a(b\" is not a valid RE2 regular expression: missing )");
    let permit = |http: Value| {
        let permission = json!({"Action": "allow", "HTTP": http});
        entry("service-intentions", json!({"Sources": [{"Name": "web", "Permissions": [permission]}]}))
    };
    let route = |http: Value| entry("service-router", json!({"Routes": [{"Match": {"HTTP": http}}]}));
    let rule = |found: Value| entry("http-route", json!({"Rules": [{"Matches": [found]}]}));
    let one = json!([{"Name": "n", "Regex": "/a(b"}]);
    let typed = json!([{"Name": "n", "Match": "regex", "Value": "/a(b"}]);
    check(vec![
        (permit(json!({"PathRegex": "/a(b"})), &no("Sources[0].Permissions[0].HTTP.PathRegex")),
        (permit(json!({"Header": one})), &no("Sources[0].Permissions[0].HTTP.Header[0].Regex")),
        (route(json!({"PathRegex": "/a(b"})), &no("Route[0] PathRegex")),
        (route(json!({"Header": one})), &no("Route[0] Header[0] Regex")),
        (route(json!({"QueryParam": one})), &no("Route[0] QueryParam[0] Regex")),
        (rule(json!({"Path": {"Match": "regex", "Value": "/a(b"}})), &no("Rule[0], Match[0], Path, Value")),
        (rule(json!({"Headers": typed})), &no("Rule[0], Match[0], Headers[0], Value")),
        (rule(json!({"Query": typed})), &no("Rule[0], Match[0], Query[0], Value")),
    ]);
    // A prefix match is not parsed as a regex.
    read(&rule(json!({"Path": {"Match": "prefix", "Value": "/a(b"}}))).unwrap();
    read(&permit(json!({"PathRegex": "\\Q(\\E\\C\\z"}))).unwrap();
}
