use super::*;
use crate::testing::{admit, head, mesh_connection, parts, plan, rng};
use serde_json::{Value, json};

const HOST: (&str, &str) = ("host", "a");

/// Admits a request on a mesh connection. The connection's `x-forwarded-client-cert` element is the literal text `own`.
fn admit_in_mesh(http: Value, edge: bool, headers: &[(&str, &str)]) -> HeaderMap {
    let (http, connection, own) = (plan(http), mesh_connection("web"), HeaderValue::from_static("own"));
    let arrival = Arrival { http: &http, connection: &connection, edge, certificate: Some(&own) };
    arrival.admit(parts("GET /", &[&[HOST], headers].concat()), &mut rng()).unwrap().head.headers
}

#[test]
fn an_absolute_target_replaces_the_host_only_in_http_1() {
    let request = || parts("GET http://a+b:80/é?é", &[("host", "c")]);
    let head = validate(request()).unwrap();
    assert_eq!((head.authority(), head.target.as_str()), ("a+b:80", "/%C3%A9?%C3%A9"));
    let mut http2 = request();
    http2.version = Version::HTTP_2;
    assert_eq!(validate(http2).unwrap_err().status, 400);
}

#[test]
fn only_the_expectation_that_the_proxy_meets_is_removed() {
    let is_kept = |value| head("GET /", &[("expect", value)]).headers.contains_key("expect");
    assert_eq!(["100-Continue", "other"].map(is_kept), [false, true]);
}

#[test]
fn what_was_taken_out_of_a_head_is_validated_too() {
    let with_target = |raw: &[u8]| {
        let mut request = parts("GET /", &[("host", "a")]);
        request.extensions.insert(RawTarget(raw.to_vec()));
        request
    };
    assert_eq!(validate(with_target(b"/b?<")).unwrap().target.as_str(), "/b?<");
    assert_eq!(validate(with_target(b"/b?<\r")).unwrap_err().status, 400);
    let mut folded = with_target(b"/");
    folded.extensions.insert(AmbiguousFraming);
    assert_eq!(validate(folded).unwrap_err().status, 400);
}

#[test]
fn cookies_count_as_one_field() {
    let head = head("GET /", &[("cookie", "a=b"); 200]);
    assert_eq!(head.cookies("a").count(), 200);
}

#[test]
fn ambiguous_requests_are_refused() {
    let host = ("host", "a");
    for (target, headers, status) in [
        ("GET /", &[][..], 400),
        ("GET /", &[host, host], 400),
        ("GET http://b/", &[host, host], 400),
        ("GET /", &[("host", "a,b")], 400),
        ("GET /", &[("host", "user@a")], 400),
        ("GET /", &[("host", "a:1:2")], 400),
        ("delete /", &[host], 400),
        ("GET /", &[host, ("connection", "X-Forwarded-For")], 400),
        ("CONNECT a:1", &[], 403),
        ("OPTIONS *", &[host], 404),
        ("POST /", &[host, ("transfer-encoding", "gzip, chunked")], 501),
        ("POST /", &[host, ("content-length", "1"), ("content-length", "2")], 400),
        ("POST /", &[host, ("content-length", "+1")], 400),
        ("GET /", &[host, ("connection", "upgrade"), ("upgrade", "spdy/3.1")], 403),
        ("GET /", &[host, ("connection", "upgrade"), ("upgrade", "websocket"), ("content-length", "1")], 400),
        ("GET /", &[("host", "")], 400),
        ("GET /", &[("host", "[a]")], 400),
        ("POST /", &[host, ("transfer-encoding", "chunked"), ("content-length", "1")], 400),
        ("POST /", &[host, ("connection", "upgrade"), ("upgrade", "websocket")], 400),
        ("GET /", &[("accept", "a"); 101], 431),
    ] {
        let refused = admit(json!({}), target, headers).map(drop).map_err(|reply| reply.status.as_u16());
        assert_eq!(refused, Err(status), "{target} {headers:?}");
    }
}

#[test]
fn repeated_forwarded_for_fields_become_one_list() {
    let head = head("GET /", &["192.0.2.1", "", "unknown"].map(|value| ("x-forwarded-for", value)));
    assert_eq!(Vec::from_iter(head.headers.get_all("x-forwarded-for")), ["192.0.2.1,unknown"]);
}

