use super::*;

/// Each line has a kind, and the responses of Consul 1.21.4 and of Praetor after the same write.
const RESPONSES: &str = include_str!("responses.jsonl");

fn bodies(kind: Kind, row: Value) -> std::collections::BTreeMap<Id, Value> {
    let objects = match kind {
        Kind::Node => external_node(&Scope::default(), &row, &Value::Null),
        _ => object(kind, &Scope::default(), row).into_iter().collect(),
    };
    objects.into_iter().map(|(id, object)| (id, object.body)).collect()
}

fn body(kind: Kind, row: Value) -> Option<Value> {
    bodies(kind, row).into_values().next()
}

#[test]
fn both_products_give_the_same_objects() {
    for line in RESPONSES.lines() {
        let (kind, consul, praetor): (Kind, Value, Value) = serde_json::from_str(line).unwrap();
        assert_ne!(consul, praetor);
        let objects = bodies(kind, consul);
        assert!(!objects.is_empty(), "{line}");
        assert_eq!(objects, bodies(kind, praetor));
    }
}

#[test]
fn a_node_or_service_is_registered_together_with_its_checks() {
    let checks =
        json!([{"CheckID": "b", "ServiceID": "s"}, {"CheckID": "n"}, {"CheckID": "a", "ServiceID": "s"}]);
    let objects = bodies(Kind::Node, json!({"Node": "x", "Services": [{"ID": "s"}], "Checks": checks}));
    let found: Vec<_> = objects.values().map(|body| body["Checks"].clone()).collect();
    assert_eq!(found, [json!([checks[1]]), json!([checks[2], checks[0]])]);
}

#[test]
fn a_check_may_spell_its_node_and_service_in_another_case() {
    let node = |check: Value| {
        bodies(Kind::Node, json!({"Node": "SQL-01", "Services": [{"ID": "Db"}], "Checks": [check]}))
    };
    assert_eq!(
        node(json!({"CheckID": "up", "Node": "sql-01", "ServiceID": "DB"})),
        node(json!({"CheckID": "up", "Node": "SQL-01", "ServiceID": "Db"}))
    );
}

#[test]
fn empty_values_that_have_a_meaning_are_kept() {
    let entry = json!({
        "Kind": "k", "Name": "n", "Subsets": {"v1": {}}, "TLS": {"Enabled": false}, "Limit": 0,
        "Config": {"a": "", "b": null, "Namespace": "default"},
    });
    let mut row = entry.clone();
    (row["Mode"], row["Meta"], row["Hosts"]) = (json!(""), json!({}), json!([]));
    assert_eq!(body(Kind::Config, row), Some(entry));
}

#[test]
fn a_token_is_linked_by_name_except_to_built_in_policies() {
    let row = json!({
        "AccessorID": "a", "ExpirationTime": "2030-01-01T02:00:00.123456789+02:00",
        "Policies": [{"ID": "x", "Name": "global-management"}, {"ID": GLOBAL_MANAGEMENT, "Name": "root"}],
    });
    let expected = json!({
        "AccessorID": "a", "ExpirationTime": "2030-01-01T00:00:00.123Z",
        "Policies": [{"ID": GLOBAL_MANAGEMENT}, {"Name": "global-management"}],
    });
    assert_eq!(body(Kind::Token, row), Some(expected));
    assert_eq!(body(Kind::Token, json!({"AccessorID": ANONYMOUS, "SecretID": "anonymous"})), None);
}

#[test]
fn lists_are_written_in_their_order_and_compared_without_it() {
    let rows = |names: [&str; 3]| {
        let links = names.map(|name| json!({"Name": name}));
        let services = names.map(|name| json!({"ServiceName": name}));
        [
            (Kind::Policy, json!({"Name": "x", "Datacenters": names})),
            (Kind::Role, json!({"Name": "x", "Policies": links, "ServiceIdentities": services})),
            (Kind::Token, json!({"AccessorID": "x", "SecretID": "s", "Policies": links, "Roles": links})),
            (Kind::Namespace, json!({"Name": "x", "ACLs": {"PolicyDefaults": links, "RoleDefaults": links}})),
        ]
    };
    for ((kind, row), (_, sorted)) in rows(["c", "a", "b"]).into_iter().zip(rows(["a", "b", "c"])) {
        let (_, found) = object(kind, &Scope::default(), row.clone()).unwrap();
        assert_eq!(found.to_write(), row);
        assert_eq!(found.digest, Object::new(sorted).digest);
    }
}
