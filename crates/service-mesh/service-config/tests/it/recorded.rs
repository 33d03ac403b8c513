//! Compares with recordings from Consul 1.21.4: discovery chains (`chains.jsonl`) and merged registrations (`merged.jsonl`).
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{Request, compile},
    merge,
};
use std::sync::Arc;
use types::{Tenancy, entry::ConfigEntry, record::NodeService};

/// The trust domain of the recordings.
const TRUST_DOMAIN: &str = "11111111-2222-3333-4444-555555555555.consul";

/// Entries as a server stores them.
fn entries(of: &Json) -> Vec<Arc<ConfigEntry>> {
    let said = |entry: &&Json| !entry.is_null();
    let entry = |entry: &Json| {
        let mut entry = api::entry::decode(entry).unwrap();
        // The API normalizes the case of methods and protocols.
        if let types::entry::EntryBody::ServiceDefaults(b) = &mut entry.body {
            b.protocol = b.protocol.to_lowercase().into();
        }
        Arc::new(entry)
    };
    of.as_array().unwrap().iter().filter(said).map(entry).collect()
}

/// Collects the first few differences between two documents.
fn differences(at: &str, ours: &Json, theirs: &Json, out: &mut Vec<String>) {
    match (ours, theirs) {
        (Json::Object(a), Json::Object(b)) => {
            for key in a.keys().chain(b.keys().filter(|k| !a.contains_key(*k))) {
                let none = Json::Null;
                let (a, b) = (a.get(key).unwrap_or(&none), b.get(key).unwrap_or(&none));
                differences(&format!("{at}.{key}"), a, b, out);
            }
        }
        (Json::Array(a), Json::Array(b)) if a.len() == b.len() => {
            for (i, (a, b)) in a.iter().zip(b).enumerate() {
                differences(&format!("{at}[{i}]"), a, b, out);
            }
        }
        _ if ours == theirs || ours.as_f64().is_some() && ours.as_f64() == theirs.as_f64() => {}
        _ => out.push(format!("{at}: {ours} instead of {theirs}")),
    }
}

fn check(file: &str, run: impl Fn(&Json) -> (Json, Json)) {
    let mut wrong = Vec::new();
    for line in file.lines() {
        let case: Json = serde_json::from_str(line).unwrap();
        let (ours, theirs) = run(&case);
        differences(case["name"].as_str().unwrap(), &ours, &theirs, &mut wrong);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn discovery_chains() {
    check(include_str!("chains.jsonl"), |case| {
        let (entries, tenancy) = (entries(&case["entries"]), Tenancy::default());
        let overrides = api::chain::overrides(case["request"].to_string().as_bytes()).unwrap();
        let request =
            Request { service: "main", datacenter: "dc1", trust_domain: TRUST_DOMAIN, overrides: &overrides };
        let chain = match compile(&View::new(&entries, &tenancy), &request) {
            Ok(chain) => chain,
            Err(error) => return (error.to_string().into(), case["chain"].clone()),
        };
        let mut out = Vec::new();
        api::chain::encode(&mut out, &chain, None);
        let mut ours: Json = serde_json::from_slice(&out).unwrap();
        let ours = ours["Chain"].as_object_mut().unwrap();
        ours.retain(|key, _| !key.ends_with("VirtualIPs"));
        (Json::Object(ours.clone()), case["chain"].clone())
    });
}

#[test]
fn merged_registrations() {
    check(include_str!("merged.jsonl"), |case| {
        let (entries, tenancy) = (entries(&case["entries"]), Tenancy::default());
        let body = json!({ "Kind": "connect-proxy", "ID": "p", "Service": "web-proxy", "Port": 20000,
            "Proxy": case["registered"] });
        let request = json!({ "Node": "x", "Address": "10.0.0.1", "Service": body });
        let registered = api::request::register(request.to_string().as_bytes()).unwrap();
        let service: NodeService = *registered.service.unwrap();
        let merged = merge::merged(&View::new(&entries, &tenancy), &service).unwrap_or(service);
        let mut out = Vec::new();
        api::encode::node_service(&mut out, &merged);
        let ours: Json = serde_json::from_slice(&out).unwrap();
        (ours["Proxy"].clone(), case["merged"].clone())
    });
}
