use super::*;
use serde_json::json;

fn text(value: Json) -> String {
    let mut out = Vec::new();
    encode(&mut out, &decode(&value).unwrap());
    String::from_utf8(out).unwrap()
}

fn refusal(value: Json) -> String {
    decode(&value).unwrap_err().to_string()
}

#[test]
fn empty_parts_are_shown_as_clients_expect_them() {
    assert_eq!(
        text(json!({"Kind":"service-defaults","Name":"web"})),
        r#"{"Kind":"service-defaults","Name":"web","Protocol":"","TransparentProxy":{},"MeshGateway":{},"Expose":{},"CreateIndex":0,"ModifyIndex":0}"#
    );
    assert_eq!(
        text(json!({"Kind":"proxy-defaults"})),
        r#"{"Kind":"proxy-defaults","Name":"","Config":null,"TransparentProxy":{},"MeshGateway":{},"Expose":{},"AccessLogs":{},"CreateIndex":0,"ModifyIndex":0}"#
    );
    assert_eq!(
        text(json!({"Kind":"mesh"})),
        r#"{"Kind":"mesh","TransparentProxy":{"MeshDestinationsOnly":false},"CreateIndex":0,"ModifyIndex":0}"#
    );
}

#[test]
fn other_spellings_and_types_are_taken() {
    let entry = decode(&json!({
        "kind": "service-resolver", "name": 7, "connect_timeout": "15s", "RequestTimeout": 2_000_000_000,
        "subsets": {"v1": {"only_passing": 1}}, "load_balancer": [{"hash_policies": {"field": "header", "field_value": "x"}}],
    }))
    .unwrap();
    assert_eq!(entry.name, "7");
    let mut out = Vec::new();
    encode(&mut out, &entry);
    assert_eq!(
        String::from_utf8(out).unwrap(),
        r#"{"Kind":"service-resolver","Name":"7","Subsets":{"v1":{"OnlyPassing":true}},"ConnectTimeout":"15s","RequestTimeout":"2s","LoadBalancer":{"HashPolicies":[{"Field":"header","FieldValue":"x"}]},"CreateIndex":0,"ModifyIndex":0}"#
    );
}

#[test]
fn weights_are_written_without_a_needless_fraction() {
    let out = text(json!({"Kind":"service-splitter","Name":"a","Splits":[{"Weight":90},{"Weight":"9.5"}]}));
    assert!(out.contains(r#""Splits":[{"Weight":90},{"Weight":9.5}]"#), "{out}");
}

#[test]
fn invalid_entries_get_specific_errors() {
    for (value, expected) in [
        (json!(null), "Payload does not contain a kind/Kind key at the top level"),
        (json!({}), "Payload does not contain a kind/Kind key at the top level"),
        (json!({"KIND":"mesh"}), "Payload does not contain a kind/Kind key at the top level"),
        (json!([]), "'' expected a map, got 'slice'"),
        (json!({"Kind":1}), "Kind value in payload is not a string"),
        (json!({"Kind":"bogus"}), "invalid config entry kind: bogus"),
        (
            json!({"Kind":"service-defaults","MeshGateway":{"Bogus":1}}),
            "1 error occurred:\n\t* invalid config key \"MeshGateway.Bogus\"\n\n",
        ),
        (
            json!({"Kind":"exported-services","Services":[{"Name":"a"},{"Consumers":[{"PeerName":"p"}]}]}),
            "1 error occurred:\n\t* invalid config key \"Services[1].Consumers[0].PeerName\"\n\n",
        ),
        (
            json!({"Kind":"service-resolver","Subsets":{"v1":{"x":1}}}),
            "1 error occurred:\n\t* invalid config key \"Subsets[v1].x\"\n\n",
        ),
        (
            json!({"Kind":"api-gateway","Listeners":[{"Override":{"JWT":{"Provider":"a"}}}]}),
            "1 error occurred:\n\t* invalid config key \"Listeners[0].Override.JWT.Provider\"\n\n",
        ),
        (json!({"Kind":"mesh","Name":"x"}), "1 error occurred:\n\t* invalid config key \"Name\"\n\n"),
        (
            json!({"Kind":"service-defaults","MaxInboundConnections":"abc"}),
            "1 error(s) decoding:\n\n* cannot parse 'MaxInboundConnections' as int: write a whole number, without a unit",
        ),
        (
            json!({"Kind":"service-resolver","ConnectTimeout":"bogus"}),
            "1 error(s) decoding:\n\n* error decoding 'ConnectTimeout': invalid duration; write a duration such as 200ms, 30s, 5m or 24h",
        ),
        (
            json!({"Kind":"service-defaults","Name":{"a":1},"Expose":"x"}),
            "2 error(s) decoding:\n\n* 'Expose' expected a map, got 'string'\n* 'Name' expected a string, got 'map'",
        ),
    ] {
        assert_eq!(refusal(value), expected);
    }
}

#[test]
fn encoded_entries_round_trip() {
    for kind in EntryKind::ALL {
        let mut out = Vec::new();
        encode(&mut out, &ConfigEntry::new(*kind, "x"));
        let mut again = Vec::new();
        encode(&mut again, &decode(&serde_json::from_slice(&out).unwrap()).unwrap());
        let name = if kind.is_named() { "\"Name\":\"x\"" } else { "" };
        assert!(String::from_utf8_lossy(&again).contains(name));
        assert_eq!(out, again, "{kind}");
    }
}

#[test]
fn a_hash_follows_the_content_alone() {
    let mut entry = decode(&json!({"Kind":"service-defaults","Name":"web"})).unwrap();
    let before = content_hash(&entry);
    entry.index.modify = 9;
    assert_eq!(content_hash(&entry), before);
    entry.meta.insert("a".into(), "b".into());
    assert_ne!(content_hash(&entry), before);
}

#[test]
fn nesting_is_bounded() {
    let mut value = json!("x");
    for _ in 0..200 {
        value = json!([value]);
    }
    let deep = json!({"Kind":"service-router","Name":"a","Routes": value});
    assert!(decode(&deep).is_err());
}

#[test]
fn entries_carry_their_tenancy() {
    let request = Tenancy::new("far", "shop");
    for (fields, partition, namespace) in [
        (json!({}), "far", "shop"),
        (json!({"Namespace": ""}), "far", "shop"),
        (json!({"namespace": "default"}), "far", "default"),
        (json!({"Partition": "near", "Namespace": "team"}), "near", "team"),
    ] {
        let mut value = json!({"Kind": "service-defaults", "Name": "web"});
        value.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let entry = decode_for(&value, &request).unwrap();
        assert_eq!(entry.tenancy, Tenancy::new(partition, namespace), "{value}");
        let mut shown = Vec::new();
        encode(&mut shown, &entry);
        let again = decode(&serde_json::from_slice(&shown).unwrap()).unwrap();
        assert_eq!(again.tenancy, entry.tenancy, "what is shown can be written back");
    }
}

#[test]
fn the_content_hash_is_that_of_released_servers() {
    assert_eq!(content_hash(&ConfigEntry::new(EntryKind::ServiceResolver, "web")), 0x2ade_3cdf_369b_644a);
}