#[test]
fn a_client_can_neither_set_nor_remove_the_headers_of_proxies() {
    let headers = [
        ("host", "a"),
        ("connection", "host, x-secret, x-request-id, Upgrade"),
        ("upgrade", "h2c"),
        ("x-secret", "1"),
        ("x-user", "admin"),
        ("x-envoy-retry-on", "5xx"),
        ("x-forwarded-client-cert", "URI=forged"),
        ("cookie", "a=1"),
        ("cookie", " b=2\t"),
    ];
    let http = json!({ "filters": [{ "Jwt": { "claim_headers": ["x-user"] } }], "forward_cert": "Append" });
    let head = admit(http, "GET /", &headers).unwrap().head;
    let mut names: Vec<_> = head.headers.keys().map(|name| name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["cookie", "host", "x-forwarded-proto", "x-request-id"]);
    assert_eq!((head.websocket, &head.headers["cookie"]), (false, &"a=1; b=2".parse().unwrap()));
}

#[test]
fn the_client_address_is_counted_from_the_end() {
    let headers = [("host", "a"), ("x-forwarded-for", "1.1.1.1, 2.2.2.2"), ("x-forwarded-for", "3.3.3.3")];
    let client =
        |hops: u32| admit(json!({ "forwarded_for": { "Trust": hops } }), "GET /", &headers).unwrap().client;
    assert_eq!([0, 1, 3, 4].map(client), ["", "3.3.3.3", "1.1.1.1", ""].map(|ip| ip.parse().ok()));
}

#[test]
fn a_redirect_for_escaped_slashes_stays_on_the_host() {
    let http = json!({ "normalize": { "path": true, "escaped_slashes": "UnescapeAndRedirect" } });
    let reply = admit(http, "GET /%2fevil.example/a/..%2Fb?q", &[("host", "a")]).unwrap_err();
    assert_eq!((reply.status.as_u16(), reply.headers[0].1.as_bytes()), (307, &b"/evil.example/b?q"[..]));
}

#[test]
fn a_target_gets_a_path_and_a_host() {
    for (line, headers, target, host) in [
        ("GET http://a:1", &[][..], "/", "a:1"),
        ("GET http://a#f", &[], "/", "a"),
        ("GET http://A?q", &[HOST], "/?q", "a"),
        ("GET /b?q", &[("host", "[::1]:80")], "/b?q", "[::1]:80"),
        ("GET /", &[("host", "%2Ftmp%2Fa.sock")], "/", "%2Ftmp%2Fa.sock"),
    ] {
        let head = admit(json!({}), line, headers).unwrap().head;
        let sent = Uri::from(head.target.masked().clone()).to_string();
        assert_eq!((sent.as_str(), head.authority()), (target, host));
    }
    assert!(admit(json!({}), "GET /", &[&[HOST][..], &[("x", ""); HEADER_FIELDS_MAX - 1]].concat()).is_ok());
}

#[test]
fn the_framing_of_a_request_is_reported() {
    let (upgrade, websocket) = (("connection", "Upgrade"), ("upgrade", "WebSocket"));
    for (headers, expected) in [
        (&[][..], (None, false)),
        (&[("content-length", "7"), ("content-length", "7")], (Some(7), false)),
        (&[("transfer-encoding", "Chunked")], (None, false)),
        (&[upgrade, websocket], (None, true)),
        (&[upgrade, websocket, ("content-length", "0")], (Some(0), true)),
        (&[websocket], (None, false)),
        (&[upgrade], (None, false)),
        (&[upgrade, ("upgrade", "TLS/1.2")], (None, false)),
    ] {
        let head = head("GET /", headers);
        assert_eq!((head.length, head.websocket), expected, "{headers:?}");
    }
}

#[test]
fn underscores_are_allowed_dropped_or_refused() {
    for (setting, expected) in [("Allow", Some(true)), ("DropHeader", Some(false)), ("RejectRequest", None)] {
        let keeps = |name| {
            let admitted =
                admit(json!({ "normalize": { "underscores": setting } }), "GET /", &[HOST, (name, "1")]);
            admitted.ok().map(|admitted| admitted.head.headers.contains_key(name))
        };
        assert_eq!((keeps("x_a"), keeps("x-a")), (expected, Some(true)), "{setting}");
    }
}

#[test]
fn a_client_outside_the_mesh_sets_fewer_headers() {
    let names = ["x-envoy-original-path", FAULT_HEADER, "x-envoy-retry-on", "x-other"];
    let kept = |edge| names.map(|name| admit_in_mesh(json!({}), edge, &[(name, "1")]).contains_key(name));
    assert_eq!((kept(false), kept(true)), ([true, true, false, true], [false, false, false, true]));
}

