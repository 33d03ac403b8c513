//! Inputs that Consul 1.21.4 does not produce: older versions, Enterprise, and records that cannot be converted.

use super::{entry, load, state};
use serde_json::json;
use types::{
    PeerName, Tenancy,
    acl::{ANONYMOUS, GLOBAL_MANAGEMENT, builtin},
    entry::EntryBody,
    query::{Query, QueryResult},
};

#[test]
fn everything_that_leads_to_a_lost_policy_is_lost() {
    let token = |id: &str, policy: &str, role: &str| {
        (
            17,
            json!({"AccessorID": id, "SecretID": format!("s-{id}"), "Policies": [{"ID": policy}], "Roles": [{"ID": role}]}),
        )
    };
    let rule = |id: &str, method: &str, name: &str| {
        (25, json!({"ID": id, "AuthMethod": method, "BindType": "role", "BindName": name}))
    };
    let method = |name: &str, kind: &str| (27, json!({"Name": name, "Type": kind}));
    let (store, losses) = load(&state(&[
        token("direct", "BAD", "none"),
        token("by-role", "good", "r"),
        token("kept", "good", "deleted"),
        token(ANONYMOUS, "bad", "none"),
        (19, json!({"ID": "bad", "Name": "unreadable", "Rules": "key \"secret\" {"})),
        (19, json!({"ID": "good", "Name": "good", "Rules": "operator = \"read\""})),
        (23, json!({"ID": "r", "Name": "team-a", "Policies": [{"ID": "bad"}]})),
        rule("may-bind", "teams", "team-${value.team}"),
        rule("cannot-bind", "OTHERS", "other-${value.team}"),
        rule("orphan", "odd", "x"),
        method("teams", "jwt"),
        method("others", "jwt"),
        method("odd", "unsupported"),
    ]))
    .unwrap();
    let named: Vec<_> =
        losses.iter().map(|loss| loss.splitn(3, ": ").take(2).collect::<Vec<_>>().join(" ")).collect();
    let anonymous = format!("ACL token (1) {ANONYMOUS}");
    let expected = [
        "ACL policy (1) unreadable",
        "ACL role (1) team-a",
        "ACL token (2) direct, by-role",
        &anonymous,
        "Auth method (1) teams",
        "Auth method (1) odd",
        "Binding rule (2) orphan, may-bind",
    ];
    assert_eq!(named, expected);
    assert!(!losses.concat().contains("s-direct"));
    let works = |secret| store.acl_token_by_secret(secret).is_some();
    assert_eq!(["s-direct", "s-by-role", "s-kept"].map(works), [false, false, true]);
    assert_eq!(store.binding_rule("cannot-bind").unwrap().auth_method, "others");
    let policy = store.acl_policy(&store.acl_token(ANONYMOUS).unwrap().grants.policies[0].id).unwrap();
    let rules = acl::rules::read(&policy.rules, &Tenancy::default()).unwrap().rules;
    assert!(!rules.is_empty() && rules.iter().all(|rule| rule.level == acl::Level::Deny));
}

