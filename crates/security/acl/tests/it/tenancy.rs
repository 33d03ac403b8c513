//! Partitions and namespaces as boundaries of a token's permissions.

use crate::support::{caller_hcl, link, resolved_hcl, store};
use acl::{
    Authorizer, Defaults,
    Level::{Read, Write},
    Resource, needs, objects, reads, resolve,
};
use catalog::Store;
use serde_json::json;
use std::sync::Arc;
use types::{
    PeerName, Tenancy,
    acl::{AclCommand, AclGrants, AclPolicy, NodeIdentity, TemplatedPolicy},
    command::{Command, Register},
    entry::ServiceRef,
    peering::PeeringQuery,
    query::{Query, QueryResult, ServiceLookup},
    record::NodeService,
};

fn policy(tenancy: &Tenancy, rules: &str) -> AclPolicy {
    let tenancy = tenancy.clone();
    AclPolicy { id: "p".into(), name: "p".into(), rules: rules.into(), tenancy, ..AclPolicy::default() }
}

/// Builds a stored token's permissions, bypassing write validation.
fn rights(tenancy: &Tenancy, rules: &str, mut grants: AclGrants, allow: bool) -> Authorizer {
    let mut resolved = resolved_hcl(tenancy.clone(), rules);
    grants.policies.push(link("p"));
    Arc::make_mut(&mut resolved.token).grants = grants;
    resolve::authorizer(&resolved, "dc1", Defaults { allow, lists_keys: false }, |_, _| {})
}

fn registration(peer: &str, id: &str, name: &str) -> Register {
    let service = NodeService { id: id.into(), service: name.into(), ..NodeService::default() };
    let (node, address, peer) = ("n".into(), "10.0.0.1".into(), PeerName::new(peer));
    Register { node, address, peer, service: Some(Box::new(service)), ..Register::default() }
}

#[test]
fn a_stored_policy_only_restricts_outside_its_partition() {
    let (team, default) = (Tenancy::new("team", ""), Tenancy::default());
    let rules = r#"partition_prefix "" { acl = "write" operator = "write" key_prefix "" { policy = "write" }
                   key "secret" { policy = "deny" } }"#;
    let closed = rights(&team, rules, AclGrants::default(), false);
    for (tenancy, granted) in [(&team, true), (&default, false)] {
        for resource in [Resource::Acl, Resource::Operator, Resource::Mesh, Resource::Key] {
            assert_eq!(closed.allows(resource, Write, tenancy, None), granted, "{resource:?} in {tenancy:?}");
        }
        assert_eq!(closed.allows_any(Resource::Key, Write, tenancy), granted);
        assert_eq!(closed.allows_prefix(Resource::Key, Write, tenancy, "a"), granted);
        assert_eq!(closed.sees_namespace(tenancy), granted);
    }
    let open = rights(&team, rules, AclGrants::default(), true);
    assert!(open.allows(Resource::Key, Write, &default, Some("a")));
    assert!(!open.allows(Resource::Key, Read, &default, Some("secret")));
    assert!(!open.allows(Resource::Acl, Read, &default, None));
    assert!(rights(&default, rules, AclGrants::default(), false).allows(Resource::Acl, Write, &team, None));
}

#[test]
fn a_decision_about_imports_ends_with_a_change_of_partition() {
    let rules = r#"service "web" { policy = "write" }"#;
    let rights = rights(&Tenancy::default(), rules, AclGrants::default(), false);
    assert!(rights.reads_imports(Resource::Service, "default"));
    assert!(!rights.in_partition("team").reads_imports(Resource::Service, "default"));
}

#[test]
fn the_default_policy_reveals_namespaces() {
    let sees = |allow| {
        rights(&Tenancy::default(), "", AclGrants::default(), allow).sees_namespace(&Tenancy::default())
    };
    assert_eq!([true, false].map(sees), [true, false]);
}

#[test]
fn a_permission_in_any_partition_counts_for_a_token_of_the_default_one() {
    let anywhere = needs::Need::Anywhere(acl::Permission::of(Resource::Acl, Read));
    let rules = r#"partition "team" { acl = "read" }"#;
    assert!(anywhere.check(&caller_hcl("", rules)).is_ok());
    assert!(anywhere.check(&caller_hcl("", "")).is_err());
}

#[test]
fn stored_rules_and_identities_stay_in_their_namespace() {
    let (shop, default) = (Tenancy::new("", "shop"), Tenancy::default());
    let template =
        |name: &str| TemplatedPolicy { template: name.into(), name: "x".into(), datacenters: vec![] };
    let grants = AclGrants {
        nodes: vec![NodeIdentity { node: "x".into(), datacenter: "dc1".into() }],
        templated: ["builtin/node", "builtin/dns", "builtin/api-gateway"].map(template).into(),
        ..AclGrants::default()
    };
    let rules = r#"agent_prefix "" { policy = "write" }"#;
    let (inner, outer) =
        (rights(&shop, rules, grants.clone(), false), rights(&default, rules, grants, false));
    for (resource, level, name) in [
        (Resource::Node, Write, Some("x")),
        (Resource::Agent, Write, Some("x")),
        (Resource::Query, Read, Some("x")),
        (Resource::Service, Read, Some("y")),
        (Resource::Mesh, Read, None),
    ] {
        assert!(outer.allows(resource, level, &default, name), "{resource:?}");
        assert!(!inner.allows(resource, level, &default, name), "{resource:?}");
    }
    assert!(
        inner.allows(Resource::Mesh, Read, &shop, None)
            && inner.allows(Resource::Node, Read, &shop, Some("y"))
    );
}

