//! Evaluates planned permissions against requests.

#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use super::*;
use proxy_plan::access::{Caller, Request};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use types::entry::{ConfigEntry, EntryBody};

fn issuers() -> Issuers {
    Issuers::from([("okta".into(), ("Okta".into(), "issuer".into()))])
}

/// Builds an entry without validation, as an earlier release may have stored it.
fn entry(sources: Json) -> ConfigEntry {
    api::entry::decode(&json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources })).unwrap()
}

fn gateway(permissions: &Json, hops: Option<u32>) -> Access {
    let EntryBody::ServiceIntentions(body) = entry(json!([{ "Name": "*", "Permissions": permissions }])).body
    else {
        unreachable!()
    };
    of_gateway(&body.sources[0].permissions, None, hops, &issuers())
}

fn service(sources: Json, default: bool, trusted_hops: u32) -> Access {
    let callers = Callers::Mesh { trust_domain: "a.consul", forwarded: &[] };
    let chain = Chain { callers, http: true, port: Some(80), trusted_hops };
    let entries = [Arc::new(entry(sources))];
    of_service(chain, &Tenancy::default(), default, &issuers(), &entries::intentions::all(&entries))
}

/// Whether `plan` allows a call from 10.0.0.1. `call` gives the request's headers, `path`, `client` and JWT `claims`.
fn allows(plan: &Access, id: Option<&str>, call: &Json) -> bool {
    let header = |name: &'static str| call[name].as_str().map_or(("", ""), |value| (name, value));
    let tokens = Vec::from_iter(call.get("claims").map(|claims| ("Okta".into(), claims.clone())));
    let request = Request {
        path: call["path"].as_str().unwrap_or("/"),
        headers: &[":method", ":authority", "x-a", "x-forwarded-for"].map(header),
        client: call["client"].as_str().map(|ip| ip.parse().unwrap()),
        forwarded_id: None,
        tokens: &tokens,
    };
    plan.allows(Caller { id, address: "10.0.0.1".parse().ok() }, Some(&request))
}

const WEB: Option<&str> = Some("spiffe://a.consul/ns/default/dc/dc1/svc/web");

fn with(mut conditions: Json, action: &str) -> Json {
    conditions["Action"] = action.into();
    conditions
}

fn jwt(provider: &str, claims: Json) -> Json {
    json!({ "Providers": [{ "Name": provider, "VerifyClaims": claims }] })
}

fn signed(role: Json) -> Json {
    json!({ "claims": { "iss": "issuer", "role": role } })
}

/// Evaluates `conditions` against `call` in four positions: in an allow permission, in a deny permission, and inside the `Not` of each.
/// Returns whether they match in each position.
fn matches(conditions: &Json, hops: Option<u32>, call: &Json) -> [bool; 4] {
    let decide = |permissions| allows(&gateway(&permissions, hops), None, call);
    let (not, others) = (json!({ "Not": [conditions] }), json!({ "Action": "allow" }));
    [
        decide(json!([with(conditions.clone(), "allow")])),
        !decide(json!([with(conditions.clone(), "deny"), others])),
        !decide(json!([with(not.clone(), "allow")])),
        decide(json!([with(not, "deny"), others])),
    ]
}

/// The result of [`matches`] for a condition that cannot be evaluated and therefore fails closed.
const DENIES: [bool; 4] = [false, true, true, false];

