//! Which requests go to Consul during a migration, and in what form.

use crate::common::{Running, TestResponse};
use http_api::HttpConfig;
use rpc::migration::{Effect, HttpCall, HttpReply, MigrationAnswer};
use serde_json::{Value, json};
use std::time::Duration;
use types::{RequestError, error::text::owned_by_consul};

const READ: Effect = Effect::Read { is_stale: false, blocks: None };
const SET: &str = r#"{"KV": {"Verb": "set", "Key": "k"}}"#;
const NODE: &str = r#"{"Node": {"Verb": "set", "Node": {"Node": "n", "Address": "10.0.0.1"}}}"#;

fn answer_with(s: &Running, status: u16, headers: &[(&str, &str)], body: &'static str) {
    let headers =
        headers.iter().map(|&(name, value)| (name.to_owned().into(), value.to_owned().into())).collect();
    *s.agent.consul.lock() =
        Some(MigrationAnswer::Forwarded(HttpReply { status, headers, body: body.into() }));
}

/// Its servers refuse every request in the name of `owner`, and Consul answers each.
async fn migrating(owner: &str) -> Running {
    let config = HttpConfig {
        node_name: "me".into(),
        datacenter: "dc1".into(),
        validate_kv_keys: true,
        ..HttpConfig::default()
    };
    let s = Running::start(config).await;
    *s.state.refuse.lock() = Some(RequestError::Refused(owned_by_consul(owner).into()));
    answer_with(&s, 200, &[], "consul");
    s
}

/// It has learnt that its own servers forward, which would now accept every request themselves.
async fn expecting() -> Running {
    let s = migrating("dc1").await;
    assert!(ask(&s, "PUT /v1/kv/k", "").await.1.is_some());
    *s.state.refuse.lock() = None;
    s
}

/// The response, and the call if the request was forwarded.
async fn ask(s: &Running, request: &str, body: &str) -> (TestResponse, Option<HttpCall>) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let response = s.ask(method, path, body).await;
    (response, std::mem::take(&mut *s.agent.forwarded.lock()).pop().map(|(_, _, call)| call))
}

