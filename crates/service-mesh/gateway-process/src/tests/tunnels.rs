//! Tunnels over real sockets.

use super::{backend, dial, gateway, hello, limits, refusing_address, table, until};
use crate::routes::Kind;
use proxy::{Drain, Limits};
use serde_json::json;
use std::{net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

/// Accepts one connection and checks that the `ClientHello` for `name` arrives unchanged.
async fn accept(listener: &TcpListener, name: &str) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut head = vec![0; hello(name).len()];
    stream.read_exact(&mut head).await.unwrap();
    assert_eq!(head[0], 22, "the hello passes as it came");
    stream
}

/// Returns limits with and without `splice`, which must behave identically.
fn both() -> [Limits; 2] {
    [limits(), Limits { pipes: 0, ..limits() }]
}

#[tokio::test]
async fn each_name_reaches_its_own_backend() {
    for limits in both() {
        let (gateway, addr) = gateway(limits);
        let (one, two, far) = (backend().await, backend().await, backend().await);
        gateway.publish(table(&[far.1], &[("a", one.1), ("b", two.1)])).await;
        let cases = [
            ("a.server.dc1.consul", &one.0, Kind::LocalServer),
            ("B.Server.dc1.consul", &two.0, Kind::LocalServer),
            ("server.dc2.consul", &far.0, Kind::RemoteServer),
            ("x.server.dc2.consul", &far.0, Kind::RemoteServer),
        ];
        for (name, listener, kind) in cases {
            let before = gateway.opened(kind);
            let mut client = dial(addr, name).await;
            let mut server = accept(listener, name).await;
            server.write_all(b"hello from behind").await.unwrap();
            let mut got = [0; 17];
            client.read_exact(&mut got).await.unwrap();
            assert_eq!(&got, b"hello from behind", "{name}");
            assert_eq!(gateway.opened(kind), before + 1);
        }
        until("tunnels end with their ends", || gateway.metrics.active() == 0).await;
    }
}

/// Transfers several megabytes in both directions, with a half-close.
#[tokio::test]
async fn data_and_half_closes_are_forwarded() {
    const N: usize = 8 << 20;
    for limits in both() {
        let (gateway, addr) = gateway(limits);
        let (listener, server_addr) = backend().await;
        gateway.publish(table(&[], &[("a", server_addr)])).await;
        let name = "a.server.dc1.consul";
        let mut client = dial(addr, name).await;
        let mut server = accept(&listener, name).await;
        let data: Vec<u8> = (0..N).map(|i| u8::try_from(i % 251).unwrap()).collect();

        // The client sends everything and half-closes; the server responds only after EOF.
        let sent = data.clone();
        let (mut read, mut write) = client.split();
        let sending = async {
            write.write_all(&sent).await.unwrap();
            write.shutdown().await.unwrap();
        };
        let serving = async {
            let mut got = Vec::new();
            server.read_to_end(&mut got).await.unwrap();
            assert!(got == data, "{} bytes", got.len());
            server.write_all(&got).await.unwrap();
            server.shutdown().await.unwrap();
        };
        let receiving = async {
            let mut got = Vec::new();
            read.read_to_end(&mut got).await.unwrap();
            assert!(got == data, "{} bytes", got.len());
        };
        tokio::join!(sending, serving, receiving);
        until("the tunnel ends", || gateway.metrics.active() == 0).await;
        let text = gateway.prometheus();
        let received = format!(
            "praetor_gateway_received_bytes_total{{route=\"local_server\"}} {}",
            N + hello(name).len()
        );
        let sent = format!("praetor_gateway_sent_bytes_total{{route=\"local_server\"}} {N}");
        assert!(text.contains(&received) && text.contains(&sent), "{text}");
        assert!(text.contains("praetor_gateway_pipes 0\n"), "{text}");
    }
}

