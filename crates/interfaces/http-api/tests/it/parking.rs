//! Parking a blocking query is transparent to clients.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use crate::common::{Client, Running, TestResponse};
use http::Method;
use http_api::{HttpConfig, Loopback};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::io::AsyncWriteExt as _;
use types::{RequestError, SecretToken};

const BLOCKING: &str = "GET /v1/kv/a?raw&index=5 HTTP/1.1\r\n\r\n";
const LEADER: &str = "GET /v1/status/leader HTTP/1.1\r\n\r\n";
const ADDRESS: &str = "\"127.0.0.1:8300\"";

/// Waits until `queries` queries are blocked. The server shares the test's only thread, so their tasks are idle by then.
pub(crate) async fn waiting(server: &Running, queries: usize) {
    while server.state.index.receiver_count() != queries {
        tokio::task::yield_now().await;
    }
}

async fn park(server: &Running, request: &str) -> Client {
    let before = server.state.index.receiver_count();
    let mut client = server.connect().await;
    client.raw(request.as_bytes()).await;
    waiting(server, before + 1).await;
    client
}

#[tokio::test]
async fn a_connection_parks_repeatedly_and_each_request_is_accounted_once() {
    let s = Running::start(HttpConfig::default()).await;
    let mut c = s.connect().await;
    for index in 5..8 {
        *s.agent.accounted.lock() = Some(Vec::new());
        // Put unescaped quotes in the query string. The server must escape them for hyper, even on a connection that was parked by a
        // blocking query.
        c.send("GET", &format!("/v1/kv/a?index={index}&x=\"y\""), &[("X-Consul-Token", "t")], b"").await;
        waiting(&s, 1).await;
        s.state.index.send_replace(index + 1);
        let woken = c.answer(false).await;
        assert_eq!((woken.status, woken.header("x-consul-index")), (200, Some(&*(index + 1).to_string())));
        assert_eq!(s.state.asked.lock().pop().unwrap().1.token.expose(), "t");
        let accounted = s.agent.accounted.lock().take().unwrap();
        assert_eq!(accounted, ["OperationStart", "admitted", "OperationComplete", "GET /v1/kv/"]);
    }
    c.send("PUT", "/v1/kv/a", &[], &[b'v'; 20_000]).await;
    assert_eq!(c.answer(false).await.text(), "true");
}

/// The mock clock's fixed date. Hyper uses the system clock, so `Date` shows whether hyper or the server's encoder wrote a response.
const SERVER_DATE: &str = "Thu, 01 Jan 1970 00:00:00 GMT";

/// Sends each request twice: as a blocking query that is parked and woken, and again so that it returns at once through hyper. Asserts that
/// the two responses match except for `Date`, and returns the first ones.
async fn woken_like_hyper(s: &Running, requests: &[String]) -> Vec<TestResponse> {
    s.state.index.send_replace(5);
    let mut clients = Vec::new();
    for request in requests {
        clients.push(park(s, request).await);
    }
    s.state.index.send_replace(6);
    let mut all = Vec::new();
    for client in &mut clients {
        all.push(client.answer(false).await);
    }
    let bytes = |answer: &TestResponse| {
        let headers = answer
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), (name != "Date").then(|| value.clone())));
        (answer.status_line.clone(), headers.collect::<Vec<_>>(), answer.body.clone())
    };
    for (request, woken) in requests.iter().zip(&all) {
        let mut client = s.connect().await;
        client.raw(request.as_bytes()).await;
        let expected = client.answer(false).await;
        assert_ne!(expected.header("date"), Some(SERVER_DATE));
        assert!(
            bytes(woken) == bytes(&expected),
            "{request}: {:?} and {:?}",
            woken.headers,
            expected.headers
        );
    }
    all
}

/// Returns assorted requests, each twice, since the second may reuse the first's encoded response.
fn variety() -> Vec<String> {
    let paths = [
        "kv/a?",
        "kv/b?",
        "kv/b?pretty",
        "kv/a?raw",
        "kv/a?keys",
        "health/service/web?",
        "health/service/web?stale",
        "health/service/web?pretty",
        "health/service/web?filter=bad",
    ];
    let headers = ["", "Accept-Encoding: gzip\r\n", "Connection: Keep-Alive\r\n"];
    let requests = |header| paths.map(|path| format!("GET /v1/{path}&index=5 HTTP/1.1\r\n{header}\r\n"));
    headers.into_iter().flat_map(requests).flat_map(|request| [request.clone(), request]).collect()
}

#[tokio::test]
async fn a_woken_response_is_the_one_that_hyper_writes() {
    // Disable the response cache, because the test changes the value without changing the index.
    let s = Running::start(HttpConfig { answer_cache_bytes: 0, ..HttpConfig::default() }).await;
    let check = async || {
        for woken in woken_like_hyper(&s, &variety()).await {
            assert_eq!(woken.header("date"), Some(SERVER_DATE));
        }
    };
    s.state.instances.store(10, Ordering::SeqCst);
    for length in [Some(2), Some(0), Some(20_000), None] {
        *s.state.value.lock() = length.map(|length| vec![b'v'; length].into());
        check().await;
    }
    for error in [RequestError::PermissionDenied("ACL not found".into()), RequestError::Overloaded] {
        *s.state.refuse.lock() = Some(error);
        check().await;
    }
}

