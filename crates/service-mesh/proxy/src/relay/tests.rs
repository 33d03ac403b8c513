//! The relay between in-memory sockets. Time is paused, so a timeout fires exactly when nothing can make progress.

use super::*;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion, Tls12CipherSuite,
    crypto::{CipherSuiteCommon, CryptoProvider, ring},
    version::{TLS12, TLS13},
};
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex, split},
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

type Socket = Box<dyn Io>;
type Endpoint = super::Endpoint<Socket>;

const STALL: Duration = Duration::from_secs(1);
/// Capacity of a socket that never fills.
const LARGE: usize = 8 << 20;

/// A TLS client, the relay's two endpoints, and an application without TLS.
struct Path {
    client: TlsStream<DuplexStream>,
    mesh: Endpoint,
    local: Endpoint,
    app: DuplexStream,
}

async fn handshake(
    version: &'static SupportedProtocolVersion,
    capacity: usize,
    first: Option<&[u8]>,
) -> (TlsStream<DuplexStream>, Endpoint) {
    handshake_with(tls::ring_provider(), version, capacity, first).await
}

async fn handshake_with(
    provider: CryptoProvider,
    version: &'static SupportedProtocolVersion,
    capacity: usize,
    first: Option<&[u8]>,
) -> (TlsStream<DuplexStream>, Endpoint) {
    let issued = rcgen::generate_simple_self_signed(["db".to_owned()]).unwrap();
    let (provider, mut roots) = (Arc::new(provider), RootCertStore::empty());
    roots.add(issued.cert.der().clone()).unwrap();
    let client =
        ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[version]).unwrap();
    let client = TlsConnector::from(Arc::new(client.with_root_certificates(roots).with_no_client_auth()));
    let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
    let key = issued.signing_key.serialize_der().try_into().unwrap();
    let server = server.with_no_client_auth().with_single_cert(vec![issued.cert.der().clone()], key).unwrap();
    let (near, far) = duplex(capacity);
    let connect = async {
        let mut client = client.connect("db".try_into().unwrap(), near).await.unwrap();
        if let Some(first) = first {
            send(&mut client, first, usize::MAX).await;
        }
        client
    };
    let (client, server) =
        tokio::join!(connect, TlsAcceptor::from(Arc::new(server)).accept(Box::new(far) as Socket));
    (client, Endpoint::tls(server.unwrap().into_inner(), true))
}

async fn path(version: &'static SupportedProtocolVersion, capacity: usize) -> Path {
    let ((client, mesh), (local, app)) = (handshake(version, capacity, None).await, duplex(capacity));
    Path { client, mesh, local: Endpoint::plain(Box::new(local)), app }
}

fn random(len: usize) -> Vec<u8> {
    let mut data = vec![0; len];
    SmallRng::seed_from_u64(len as u64).fill_bytes(&mut data);
    data
}

/// Writes `data` in pieces, then closes the direction.
async fn send(mut to: impl AsyncWrite + Unpin, data: &[u8], piece: usize) {
    for piece in data.chunks(piece) {
        to.write_all(piece).await.unwrap();
    }
    to.shutdown().await.unwrap();
}

