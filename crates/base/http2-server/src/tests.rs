//! Tests the connection loop of both ports over in-memory streams.

use crate::{
    Incoming, Keepalive, OriginalTarget, Port, SEND_BUFFER_BYTES, ServeError,
    frames::{END_HEADERS, HEADERS, Header},
    hpack::put_literal,
    serve,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full};
use proptest::{collection::vec, prelude::*};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter, DuplexStream},
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep},
};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;

const HTTPS: Port = Port::Https { head_bytes: 1 << 20, write_timeout: None, idle_timeout: None };
const PORTS: [Port; 2] = [HTTPS, Port::Grpc];
const HOUR: Duration = Duration::from_secs(3600);

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&Header { length: payload.len(), kind, flags, stream }.encode(), payload].concat()
}

pub(crate) fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        put_literal(&mut block, name.as_bytes(), value.as_bytes());
    }
    block
}

fn head(stream: u32, flags: u8, path: &str, more: &[u8]) -> Vec<u8> {
    let fields = block(&[(":method", "PUT"), (":scheme", "https"), (":path", path)]);
    frame(HEADERS, END_HEADERS | flags, stream, &[&fields, more].concat())
}

fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])
}

fn stream_window(size: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&[0, 4], &size.to_be_bytes()[..]].concat())
}

/// A request, and the way to answer it. The sender is closed when the handler is dropped.
type Call = (Request<Incoming>, oneshot::Sender<Bytes>);

struct Server {
    calls: mpsc::UnboundedReceiver<Call>,
    task: JoinSet<Result<(), ServeError>>,
}

fn start(port: Port) -> (DuplexStream, Server) {
    let (client, io) = tokio::io::duplex(1 << 15);
    // Like TLS, it accepts more data while the socket is blocked.
    let io = BufWriter::with_capacity(1 << 16, io);
    let (sender, calls) = mpsc::unbounded_channel();
    let mut task = JoinSet::new();
    let keepalive = Keepalive { interval: HOUR, timeout: HOUR };
    task.spawn(serve(io, port, keepalive, std::future::pending(), move |request| {
        let (answer, body) = oneshot::channel();
        sender.send((request, answer)).unwrap();
        Box::pin(async { Response::new(Full::new(body.await.unwrap_or_default())) })
    }));
    (client, Server { calls, task })
}

async fn connect(port: Port, frames: &[Vec<u8>]) -> (DuplexStream, Server) {
    let (mut client, server) = start(port);
    client.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[]), &frames.concat()].concat()).await.unwrap();
    (client, server)
}

/// The stream and payload of the next frame of a type.
async fn next(client: &mut DuplexStream, kind: u8) -> (u32, Vec<u8>) {
    loop {
        let (length_and_kind, _flags) = (client.read_u32().await.unwrap(), client.read_u8().await.unwrap());
        let (stream, mut payload) =
            (client.read_u32().await.unwrap(), vec![0; length_and_kind as usize >> 8]);
        client.read_exact(&mut payload).await.unwrap();
        assert_ne!(length_and_kind as u8, GOAWAY, "{}", String::from_utf8_lossy(&payload));
        if length_and_kind as u8 == kind {
            return (stream, payload);
        }
    }
}

/// Answers the next request with `length` bytes. The receiver is closed when their last slice is dropped.
async fn answer_with(server: &mut Server, length: usize) -> oneshot::Receiver<()> {
    struct Owner {
        data: Vec<u8>,
        _alive: oneshot::Sender<()>,
    }
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    let (alive, dropped) = oneshot::channel();
    let body = Bytes::from_owner(Owner { data: vec![7; length], _alive: alive });
    server.calls.recv().await.unwrap().1.send(body).unwrap();
    dropped
}