#[test]
fn an_unknown_field_loses_an_entry_and_lost_intentions_deny() {
    let sources = json!([{"Name": "web", "Peer": "far", "Action": "allow", "OnlyOnWeekdays": true}]);
    let (store, losses) = load(&state(&[
        (22, json!({"Kind": "service-intentions", "Name": "db", "Sources": sources})),
        (22, json!({"Kind": "service-defaults", "Name": "db", "Future": "x"})),
        (22, json!({"Kind": "service-defaults", "Name": "web", "Future": ""})),
        (22, json!({"Kind": "future-kind", "Name": "global"})),
        (22, json!({"Kind": "control-plane-request-limit", "Name": "global", "ReadRate": 0.5, "KV": {"WriteRate": 9}})),
        (22, json!({"Kind": "service-intentions", "Name": "*", "Namespace": "*", "Sources": [{"Name": "*", "Action": "deny"}]})),
    ]))
    .unwrap();
    assert_eq!(losses.len(), 3);
    let (tenancy, about) = (Tenancy::default(), types::query::IntentionsAbout::Destination);
    let query = Query::Intentions { tenancy, about, names: vec!["other".into()] };
    let QueryResult::ConfigEntries(found) = catalog::run_query(&store, &query, &[]).0 else { panic!() };
    assert!(matches!(&found[..], [wildcard] if wildcard.is_for_all_namespaces()), "{found:?}");
    assert_eq!(store.namespaces_of("default").len(), 1);
    assert!(entry(&store, "control-plane-request-limit", "global").is_some());
    for named in ["Sources[0].OnlyOnWeekdays", "\"Future\"", "future-kind/global"] {
        assert!(losses.concat().contains(named), "{named}: {losses:?}");
    }
    assert!(
        entry(&store, "service-defaults", "db").is_none()
            && entry(&store, "service-defaults", "web").is_some()
    );
    let EntryBody::ServiceIntentions(body) = entry(&store, "service-intentions", "db").unwrap().body else {
        panic!()
    };
    let sources: Vec<_> =
        body.sources.iter().map(|s| [&s.peer, &s.name, &s.action].map(|t| t.as_str())).collect();
    assert_eq!(sources, [["far", "web", "deny"], ["", "*", "deny"]]);
}

#[test]
fn a_check_with_an_unknown_field_is_reported_and_kept() {
    let check = json!({"CheckID": "disk", "Status": "critical", "Output": "cut \u{c3}", "Future": 1});
    let (store, losses) =
        load(&state(&[(0, json!({"Node": "n", "Check": check})), (2, json!({"Key": "a\u{ff}"}))])).unwrap();
    let expected = [
        "Check field (1): n/disk: \"Future\" is unknown; the rest is restored",
        "Key (1): a\\xff: its name is not UTF-8",
    ];
    assert_eq!(losses, expected);
    let check = store.check_on(&Tenancy::default(), &PeerName::default(), "n", "disk").unwrap();
    assert_eq!((check.status.as_str(), check.output.as_str()), ("critical", "cut \u{fffd}"));
}

#[test]
fn tenancy_that_the_community_edition_ignores_does_not_take_effect() {
    let rules = "namespace \"default\" { key_prefix \"\" { policy = \"write\" } }";
    let (store, losses) = load(&state(&[
        (19, json!({"ID": "community", "Name": "a", "Rules": rules})),
        (19, json!({"ID": "enterprise", "Name": "b", "Rules": rules, "Namespace": "default"})),
        (22, json!({"Kind": "service-router", "Name": "web", "Routes": [{"Destination": {"Namespace": "shop"}}]})),
    ]))
    .unwrap();
    assert!(store.acl_policy("community").is_none() && store.acl_policy("enterprise").is_some());
    assert!(
        losses.len() == 2 && losses[1].starts_with("Config entry field (1): service-router/web"),
        "{losses:?}"
    );
    assert!(!entry(&store, "service-router", "web").unwrap().looks_elsewhere());
}

#[test]
fn tenants_stay_apart() {
    let key = |partition: &str, namespace: &str| {
        (2, json!({"Key": "k", "Value": namespace, "Partition": partition, "Namespace": namespace}))
    };
    let (store, losses) = load(&state(&[
        (65, json!({"Name": "shop"})),
        key("", "default"),
        key("", "shop"),
        key("eu", "shop"),
    ]))
    .unwrap();
    assert_eq!(losses, ["Enterprise record (1): shop: type 65 cannot be read"]);
    for tenancy in [Tenancy::default(), Tenancy::new("", "shop"), Tenancy::new("eu", "shop")] {
        let query = Query::KvGet { tenancy: tenancy.clone(), key: "k".into() };
        let QueryResult::Kv(Some(found)) = catalog::run_query(&store, &query, &[]).0 else {
            panic!("{tenancy:?}")
        };
        assert_eq!((&found.tenancy, &found.value[..]), (&tenancy, tenancy.namespace().as_bytes()));
    }
    let QueryResult::Tenancies { partitions, namespaces, .. } =
        catalog::run_query(&store, &Query::Tenancies, &[]).0
    else {
        panic!()
    };
    assert_eq!((partitions.len(), namespaces.len()), (1, 2));
}

