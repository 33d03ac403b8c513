//! Tests how a token's policies, roles and identities resolve to permissions.

use crate::support::*;
use acl::{
    Authorizer, Caller, Defaults,
    Level::{Read, Write},
    Permission,
    Resource::{Key, Node, Service},
    resolve,
};
use serde_json::{Value, json};
use std::sync::Arc;
use types::acl::{ANONYMOUS, AclPolicy, AclRole, GLOBAL_MANAGEMENT, Resolved, builtin};

fn with_grants(home: &str, grants: Value) -> Resolved {
    let token = api::request::acl_token(&body(grants), &at(home)).unwrap().token;
    Resolved { token: Arc::new(token), roles: Vec::new(), policies: Vec::new() }
}

fn rights(resolved: &Resolved, datacenter: &str) -> Authorizer {
    resolve::authorizer(resolved, datacenter, Defaults::default(), |_, problem| panic!("{problem}"))
}

#[test]
fn a_grant_counts_only_in_its_datacenters() {
    let mut resolved = with_grants(
        "",
        json!({
            "Policies": [{ "ID": "p" }],
            "ServiceIdentities": [{ "ServiceName": "web", "Datacenters": ["dc1"] }],
            "NodeIdentities": [{ "NodeName": "n", "Datacenter": "dc1" }],
            "TemplatedPolicies": [{ "TemplateName": "builtin/dns", "Datacenters": ["dc1"] }],
        }),
    );
    let policy =
        AclPolicy { id: "p".into(), name: "p".into(), datacenters: vec!["dc1".into()], ..Default::default() };
    resolved.policies.push(Arc::new(policy));
    let names = |datacenter| {
        Vec::from_iter(resolve::sources(&resolved, datacenter, |_, _| {}).into_iter().map(|s| s.name))
    };
    assert_eq!(
        names("DC1"),
        ["p", "service identity web", "node identity n", "templated policy builtin/dns"]
    );
    assert!(names("dc2").is_empty());
}

#[test]
fn a_role_adds_its_policies_and_its_links_are_recorded() {
    let mut resolved = resolved("", "key a write");
    let grants = std::mem::take(&mut Arc::make_mut(&mut resolved.token).grants);
    assert!(!rights(&resolved, "dc1").allows(Key, Read, &at(""), Some("a")));
    resolved.roles.push(Arc::new(AclRole { id: "r".into(), grants, ..AclRole::default() }));
    let rights = rights(&resolved, "dc1");
    assert!(rights.allows(Key, Write, &at(""), Some("a")));
    assert_eq!(rights.links(), ["p", "r"]);
}

#[test]
fn an_unreadable_policy_grants_nothing_and_is_reported() {
    let mut resolved = resolved("", "key a write");
    let policy = Arc::make_mut(&mut resolved.policies[0]);
    policy.rules = format!("{} {{", policy.rules).into();
    let mut reported = Vec::new();
    assert_eq!(resolve::sources(&resolved, "dc1", |name, _| reported.push(name.to_owned())), []);
    assert_eq!(reported, ["p"]);
}

#[test]
fn only_built_in_policies_and_node_identities_reach_other_namespaces() {
    let mut manager = with_grants("", json!({ "Policies": [{ "ID": GLOBAL_MANAGEMENT }] }));
    manager.policies.extend(builtin::policy(GLOBAL_MANAGEMENT).map(Arc::new));
    assert!(rights(&manager, "dc1").allows(Key, Write, &at("team/shop"), Some("a")));

    let node = json!({ "NodeIdentities": [{ "NodeName": "n", "Datacenter": "dc1" }] });
    let service = json!({ "ServiceIdentities": [{ "ServiceName": "web" }] });
    for (home, grants, resource, tenancy, readable) in [
        ("", &node, Service, "/shop", true),
        ("", &node, Service, "team", false),
        ("/shop", &node, Service, "", false),
        ("", &service, Service, "/shop", false),
        ("/shop", &service, Service, "/shop", true),
        ("/shop", &service, Service, "", false),
        ("/shop", &service, Node, "", true),
    ] {
        let rights = rights(&with_grants(home, grants.clone()), "dc1");
        assert_eq!(
            rights.allows(resource, Read, &at(tenancy), Some("x")),
            readable,
            "{home} {grants} {tenancy}"
        );
    }
}

#[test]
fn each_authorizer_has_its_own_id() {
    assert_ne!(caller("").rights.id(), caller("").rights.id());
}

#[test]
fn a_denial_names_the_token() {
    let wanted = Permission::named(Key, Read, &at(""), "a");
    let named = caller("");
    let anonymous = Caller::named(ANONYMOUS.into(), named.rights.clone());
    let lacks = "lacks permission 'key:read' on \"a\"";
    assert_eq!(
        named.denied(&wanted).to_string(),
        format!("Permission denied: token with AccessorID 'me' {lacks}")
    );
    assert!(
        anonymous
            .denied(&wanted)
            .to_string()
            .starts_with(&format!("Permission denied: anonymous token {lacks}."))
    );
    assert_eq!(acl::not_found().to_string(), "ACL not found");
}
