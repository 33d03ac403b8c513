//! Evaluation of access conditions.

use proxy_plan::{
    Pattern,
    access::{Condition, HeaderLookup, Request, Text},
};
use serde_json::{Value, json};
use std::borrow::Cow;

fn condition(value: &Value) -> Condition {
    let condition = serde_json::from_value(value.clone()).unwrap();
    assert_eq!(&serde_json::to_value(&condition).unwrap(), value);
    condition
}

/// Asserts each condition's expected result for a client at 10.0.0.1, given in IPv4-mapped form as by a dual-stack socket.
#[track_caller]
fn assert_all_hold(request: Option<&Request<'_>>, cases: &[(Value, Option<bool>)]) {
    for (value, expected) in cases {
        assert_eq!(condition(value).holds("::ffff:10.0.0.1".parse().ok(), request), *expected, "{value}");
    }
}

#[test]
fn a_combination_with_an_unknown_part_is_unknown() {
    let (yes, no) = (json!({ "Address": "10.0.0.0/8" }), json!({ "Address": "11.0.0.0/8" }));
    assert_all_hold(
        None,
        &[
            (json!({ "All": [yes, yes] }), Some(true)),
            (json!({ "All": [yes, no] }), Some(false)),
            (json!({ "Any": [no, yes] }), Some(true)),
            (json!({ "Any": [no] }), Some(false)),
            (json!({ "Not": no }), Some(true)),
            (json!({ "Not": "ValidHost" }), None),
            (json!({ "Any": [yes, "ValidHost"] }), None),
        ],
    );
}

#[test]
fn parts_of_a_request() {
    let headers = [(":method", "GET"), (":authority", "Api.example.:80"), ("x-a", "1")];
    let request =
        Request { path: "/a", headers: &headers, client: "192.0.2.1".parse().ok(), ..Request::default() };
    let header = |name, value: Option<&str>, invert| json!({ "Header": { "name": name, "value": value.map(|text| json!({ "Exact": [text, false] })), "invert": invert } });
    let cases = [
        (json!({ "Path": { "Exact": ["/a", false] } }), true),
        (json!({ "Method": ["PUT", "GET"] }), true),
        (json!({ "Method": ["PUT"] }), false),
        (json!({ "ClientAddress": "192.0.2.0/24" }), true),
        (json!({ "ClientAddress": "10.0.0.0/8" }), false),
        (json!({ "Host": "api.example" }), true),
        (json!({ "Host": "*.example." }), true),
        (json!({ "Host": "api.*" }), true),
        (json!({ "Host": "example" }), false),
        (json!("ValidHost"), true),
        (header("X-A", None, false), true),
        (header("x-a", None, true), false),
        (header("x-a", Some("1"), false), true),
        (header("x-a", Some(""), false), false),
        (header("x-a", Some("2"), true), true),
        (header("x-b", Some("2"), true), false),
    ];
    assert_all_hold(Some(&request), &cases.map(|(condition, holds)| (condition, Some(holds))));
    let own_address = json!({ "ClientAddress": "10.0.0.0/8" });
    assert_all_hold(
        Some(&Request::default()),
        &[(own_address, Some(true)), (json!("ValidHost"), Some(false))],
    );
}

#[test]
fn a_repeated_header_matches_joined_or_singly() {
    struct Twice;
    impl HeaderLookup for Twice {
        fn header(&self, _name: &str) -> Option<Cow<'_, str>> {
            Some("a,b".into())
        }
        fn repeated(&self, _name: &str) -> Vec<Cow<'_, str>> {
            vec!["a".into(), "b".into()]
        }
    }
    let exact =
        |text| json!({ "Header": { "name": "x", "value": { "Exact": [text, false] }, "invert": false } });
    let cases = [(exact("a,b"), Some(true)), (exact("b"), Some(true)), (exact("c"), Some(false))];
    assert_all_hold(Some(&Request { headers: &Twice, ..Request::default() }), &cases);
    assert!([("x", "a")].repeated("x").is_empty());
}

#[test]
fn a_claim_counts_only_from_its_provider_and_in_its_shape() {
    let tokens = [("idp".into(), json!({ "user": { "role": "admin" }, "groups": ["ops"] }))];
    let claim = |provider, path: &[&str], value, in_list| json!({ "Claim": { "provider": provider, "path": path, "value": value, "in_list": in_list } });
    let cases = [
        (claim("idp", &["user", "role"], "admin", false), true),
        (claim("idp", &["user", "role"], "admin", true), false),
        (claim("idp", &["user", "role"], "guest", false), false),
        (claim("other", &["user", "role"], "admin", false), false),
        (claim("idp", &["groups"], "ops", true), true),
        (claim("idp", &["groups"], "ops", false), false),
        (claim("idp", &["groups"], "dev", true), false),
        (claim("idp", &["missing"], "", false), false),
    ];
    let request = Request { tokens: &tokens, ..Request::default() };
    assert_all_hold(Some(&request), &cases.map(|(condition, holds)| (condition, Some(holds))));
}

#[test]
fn tests_of_a_text() {
    let texts = ["ab", "AB", "abc", "cab", "cabc", "a"];
    let matching =
        |test: Text| Vec::from_iter(texts.into_iter().filter(|text| test.matches(text).unwrap())).join(" ");
    for (test, exact_case) in [
        (Text::Exact as fn(_, _) -> _, "ab"),
        (Text::Prefix, "ab abc"),
        (Text::Suffix, "ab cab"),
        (Text::Contains, "ab abc cab cabc"),
    ] {
        assert_eq!(matching(test("ab".into(), false)), exact_case);
        assert_eq!(matching(test("aB".into(), true)), exact_case.replacen("ab", "ab AB", 1));
    }
    assert_eq!(matching(Text::Regex("a.".into())), "ab");
    assert_eq!(Text::Regex("(".into()).matches(""), None);
    assert!(!Pattern::<false>::from("(").is_match("("));
}
