//! Tests connections whose other end is slow or stalls mid-transfer.

use crate::rig::{Rig, TIMEOUT, forwarding};
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

#[tokio::test]
async fn a_partial_head_times_out_behind_any_number_of_requests() {
    let rig = Rig::new();
    let mut listener = rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "missing" } }))]));
    listener["Listener"]["edge"] = json!({ "headers_timeout": Duration::from_secs(1) });
    rig.apply(json!([listener])).await;
    for complete in 0..3 {
        let mut client = rig.connect("in").await;
        let requests = "GET / HTTP/1.1\r\nHost: a\r\n\r\n".repeat(complete) + "GET / HTTP/1.1\r\nHo";
        client.write_all(requests.as_bytes()).await.unwrap();
        let mut responses = String::new();
        timeout(TIMEOUT, client.read_to_string(&mut responses)).await.unwrap().unwrap();
        assert!(responses.split("HTTP/1.1 ").nth(complete + 1).unwrap().starts_with("408"), "{responses}");
    }
}

#[tokio::test]
async fn a_slow_reader_gets_all_that_was_sent_before_a_failed_write() {
    let rig = Rig::new();
    let application = rig.listen("app");
    let chains = json!([{ "handler": { "Tcp": { "cluster": "app" } } }]);
    rig.apply(json!([rig.cluster("app", json!({})), rig.listener("in", chains)])).await;
    let mut client = rig.connect("in").await;
    let (mut server, _) = application.accept().await.unwrap();
    tokio::time::pause();
    let mut sent = 0;
    while let Ok(written) = timeout(Duration::from_secs(1), server.write(&[0; 1 << 16])).await {
        sent += written.unwrap();
    }
    drop(server);
    client.write_all(b"too late").await.unwrap();

    let (mut received, mut piece) = (0, [0; 4096]);
    while let Ok(bytes @ 1..) = client.read(&mut piece).await {
        received += bytes;
        sleep(Duration::from_millis(80)).await;
    }
    assert_eq!(received, sent);
}

#[tokio::test]
async fn an_upload_that_times_out_at_a_unix_socket_ends_with_a_reset() {
    let rig = Rig::new();
    let _application = rig.listen("app");
    let (reserved, address) = Rig::reserve_port();
    let tcp = json!({ "cluster": "app", "lifetime": { "idle": Duration::from_secs(1) } });
    let mut listener = rig.listener("in", json!([{ "handler": { "Tcp": tcp } }]));
    listener["Listener"]["address"] = address;
    rig.apply(json!([rig.cluster("app", json!({})), listener])).await;

    let mut client = TcpStream::connect(reserved.local_addr().unwrap()).await.unwrap();
    let error = tokio::io::copy(&mut tokio::io::repeat(0), &mut client).await.unwrap_err();
    // A graceful close would have produced `BrokenPipe` instead.
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_request_that_is_abandoned_just_before_its_timeout_counts_against_the_endpoint() {
    for (seconds, is_ejected) in [(500, false), (950, true)] {
        let rig = Rig::new();
        let application = rig.listen("app");
        let limit = Duration::from_secs(1000);
        let chain =
            forwarding(json!({ "to": { "Cluster": "app" }, "timeout": limit, "idle_timeout": limit }));
        let cluster = rig.cluster("app", json!({ "ejection": { "failures": 1, "max_percent": 100 } }));
        rig.apply(json!([cluster, rig.listener("in", json!([chain]))])).await;
        let mut client = rig.connect("in").await;
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let (mut served, _) = application.accept().await.unwrap();
        served.read_u8().await.unwrap();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        tokio::time::resume();
        drop(client);
        timeout(TIMEOUT, served.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
        assert_eq!(rig.proxy.hosts()[0].ejected, is_ejected);
    }
}
