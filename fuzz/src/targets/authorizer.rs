//! Fuzzes the built-in proxy's handling of an external authorizer's response.

use crate::input::parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use proxy_core::{
    admit::Admitted,
    authorize::{CheckResponse, Verdict, verdict},
    connection::Connection,
    decide::{Environment, Rules},
    head::Head,
    reply::GRPC_STATUS,
    routing::Router,
};
use proxy_plan::{Authorizer, AuthorizerProtocol, Filter, Http, HttpAuthorizer, RouteTable, access::Text};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// Input: a gRPC message, then HTTP header names and values. No response may change the request's host, path or framing.
pub(super) fn authorizer_response(input: &[u8]) {
    let parts = parts(input);
    let field =
        |pair: &[&[u8]]| HeaderName::from_bytes(pair[0]).ok().zip(HeaderValue::from_bytes(pair[1]).ok());
    let all = || vec![Text::Prefix("".into(), false)];
    let http = HttpAuthorizer {
        to_upstream: all(),
        appended_to_upstream: all(),
        to_allowed_client: all(),
        ..Default::default()
    };
    for protocol in [
        AuthorizerProtocol::Http(http),
        AuthorizerProtocol::Grpc { authority: None, includes_certificate: false },
    ] {
        let response = CheckResponse {
            headers: parts[1..].as_chunks::<2>().0.iter().filter_map(|pair| field(pair)).collect(),
            body: [&[0], &(parts[0].len() as u32).to_be_bytes()[..], parts[0]].concat().into(),
            trailers: HeaderMap::from_iter([(GRPC_STATUS, 0.into())]),
            ..CheckResponse::default()
        };
        act_on(protocol, response);
    }
}

fn act_on(protocol: AuthorizerProtocol, response: CheckResponse) {
    let authorizer = Authorizer {
        cluster: "".into(),
        timeout: Duration::ZERO,
        protocol,
        headers: Vec::new(),
        body: None,
        status_on_error: 403,
        reroutes: true,
        stat_prefix: "".into(),
    };
    let fixed = HeaderMap::from_iter([
        (header::HOST, HeaderValue::from_static("a")),
        (header::CONTENT_LENGTH, 1.into()),
    ]);
    let target = http::uri::PathAndQuery::from_static("/a?b=1&c").into();
    let mut request =
        Admitted { head: Head::new(Method::POST, target, fixed.clone(), Some(1)), client: None };
    let allowed = match verdict(&authorizer, Some(&request.head), response) {
        None => return,
        Some(Verdict::Denied(reply)) => {
            return assert!(!reply.into_response(None).status().is_informational());
        }
        Some(Verdict::Allowed(allowed)) => allowed,
    };
    let http = Http { filters: vec![Filter::Authorize(authorizer.into())], ..Http::default() };
    let table = RouteTable::default();
    let rules = Rules {
        http: &http,
        table: &table,
        router: &Router::new(&table),
        connection: &Connection::default(),
    };
    let rng = &mut ChaCha8Rng::seed_from_u64(0);
    let mut environment =
        Environment { now: Duration::ZERO, unix_seconds: &|| 0, rng, keys: &|_| None, count: &|_| {} };
    let mut decision = rules.decide(&mut request, &mut environment);
    rules.resume(allowed, &mut request, &mut environment, &mut decision);
    let mut response = fixed.clone();
    decision.authorizer_headers.into_iter().for_each(|edit| edit.apply(&mut response));

    let Head { target, headers, .. } = request.head;
    assert!(target.path() == "/a" && !target.as_str().contains([' ', '\r', '\n']));
    for name in [header::HOST, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::UPGRADE] {
        assert_eq!(
            [headers.get_all(&name), response.get_all(&name)],
            [fixed.get_all(&name), fixed.get_all(&name)]
        );
    }
}