#[test]
fn each_condition_matches_only_its_requests() {
    let http = |field: &str, value: Json| json!({ "HTTP": { field: value } });
    let header = |test: &str, value: Json| http("Header", json!([{ "Name": "x-a", test: value }]));
    let claim = |test: &str| json!({ "JWT": jwt("OKTA", json!([{ "Path": ["role"], test: "x" }])) });
    let (path, value) = (|path: &str| json!({ "path": path }), |value: &str| json!({ "x-a": value }));
    let host = |host: &str| json!({ ":authority": host });
    for (conditions, matching, other) in [
        (http("PathExact", "/a".into()), path("/a"), path("/ab")),
        (http("PathPrefix", "/a".into()), path("/ab"), path("/b")),
        (http("PathRegex", "/.b".into()), path("/ab"), path("/a")),
        (http("Methods", json!(["PUT"])), json!({ ":method": "PUT" }), json!({ ":method": "GET" })),
        (header("Exact", "b".into()), value("b"), value("abc")),
        (header("Prefix", "a".into()), value("ab"), value("ba")),
        (header("Suffix", "a".into()), value("ba"), value("ab")),
        (header("Contains", "b".into()), value("abc"), value("ac")),
        (header("Regex", "a+".into()), value("aa"), value("ab")),
        (header("Present", true.into()), value(""), json!({})),
        (http("Header", json!([{ "Name": "x-a", "Exact": "a", "Invert": true }])), value("b"), value("a")),
        (http("Header", json!([{ "Name": "Host", "Exact": "a" }])), host("a"), host("b")),
        (json!({ "Hosts": ["*.example"] }), host("a.example:80"), host("example")),
        (claim("Value"), signed("x".into()), signed(json!(["x"]))),
        (claim("Contains"), signed(json!(["y", "x"])), signed(json!(["y"]))),
        (claim("Contains"), signed("x".into()), json!({ "claims": { "iss": "other", "role": "x" } })),
    ] {
        assert_eq!(matches(&conditions, None, &matching), [true; 4], "{conditions} {matching}");
        assert_eq!(matches(&conditions, None, &other), [false; 4], "{conditions} {other}");
    }
}

#[test]
fn conditions_on_the_connection() {
    for (conditions, expected) in [
        (json!({ "IPs": ["10.0.0.0/8"] }), true),
        (json!({ "IPs": ["192.0.2.1"] }), false),
        (json!({ "RemoteIPs": ["10.0.0.1"] }), true),
        (json!({ "RemoteIPs": ["192.0.2.1"] }), false),
        (json!({ "MutualTLS": false }), true),
        (json!({ "MutualTLS": true }), false),
    ] {
        let call = json!({ "client": "192.0.2.1" });
        for hops in [None, Some(0)] {
            assert_eq!(matches(&conditions, hops, &call), [expected; 4], "{conditions}");
        }
    }
    for (conditions, expected) in [
        (json!({ "Ports": [80] }), true),
        (json!({ "Ports": [81] }), false),
        (json!({ "MutualTLS": true }), true),
    ] {
        let plan = service(json!([{ "Name": "web", "Permissions": [with(conditions, "allow")] }]), false, 0);
        assert_eq!(allows(&plan, WEB, &json!({})), expected);
    }
}

#[test]
fn a_condition_that_cannot_be_evaluated_denies() {
    let inverted = json!({ "HTTP": { "Header": [{ "Name": "x-a", "Exact": "a", "Invert": true }] } });
    for (conditions, call) in [
        (json!({ "IPs": ["nowhere"] }), json!({})),
        (json!({ "Ports": [80] }), json!({})),
        (json!({ "Hosts": ["a.example"] }), json!({ ":authority": "b@c.example" })),
        (json!({ "Hosts": ["*.example"] }), json!({ ":authority": "b@c.example" })),
        (inverted, json!({})),
    ] {
        assert_eq!(matches(&conditions, None, &call), DENIES, "{conditions}");
    }
}

