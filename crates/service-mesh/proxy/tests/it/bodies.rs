//! Tests forwarding bodies across HTTP versions, on retries, and to clients that stop reading.

use crate::rig::{Rig, TIMEOUT, forwarding};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixListener,
    task::JoinSet,
    time::timeout,
};

/// Runs an echo server at `app`, and returns its request counter. At `/flaky`, every second response is a 503.
fn echo(rig: &Rig) -> Arc<AtomicUsize> {
    let (listener, count) = (rig.listen("app"), Arc::new(AtomicUsize::new(0)));
    let counted = count.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let fails = counted.fetch_add(1, Relaxed).is_multiple_of(2) && request.uri().path() == "/flaky";
        async move {
            let body = Full::new(request.into_body().collect().await?.to_bytes());
            Ok::<_, hyper::Error>(
                Response::builder().status(if fails { 503 } else { 200 }).body(body).unwrap(),
            )
        }
    });
    rig.tasks.spawn("application", async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let service = service.clone();
            connections.spawn(async move {
                auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
            });
        }
    });
    count
}

async fn post(rig: &Rig, http2: bool, path: &str, body: &Bytes) -> (u16, Bytes) {
    let io = TokioIo::new(rig.connect("in").await);
    let request = Request::post(format!("http://a{path}")).body(Full::new(body.clone())).unwrap();
    let response = if http2 {
        let (mut sender, connection) = conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        rig.tasks.spawn("client", async move { drop(connection.await) });
        sender.send_request(request).await.unwrap()
    } else {
        let (mut sender, connection) = conn::http1::handshake(io).await.unwrap();
        rig.tasks.spawn("client", async move { drop(connection.await) });
        sender.send_request(request).await.unwrap()
    };
    (
        response.status().as_u16(),
        timeout(TIMEOUT, response.into_body().collect()).await.unwrap().unwrap().to_bytes(),
    )
}

fn random(size: usize) -> Bytes {
    let mut bytes = vec![0; size];
    SmallRng::seed_from_u64(0).fill_bytes(&mut bytes);
    bytes.into()
}

#[tokio::test]
async fn a_body_arrives_whole_in_every_version_and_is_retried_only_within_the_limit() {
    for (http2, upstream) in [(false, "Http1"), (false, "Http2"), (true, "Http1"), (true, "Http2")] {
        let rig = Rig::new();
        let (count, chain) =
            (echo(&rig), forwarding(json!({ "to": { "Cluster": "app" }, "retry": { "on": ["5xx"] } })));
        rig.apply(json!([
            rig.cluster("app", json!({ "protocol": upstream })),
            rig.listener("in", json!([chain]))
        ]))
        .await;
        for (size, status, tries) in [(0, 200, 2), (1, 200, 2), (1 << 20, 200, 2), ((1 << 20) + 1, 503, 1)] {
            let body = random(size);
            let (found, echoed) = post(&rig, http2, "/flaky", &body).await;
            assert_eq!(
                (found, echoed == body, count.swap(0, Relaxed)),
                (status, true, tries),
                "{http2} {upstream} {size}"
            );
        }
        assert_eq!(rig.stat("upstream_rq_active"), 0);
    }
}

#[tokio::test]
async fn a_stream_whose_window_stays_shut_times_out_and_delays_no_other() {
    let rig = Rig::new();
    let chain = forwarding(json!({ "to": { "Cluster": "app" }, "idle_timeout": { "secs": 2, "nanos": 0 } }));
    echo(&rig);
    rig.apply(json!([
        rig.cluster("app", json!({ "protocol": "Http2" })),
        rig.listener("in", json!([chain]))
    ]))
    .await;
    let handshake = h2::client::Builder::new().initial_window_size(0).handshake(rig.connect("in").await);
    let (mut sender, connection) = handshake.await.unwrap();
    rig.tasks.spawn("client", async move { drop(connection.await) });
    let (response, mut stream) =
        sender.send_request(Request::post("http://a/").body(()).unwrap(), false).unwrap();
    stream.send_data(random(2 << 20), true).unwrap();
    let mut stalled = response.await.unwrap().into_body();
    assert_eq!(post(&rig, true, "/", &random(1 << 20)).await.1.len(), 1 << 20);
    assert!(timeout(TIMEOUT, stalled.data()).await.unwrap().unwrap().unwrap_err().is_reset());
    assert_eq!((rig.stat("upstream_cx_total"), rig.stat("upstream_rq_active")), (1, 0));
}

