//! What `/v1/config-txn` submits, and how it reports a refusal.
#![allow(clippy::panic, reason = "a failing test panics")]

use crate::common::Running;
use http_api::HttpConfig;
use serde_json::{Value, json};
use std::sync::Arc;
use types::{
    RequestError,
    command::{Command, EntryChange},
    error::text::{STALE_ENTRY, TWO_DATACENTERS, needs_format},
};

fn defaults(name: &str) -> Value {
    json!({ "Kind": "service-defaults", "Name": name, "ModifyIndex": 3 })
}

/// The expected index of each submitted change.
async fn expected_indexes(s: &Running, query: &str, body: Value) -> Vec<Option<u64>> {
    let response = s.ask("PUT", &format!("/v1/config-txn{query}"), &body.to_string()).await;
    assert_eq!((response.status, response.text()), (200, "true"));
    let Some((_, _, Command::EntryChanges(changes))) = s.state.written.lock().pop() else {
        panic!("no changes")
    };
    changes.iter().map(|(EntryChange::Set { cas, .. } | EntryChange::Delete { cas, .. })| *cas).collect()
}

#[tokio::test]
async fn only_an_entry_that_keeps_stored_fields_is_checked_without_cas() {
    let s = Running::start(HttpConfig::default()).await;
    for name in ["kept", "plain", "gone"] {
        let mut entry = api::entry::decode(&defaults(name)).unwrap();
        entry.index.modify = 7;
        s.state.entries.lock().push(Arc::new(entry));
    }
    let keeping = |name| {
        let mut entry = defaults(name);
        entry["Meta"] = json!({ api::entry::older_clients::FIELDS_KEY: "Ports" });
        entry
    };
    let body = json!({ "Entries": [keeping("kept"), defaults("plain")], "Delete": [keeping("gone")] });
    assert_eq!(expected_indexes(&s, "", body.clone()).await, [Some(7), None, None]);
    assert_eq!(expected_indexes(&s, "?cas", body).await, [Some(3); 3]);
}

#[tokio::test]
async fn a_refusal_has_the_status_of_its_cause() {
    let s = Running::start(HttpConfig::default()).await;
    assert_eq!(s.ask("PUT", "/v1/config-txn", "{}").await.status, 400);
    for (why, status) in [
        (format!("web {STALE_ENTRY}"), 409),
        (TWO_DATACENTERS.to_owned(), 501),
        (needs_format(6, "s1 does not"), 501),
        ("a loop of redirects".to_owned(), 400),
    ] {
        *s.state.refuse.lock() = Some(RequestError::Refused(why.clone().into()));
        let response =
            s.ask("PUT", "/v1/config-txn", &json!({ "Entries": [defaults("web")] }).to_string()).await;
        assert_eq!((response.status, response.text()), (status, &*why));
    }
}
