//! Tests that the end of an HTTP/2 connection loses no data, although the client still sends frames.

use crate::rig::{Rig, TIMEOUT, forwarding};
use proxy_core::connection::HTTP2_PREFACE;
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
    time::timeout,
};

// Frame types, from RFC 9113, section 6.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Returns the payload of the next frame of one type.
async fn next(client: &mut TcpStream, kind: u8) -> Vec<u8> {
    loop {
        let mut header = [0; 9];
        timeout(TIMEOUT, client.read_exact(&mut header)).await.unwrap().unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
        client.read_exact(&mut payload).await.unwrap();
        if header[3] == kind {
            return payload;
        }
    }
}

/// Connects a client with a small receive buffer, so that most of a response waits in the proxy's send buffer.
async fn connect(rig: &Rig) -> TcpStream {
    let (reserved, address) = Rig::reserve_port();
    let mut listener = rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "app" } }))]));
    listener["Listener"]["address"] = address;
    rig.apply(json!([rig.cluster("app", json!({})), listener])).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut client = socket.connect(reserved.local_addr().unwrap()).await.unwrap();
    let preface = [HTTP2_PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
    client.write_all(&preface).await.unwrap();
    client
}

/// Returns whether the proxy closes all its connections within `limit`, in simulated time.
async fn becomes_idle(rig: &Rig, limit: Duration) -> bool {
    tokio::time::pause();
    let is_idle = timeout(limit, rig.proxy.idle()).await.is_ok();
    tokio::time::resume();
    is_idle
}

#[tokio::test]
async fn a_drain_delivers_the_last_response_to_a_slow_reader() {
    const LENGTH: usize = 30_000;
    let rig = Rig::new();
    let (application, mut client) = (rig.listen("app"), connect(&rig).await);
    client.write_all(&frame(HEADERS, 5, 1, &[0x82, 0x86, 0x84, 0x01, 1, b'a'])).await.unwrap();
    let mut served = application.accept().await.unwrap().0;
    served.read_u8().await.unwrap();

    rig.proxy.drain(proxy::Drain { stop_accepting: true, ..Default::default() });
    let ping = next(&mut client, PING).await;
    client.write_all(&frame(PING, 1, 0, &ping)).await.unwrap();
    next(&mut client, GOAWAY).await;
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {LENGTH}\r\n\r\n{}", "x".repeat(LENGTH));
    served.write_all(response.as_bytes()).await.unwrap();
    next(&mut client, HEADERS).await;
    let was_idle = becomes_idle(&rig, Duration::from_secs(10)).await;

    let mut received = 0;
    while received < LENGTH {
        client.write_all(&frame(WINDOW_UPDATE, 0, 0, &[0, 0, 0, 1])).await.unwrap();
        received += next(&mut client, DATA).await.len();
    }
    assert!(!was_idle, "the process would have exited");
    assert!(becomes_idle(&rig, TIMEOUT).await);
}

#[tokio::test]
async fn a_silent_client_that_has_all_data_delays_the_close_only_briefly() {
    let rig = Rig::new();
    rig.apply(json!([rig.listener("in", json!([forwarding(json!({ "to": { "Cluster": "app" } }))]))])).await;
    let mut client = rig.connect("in").await;
    let frames = [HTTP2_PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(GOAWAY, 0, 0, &[0; 8])];
    client.write_all(&frames.concat()).await.unwrap();
    timeout(TIMEOUT, client.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    assert!(becomes_idle(&rig, Duration::from_secs(6)).await);
}

#[tokio::test]
async fn a_protocol_error_closes_the_connection_without_a_reset() {
    let rig = Rig::new();
    let mut client = connect(&rig).await;
    next(&mut client, SETTINGS).await;
    // A DATA frame needs a stream. The frames behind it are more than the proxy reads at once.
    client.write_all(&frame(DATA, 0, 0, &[0; 100]).repeat(1000)).await.unwrap();
    assert_eq!(next(&mut client, GOAWAY).await[4..8], [0, 0, 0, 1], "PROTOCOL_ERROR");
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
    client.write_all(&frame(PING, 0, 0, &[0; 8])).await.unwrap();
}