#[tokio::test]
async fn a_refusing_backend_is_skipped() {
    let (gateway, addr) = gateway(limits());
    let (listener, good) = backend().await;
    gateway.publish(table(&[refusing_address(), refusing_address(), good], &[])).await;
    // Repeat often enough that a dead backend is sometimes picked first.
    for _ in 0..20 {
        let _client = dial(addr, "server.dc2.consul").await;
        accept(&listener, "server.dc2.consul").await;
    }
    let failures = gateway.metric("connect_failures_total");
    assert!((1..=2).contains(&failures), "each dead one is met once, then left out: {failures}");
    assert_eq!(gateway.refusals("connect_failed"), 0);

    // Replace the routing table until only dead backends remain. The gateway must then reject each client with a TLS alert.
    gateway.publish(table(&[refusing_address(), good], &[("a", good)])).await;
    let all_dead = table(&[refusing_address(), refusing_address()], &[]);
    gateway.publish(all_dead).await;
    for _ in 0..2 {
        let mut client = dial(addr, "server.dc2.consul").await;
        let mut alert = Vec::new();
        client.read_to_end(&mut alert).await.unwrap();
        assert_eq!(
            alert,
            [21, 3, 1, 0, 2, 2, 80],
            "when all are left out all are tried, and then it is said"
        );
    }
    assert_eq!(gateway.refusals("connect_failed"), 2);
    assert_eq!(gateway.metric("connect_failures_total"), failures + 4);
}

/// Each case has the client's bytes, the expected response and the expected metric.
#[tokio::test]
async fn unroutable_connections_are_closed_and_counted() {
    let (gateway, addr) = gateway(Limits { handshake_timeout: Duration::from_millis(200), ..limits() });
    gateway.publish(table(&[], &[])).await;
    let unknown = hello("nowhere.example");
    let mut nameless = hello("a");
    // Change the SNI extension's type to an unknown one.
    let at = nameless.windows(5).position(|w| w == [0, 0, 0, 6, 0]).unwrap();
    nameless[at..at + 2].copy_from_slice(&[0x7a, 0x7a]);
    let cases: [(&[u8], &str, &[u8]); 6] = [
        (b"GET / HTTP/1.1\r\n\r\n", "not_tls", b""),
        (b"\x16\x03\x01\x00\x05\x02aaaa", "malformed_hello", b""),
        (&unknown, "unknown_server_name", &[21, 3, 1, 0, 2, 2, 112]),
        (&nameless, "no_server_name", &[21, 3, 1, 0, 2, 2, 112]),
        (&hello("server.dc2.consul"), "no_healthy_backend", &[21, 3, 1, 0, 2, 2, 80]),
        (&unknown[..50], "hello_timeout", b""),
    ];
    for (sent, why, answer) in cases {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client.write_all(sent).await.unwrap();
        let mut got = Vec::new();
        // Closing with unread data causes a reset, so the read may fail.
        let _ = client.read_to_end(&mut got).await;
        assert_eq!(got, answer, "{why:?}");
        until(why, || gateway.refusals(why) == 1).await;
    }
    drop(TcpStream::connect(addr).await.unwrap());
    until("a client that says nothing and goes", || gateway.refusals("closed_before_hello") == 1).await;
    assert_eq!(gateway.metrics.active(), 0);
}