#[test]
fn trailers_cannot_pass_for_headers() {
    let names = [XFCC, "host", "x-envoy-retry-on", "transfer-encoding", "grpc-status"];
    let mut trailers = parts("GET /", &names.map(|name| (name, "1"))).headers;
    let (http, connection) = Default::default();
    Arrival { http: &http, connection: &connection, edge: false, certificate: None }
        .clean_trailers(&mut trailers);
    assert_eq!(Vec::from_iter(trailers.keys()), ["grpc-status"]);
}

#[test]
fn the_clients_certificate_is_forwarded_as_configured() {
    for (mode, expected) in
        [("Remove", ""), ("Consume", "given"), ("Append", "given,own"), ("Replace", "own")]
    {
        let headers = admit_in_mesh(json!({ "forward_cert": mode }), false, &[(XFCC, "given")]);
        assert_eq!(text(headers.get(XFCC)), expected, "{mode}");
    }
}

#[test]
fn the_first_proxy_replaces_the_forwarding_headers() {
    let given = [("x-forwarded-for", "1.1.1.1"), ("x-forwarded-proto", "given"), ("x-request-id", "given")];
    for (mode, address, protocol, keeps_id) in [
        (json!({ "Trust": 0 }), "1.1.1.1", "given", true),
        (json!({ "Append": 0 }), "1.1.1.1,10.0.0.9", "https", false),
        (json!({ "Append": 1 }), "1.1.1.1,10.0.0.9", "given", false),
    ] {
        let headers = admit_in_mesh(json!({ "forwarded_for": mode }), true, &given);
        let found = given.map(|(name, _)| text(headers.get(name)));
        assert_eq!((found[0], found[1], found[2] == "given"), (address, protocol, keeps_id), "{mode}");
    }
    let with_port = admit(
        json!({ "forwarded_for": { "Trust": 1 } }),
        "GET /",
        &[HOST, ("x-forwarded-for", "1.1.1.1:80")],
    );
    assert_eq!(with_port.unwrap().client, "1.1.1.1".parse().ok());
}

#[test]
fn a_request_id_is_a_version_4_uuid_of_all_random_bits() {
    struct Sequence(std::array::IntoIter<u64, 2>);
    impl rand::TryRng for Sequence {
        type Error = std::convert::Infallible;
        fn try_next_u64(&mut self) -> Result<u64, Self::Error> {
            Ok(self.0.next().unwrap())
        }
        fn try_next_u32(&mut self) -> Result<u32, Self::Error> {
            unreachable!()
        }
        fn try_fill_bytes(&mut self, _: &mut [u8]) -> Result<(), Self::Error> {
            unreachable!()
        }
    }
    let id = request_id(&mut Sequence([0x0123_4567_89ab_cdef, 0xe123_4567_89ab_cdef].into_iter()));
    assert_eq!(id, "fedcba98-7654-4321-afed-cba987654321");
}

#[test]
fn a_host_loses_its_port_or_its_final_dot() {
    for (port, dot, expected) in
        [(false, false, "a.:1"), (true, false, "a."), (false, true, "a:1"), (true, true, "a")]
    {
        let http = json!({ "normalize": { "strip_host_port": port, "strip_host_dot": dot } });
        assert_eq!(admit(http, "GET /", &[("host", "a.:1")]).unwrap().head.authority(), expected);
    }
}

#[test]
fn a_path_is_normalized_as_configured() {
    let grpc = [HOST, ("content-type", "application/grpc")];
    for (normalize, expected) in [
        (json!({ "escaped_slashes": "KeepUnchanged" }), Ok("/a//./b%2fc?q")),
        (json!({ "escaped_slashes": "UnescapeAndForward" }), Ok("/a//./b/c?q")),
        (json!({ "escaped_slashes": "RejectRequest" }), Err(400)),
        (json!({ "escaped_slashes": "UnescapeAndRedirect" }), Err(400)),
        (json!({ "path": true }), Ok("/a//b%2fc?q")),
        (json!({ "merge_slashes": true }), Ok("/a/./b%2fc?q")),
    ] {
        let found = admit(json!({ "normalize": normalize }), "POST /a//./b%2fc?q", &grpc);
        let found = found
            .as_ref()
            .map(|admitted| admitted.head.target.as_str())
            .map_err(|reply| reply.status.as_u16());
        assert_eq!(found, expected, "{normalize}");
    }
}