#[tokio::test]
async fn requests_share_the_allowed_connections_and_streams() {
    for cluster in [json!({}), json!({ "protocol": "Http2", "pool": { "streams": 1 } })] {
        let (rig, mut cluster) = (Arc::new(Rig::new()), cluster);
        cluster["breakers"] = json!({ "connections": 2 });
        echo(&rig);
        let listener = rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "app" } }))]));
        rig.apply(json!([rig.cluster("app", cluster), listener])).await;
        let call = |rig: Arc<Rig>| async move { post(&rig, false, "/", &random(9)).await.0 };
        let all: JoinSet<_> = std::iter::repeat_n(rig.clone(), 40).map(call).collect();
        assert_eq!(all.join_all().await, [200; 40]);
        assert!(rig.stat("upstream_cx_active") <= 2 && rig.stat("upstream_cx_overflow") > 0);
    }
}

/// Sets up a listener with one route. Returns an HTTP/2 client and the application's socket, which the test serves.
async fn scripted(
    rig: &Rig,
    mut forward: serde_json::Value,
) -> (h2::client::SendRequest<Bytes>, UnixListener) {
    forward["to"] = json!({ "Cluster": "app" });
    rig.apply(json!([rig.cluster("app", json!({})), rig.listener("in", json!([forwarding(forward)]))])).await;
    let (sender, connection) = h2::client::handshake(rig.connect("in").await).await.unwrap();
    rig.tasks.spawn("client", async move { drop(connection.await) });
    (sender, rig.listen("app"))
}

#[tokio::test]
async fn the_timeout_starts_with_the_last_declared_byte() {
    let rig = Rig::new();
    let (mut sender, _silent) = scripted(&rig, json!({ "timeout": { "secs": 0, "nanos": 1 } })).await;
    let request = Request::post("http://a/").header("content-length", 1).body(()).unwrap();
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    stream.send_data(random(1), false).unwrap();
    assert_eq!(timeout(TIMEOUT, response).await.unwrap().unwrap().status(), 504);
}

#[tokio::test]
async fn a_stalled_request_ends_with_its_response_and_looks_incomplete() {
    let rig = Rig::new();
    let (mut sender, application) = scripted(&rig, json!({})).await;
    let (response, mut stream) =
        sender.send_request(Request::post("http://a/").body(()).unwrap(), false).unwrap();
    stream.send_data("part".into(), false).unwrap();
    let (mut served, mut seen) = (application.accept().await.unwrap().0, Vec::new());
    served.read_buf(&mut seen).await.unwrap();
    served.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    assert_eq!(response.await.unwrap().status(), 204);
    timeout(TIMEOUT, served.read_to_end(&mut seen)).await.unwrap().unwrap();
    assert!(seen.ends_with(b"part\r\n"), "{}", seen.escape_ascii());
}

#[tokio::test]
async fn a_drain_waits_for_a_slow_download() {
    let rig = Rig::new();
    let ((_, application), body) = (scripted(&rig, json!({})).await, random(300 << 10));
    let mut client = rig.connect("in").await;
    client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let mut served = application.accept().await.unwrap().0;
    served.read_u8().await.unwrap();
    served
        .write_all(
            &[format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len()).as_bytes(), &body]
                .concat(),
        )
        .await
        .unwrap();
    rig.proxy.drain(proxy::Drain { stop_accepting: true, ..Default::default() });
    tokio::time::pause();
    // Give the drain time to finish early, which it must not do. With default socket buffer sizes, the proxy still holds the end of the
    // body.
    let _ = timeout(std::time::Duration::from_secs(10), rig.proxy.idle()).await;
    tokio::time::resume();
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(&body));
}
