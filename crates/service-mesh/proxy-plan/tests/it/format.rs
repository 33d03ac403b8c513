//! The JSON form of plans. Agents and proxies of different releases exchange plans, so the recorded files are append-only.

use proxy_plan::{access, *};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Recorded resources of each plan format version, one JSON document per line.
const RECORDED: &str =
    concat!(include_str!("format-1.jsonl"), include_str!("format-2.jsonl"), include_str!("format-3.jsonl"));

#[test]
fn each_format_is_read_and_written_as_recorded() {
    let mut changed = Vec::new();
    for line in RECORDED.lines() {
        let plan: Resource = serde_json::from_str(line).unwrap();
        changed.extend(Some(serde_json::to_string(&plan).unwrap()).filter(|written| written != line));
    }
    assert!(changed.is_empty(), "now written as:\n{}", changed.join("\n"));
}

/// Returns an enum's variant names, parsed from serde's "unknown variant" error.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"\"").err().map(|error| error.to_string()).unwrap_or_default();
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

#[test]
fn every_variant_is_recorded() {
    macro_rules! all {
        ($($name:ty),*) => { [$((stringify!($name), variants::<$name>())),*] };
    }
    let enums = all![
        Resource,
        Discovery,
        UpstreamProtocol,
        Balancer,
        Protocol,
        Routes,
        ForwardCert,
        ForwardedFor,
        EscapedSlashes,
        Underscores,
        Filter,
        AuthorizerProtocol,
        Keys,
        Address,
        Direction,
        Ports,
        Handler,
        LogSink,
        LogFormat,
        Collector,
        PathMatch,
        ValueMatch,
        Action,
        Destination,
        PathRewrite,
        RetryOn,
        HashKey,
        Status,
        RouteAccess,
        Source,
        SecretValue,
        Certificate,
        TlsVersion,
        ClientAuth,
        Trust,
        AltName,
        access::Source,
        access::Decision,
        access::Condition,
        access::Text
    ];
    for (name, variants) in enums {
        assert!(!variants.is_empty(), "{name}");
        for variant in variants {
            assert!(RECORDED.contains(&format!("\"{variant}\"")), "{name}::{variant}");
        }
    }
}

/// The JSON pointer of each object in a value.
fn objects(value: &Value, at: &str) -> Vec<String> {
    let inner = |(key, value): (String, &Value)| objects(value, &format!("{at}/{key}"));
    match value {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, value)| (key.clone(), value))
            .flat_map(inner)
            .chain([at.to_owned()])
            .collect(),
        Value::Array(items) => {
            items.iter().enumerate().map(|(i, item)| (i.to_string(), item)).flat_map(inner).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn an_unknown_field_is_refused_anywhere() {
    for line in RECORDED.lines() {
        let plan: Value = serde_json::from_str(line).unwrap();
        for at in objects(&plan, "") {
            let mut later = plan.clone();
            later.pointer_mut(&at).unwrap()["later"] = true.into();
            assert!(serde_json::from_value::<Resource>(later).is_err(), "{at}");
        }
    }
}