/// Reads to a clean EOF, and pauses after each piece until everything else has stalled.
async fn receive_slowly(mut from: impl AsyncRead + Unpin, piece: usize) -> Vec<u8> {
    let (mut all, mut buffer) = (Vec::new(), vec![0; piece]);
    loop {
        match from.read(&mut buffer).await.unwrap() {
            0 => return all,
            n => all.extend_from_slice(&buffer[..n]),
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Runs the relay between `a` and `b` concurrently with `ends`, which drives the peers, and returns the result of `ends`.
async fn relayed<T>(a: &mut Endpoint, b: &mut Endpoint, ends: impl Future<Output = T>) -> T {
    let both = async { tokio::join!(relay(a, b, [&drop, &drop], || tokio::time::sleep(STALL)), ends) };
    let (result, out) = timeout(STALL * 60, both).await.expect("deadlock");
    result.unwrap();
    out
}

#[tokio::test(start_paused = true)]
async fn both_directions_are_byte_exact_with_odd_sizes_and_slow_readers() {
    let batch = BATCH_BYTES_MAX;
    for version in [&TLS12, &TLS13] {
        for (capacity, piece) in [(1021, 7919), (70_001, 16_385), (LARGE, usize::MAX)] {
            for (up, down) in [(0, 1), (16_383, 16_385), (batch, batch + 1), (3 * batch + 17, batch - 1)] {
                let Path { client, mut mesh, mut local, app } = path(version, capacity).await;
                let ((client_in, client_out), (app_in, app_out)) = (split(client), split(app));
                let (up, down) = (random(up), random(down));
                let ends = async {
                    tokio::join!(
                        send(client_out, &up, piece),
                        send(app_out, &down, piece),
                        receive_slowly(app_in, 9973),
                        receive_slowly(client_in, 5003),
                    )
                };
                let ((), (), at_app, at_client) = relayed(&mut mesh, &mut local, ends).await;
                assert!(
                    at_app == up && at_client == down,
                    "{version:?} {capacity} {} {}",
                    up.len(),
                    down.len()
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn either_side_can_respond_after_a_half_close() {
    for client_first in [true, false] {
        let Path { client, mut mesh, mut local, app } = path(&TLS13, 4096).await;
        let (client, app): (Socket, Socket) = (Box::new(client), Box::new(app));
        let (mut first, mut second) = if client_first { (client, app) } else { (app, client) };
        let response = random(50_001);
        let ends = async {
            send(&mut first, b"request", 3).await;
            assert_eq!(receive_slowly(&mut second, 100).await, b"request");
            tokio::join!(send(&mut second, &response, 999), receive_slowly(&mut first, 4000)).1
        };
        assert!(relayed(&mut mesh, &mut local, ends).await == response);
    }
}

#[tokio::test(start_paused = true)]
async fn data_and_close_notify_that_arrive_with_the_handshake_are_forwarded() {
    let (_client, mut mesh) = handshake(&TLS13, LARGE, Some(b"early")).await;
    assert!(!mesh.tls.as_ref().unwrap().wants_read(), "the handshake has read them");
    let (local, mut app) = duplex(LARGE);
    app.shutdown().await.unwrap();
    let at_app = relayed(&mut mesh, &mut Endpoint::plain(Box::new(local)), receive_slowly(app, 100)).await;
    assert_eq!(at_app, b"early");
}

#[tokio::test(start_paused = true)]
async fn truncation_and_corruption_fail_after_the_authentic_data() {
    let forged = [&[23, 3, 3, 0, 32][..], &[7; 32]].concat();
    for (tail, kind) in [
        (&[][..], ErrorKind::UnexpectedEof),
        (&forged[..20], ErrorKind::UnexpectedEof),
        (&forged[..], ErrorKind::InvalidData),
    ] {
        let (mut client, mut mesh) = handshake(&TLS13, LARGE, None).await;
        let ((local, app), data) = (duplex(1000), random(40_000));
        client.write_all(&data).await.unwrap();
        send(client.get_mut().0, tail, usize::MAX).await;
        let proxy = async move {
            relay(&mut mesh, &mut Endpoint::plain(Box::new(local)), [&drop, &drop], || {
                tokio::time::sleep(STALL)
            })
            .await
        };
        let (result, at_app) = tokio::join!(proxy, receive_slowly(app, 1000));
        assert_eq!(result.unwrap_err().kind(), kind);
        assert!(at_app == data, "{} bytes before {kind}", at_app.len());
        // The client must see an alert or a missing close_notify, never a clean EOF.
        assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), kind);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_application_is_not_a_clean_close() {
    let Path { mut client, mut mesh, local, app } = path(&TLS13, LARGE).await;
    // Simulate a failed application: writes to it fail, but reads from it never return EOF.
    let (silent, _open) = duplex(1);
    let mut local = Endpoint::plain(Box::new(tokio::io::join(silent, local.socket)));
    drop(app);
    client.write_all(b"lost").await.unwrap();
    assert_eq!(
        relay(&mut mesh, &mut local, [&drop, &drop], || tokio::time::sleep(STALL)).await.unwrap_err().kind(),
        ErrorKind::BrokenPipe
    );
    drop(mesh);
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
}

#[tokio::test(start_paused = true)]
async fn an_early_answer_arrives_although_the_upload_fails() {
    let Path { mut client, mut mesh, mut local, app } = path(&TLS13, LARGE).await;
    let answer = random(2 * BATCH_BYTES_MAX);
    send(app, &answer, usize::MAX).await;
    client.write_all(b"upload").await.unwrap();
    assert_eq!(
        relay(&mut mesh, &mut local, [&drop, &drop], || tokio::time::sleep(STALL)).await.unwrap_err().kind(),
        ErrorKind::BrokenPipe
    );
    drop(mesh);
    assert!(receive_slowly(client, LARGE).await == answer);
}

#[tokio::test(start_paused = true)]
async fn key_updates_do_not_interrupt_the_stream() {
    let Path { mut client, mut mesh, mut local, mut app } = path(&TLS13, LARGE).await;
    let ends = async {
        for byte in 0..3 {
            client.get_mut().1.refresh_traffic_keys().unwrap();
            client.write_u8(byte).await.unwrap();
            assert_eq!(app.read_u8().await.unwrap(), byte);
            app.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), byte);
        }
        tokio::try_join!(client.shutdown(), app.shutdown()).unwrap();
    };
    relayed(&mut mesh, &mut local, ends).await;
}

#[tokio::test(start_paused = true)]
async fn the_record_limit_of_tls_1_2_is_not_a_clean_close() {
    let SupportedCipherSuite::Tls12(aes) = ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 else {
        panic!("not a suite of TLS 1.2");
    };
    let common = CipherSuiteCommon { confidentiality_limit: RECORDS_RESERVED + 3, ..aes.common };
    let suite = SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite { common, ..*aes })));
    let provider = CryptoProvider { cipher_suites: vec![suite], ..tls::ring_provider() };
    let ((mut client, mut mesh), (local, mut app)) =
        (handshake_with(provider, &TLS12, LARGE, None).await, duplex(LARGE));
    let proxy = async move {
        relay(&mut mesh, &mut Endpoint::plain(Box::new(local)), [&drop, &drop], || tokio::time::sleep(STALL))
            .await
    };
    let ends = async {
        for byte in 0..3 {
            app.write_u8(byte).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), byte);
        }
        app.write_all(&vec![0; 20 * RECORD_BYTES]).await.unwrap();
        client.read_to_end(&mut Vec::new()).await
    };
    let (result, read) = timeout(STALL, async { tokio::join!(proxy, ends) }).await.unwrap();
    assert_eq!(
        (result.unwrap_err().kind(), read.unwrap_err().kind()),
        (ErrorKind::ConnectionAborted, ErrorKind::UnexpectedEof)
    );
}

/// The number of bytes that a relay endpoint has queued for writing to its socket.
fn queued(endpoint: &mut Endpoint) -> usize {
    let records =
        endpoint.tls.as_mut().map_or(0, |tls| tls.process_new_packets().unwrap().tls_bytes_to_write());
    records + endpoint.unsent.get_ref().capacity()
}

#[tokio::test(start_paused = true)]
async fn a_stalled_direction_holds_one_batch_and_an_idle_one_nothing() {
    let capacity = 2 * BATCH_BYTES_MAX + 1001;
    let Path { client, mut mesh, mut local, app } = path(&TLS13, capacity).await;
    let ((mut client_in, mut client_out), (mut app_in, mut app_out)) = (split(client), split(app));
    let data = random(8 * BATCH_BYTES_MAX);
    let mut writers = Box::pin(async {
        tokio::try_join!(client_out.write_all(&data), app_out.write_all(&data)).unwrap();
        client_out.flush().await.unwrap();
    });
    // Neither end reads, so the writes stall.
    let stalled = timeout(STALL, async {
        tokio::join!(relay(&mut mesh, &mut local, [&drop, &drop], || tokio::time::sleep(STALL)), &mut writers)
    })
    .await;
    assert!(stalled.is_err());
    for held in [queued(&mut mesh), queued(&mut local)] {
        assert!((1..=BATCH_BYTES_MAX + OVERHEAD_BYTES + RECORD_BYTES).contains(&held), "{held}");
    }

    let (mut at_app, mut at_client) = (vec![0; data.len()], vec![0; data.len()]);
    let idle = timeout(STALL, async {
        let readers =
            async { tokio::try_join!(app_in.read_exact(&mut at_app), client_in.read_exact(&mut at_client)) };
        tokio::join!(
            relay(&mut mesh, &mut local, [&drop, &drop], || tokio::time::sleep(STALL)),
            writers,
            readers
        )
    });
    assert!(idle.await.is_err());
    assert!(at_app == data && at_client == data);
    assert_eq!((queued(&mut mesh), queued(&mut local)), (0, 0));
}
