use super::*;
use crate::{
    authorize::messages::{DeniedResponse, Pair, Status},
    format::Record,
    testing::{head, mesh_connection},
};

fn pair(key: &str, value: &str) -> Pair {
    Pair { key: key.into(), value: value.into(), ..Pair::default() }
}

fn option(append: Option<bool>, append_action: i32) -> HeaderOption {
    HeaderOption { header: Some(pair("x-a", "1")), append, append_action }
}

#[test]
fn a_request_has_its_time_protocol_and_headers() {
    let (connection, record) =
        (mesh_connection("spiffe://a"), Record { start_ms: 7250, ..Record::default() });
    for (version, protocol) in
        [(Version::HTTP_10, "HTTP/1.0"), (Version::HTTP_11, "HTTP/1.1"), (Version::HTTP_2, "HTTP/2")]
    {
        let request = Head { version, ..head("GET /", &[("x-a", "1")]) };
        let facts = Facts { request: Some(&request), ..Facts::new(&connection, &record, "") };
        let Request { time, http } = attributes(&facts, false, b"", false).request.unwrap();
        assert_eq!(time, Some(Timestamp { seconds: 7, nanos: 250_000_000 }));
        let http = http.unwrap();
        assert_eq!((&*http.protocol, &*http.headers["x-a"], http.headers.get("host")), (protocol, "1", None));
    }
}

#[test]
fn the_metadata_has_the_parts_of_a_services_identity() {
    let fields =
        |id: &str| caller_metadata(id).map(|mut all| all.filter_metadata.remove("consul").unwrap().fields);
    let parts = [
        ("trust-domain", "t"),
        ("namespace", "n"),
        ("datacenter", "d"),
        ("service", "s"),
        ("partition", "p"),
    ];
    let expected =
        |count| Some(parts.into_iter().take(count).map(|(key, value)| (key.into(), value.into())).collect());
    assert_eq!(fields("spiffe://t/ap/p/ns/n/dc/d/svc/s"), expected(5));
    assert_eq!(fields("spiffe://t/ns/n/dc/d/svc/s"), expected(4));
    assert_eq!(fields("spiffe://t/gateway/mesh/dc/d"), None);
}

#[test]
fn a_denial_without_a_status_is_403() {
    for (code, expected) in [(0, StatusCode::FORBIDDEN), (401, StatusCode::UNAUTHORIZED)] {
        let denied_response =
            Some(DeniedResponse { status: Some(Status { code }), ..DeniedResponse::default() });
        let message = messages::CheckResponse { denied_response, ..Default::default() }.encode_to_vec();
        let response = CheckResponse {
            body: [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat().into(),
            trailers: HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from(0))]),
            ..CheckResponse::default()
        };
        let Some(Verdict::Denied(reply)) = verdict(None, &response) else { panic!("not denied") };
        assert_eq!(reply.status, expected);
    }
}

#[test]
fn the_options_of_a_header_choose_its_edit() {
    for (append, action, expected) in [
        (None, 0, Some((Edit::Set, Edit::Add))),
        (None, 1, Some((Edit::Set, Edit::SetIfAbsent))),
        (None, 2, Some((Edit::Set, Edit::Set))),
        (None, 3, Some((Edit::Set, Edit::SetIfPresent))),
        (None, 4, None),
        (Some(true), 2, Some((Edit::Append, Edit::Add))),
        (Some(false), 0, Some((Edit::Set, Edit::Set))),
    ] {
        let headers = vec![option(append, action)];
        let changes =
            OkResponse { response_headers_to_add: headers.clone(), headers, ..OkResponse::default() };
        let edits = allowed(None, &changes).map(|allowed| (allowed.request[0].0, allowed.response[0].0));
        assert_eq!(edits, expected, "{append:?} {action}");
    }
}

#[test]
fn a_parameter_that_is_set_replaces_the_clients() {
    let changes = OkResponse { query_parameters_to_set: vec![pair("a", "9")], ..OkResponse::default() };
    let allowed = allowed(Some(&head("GET /p?b=1&%61=2&a=3", &[])), &changes).unwrap();
    assert_eq!(allowed.target.unwrap().as_str(), "/p?a=9&b=1");
}