#[test]
fn a_policy_that_reaches_outside_is_refused() {
    for (partition, namespace, rules, accepted) in [
        ("team", "", r#"partition "team" { mesh = "write" }"#, true),
        ("team", "", r#"partition_prefix "" { mesh = "write" }"#, true),
        ("team", "", r#"partition "default" { operator = "write" }"#, false),
        ("team", "", r#"partition_prefix "d" { mesh = "read" }"#, false),
        ("", "", r#"partition "team" { mesh = "write" }"#, true),
        ("", "shop", r#"agent_prefix "" { policy = "read" }"#, true),
        ("", "shop", r#"agent_prefix "" { policy = "write" }"#, false),
    ] {
        let policy = Box::new(policy(&Tenancy::new(partition, namespace), rules));
        let prepared = objects::prepare(&mut AclCommand::PolicySet { policy, create: true }, 0);
        assert_eq!(prepared.is_ok(), accepted, "{rules}: {prepared:?}");
    }
}

#[test]
fn imported_rows_need_a_service_or_all_reads_in_any_namespace_of_the_partition() {
    let store = store([Command::Register(Box::new(registration("east", "db", "db")))]);
    let (tenancy, peer) = (Tenancy::default(), PeerName::new("east"));
    let (service, lookup) = ("db".into(), ServiceLookup::Plain);
    let query =
        Query::ServiceHealth { tenancy, peer, service, lookup, tags: Vec::new(), passing_only: false };
    let all = r#"service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let writer = r#"service "web" { policy = "write" }"#;
    for (partition, namespace, rules, rows) in [
        ("", "shop", writer, 1),
        ("", "shop", all, 1),
        ("", "", r#"service "db" { policy = "read" } node_prefix "" { policy = "read" }"#, 0),
        ("", "", r#"service_prefix "" { policy = "read" }"#, 0),
        ("team", "", writer, 0),
    ] {
        let (result, ..) =
            reads::run(&store, &query, &[], &caller_hcl(&format!("{partition}/{namespace}"), rules)).unwrap();
        assert!(
            matches!(result, QueryResult::ServiceHealth(found) if found.len() == rows),
            "{partition} {rules}"
        );
    }
}

#[test]
fn only_operators_of_the_default_partition_see_the_others() {
    let store = store([]);
    for (partition, rules, expected) in [
        ("", r#"operator = "read""#, "default other team"),
        ("team", r#"operator = "write""#, "team"),
        ("", r#"mesh = "write""#, "default"),
    ] {
        let query = Query::Partitions { name: None };
        let (result, ..) = reads::run(&store, &query, &[], &caller_hcl(partition, rules)).unwrap();
        let QueryResult::Partitions(rows) = result else { panic!("{result:?}") };
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.name.as_str())).join(" "), expected, "{rules}");
    }
}

#[test]
fn trust_bundles_are_for_the_proxies_of_their_partition() {
    let proxy = caller_hcl("team/shop", r#"service "web" { policy = "write" }"#);
    let of = |name: &str| {
        Some(ServiceRef { name: name.into(), namespace: "shop".into(), partition: "team".into() })
    };
    for (partition, service, allowed) in [
        ("team", None, true),
        ("team", of("web"), true),
        ("team", of("db"), false),
        ("default", None, false),
        ("default", of("web"), false),
    ] {
        let query = Query::Peering(PeeringQuery::TrustBundles { partition: partition.into(), service });
        assert_eq!(needs::need(&query, false).check(&proxy).is_ok(), allowed, "{query:?}");
    }
}

#[test]
fn a_peer_name_does_not_bypass_the_permissions_of_a_registration() {
    let store = store([Command::Register(Box::new(registration("", "db-1", "db")))]);
    let web = caller_hcl("", r#"service "web" { policy = "write" } node "n" { policy = "write" }"#);
    let allowed = |request| needs::check(&store, &web, &Command::Register(Box::new(request))).is_ok();
    assert!(allowed(registration("", "web-1", "web")));
    assert!(!allowed(registration("east", "web-1", "web")));
    let mut takeover = registration("", "db-1", "web");
    takeover.service.as_mut().unwrap().peer = PeerName::new("east");
    assert!(!allowed(takeover));
}

#[test]
fn a_resolver_needs_read_access_to_its_failover_targets_except_at_peers() {
    let rules = r#"service "web" { policy = "write" } service "cache" { policy = "read" }"#;
    let web = caller_hcl("", rules);
    for (target, allowed) in [
        (json!({ "Service": "db" }), false),
        (json!({ "Service": "db", "Datacenter": "dc2" }), false),
        (json!({ "Service": "db", "Peer": "west" }), true),
        (json!({ "Service": "cache" }), true),
        (json!({ "Datacenter": "dc2" }), true),
    ] {
        let entry = json!({ "Kind": "service-resolver", "Name": "web", "Failover": { "*": { "Targets": [target] } } });
        let write =
            Command::ConfigEntrySet { entry: Box::new(api::entry::decode(&entry).unwrap()), cas: None };
        assert_eq!(needs::check(&Store::new(), &web, &write).is_ok(), allowed, "{entry}");
    }
}