#[tokio::test]
async fn a_woken_response_has_the_configured_headers() {
    let s = Running::start(HttpConfig::default()).await;
    for (name, value, by_hyper) in [
        ("x-a--b_c", "1", false),
        ("x-a--b_c", "2", false),
        ("Content-Type", "text/x", false),
        ("Connection", "close", true),
        ("Content-Length", "2", true),
        ("Date", "today", true),
        ("Trailer", "x", true),
    ] {
        let response_headers = vec![(name.to_owned(), value.to_owned())];
        s.server.reconfigure(HttpConfig { response_headers, ..HttpConfig::default() });
        let woken = woken_like_hyper(&s, &[BLOCKING.to_owned()]).await.remove(0);
        assert_eq!(woken.header("date") != Some(SERVER_DATE), by_hyper, "{name}");
    }
}

#[tokio::test]
async fn a_woken_response_has_the_current_date() {
    let s = Running::start(HttpConfig::default()).await;
    for date in [SERVER_DATE, "Thu, 01 Jan 1970 00:00:01 GMT"] {
        assert_eq!(woken_like_hyper(&s, &[BLOCKING.to_owned()]).await[0].header("date"), Some(date));
        s.clock.advance_ms(1000);
    }
}

#[tokio::test]
async fn a_head_request_with_an_index_gets_no_body() {
    let s = Running::start(HttpConfig::default()).await;
    let mut c = s.connect().await;
    c.raw(format!("{}{LEADER}", BLOCKING.replace("GET", "HEAD")).as_bytes()).await;
    assert_eq!(c.answer(true).await.status, s.ask("HEAD", "/v1/kv/a?raw", "").await.status);
    assert_eq!(c.answer(false).await.text(), ADDRESS);
}

#[tokio::test]
async fn pipelined_bytes_survive_wherever_they_are_cut() {
    let s = Running::start(HttpConfig::default()).await;
    for cut in 0..=LEADER.len() {
        let (first, rest) = LEADER.split_at(cut);
        let (second, third) = rest.split_at(rest.len() / 2);
        s.state.index.send_replace(5);
        let mut c = park(&s, &format!("{LEADER}{BLOCKING}{first}")).await;
        assert_eq!(c.answer(false).await.text(), ADDRESS);
        c.raw(second.as_bytes()).await;
        // A round trip on another connection gives the parked connection time to read its input.
        s.ask("GET", "/v1/status/leader", "").await;
        s.state.index.send_replace(6);
        assert_eq!(c.answer(false).await.text(), "hi");
        c.raw(third.as_bytes()).await;
        assert_eq!(c.answer(false).await.text(), ADDRESS, "cut at {cut}");
    }
}

#[tokio::test]
async fn responses_larger_than_the_socket_buffers_arrive_whole() {
    let s = Running::start(HttpConfig::default()).await;
    let value = vec![b'v'; 12 << 20];
    *s.state.value.lock() = Some(value.clone().into());
    let mut c = s.connect().await;
    c.raw(format!("GET /v1/kv/a?raw HTTP/1.1\r\n\r\n{BLOCKING}").as_bytes()).await;
    assert!(c.answer(false).await.body == value);
    waiting(&s, 1).await;
    s.state.index.send_replace(6);
    assert!(c.answer(false).await.body == value);
    c.raw(LEADER.as_bytes()).await;
    assert_eq!(c.answer(false).await.text(), ADDRESS);
}

#[tokio::test]
async fn version_and_keep_alive_are_those_of_the_request() {
    let s = Running::start(HttpConfig::default()).await;
    for (head, status_line, stays_open) in [
        ("HTTP/1.1\r\nConnection: x\r\nConnection: close", "HTTP/1.1 200", false),
        ("HTTP/1.0", "HTTP/1.0 200", false),
        ("HTTP/1.0\r\nConnection: keep-alive", "HTTP/1.0 200", true),
    ] {
        s.state.index.send_replace(5);
        let mut c = park(&s, &format!("GET /v1/kv/a?raw&index=5 {head}\r\n\r\n")).await;
        s.state.index.send_replace(6);
        if stays_open {
            assert_eq!(c.answer(false).await.header("connection"), Some("keep-alive"));
            c.raw(b"GET /v1/kv/a?raw HTTP/1.0\r\n\r\n").await;
        }
        let rest = String::from_utf8(c.rest().await).unwrap();
        assert!(rest.starts_with(status_line) && rest.ends_with("\r\n\r\nhi"), "{head}: {rest}");
    }
}

#[tokio::test]
async fn a_disconnect_ends_the_query() {
    let s = Running::start(HttpConfig::default()).await;
    for more in ["", "\n", "G", LEADER] {
        drop(park(&s, &format!("{BLOCKING}{more}")).await);
        waiting(&s, 0).await;
        let mut c = park(&s, BLOCKING).await;
        c.raw(more.as_bytes()).await;
        drop(c);
        waiting(&s, 0).await;
    }
    assert!(s.state.asked.lock().is_empty());
}

