use super::{check, entry};
use crate::read;
use serde_json::{Value, json};
use types::entry::{Decimal, EntryBody};

const ACCESSOR: &str = "a0000000-0000-4000-8000-000000000001";

fn limit(fields: Value) -> Value {
    entry("control-plane-request-limit", fields)
}

#[test]
fn errors_name_the_field() {
    let rate = |place: &str| format!("{place} must be a positive number, 0 for unset or -1 for unlimited");
    let tokens = |overrides: Value| limit(json!({"Tokens": {"Overrides": overrides}}));
    check(vec![
        (limit(json!({"Name": ""})), "Name is required"),
        (limit(json!({"Name": "*"})), "Name \"*\" must not contain '*', '/' or control characters"),
        (
            limit(json!({"Partition": "edge"})),
            "Partition and Namespace must be \"default\": the entry applies to all of them",
        ),
        (
            limit(json!({"Mode": "on"})),
            "Mode must be \"enforcing\", \"permissive\" or \"disabled\", not \"on\"",
        ),
        (limit(json!({"ReadRate": -2})), &rate("ReadRate")),
        (limit(json!({"KV": {"WriteRate": -0.5}})), &rate("KV.WriteRate")),
        (limit(json!({"Tokens": {"ReadRate": -2}})), &rate("Tokens.ReadRate")),
        (tokens(json!([{"AccessorID": ACCESSOR, "ReadRate": -2}])), &rate("Tokens.Overrides[0].ReadRate")),
        (tokens(json!([{"AccessorID": "web"}])), "Tokens.Overrides[0].AccessorID must be a UUID"),
        (
            tokens(json!([{"AccessorID": ACCESSOR}, {"AccessorID": ACCESSOR.to_uppercase()}])),
            "Tokens.Overrides[1].AccessorID is listed more than once",
        ),
        (tokens(json!(vec![json!({}); 1025])), "Tokens.Overrides exceeds maximum element count 1024"),
    ]);
}

#[test]
fn it_is_permissive_by_default_and_needs_format_3() {
    let fields = json!({"read_rate": 0.5, "connect_ca": [{"write_rate": -1}], "Subscribe": {"ReadRate": 1}});
    let entry = read(&limit(fields)).unwrap();
    let EntryBody::RequestLimit(b) = &entry.body else { panic!("another kind") };
    assert_eq!((b.mode.as_str(), b.rates.read_rate, entry.format()), ("permissive", Decimal(5000), 3));
    assert_eq!(b.connect_ca.as_ref().unwrap().write_rate, Decimal(-10_000));
    assert_eq!(crate::warnings(&entry), ["no request is counted in Subscribe"]);
}

#[test]
fn the_global_entries_are_validated_and_warn_of_what_has_no_effect() {
    let global = |config: Value| json!({"Kind": "rate-limit", "Name": "global", "config": config});
    check(vec![
        (entry("rate-limit", json!({})), "Name must be \"global\""),
        (global(json!({"ReadRate": -1})), "Config.ReadRate cannot be negative; leave it out for no limit"),
    ]);
    for (value, warnings) in [
        (global(json!({"WriteRate": 0, "priority": true, "excludeEndpoints": null})), 0),
        (global(json!({"WriteRate": 5})), 1),
        (global(json!({"Priority": true, "ExcludeEndpoints": ["Health.Check"]})), 1),
        (global(json!({"Priority": true, "ExcludeEndpoints": ["Health.Read", "KV.Write"]})), 0),
        (json!({"Kind": "product-usage", "Name": "global", "Enabled": true}), 1),
    ] {
        assert_eq!(crate::warnings(&read(&value).unwrap()).len(), warnings, "{value}");
    }
}