#[test]
fn a_provider_that_cannot_verify_tokens_denies() {
    let (unusable, others) = (jwt("unusable", json!([])), json!({ "Action": "allow" }));
    let only_admin =
        json!({ "HTTP": { "PathPrefix": "/admin" }, "Not": [{ "HTTP": { "PathExact": "/admin/up" } }] });
    let (mut deny, mut allow) = (with(only_admin.clone(), "deny"), with(only_admin, "allow"));
    deny["JWT"] = unusable.clone();
    allow["Not"].as_array_mut().unwrap().push(json!({ "JWT": unusable }));
    for first in [deny, allow] {
        let plan = gateway(&json!([first, others]), None);
        let decisions =
            ["/admin", "/admin/up", "/"].map(|path| allows(&plan, None, &json!({ "path": path })));
        assert_eq!(decisions, [false, true, true], "{first}");
    }
    let empty_key = json!({ "JWT": jwt("okta", json!([{ "Path": [""], "Value": "x" }])) });
    assert!(!matches(&empty_key, None, &json!({ "claims": { "iss": "issuer", "": "x" } }))[0]);
}

#[test]
fn only_a_bare_address_identifies_the_client() {
    let everyone = json!({ "RemoteIPs": ["0.0.0.0/0", "::/0"] });
    let nobody = json!({ "RemoteIPs": ["198.51.100.1"] });
    let bare = [
        "192.0.2.1",
        "::",
        "::ffff:192.0.2.1",
        "1::",
        "::1",
        "1:2::7:8",
        "1:2:3:4:5:6:7:8",
        "1:2:3:4:5:6:7::",
        "::2:3:4:5:6:7:8",
    ];
    let others = [
        "192.0.2.1:80",
        "[::1]",
        "unknown",
        "1:2:3:4:5:6:7",
        "1:2:3:4:5:6:7:8:9",
        "::1:2:3:4:5:6:7:8",
        "1:2:3:4::5:6:7:8",
    ];
    // The gateway appends its own entry to `X-Forwarded-For`.
    for (hops, later) in [(1, ", b"), (2, ", a, b")] {
        let call = |header: String| json!({ "client": "192.0.2.1", "x-forwarded-for": header });
        for client in bare {
            let call = call(format!("forged, {client}{later}"));
            assert_eq!(matches(&everyone, Some(hops), &call), [true; 4], "{call}");
            assert_eq!(matches(&nobody, Some(hops), &call), [false; 4], "{call}");
        }
        for client in others {
            assert_eq!(matches(&everyone, Some(hops), &call(format!("{client}{later}"))), DENIES, "{client}");
        }
        for too_few in [call(later[2..].to_owned()), json!({})] {
            assert_eq!(matches(&everyone, Some(hops), &too_few), [true; 4], "{too_few}");
        }
    }
    let plan = service(json!([{ "Name": "web", "Permissions": [with(everyone, "allow")] }]), false, 1);
    for (header, expected) in [("a, 192.0.2.1", true), ("192.0.2.1, a", false), ("a", false)] {
        assert_eq!(allows(&plan, WEB, &json!({ "x-forwarded-for": header })), expected, "{header}");
    }
}

#[test]
fn a_request_without_the_token_of_an_intention_does_not_fall_through() {
    let of_okta =
        |action| json!({ "Action": action, "HTTP": { "PathPrefix": "/" }, "JWT": jwt("okta", json!([])) });
    let no_providers = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/" }, "JWT": {} });
    let others = json!({ "Action": "allow", "HTTP": { "PathPrefix": "/" } });
    for (first, default, expected) in [
        (of_okta("allow"), false, [true, false]),
        (of_okta("allow"), true, [true, false]),
        (of_okta("deny"), true, [false, true]),
        (of_okta("deny"), false, [false, false]),
        (no_providers, false, [true, true]),
    ] {
        let plan = service(json!([{ "Name": "web", "Permissions": [first, others] }]), default, 0);
        let decisions = [signed(Json::Null), json!({})].map(|call| allows(&plan, WEB, &call));
        assert_eq!(decisions, expected, "{first}, default {default}");
    }
}

#[test]
fn a_source_that_an_earlier_one_covers_has_no_rule() {
    let sources = json!([{ "Name": "web", "Action": "deny" }, { "Name": "WEB", "Action": "deny" }]);
    assert_eq!(service(sources, true, 0).rules.len(), 1);
}