#[tokio::test(start_paused = true)]
async fn a_client_may_cancel_all_other_requests_at_once() {
    for port in PORTS {
        let streams = (1..port.streams()).map(|number| 2 * number + 1);
        let burst =
            streams.clone().map(|stream| head(stream, END_STREAM, "/", &[])).chain(streams.map(cancel));
        let (mut client, mut server) = connect(port, &[head(1, END_STREAM, "/", &[])]).await;
        let (_, answer) = server.calls.recv().await.unwrap();
        client.write_all(&burst.collect::<Vec<_>>().concat()).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        answer.send("value".into()).unwrap();
        assert_eq!(next(&mut client, DATA).await, (1, b"value".to_vec()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_idle_timeout_counts_from_the_end_of_the_last_stream() {
    let limit = Duration::from_secs(7);
    let port = Port::Https { head_bytes: 1 << 20, write_timeout: None, idle_timeout: Some(limit) };
    let (mut client, mut server) = connect(port, &[head(1, END_STREAM, "/", &[])]).await;
    sleep(3 * limit).await;
    answer_with(&mut server, 1).await;
    assert_eq!(next(&mut client, DATA).await, (1, vec![7]));
    let answered = Instant::now();
    assert_eq!(client.read_u32().await.unwrap() as u8, GOAWAY);
    assert_eq!(answered.elapsed(), limit);
}

#[tokio::test(start_paused = true)]
async fn the_write_timeout_counts_from_the_start_of_the_response() {
    let limit = Duration::from_secs(7);
    let port = Port::Https { head_bytes: 1 << 20, write_timeout: Some(limit), idle_timeout: None };
    let (mut client, mut server) = connect(port, &[stream_window(1), head(1, END_STREAM, "/", &[])]).await;
    sleep(3 * limit).await;
    answer_with(&mut server, 2).await;
    let answered = Instant::now();
    assert_eq!(next(&mut client, RST_STREAM).await, (1, vec![0, 0, 0, 8]));
    assert_eq!(answered.elapsed(), limit);
}

#[tokio::test(start_paused = true)]
async fn streams_beyond_the_limit_are_refused() {
    for port in PORTS {
        let heads: Vec<_> =
            (0..=port.streams()).map(|number| head(2 * number + 1, END_STREAM, "/", &[])).collect();
        let (mut client, server) = connect(port, &heads).await;
        assert_eq!(next(&mut client, RST_STREAM).await, (2 * port.streams() + 1, vec![0, 0, 0, 7]));
        assert_eq!(server.calls.len(), port.streams() as usize);
    }
}

#[tokio::test(start_paused = true)]
async fn status_100_is_sent_only_when_the_body_is_read() {
    let expect = block(&[("expect", "100-Continue"), ("content-length", "1")]);
    let (mut client, mut server) =
        connect(HTTPS, &[head(1, 0, "/", &expect), head(3, 0, "/", &expect)]).await;
    drop(server.calls.recv().await);
    assert_eq!(next(&mut client, HEADERS).await, (1, vec![0x88]));
    let (request, _answer) = server.calls.recv().await.unwrap();
    let upload = async {
        // A literal `:status` with the Huffman code of 100.
        assert_eq!(next(&mut client, HEADERS).await, (3, vec![0x48, 0x82, 0x08, 0x01]));
        client.write_all(&frame(DATA, END_STREAM, 3, b"x")).await.unwrap();
    };
    assert_eq!(tokio::join!(request.into_body().collect(), upload).0.unwrap().to_bytes(), "x");
}

#[tokio::test(start_paused = true)]
async fn a_reset_or_a_close_drops_the_handler_and_fails_the_upload() {
    for (port, closes) in PORTS.into_iter().flat_map(|port| [(port, false), (port, true)]) {
        let (mut client, mut server) =
            connect(port, &[head(1, 0, "/", &[]), frame(DATA, 0, 1, b"half")]).await;
        let (request, mut answer) = server.calls.recv().await.unwrap();
        let begun = Instant::now();
        if closes {
            client.shutdown().await.unwrap();
        } else {
            client.write_all(&cancel(1)).await.unwrap();
        }
        answer.closed().await;
        assert!(request.into_body().collect().await.is_err());
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_window_resets_only_its_stream_and_drops_the_body() {
    for port in PORTS {
        let (mut client, mut server) =
            connect(port, &[stream_window(10), head(1, END_STREAM, "/", &[])]).await;
        let (dropped, begun) = (answer_with(&mut server, 11).await, Instant::now());
        assert_eq!(next(&mut client, RST_STREAM).await, (1, vec![0, 0, 0, 8]));
        assert!(dropped.await.is_err());
        assert_eq!(begun.elapsed(), port.stall_timeout());
        client.write_all(&head(3, END_STREAM, "/", &[])).await.unwrap();
        answer_with(&mut server, 1).await;
        assert_eq!(next(&mut client, DATA).await, (3, vec![7]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_window_that_is_taken_back_does_not_keep_the_body() {
    let (mut client, mut server) = connect(HTTPS, &[head(1, END_STREAM, "/", &[])]).await;
    // All of it fits in the window, but not in the socket.
    let (dropped, begun) = (answer_with(&mut server, 65_000).await, Instant::now());
    next(&mut client, HEADERS).await;
    client.write_all(&stream_window(0)).await.unwrap();
    assert_eq!(next(&mut client, RST_STREAM).await.0, 1);
    assert!(dropped.await.is_err());
    assert_eq!(begun.elapsed(), HTTPS.stall_timeout());
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stops_reading_is_closed() {
    for (port, length) in PORTS.into_iter().flat_map(|port| [(port, SEND_BUFFER_BYTES), (port, 10 << 20)]) {
        let open = [
            stream_window(1 << 30),
            frame(WINDOW_UPDATE, 0, 0, &[0x40, 0, 0, 0]),
            head(1, END_STREAM, "/", &[]),
        ];
        let (_client, mut server) = connect(port, &open).await;
        let (dropped, begun) = (answer_with(&mut server, length).await, Instant::now());
        assert!(server.task.join_next().await.unwrap().unwrap().is_err());
        assert!(dropped.await.is_err());
        assert_eq!(begun.elapsed(), port.stall_timeout());
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_gets_everything() {
    let (io, mut server) = start(HTTPS);
    let (mut client, connection) = h2::client::handshake(io).await.unwrap();
    server.task.spawn(async { Ok(connection.await?) });
    let (response, _) = client.send_request(Request::get("https://agent/").body(()).unwrap(), true).unwrap();
    let (dropped, begun) = (answer_with(&mut server, 1 << 20).await, Instant::now());
    let (head, mut body) = response.await.unwrap().into_parts();
    assert_eq!(head.headers["content-length"], "1048576");
    let mut received = 0;
    while let Some(data) = body.data().await {
        let length = data.unwrap().len();
        sleep(Duration::from_secs(5)).await;
        body.flow_control().release_capacity(length).unwrap();
        received += length;
    }
    assert_eq!(received, 1 << 20);
    assert!(dropped.await.is_err() && begun.elapsed() > 10 * HTTPS.stall_timeout());
}

#[tokio::test(start_paused = true)]
async fn a_client_without_a_preface_is_closed() {
    for port in PORTS {
        let (_client, mut server) = start(port);
        assert!(matches!(server.task.join_next().await, Some(Ok(Err(ServeError::Silent)))));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unescaped_target_reaches_the_handler() {
    let target = "/v1/catalog/nodes?filter=Node==\"a\"";
    let (_client, mut server) = connect(HTTPS, &[head(1, END_STREAM, target, &[])]).await;
    let (request, _) = server.calls.recv().await.unwrap();
    assert_eq!(request.extensions().get::<OriginalTarget>().unwrap().0, target);
    assert!(request.headers().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_static_table_is_that_of_h2() {
    // Without `content-length` and `transfer-encoding`, which h2 refuses.
    let indexed: Vec<u8> =
        (15..=61).filter(|index| ![28, 57].contains(index)).map(|index| 0x80 | index).collect();
    let requests = [
        frame(HEADERS, END_HEADERS, 1, &[b"\x82\x84\x86\x01\x01a\x0f\x0d\x011", &indexed[..]].concat()),
        frame(HEADERS, END_HEADERS, 3, b"\x83\x85\x87\x01\x01b"),
    ];
    let mut seen = Vec::new();
    // On the gRPC port, h2 decodes the client's own encoding.
    for port in PORTS {
        let (_client, mut server) = connect(port, &requests).await;
        for _ in &requests {
            let (head, _) = server.calls.recv().await.unwrap().0.into_parts();
            seen.push((head.method, head.uri, head.headers));
        }
    }
    assert_eq!(seen[..2], seen[2..]);
}

fn headers() -> impl Strategy<Value = HeaderMap> {
    let byte = prop_oneof![Just(b'\t'), 0x20..0x7f_u8, 0x80..=0xff_u8];
    let value = prop_oneof![vec(b'a'..b'c', 0..2), vec(byte, 0..300), vec(Just(b'v'), 2000..5000)];
    vec((0..6_u8, value), 0..12).prop_map(|fields| {
        let field = |(name, value): (u8, Vec<u8>)| {
            let value = [b"[", &value[..], b"]"].concat();
            (HeaderName::try_from(format!("x-{name}")).unwrap(), HeaderValue::from_bytes(&value).unwrap())
        };
        fields.into_iter().map(field).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// h2's encoder uses Huffman codes, the dynamic table and CONTINUATION frames.
    #[test]
    fn the_headers_of_a_real_client_arrive_unchanged(requests in vec(headers(), 1..8)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let (io, mut server) = start(HTTPS);
            let (mut client, connection) = h2::client::handshake(io).await.unwrap();
            server.task.spawn(async { Ok(connection.await?) });
            for headers in requests.iter().chain(&requests) {
                let mut request = Request::get("https://agent/path?query").body(()).unwrap();
                request.headers_mut().clone_from(headers);
                client = client.ready().await.unwrap();
                let _open = client.send_request(request, true).unwrap();
                let (received, _) = server.calls.recv().await.unwrap();
                assert_eq!(received.uri(), "https://agent/path?query");
                assert_eq!(received.headers(), headers);
            }
        });
    }
}