#[tokio::test]
async fn a_disconnect_ends_a_stream() {
    let s = Running::start(HttpConfig::default()).await;
    let mut c = park(&s, "GET /v1/kv/a?watch=sse&index=5 HTTP/1.1\r\n\r\n").await;
    c.until("200 OK").await;
    drop(c);
    waiting(&s, 0).await;
    assert!(s.state.asked.lock().is_empty());
}

#[tokio::test]
async fn a_client_that_closed_its_sending_side_gets_its_responses() {
    let s = Running::start(HttpConfig::default()).await;
    let mut c = park(&s, &format!("{BLOCKING}PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 1\r\n\r\nv")).await;
    c.stream.shutdown().await.unwrap();
    // Wait for the response's first byte, which proves that the server has seen EOF.
    c.stream.peek(&mut [0]).await.unwrap();
    s.state.index.send_replace(6);
    let rest = String::from_utf8(c.rest().await).unwrap();
    assert!(rest.starts_with("HTTP/1.1 200 OK\r\n"), "{rest}");
    assert!(rest.contains("\r\n\r\nhiHTTP/1.1 200 OK\r\n") && rest.ends_with("\r\n\r\ntrue"), "{rest}");
}

#[tokio::test]
async fn the_header_timeout_applies_after_the_response_and_not_before() {
    let header_read_timeout = Duration::from_millis(300);
    let s = Running::start(HttpConfig { header_read_timeout, ..HttpConfig::default() }).await;
    let mut c = s.connect().await;
    c.send("GET", "/v1/kv/a?index=5&wait=400ms", &[], b"").await;
    assert_eq!(c.answer(false).await.header("x-consul-index"), Some("5"));
    c.raw(b"GET /v1/status/leader HTT").await;
    assert!(c.rest().await.is_empty());
}

#[tokio::test]
async fn an_idle_connection_outlasts_the_header_timeout() {
    let header_read_timeout = Duration::from_millis(20);
    let s = Running::start(HttpConfig { header_read_timeout, ..HttpConfig::default() }).await;
    let mut idle = s.connect().await;
    for path in ["/v1/status/leader", "/v1/kv/a?index=5&wait=1ms", "/v1/status/leader"] {
        // Once a later connection's header read has timed out, any timer of the idle connection has expired too.
        let mut slow = s.connect().await;
        slow.raw(b"GET /").await;
        assert!(slow.rest().await.is_empty());
        idle.send("GET", path, &[], b"").await;
        assert_eq!(idle.answer(false).await.status, 200, "{path}");
    }
}

#[tokio::test]
async fn the_idle_timeout_closes_a_connection_only_after_its_response() {
    let limit = Duration::from_millis(300);
    for header_read_timeout in [limit / 2, limit * 1000] {
        let config = HttpConfig {
            header_read_timeout,
            idle_timeout: Some(limit),
            write_timeout: Some(limit),
            ..HttpConfig::default()
        };
        let s = Running::start(config).await;
        for (path, wait) in
            [("/v1/status/leader", Duration::ZERO), ("/v1/kv/a?index=5&wait=600ms", limit * 2)]
        {
            let begun = tokio::time::Instant::now();
            let mut c = s.connect().await;
            c.send("GET", path, &[], b"").await;
            assert_eq!(c.answer(false).await.status, 200, "{path}");
            assert!(c.rest().await.is_empty());
            assert!(begun.elapsed() >= wait + limit, "{path}: {:?}", begun.elapsed());
        }
    }
}

#[tokio::test]
async fn a_shutdown_answers_parked_connections_and_closes_idle_ones() {
    let hour = Duration::from_secs(3600);
    let config = HttpConfig { drain_timeout: hour, header_read_timeout: hour, ..HttpConfig::default() };
    let s = Running::start(config).await;
    let mut idle = park(&s, BLOCKING).await;
    let mut parked = park(&s, "GET /v1/kv/a?index=6 HTTP/1.1\r\n\r\n").await;
    s.state.index.send_replace(6);
    assert_eq!(idle.answer(false).await.text(), "hi");
    s.stopped().await;
    let last = parked.answer(false).await;
    assert_eq!((last.status, last.header("x-consul-index")), (200, Some("6")));
    assert_eq!(last.header("connection"), Some("close"));
    assert!(parked.rest().await.is_empty() && idle.rest().await.is_empty());
}

#[tokio::test]
async fn the_loopback_client_parks_too() {
    let s = Running::start(HttpConfig::default()).await;
    let loopback = Loopback::new(s.server.clone(), s.shutdown.clone());
    let (query, token, limit) =
        ([("index", "5".to_owned())], SecretToken::default(), Duration::from_secs(60));
    let change = async {
        waiting(&s, 1).await;
        s.state.index.send_replace(6);
    };
    let call = loopback.call(Method::GET, "/v1/kv/a", &query, &token, bytes::Bytes::new(), limit);
    assert_eq!(tokio::join!(call, change).0.unwrap().index, 6);
}