#[tokio::test]
async fn limits_are_enforced_and_slots_are_released() {
    let small = Limits { connections: 3, connections_per_source: Some(2), ..limits() };
    let (gateway, addr) = gateway(small);
    let (listener, server) = backend().await;
    gateway.publish(table(&[], &[("a", server)])).await;
    let name = "a.server.dc1.consul";
    let from = |ip: [u8; 4]| async move {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from((ip, 0))).unwrap();
        let mut stream = socket.connect(addr).await.unwrap();
        stream.write_all(&hello(name)).await.unwrap();
        stream
    };
    let mut held = Vec::new();
    for ip in [[127, 0, 0, 1], [127, 0, 0, 1], [127, 0, 0, 2]] {
        held.push(from(ip).await);
        held.push(accept(&listener, name).await);
    }
    for (ip, why) in [([127, 0, 0, 3], "limit")] {
        let mut late = from(ip).await;
        let _ = late.read_to_end(&mut Vec::new()).await;
        assert_eq!(gateway.refusals(why), 1);
    }
    held.truncate(4);
    until("the third ends", || gateway.metrics.active() == 2).await;
    let mut greedy = from([127, 0, 0, 1]).await;
    let _ = greedy.read_to_end(&mut Vec::new()).await;
    until("the source's share", || gateway.refusals("source_limit") == 1).await;
    let _again = from([127, 0, 0, 3]).await;
    accept(&listener, name).await;
}

#[tokio::test]
async fn a_new_table_leaves_tunnels_alone() {
    let (gateway, addr) = gateway(limits());
    let (listener, server) = backend().await;
    gateway.publish(table(&[], &[("a", server)])).await;
    let mut client = dial(addr, "a.server.dc1.consul").await;
    let mut behind = accept(&listener, "a.server.dc1.consul").await;
    gateway.publish(table(&[], &[])).await;
    behind.write_all(b"x").await.unwrap();
    client.read_exact(&mut [0]).await.unwrap();
    let mut late = dial(addr, "a.server.dc1.consul").await;
    late.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(gateway.refusals("unknown_server_name"), 1);
}

#[tokio::test]
async fn draining_lets_tunnels_end_and_closes_the_rest() {
    for cut in [false, true] {
        let (gateway, addr) = gateway(limits());
        let (listener, server) = backend().await;
        gateway.publish(table(&[], &[("a", server)])).await;
        let name = "a.server.dc1.consul";
        let mut client = dial(addr, name).await;
        let mut behind = accept(&listener, name).await;
        gateway.proxy.drain(Drain { stop_accepting: true, ..Drain::default() });
        while TcpStream::connect(addr).await.is_ok() {
            tokio::task::yield_now().await;
        }
        behind.write_all(b"still served").await.unwrap();
        client.read_exact(&mut [0; 12]).await.unwrap();
        if cut {
            gateway.tasks.shutdown().trigger();
            assert!(client.read(&mut [0]).await.is_err(), "a tunnel that is cut gets a reset");
        } else {
            drop((client, behind));
        }
        gateway.proxy.idle().await;
        assert_eq!(gateway.metrics.active(), 0);
    }
}

/// A reset on one side closes the other side.
#[tokio::test]
async fn a_reset_closes_the_tunnel() {
    let (gateway, addr) = gateway(limits());
    let (listener, server) = backend().await;
    gateway.publish(table(&[], &[("a", server)])).await;
    let mut client = dial(addr, "a.server.dc1.consul").await;
    let behind = accept(&listener, "a.server.dc1.consul").await;
    behind.set_zero_linger().unwrap();
    drop(behind);
    assert!(client.read_to_end(&mut Vec::new()).await.is_err());
    until("the tunnel ends", || gateway.metrics.active() == 0).await;
}

#[tokio::test]
async fn an_sni_cannot_name_the_trace_collector() {
    let (gateway, addr) = gateway(limits());
    gateway.publish(table(&[], &[])).await;
    let endpoint =
        json!({ "host": "localhost", "port": refusing_address().port(), "healthy": true, "weight": 1 });
    let discovery =
        json!({ "Dns": { "groups": [{ "endpoints": [endpoint] }], "all": true, "background": true } });
    let changed = serde_json::from_value(
        json!([{ "Cluster": { "name": "local_otel_tracing", "discovery": discovery } }]),
    )
    .unwrap();
    gateway.proxy.apply(proxy_plan::Update { changed, removed: Vec::new() }).await;
    dial(addr, "local_otel_tracing").await.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(gateway.refusals("unknown_server_name"), 1);
}
