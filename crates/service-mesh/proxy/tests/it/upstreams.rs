//! Upstreams that are unresponsive, close early, or have a low stream limit.

use crate::rig::{Rig, TIMEOUT, forwarding};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use http::{Request, Response};
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixListener,
    task::JoinSet,
    time::timeout,
};

/// An HTTP/2 client of the proxy, and the socket of the upstream.
async fn start(rig: &Rig, protocol: &str) -> (SendRequest<Bytes>, UnixListener) {
    let listener = rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "app" } }))]));
    rig.apply(json!([rig.cluster("app", json!({ "protocol": protocol })), listener])).await;
    let (sender, connection) = h2::client::handshake(rig.connect("in").await).await.unwrap();
    rig.tasks.spawn("client", async move { drop(connection.await) });
    (sender, rig.listen("app"))
}

fn get(client: &mut SendRequest<Bytes>) -> ResponseFuture {
    client.send_request(Request::get("http://a/").body(()).unwrap(), true).unwrap().0
}

#[tokio::test]
async fn a_cancelled_request_reveals_a_silent_connection() {
    let rig = Rig::new();
    let (mut client, upstream) = start(&rig, "Http2").await;
    let response = get(&mut client);
    let mut silent = upstream.accept().await.unwrap().0;
    let mut seen = Vec::new();
    while rig.stat("upstream_rq_active") == 0 {
        silent.read_buf(&mut seen).await.unwrap();
    }
    drop(response);
    while rig.stat("upstream_rq_active") == 1 {
        silent.read_buf(&mut seen).await.unwrap();
    }
    tokio::time::pause();
    // Cancelling the request triggers a ping that detects the dead upstream. The regular ping would come only after five minutes.
    timeout(Duration::from_secs(100), silent.read_to_end(&mut seen)).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_busy_server_loses_no_stream_to_an_unanswered_ping() {
    let rig = Rig::new();
    let (mut client, upstream) = start(&rig, "Http2").await;
    let forward =
        json!({ "to": { "Cluster": "app" }, "timeout": Duration::ZERO, "idle_timeout": Duration::ZERO });
    rig.apply(json!([rig.listener("in", json!([forwarding(forward)]))])).await;
    let response = get(&mut client);
    let mut busy = h2::server::handshake(upstream.accept().await.unwrap().0).await.unwrap();
    let (_request, mut respond) = busy.accept().await.unwrap().unwrap();
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(400)).await;
    tokio::time::resume();

    let _next = get(&mut client);
    timeout(TIMEOUT, upstream.accept()).await.expect("it takes a new connection").unwrap();
    respond.send_response(Response::new(()), true).unwrap();
    rig.tasks.spawn("application", async move { drop(busy.accept().await) });
    assert_eq!(timeout(TIMEOUT, response).await.unwrap().unwrap().status(), 200);
}

#[tokio::test]
async fn a_burst_stays_within_the_stream_limit_of_a_new_connection() {
    let rig = Rig::new();
    let (mut client, upstream) = start(&rig, "Http2").await;
    rig.tasks.spawn("application", async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = upstream.accept().await {
            connections.spawn(async move {
                let handshake =
                    h2::server::Builder::new().max_concurrent_streams(2).handshake::<_, Bytes>(stream);
                let (mut connection, mut open) = (handshake.await.unwrap(), Vec::new());
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    open.push(respond.send_response(Response::new(()), false).unwrap());
                }
            });
        }
    });
    let (responses, mut open) = (Vec::from_iter((0..20).map(|_| get(&mut client))), Vec::new());
    for response in responses {
        open.push(timeout(TIMEOUT, response).await.unwrap().unwrap());
    }
    assert!(open.iter().all(|response| response.status() == 200));
    assert_eq!((rig.stat("upstream_cx_total"), rig.stat("upstream_rq_total")), (10, 20));
}

#[tokio::test]
async fn a_response_arrives_although_the_upstream_has_stopped_reading() {
    let rig = Rig::new();
    let (mut client, upstream) = start(&rig, "Http1").await;
    let (response, mut body) =
        client.send_request(Request::post("http://a/").body(()).unwrap(), false).unwrap();
    let mut served = upstream.accept().await.unwrap().0;
    served.read_u8().await.unwrap();
    socket2::SockRef::from(&served).shutdown(std::net::Shutdown::Read).unwrap();
    // Send more than the stream's flow control window.
    // Once capacity is available again, the proxy must have tried to write to the upstream.
    body.send_data(vec![0; 2 << 20].into(), false).unwrap();
    body.reserve_capacity(1);
    timeout(TIMEOUT, std::future::poll_fn(|cx| body.poll_capacity(cx))).await.unwrap();
    served.write_all(b"HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    assert_eq!(timeout(TIMEOUT, response).await.unwrap().unwrap().status(), 413);
}

#[tokio::test]
async fn a_cluster_counts_each_status() {
    let rig = Rig::new();
    let (mut client, upstream) = start(&rig, "Http1").await;
    for status in [200, 403, 403] {
        let response = get(&mut client);
        let mut application = upstream.accept().await.unwrap().0;
        application.read_buf(&mut Vec::new()).await.unwrap();
        let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        application.write_all(head.as_bytes()).await.unwrap();
        assert_eq!(timeout(TIMEOUT, response).await.unwrap().unwrap().status(), status);
    }
    assert_eq!(["200", "403", "4xx", "404"].map(|end| rig.stat(&format!("upstream_rq_{end}"))), [1, 2, 2, 0]);
}
