use super::*;
use crate::testing::{head, keys, plan, token};
use serde_json::json;

/// `{"iss":"idp","exp":1000,"user":{"id":7}}`, signed with HS256 and the secret `secret`.
const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJpc3MiOiJpZHAiLCJleHAiOjEwMDAsInVzZXIiOnsiaWQiOjd9fQ.etzJ4n5mBpodsEOSgLlt1uDExuFwVuWjjp0ArI_NAlw";

fn verify_at(now: u64, keys: &Json, line: &str, headers: &[(&str, &str)]) -> Result<Head, u16> {
    let provider = json!({ "name": "p", "issuer": "idp", "claims_to_headers": [["user.id", "x-user"]], "cache_size": 1 });
    let settings =
        plan(json!({ "providers": [provider], "groups": [{ "providers": ["p"], "reject": true }] }));
    let keys = Arc::new(KeySet::read(json!({ "keys": [keys] }).to_string().as_bytes()).unwrap());
    let mut request = head(line, headers);
    verify(&settings, &mut request, &|_| Some(keys.clone()), now).map_err(|reply| reply.status.as_u16())?;
    Ok(request)
}

#[test]
fn a_valid_token_becomes_headers_and_any_invalid_one_is_rejected() {
    let (key, bearer) = (json!({ "kty": "oct", "k": "c2VjcmV0" }), format!("Bearer {TOKEN}"));
    let header = ("authorization", bearer.as_str());
    let passed = verify_at(1060, &key, &format!("GET /?a=1&access_token={TOKEN}"), &[header]).unwrap();
    assert_eq!((passed.target.as_str(), passed.headers.get("authorization")), ("/?a=1", None));
    assert_eq!(passed.headers["x-user"], "7");
    assert!(!verify_at(0, &key, "GET /", &[]).unwrap().headers.contains_key("x-user"));
    assert_eq!(verify_at(1061, &key, "GET /", &[header]).err(), Some(401));
    assert_eq!(verify_at(0, &key, "GET /?access_token=a.b.c", &[header]).err(), Some(401));
    let list = format!("{bearer}, Bearer a.b.c");
    for ambiguous in [&[("authorization", list.as_str())][..], &[header, ("authorization", "Basic YTpi")]] {
        assert_eq!(verify_at(0, &key, "GET /", ambiguous).err(), Some(401));
    }
    let unsigned = format!("GET /?access_token=eyJhbGciOiJub25lIn0.{}.", TOKEN.split('.').nth(1).unwrap());
    assert_eq!(verify_at(0, &key, &unsigned, &[]).err(), Some(401));
    for other in
        [json!({ "kty": "oct", "k": "b3RoZXI" }), json!({ "kty": "RSA", "n": "c2VjcmV0", "e": "AQAB" })]
    {
        assert_eq!(verify_at(0, &other, "GET /", &[header]).err(), Some(401));
    }
}

#[test]
fn claims_must_fit_the_provider_and_the_time() {
    let provider = plan(json!({ "issuer": "idp", "audiences": ["https://api/"], "clock_skew_seconds": 10 }));
    for (name, value, expected) in [
        ("iss", json!("other"), Err(WRONG_ISSUER)),
        ("aud", json!(["other", "http://api"]), Ok(())),
        ("aud", json!("other"), Err(WRONG_AUDIENCE)),
        ("aud", Json::Null, Err(WRONG_AUDIENCE)),
        ("nbf", json!(110), Ok(())),
        ("nbf", json!(111), Err("Jwt not yet valid")),
        ("exp", json!(90), Ok(())),
        ("exp", json!(89), Err("Jwt is expired")),
        ("exp", json!("never"), Err("Jwt payload has an invalid time")),
    ] {
        let mut claims = json!({ "iss": "idp", "aud": "api" });
        claims[name] = value;
        assert_eq!(check(&provider, &token(&claims), Some(&keys()), 100).map(drop), expected, "{claims}");
    }
    assert_eq!(check(&Provider::default(), &token(&json!({})), None, 0), Err("Jwks remote fetch is failed"));
    assert!(KeySet::read(br#"{ "keys": [] }"#).is_none());
}

#[test]
fn a_provider_looks_only_where_it_is_told_to() {
    let headers =
        [("authorization", "Bearer default"), ("x-a", "Key 1"), ("x-a", "Key 2"), ("cookie", "c=3")];
    let request = head("GET /?access_token=query&p=4", &headers);
    for (provider, expected) in [
        (json!({}), &["default", "query"][..]),
        (json!({ "headers": [["x-a", "Key"]] }), &["1", "2"]),
        (json!({ "cookies": ["c"] }), &["3"]),
        (json!({ "parameters": ["p"] }), &["4"]),
    ] {
        assert_eq!(find(&plan(provider), &request), expected);
    }
}

#[test]
fn the_cache_of_signatures_is_bounded() {
    for (size, expected) in [(None, 0), (Some(2), 2), (Some(0), CACHE_DEFAULT)] {
        let keys = keys();
        for n in 0..CACHE_DEFAULT + 2 {
            keys.verifies(&token(&json!({ "n": n })), size).unwrap();
        }
        assert_eq!(keys.verified.lock().len(), expected, "{size:?}");
    }
}

#[test]
fn a_group_reports_the_error_of_the_tokens_own_issuer() {
    let outcome = |reject: bool, tokens: &[&Json]| {
        let providers =
            ["a", "b", "c"].map(|name| json!({ "name": name, "issuer": name, "audiences": ["api"] }));
        let settings = plan(
            json!({ "providers": providers, "groups": [{ "providers": ["a", "b", "c"], "reject": reject }] }),
        );
        let query: String = tokens.iter().map(|claims| format!("&access_token={}", token(claims))).collect();
        let verified = verify(&settings, &mut head(&format!("GET /?{query}"), &[]), &|_| Some(keys()), 0);
        verified
            .map(|tokens| String::from_iter(tokens.iter().map(|(name, _)| name.as_str())))
            .map_err(|reply| reply.status.as_u16())
    };
    let (valid, other_audience) = (json!({ "iss": "b", "aud": "api" }), json!({ "iss": "b" }));
    assert_eq!(outcome(true, &[&valid; TOKENS_MAX]), Ok("b".to_owned()));
    assert_eq!(outcome(true, &[&valid; TOKENS_MAX + 1]), Err(401));
    assert_eq!(outcome(true, &[&other_audience]), Err(403));
    assert_eq!(outcome(true, &[&json!({ "iss": "d" })]), Err(401));
    assert_eq!(outcome(false, &[&other_audience]), Ok(String::new()));
}

#[test]
fn claims_and_the_payload_are_forwarded_as_headers() {
    let copies = ["text", "list", "null"].map(|name| [name, name]);
    let provider =
        plan(json!({ "forward": true, "claims_to_headers": copies, "payload_header": ["payload", true] }));
    let mut request = head("GET /", &[("authorization", "Bearer a")]);
    forward(&provider, &mut request, &json!({ "text": "a", "list": [1], "null": null }), b"{}");
    let found = ["authorization", "text", "list", "null", "payload"]
        .map(|name| crate::head::text(request.headers.get(name)));
    assert_eq!(found, ["Bearer a", "a", "WzFd", "", "e30="]);
}
