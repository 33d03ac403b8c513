//! The HTTP API: connections, parameters, filters and bodies.

use crate::{
    fixture::{
        agent::MockAgent,
        clock, net,
        server::Server,
        simulate,
        state::{assert_reloads, populated},
    },
    input::{parts, split_once},
};
use catalog::Store;
use filter::Filter;
use http_api::{HttpConfig, HttpListener, HttpServer};
use serde::de::IgnoredAny;
use std::sync::Arc;
use types::{
    query::{Query, QueryResult},
    record::CheckServiceNode,
};

/// Sends each byte stream on its own connection, in order. Returns the responses, and the state if it was written to.
fn exchange(streams: &[Vec<u8>], piece_bytes: usize) -> (Vec<Vec<u8>>, Option<Store>) {
    exchange_with(populated(), None, streams, piece_bytes)
}

/// Like `exchange`, but enables ACLs if rules for the anonymous token are given.
pub(super) fn exchange_with(
    store: Store,
    anonymous_rules: Option<&str>,
    streams: &[Vec<u8>],
    piece_bytes: usize,
) -> (Vec<Vec<u8>>, Option<Store>) {
    simulate(async {
        let enabled = anonymous_rules.is_some();
        let server = Server::start_with(store, rpc::AccessConfig { enabled, ..Default::default() });
        let config = HttpConfig {
            node_name: "n1".into(),
            connect_enabled: true,
            agent_cache_entries: 4,
            acl_enabled: enabled,
            ..HttpConfig::default()
        };
        let agent = MockAgent::default();
        agent.rules.lock().extend(anonymous_rules.map(|rules| (String::new(), rules.to_owned())));
        let service = &server.service;
        let http = HttpServer::new(config, service.clone(), service.clone(), Arc::new(agent), clock());
        let mut responses = Vec::new();
        for bytes in streams {
            let (listener, received) = net::client(bytes.clone(), piece_bytes);
            server.tasks.spawn(
                "http",
                http.clone().serve(HttpListener::Other(listener), server.tasks.shutdown().clone()),
            );
            tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            responses.push(received);
        }
        let changed = server.finish().await;
        (responses.iter().map(|received| received.lock().clone()).collect(), changed)
    })
}

/// Input: the bytes of a connection. Whether a request succeeds must not depend on chunking.
pub(super) fn http_head(input: &[u8]) {
    let [whole, cut] = [usize::MAX, input.len() % 7 + 1].map(|piece_bytes| {
        let received = exchange(&[input.to_vec()], piece_bytes).0.concat();
        let classes = memchr::memmem::find_iter(&received, "HTTP/1.").filter_map(|at| received.get(at + 9));
        classes.filter(|class| **class != b'1').map(|class| char::from(*class)).collect::<String>()
    });
    // Accept one run's statuses being a prefix of the other's. hyper closes the connection early if an unread request body has not fully
    // arrived.
    assert!(whole.starts_with(&cut) || cut.starts_with(&whole), "status classes {whole} and {cut}");
}

/// Builds an HTTP/1.1 request from the fuzzer's input. The input is `METHOD TARGET`, header lines, an empty line and the body.
pub(super) fn frame(request: &[u8]) -> Vec<u8> {
    let (head, body) = split_once(request, b"\n\n").unwrap_or((request, b""));
    let mut lines = head.split(|byte| *byte == b'\n');
    let mut framed = lines.next().unwrap_or_default().to_vec();
    framed.extend(format!(" HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n", body.len()).bytes());
    framed.extend(lines.flat_map(|line| [line, b"\r\n"]).flatten());
    [&framed[..], b"\r\n", body].concat()
}

/// Asserts that `GET` writes nothing, JSON responses are valid JSON, and the resulting state survives a snapshot.
fn check_requests(requests: &[&[u8]]) {
    let (responses, changed) = exchange(&requests.iter().copied().map(frame).collect::<Vec<_>>(), usize::MAX);
    for (head, body) in responses.iter().filter_map(|response| split_once(response, b"\r\n\r\n")) {
        let head = String::from_utf8_lossy(head);
        if head.contains("\nContent-Type: application/json")
            && !head.contains("-Encoding: ")
            && !body.is_empty()
        {
            let text = str::from_utf8(body).expect("JSON is UTF-8");
            assert!(serde_json::from_str::<IgnoredAny>(text).is_ok(), "{head}\n{text}");
        }
    }
    if let Some(store) = changed {
        assert!(!requests.iter().all(|request| request.starts_with(b"GET ")), "a read has written");
        assert_reloads(&store);
    }
}

/// Input: HTTP requests in the format that [`frame`] accepts. They must pass [`check_requests`].
pub(super) fn http_request(input: &[u8]) {
    check_requests(&parts(input));
}

/// Input: a catalog registration, which is written and read back.
pub(super) fn http_register(input: &[u8]) {
    if api::request::register(input).is_ok() {
        check_requests(&[&[b"PUT /v1/catalog/register\n\n", input].concat(), b"GET /v1/internal/ui/nodes"]);
    }
}

/// Input: a filter expression over instances, nodes, services and checks. Its negation must select exactly the other rows.
pub(super) fn filter(input: &[u8]) {
    let Ok(expression) = str::from_utf8(input) else { return };
    let instances = |service: &str| {
        let (tenancy, peer, lookup, tags) = Default::default();
        let query = Query::ServiceHealth {
            tenancy,
            peer,
            service: service.into(),
            lookup,
            tags,
            passing_only: false,
        };
        match catalog::run_query(&populated(), &query, &[]).0 {
            QueryResult::ServiceHealth(rows) => rows,
            other => unreachable!("{other:?}"),
        }
    };
    let rows: Vec<CheckServiceNode> = ["web", "web-proxy"].map(instances).concat();
    check_negation(expression, rows.iter());
    check_negation(expression, rows.iter().map(|row| &*row.node));
    check_negation(expression, rows.iter().map(|row| &*row.service));
    check_negation(expression, rows.iter().flat_map(|row| &row.checks).map(|check| &**check));
}

fn check_negation<'a, T: filter::Selectable + filter::Record + 'a>(
    expression: &str,
    rows: impl Iterator<Item = &'a T>,
) {
    let Ok(filter) = Filter::<T>::compile(expression) else { return };
    // Wrapping the filter in `not (...)` may exceed the nesting limit; skip the check then.
    let Ok(negation) = Filter::<T>::compile(&format!("not ({expression})")) else { return };
    for row in rows {
        assert_ne!(filter.matches(row), negation.matches(row));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_reaches_the_state() {
        let (responses, changed) =
            exchange(&[frame(b"PUT /v1/kv/k\n\nvalue"), frame(b"GET /v1/kv/k?raw")], 1);
        assert!(changed.is_some() && responses[1].ends_with(b"\r\n\r\nvalue"));
    }
}