#[test]
fn older_versions_are_brought_up_to_date() {
    let native = |name: &str| {
        (0, json!({"Node": "n", "Service": {"ID": name, "Service": name, "Connect": {"Native": true}}}))
    };
    let (store, losses) = load(&state(&[
        (32, json!({"Service": {"Name": "db"}, "IP": "\0\0\0\u{7}"})),
        native("db"),
        native("web"),
        (3, json!({"ID": "s", "Node": "n", "Checks": ["serfHealth"], "ModifyIndex": 90})),
        (19, json!({"ID": GLOBAL_MANAGEMENT, "Name": "global-management", "Rules": "acl = \"write\""})),
        (16, json!({"Key": "connect-ca-builtin-serial", "Value": 5000})),
    ]))
    .unwrap();
    assert_eq!((losses.len(), store.index()), (0, 90));
    let address = |id| {
        let service = store.service_on(&Tenancy::default(), &PeerName::default(), "n", id).unwrap();
        service.tagged_addresses.as_ref().unwrap()["consul-virtual"].address.clone()
    };
    assert_eq!(["db", "web"].map(address), ["240.0.0.7", "240.0.0.8"]);
    assert_eq!(store.session(&Tenancy::default(), "s").unwrap().node_checks, ["serfHealth"]);
    assert_eq!(
        store.acl_policy(GLOBAL_MANAGEMENT).unwrap().rules,
        builtin::policy(GLOBAL_MANAGEMENT).unwrap().rules
    );
}

#[test]
fn legacy_acl_objects_are_losses() {
    let (_, losses) = load(&state(&[
        (17, json!({"AccessorID": "a", "SecretID": "s", "Type": "client", "Rules": "key \"\" { policy = \"deny\" }"})),
        (17, json!({"AccessorID": "b", "SecretID": "t", "Type": "management"})),
        (19, json!({"ID": "p", "Name": "p", "Syntax": 1})),
        (4, json!({"ID": "secret"})),
    ]))
    .unwrap();
    assert!(losses.len() == 4 && !losses.concat().contains("secret"), "{losses:?}");
}

#[test]
fn a_vault_ca_keeps_its_roots_and_hides_its_token() {
    let mut config =
        json!({"Address": "https://vault.example", "RootPKIPath": "root/", "IntermediatePKIPath": "leaves/"});
    for (key, value, lost) in [("Token", json!("hvs.secret"), 0), ("AuthMethod", json!({"Type": "aws"}), 1)] {
        config["Token"] = json!(null);
        config[key] = value;
        let records = [
            (13, json!({"ID": "r", "Active": true})),
            (15, json!({"ClusterID": "c", "Provider": "vault", "Config": config})),
        ];
        let (store, losses) = load(&state(&records)).unwrap();
        assert_eq!((losses.len(), store.ca().unwrap().1.len()), (lost, 1), "{losses:?}");
        assert!(!format!("{:?}", store.ca()).contains("hvs.secret"));
    }
}

#[test]
fn a_ca_without_a_usable_key_is_a_loss() {
    for provider in ["consul", "aws-pca"] {
        let records =
            [(13, json!({"ID": "r", "Active": true})), (15, json!({"ClusterID": "c", "Provider": provider}))];
        let (store, losses) = load(&state(&records)).unwrap();
        assert!(
            store.ca().is_none() && losses[0].starts_with(&format!("Mesh CA (1): {provider}: replaced")),
            "{losses:?}"
        );
    }
}