#[tokio::test]
async fn each_request_is_forwarded_with_its_effect_or_not_at_all() {
    let waits = |wait| Some(Effect::Read { is_stale: false, blocks: Some(Some(Duration::from_secs(wait))) });
    let (write, list) = (Some(Effect::Write), |ops: &[&str]| format!("[{}]", ops.join(",")));
    let exact = |source| format!("PUT /v1/connect/intentions/exact?destination=db&source={source}");
    let (allow, none) = (r#"{"Action": "allow"}"#.to_owned(), String::new);
    let cases = [
        ("GET /v1/kv/k".to_owned(), none(), Some(READ)),
        ("GET /v1/kv/k?stale".into(), none(), Some(Effect::Read { is_stale: true, blocks: None })),
        ("GET /v1/kv/k?index=1".into(), none(), waits(300)),
        ("GET /v1/kv/k?index=1&wait=2s".into(), none(), waits(2)),
        ("GET /v1/kv/k?no-forward".into(), none(), None),
        ("GET /v1/catalog/nodes".into(), none(), None),
        ("PUT /v1/kv/k".into(), none(), write),
        ("PUT /v1/kv/k?ttl=1m".into(), none(), None),
        ("PUT /v1/kv/k?ns=team".into(), none(), None),
        // Only a write that can create the key has to have a valid one.
        ("PUT /v1/kv/k%20".into(), none(), None),
        ("PUT /v1/kv/k%20?release=s".into(), none(), write),
        ("DELETE /v1/kv/k%20".into(), none(), write),
        ("PUT /v1/txn".into(), list(&[SET, SET]), write),
        ("PUT /v1/txn".into(), list(&[&SET.replace("set", "get")]), Some(READ)),
        ("PUT /v1/txn".into(), list(&[&SET.replace("\"k\"", "\"k \"")]), None),
        ("PUT /v1/txn".into(), list(&[&SET.replace("\"k\"", r#""k", "Namespace": "team""#)]), None),
        ("PUT /v1/txn".into(), list(&[NODE]), write),
        ("PUT /v1/txn".into(), list(&[SET, NODE]), None),
        ("PUT /v1/session/renew/b0000000-0000-4000-8000-000000000001".into(), none(), Some(Effect::Renewal)),
        ("PUT /v1/session/destroy/b0000000-0000-4000-8000-000000000001".into(), none(), write),
        (
            "PUT /v1/session/create".into(),
            r#"{"ServiceChecks": [{"ID": "c", "Namespace": "team"}]}"#.into(),
            None,
        ),
        (exact("web"), allow.clone(), write),
        (exact("Default/web"), allow.clone(), write),
        (exact("*/*"), allow.clone(), write),
        (exact("peer:east/web"), allow.clone(), write),
        (exact("team/web"), allow.clone(), None),
        (exact("peer:east/team/web"), allow.clone(), None),
        (exact("default/peer:east/web"), allow.clone(), None),
        (exact("sameness-group:all/web"), allow, None),
    ];
    let s = expecting().await;
    *s.state.refuse.lock() = Some(RequestError::Refused(owned_by_consul("dc1").into()));
    for (request, body, expected) in cases {
        let (response, call) = ask(&s, &request, &body).await;
        assert_eq!(call.map(|call| call.effect), expected, "{request} {body}: {}", response.text());
        assert_eq!(response.text() == "consul", expected.is_some(), "{request} {body}");
    }
}

#[tokio::test]
async fn only_its_own_servers_teach_an_agent_to_forward_at_once() {
    let s = migrating("dc2").await;
    s.ask_with("PUT", "/v1/kv/k?dc=dc2&flags=1&pretty", &[("X-Consul-Token", "t")], b"v").await;
    let (datacenter, token, call) = s.agent.forwarded.lock().pop().unwrap();
    assert_eq!((datacenter.as_deref(), token.expose()), (Some("dc2"), "t"));
    assert_eq!(
        (&*call.method, &*call.path, &*call.query, &*call.body),
        ("PUT", "/v1/kv/k", "flags=1", &b"v"[..])
    );
    *s.state.refuse.lock() = None;
    assert!(ask(&s, "PUT /v1/kv/k", "").await.1.is_none());

    // Only a server knows who owns a node, or what another datacenter does.
    let s = expecting().await;
    for (request, body, is_forwarded) in [
        ("PUT /v1/kv/k", String::new(), true),
        ("PUT /v1/kv/k?dc=dc2", String::new(), false),
        ("PUT /v1/catalog/register", r#"{"Node": "n", "Address": "10.0.0.1"}"#.to_owned(), false),
        ("PUT /v1/txn", format!("[{NODE}]"), false),
    ] {
        assert_eq!(ask(&s, request, &body).await.1.is_some(), is_forwarded, "{request}");
    }
    *s.agent.consul.lock() = Some(MigrationAnswer::NotForwarded);
    for is_tried in [true, false] {
        let (response, call) = ask(&s, "PUT /v1/kv/k", "").await;
        assert_eq!((response.text(), call.is_some()), ("true", is_tried));
    }
}

#[tokio::test]
async fn a_session_gets_the_defaults_of_this_agent() {
    let s = expecting().await;
    for (body, node) in [(json!({ "ServiceChecks": [{ "ID": "c" }] }), "me"), (json!({ "Node": "n" }), "n")] {
        let call = ask(&s, "PUT /v1/session/create", &body.to_string()).await.1.unwrap();
        let sent: Value = serde_json::from_slice(&call.body).unwrap();
        assert_eq!((&sent["Node"], &sent["LockDelay"]), (&json!(node), &json!("15000000000ns")));
        assert_eq!(sent["ServiceChecks"][0], body["ServiceChecks"][0]);
    }
}

#[tokio::test]
async fn a_response_keeps_its_type_and_only_the_headers_that_are_consuls_to_set() {
    let s = expecting().await;
    let text = Some("text/plain; charset=utf-8");
    for (status, given, body, expected) in [
        (200, Some("application/json"), "[]", Some("application/json")),
        (409, Some("application/json"), "{}", Some("application/json")),
        (200, Some("text/html"), "<p>", Some("text/plain")),
        (400, Some("text/html"), "<p>", text),
        (404, None, "", None),
    ] {
        answer_with(&s, status, &Vec::from_iter(given.map(|value| ("content-type", value))), body);
        let response = ask(&s, "GET /v1/kv/k", "").await.0;
        assert_eq!(
            (response.status, response.header("content-type"), response.text()),
            (status, expected, body)
        );
    }
    let headers = [
        ("x-consul-index", true),
        ("retry-after", true),
        ("x-consul-default-acl-policy", false),
        ("set-cookie", false),
    ];
    answer_with(&s, 200, &headers.map(|(name, _)| (name, "7")), "");
    let response = ask(&s, "GET /v1/kv/k", "").await.0;
    for (name, is_passed) in headers {
        assert_eq!(
            response.headers.iter().any(|(own, value)| own.eq_ignore_ascii_case(name) && value == "7"),
            is_passed,
            "{name}"
        );
    }
}
