use super::*;
use crate::{
    admit::{Admitted, Arrival},
    connection::{Connection, PeerCertificate, Session},
    decide::{Environment, Rules},
    routing::Router,
    testing::{admit, head, mesh_connection, plan, rng},
};
use proptest::{collection::vec, prelude::*};
use prost::Message as _;
use proxy_plan::ClientAuth;
use serde_json::{Value as Json, json};
use std::time::Duration;

fn authorizer(protocol: Json) -> Json {
    json!({ "cluster": "c", "timeout": Duration::ZERO, "protocol": protocol, "headers": [], "status_on_error": 403, "reroutes": true, "stat_prefix": "" })
}

fn owning(prefix: &str) -> Json {
    json!({ "Authorize": authorizer(json!({ "Http": { "to_upstream": [{ "Prefix": [prefix, true] }] } })) })
}

fn fields(pairs: &[(&str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

fn grpc_verdict(body: &[u8], status: &str) -> Option<Verdict> {
    let response = CheckResponse {
        body: body.to_vec().into(),
        trailers: fields(&[("grpc-status", status)]),
        ..Default::default()
    };
    let authorizer = plan(authorizer(json!({ "Grpc": { "includes_certificate": false } })));
    verdict(&authorizer, Some(&head("GET /?b=1&%61=2&a=3", &[])), response)
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, message.len() as u8], message].concat()
}

#[test]
fn only_one_complete_message_without_an_objection_allows() {
    for (body, status, expected) in [
        (framed(b"\x0a\0"), "0", Some(true)),
        (framed(b"\x0a\x02\x08\x07"), "0", Some(false)),
        (framed(b"\x12\0"), "0", Some(false)),
        (framed(b"\x2a\0"), "0", None),
        (framed(b""), "13", None),
        (framed(b""), "", None),
        (framed(b"\x0a"), "0", None),
        (framed(b"").repeat(2), "0", None),
        (framed(b"\x0a\x02\x08\x07")[..5].to_vec(), "0", None),
        (vec![1, 0, 0, 0, 0], "0", None),
        (vec![], "0", None),
    ] {
        let allowed = grpc_verdict(&body, status).map(|verdict| matches!(verdict, Verdict::Allowed(_)));
        assert_eq!(allowed, expected, "{body:?} {status}");
    }
}

#[test]
fn a_removed_parameter_has_no_other_spelling() {
    let Some(Verdict::Allowed(allowed)) = grpc_verdict(&framed(b"\x1a\x03\x42\x01a"), "0") else {
        panic!("not allowed")
    };
    assert_eq!(allowed.target.unwrap().as_str(), "/?b=1");
}

/// Returns the forwarded headers and the route after all authorizers allow the request. `answers` has one response per authorizer.
fn decided(
    filters: Json,
    routes: Json,
    sent: &[(&str, &str)],
    answers: &[&[(&str, &str)]],
) -> Option<(HeaderMap, usize)> {
    let table = plan(json!({ "hosts": [{ "domains": ["*"], "routes": routes }] }));
    let rules = Rules {
        http: &plan(json!({ "filters": filters })),
        table: &table,
        router: &Router::new(&table),
        connection: &Connection::default(),
    };
    let mut environment = Environment {
        now: Duration::ZERO,
        unix_seconds: &|| 0,
        rng: &mut rng(),
        keys: &|_| None,
        count: &|_| {},
    };
    let mut request = Admitted { head: head("GET /", sent), client: None };
    request.head.websocket = true;
    let mut decision = rules.decide(&mut request, &mut environment);
    for answer in answers {
        let response = CheckResponse { headers: fields(answer), ..Default::default() };
        let Verdict::Allowed(allowed) = verdict(rules.authorizer(&decision)?, None, response)? else {
            return None;
        };
        rules.resume(allowed, &mut request, &mut environment, &mut decision);
    }
    decision.stages.push(request.clone());
    assert!(
        decision.reply.is_some() || rules.still_allow(rules.http, &decision.stages, &decision.tokens),
        "unchanged rules close a WebSocket"
    );
    decision.reply.is_none().then_some((request.head.headers, decision.route?.1))
}

#[test]
fn every_authorizer_and_every_other_filter_must_allow() {
    let passes = |filters, answers| decided(filters, json!([{}]), &[], &vec![&[][..]; answers]).is_some();
    assert_eq!(
        [0, 1, 2].map(|answers| passes(json!([owning("a"), owning("b")]), answers)),
        [false, false, true]
    );
    assert!(!passes(json!([owning("a"), "Intentions"]), 1));
    assert!(!passes(json!(["Intentions", owning("a")]), 1));
}

#[test]
fn the_authorizers_headers_never_come_from_the_client() {
    let forged = [("x-user", "root"), ("x-user-group", "root"), ("authorization", "root")];
    let answers = [&[("x-user", "ada")][..], &[("host", "b"), ("content-length", "9")]];
    let filters = json!([owning("X-User"), owning("")]);
    assert_eq!(
        decided(filters.clone(), json!([{}]), &forged, &answers).unwrap().0,
        fields(&[("host", "a"), ("x-forwarded-proto", "http"), ("x-user", "ada")])
    );

    let arrival = Arrival {
        http: &plan(json!({ "filters": filters })),
        connection: &Connection::default(),
        edge: false,
        certificate: None,
    };
    let mut trailers = fields(&forged);
    arrival.clean_trailers(&mut trailers);
    assert_eq!(trailers, HeaderMap::new());
}

#[test]
fn routes_and_rules_see_only_the_copies_that_the_authorizer_checks() {
    let names = ["host", "x-user", "x_user", "authorization", "x-other"];
    let http = json!({ "filters": [owning("x-user"), owning("auth")] });
    let admitted = admit(http, "GET /", &names.map(|name| (name, "a"))).unwrap();
    assert_eq!(names.map(|name| admitted.head.headers.contains_key(name)), [true, false, false, true, true]);
}

#[test]
fn a_new_route_does_not_escape_its_own_rules() {
    let matches = json!({ "headers": [{ "name": "x-user" }] });
    let denying = json!({ "Rules": { "default": false, "rules": [] } });
    for (earlier, second, expected) in [
        (json!("RouteAccess"), json!({ "matches": matches }), Some(0)),
        (json!("RouteAccess"), json!({ "matches": matches, "access": denying }), None),
        (json!({ "Jwt": {} }), json!({ "matches": matches, "skip_jwt": true }), Some(0)),
        (json!({ "Jwt": {} }), json!({ "matches": matches }), None),
    ] {
        let result = decided(
            json!([earlier, owning("x-user")]),
            json!([second, { "skip_jwt": true }]),
            &[],
            &[&[("x-user", "ada")]],
        );
        assert_eq!(result.map(|(_, route)| route), expected, "{earlier} {second}");
    }
}

#[test]
fn a_websocket_is_checked_again_as_each_filter_saw_it() {
    let with_user = json!({ "headers": [{ "name": "x-user" }] });
    let denying = json!({ "Rules": { "default": false, "rules": [] } });
    let table = plan(
        json!({ "hosts": [{ "domains": ["*"], "routes": [{ "matches": with_user, "access": denying }, {}] }] }),
    );
    for (reroutes, sent, set, expected) in [
        (false, "x-user", "x-other", false),
        (false, "x-other", "x-user", true),
        (true, "x-other", "x-user", false),
        (true, "x-other", "x-other", true),
    ] {
        let mut authorizer = owning("x-");
        authorizer["Authorize"]["reroutes"] = reroutes.into();
        let http = plan(json!({ "filters": ["RouteAccess", authorizer] }));
        let rules = Rules {
            http: &http,
            table: &table,
            router: &Router::new(&table),
            connection: &Connection::default(),
        };
        let stages = [sent, set].map(|name| Admitted { head: head("GET /", &[(name, "a")]), client: None });
        assert_eq!(
            rules.still_allow(rules.http, &stages, &Default::default()),
            expected,
            "{reroutes} {sent} {set}"
        );
        assert!(!rules.still_allow(rules.http, &stages[..1], &Default::default()));
    }
}

#[test]
fn a_client_chooses_neither_its_principal_nor_a_negative_size() {
    for (accept_untrusted, expected) in [(false, "CN=root"), (true, "")] {
        let session = Session {
            auth: ClientAuth::Ca { roots: "".into(), optional: true, accept_untrusted },
            peer: Some(PeerCertificate { subject: "CN=root".into(), ..Default::default() }),
            ..Session::default()
        };
        let connection = Connection { session: Some(session.into()), ..Connection::default() };
        let request = Head { length: Some(u64::MAX - 9), ..head("POST /", &[]) };
        let record = format::Record::default();
        let facts = Facts { request: Some(&request), ..Facts::new(&connection, &record, "") };
        let sent = grpc::attributes(&facts, false, b"", false);
        assert_eq!(sent.source.unwrap().principal, expected);
        assert_eq!(sent.request.unwrap().http.unwrap().size, i64::MAX);
    }
}

#[test]
fn a_header_may_have_a_raw_value() {
    let Some(Verdict::Allowed(allowed)) =
        grpc_verdict(&framed(b"\x1a\x0a\x12\x08\x0a\x06\x0a\x01a\x1a\x01b"), "0")
    else {
        panic!("not allowed")
    };
    assert_eq!(allowed.request[0].2, "b");
}

#[test]
fn only_listed_headers_reach_an_http_authorizer_and_a_denied_client() {
    let listed = json!([{ "Exact": ["x-listed", true] }]);
    let sent = [("x-listed", "1"), ("location", "/"), ("x-other", "1")];
    let (connection, record, request) =
        (Connection::default(), format::Record::default(), head("GET /", &sent));
    let facts = Facts { request: Some(&request), ..Facts::new(&connection, &record, "") };
    for (to_denied_client, kept) in [(listed.clone(), 2), (json!([]), 3)] {
        let authorizer = plan(authorizer(
            json!({ "Http": { "to_authorizer": listed, "to_denied_client": to_denied_client } }),
        ));
        assert_eq!(
            check_request(&authorizer, &facts, None).unwrap().0.headers,
            fields(&[("host", "a"), sent[0]])
        );
        let response = CheckResponse {
            status: StatusCode::FOUND,
            headers: fields(&sent),
            body: "no".into(),
            ..Default::default()
        };
        let Some(Verdict::Denied(reply)) = verdict(&authorizer, None, response) else { panic!("not denied") };
        assert_eq!((HeaderMap::from_iter(reply.headers), reply.body), (fields(&sent[..kept]), "no".into()));
    }
}

#[test]
fn a_grpc_authorizer_gets_the_clients_address_and_learns_of_a_partial_body() {
    let (connection, record, request) =
        (mesh_connection("spiffe://a"), format::Record::default(), head("POST /", &[]));
    let facts = Facts { request: Some(&request), ..Facts::new(&connection, &record, "") };
    let authorizer = plan(authorizer(json!({ "Grpc": { "includes_certificate": false } })));
    let (call, body) =
        check_request(&authorizer, &facts, Some(&BodyPrefix { bytes: "a".into(), is_partial: true }))
            .unwrap();
    let sent = messages::CheckRequest::decode(&body[5..]).unwrap().attributes.unwrap();
    assert_eq!(call.version, http::Version::HTTP_2);
    assert_eq!(sent.source.unwrap().address.unwrap().socket_address.unwrap().address, "10.0.0.9");
    assert_eq!(sent.request.unwrap().http.unwrap().headers["x-envoy-auth-partial-body"], "true");
}

proptest! {
    #[test]
    fn no_message_that_ends_with_a_denying_status_allows(inner in vec(0..0x50_u8, 0..12)) {
        let message = [&[0x1a, inner.len() as u8], &inner[..], b"\x0a\x02\x08\x07"].concat();
        prop_assert!(!matches!(grpc_verdict(&framed(&message), "0"), Some(Verdict::Allowed(_))));
    }
}

#[test]
fn a_websocket_closes_when_its_authorizers_would_get_another_request() {
    let http = |names: &str| plan(json!({ "filters": Vec::from_iter(names.split_whitespace().map(owning)) }));
    let table = plan(json!({ "hosts": [{ "domains": ["*"], "routes": [{}] }] }));
    let stages = [(); 3].map(|()| Admitted { head: head("GET /", &[]), client: None });
    for (now, expected) in
        [("a b", true), ("a", true), ("", true), ("b", false), ("b a", false), ("a b c", false)]
    {
        let rules = Rules {
            http: &http(now),
            table: &table,
            router: &Router::new(&table),
            connection: &Connection::default(),
        };
        assert_eq!(rules.still_allow(&http("a b"), &stages, &Default::default()), expected, "{now}");
    }
}

#[test]
fn an_appended_value_gets_the_separator_of_its_header() {
    for (name, expected) in [("cookie", "a=1; b=2; c=3"), ("x-roles", "a=1,b=2,c=3")] {
        let mut headers = fields(&[(name, "a=1"), (name, "b=2")]);
        HeaderEdit(Edit::Append, name.parse().unwrap(), HeaderValue::from_static("c=3")).apply(&mut headers);
        assert_eq!(headers, fields(&[(name, expected)]));
    }
}

#[test]
fn an_authorizer_keeps_verified_claims_and_removes_any_header_but_the_framing() {
    let mut request = head("GET /", &["x-user", "x-user-group", "x-drop"].map(|name| (name, "a")));
    let allowed = Allowed { removed: vec![header::HOST, "x-drop".parse().unwrap()], ..Allowed::default() };
    let earlier = [plan(json!({ "Jwt": { "claim_headers": ["x-user"] } }))];
    allowed.apply(&plan(owning("x-user")["Authorize"].take()), &earlier, &mut request);
    let kept = ["host", "x-user", "x-user-group", "x-drop"].map(|name| request.headers.contains_key(name));
    assert_eq!(kept, [true, true, false, false]);
}
