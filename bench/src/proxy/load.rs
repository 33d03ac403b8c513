//! HTTP/1.1 and gRPC clients and their backend, all on one single-threaded runtime. A request's path gives the response size.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::timeout,
};

/// Maximum size of a response body, in bytes.
const BODY_MAX: usize = 1 << 20;
const WINDOW: u32 = 4 << 20;
/// The timeout after which a request counts as an error.
const REQUEST_LIMIT: Duration = Duration::from_secs(20);
/// Maximum queued requests per connection in a fixed-rate run. Excess requests count as errors.
const BACKLOG: usize = 4096;
/// Length in bytes of a gRPC message header.
const PREFIX: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Grpc,
}

/// The workload of one benchmark row.
#[derive(Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) protocol: Protocol,
    pub(super) bytes: usize,
    /// Number of connections, each with one request in flight.
    pub(super) connections: usize,
}

/// Spawns a backend on `tasks`. Must be called within the runtime.
pub(super) fn backend(protocol: Protocol, tasks: &mut JoinSet<()>) -> Result<SocketAddr> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    let listener = socket.listen(4096)?;
    let address = listener.local_addr()?;
    tasks.spawn(async move {
        let (mut connections, zeros) = (JoinSet::new(), Bytes::from(vec![0; BODY_MAX]));
        while let Ok((stream, _)) = listener.accept().await {
            while connections.try_join_next().is_some() {}
            let _ = stream.set_nodelay(true);
            match protocol {
                Protocol::Http1 => connections.spawn(serve_http1(stream)),
                Protocol::Grpc => connections.spawn(serve_grpc(stream, zeros.clone())),
            };
        }
    });
    Ok(address)
}

fn size_of_response(path: &str) -> Result<usize> {
    let size = path.rsplit('/').next().unwrap_or_default().parse()?;
    ensure!((PREFIX..=BODY_MAX).contains(&size), "no response has {size} bytes");
    Ok(size)
}

/// Reads until `buffer` holds a complete HTTP head, and returns the head's length.
async fn read_head(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Result<usize> {
    buffer.clear();
    loop {
        ensure!(stream.read_buf(buffer).await? > 0, "the connection was closed");
        if let Some(end) = buffer.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
            return Ok(end + 4);
        }
    }
}

async fn serve_http1(mut stream: TcpStream) -> Result<()> {
    let (mut buffer, mut response, mut last_size) = (Vec::with_capacity(4096), Vec::new(), 0);
    loop {
        read_head(&mut stream, &mut buffer).await?;
        let path = buffer.split(|&byte| byte == b' ').nth(1).context("no path")?;
        let size = size_of_response(str::from_utf8(path)?)?;
        if std::mem::replace(&mut last_size, size) != size {
            response = format!("HTTP/1.1 200 OK\r\ncontent-length: {size}\r\n\r\n").into_bytes();
            response.resize(response.len() + size, b'a');
        }
        stream.write_all(&response).await?;
    }
}

async fn serve_grpc(stream: TcpStream, zeros: Bytes) -> Result<()> {
    let mut connection = h2::server::handshake(stream).await?;
    let mut calls = JoinSet::new();
    while let Some(call) = connection.accept().await {
        let (request, respond) = call?;
        while calls.try_join_next().is_some() {}
        calls.spawn(answer_call(request, respond, zeros.clone()));
    }
    Ok(())
}

async fn answer_call(
    request: http::Request<h2::RecvStream>,
    mut respond: h2::server::SendResponse<Bytes>,
    zeros: Bytes,
) -> Result<()> {
    let size = size_of_response(request.uri().path())?;
    let mut request = request.into_body();
    drain(&mut request).await?;
    let response = http::Response::builder().header("content-type", "application/grpc").body(())?;
    let mut body = respond.send_response(response, false)?;
    let length = u32::try_from(size - PREFIX)?.to_be_bytes();
    body.send_data(Bytes::from([&[0][..], &length].concat()), false)?;
    body.send_data(zeros.slice(..size - PREFIX), false)?;
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
    Ok(body.send_trailers(trailers)?)
}

/// Reads a body, and returns its length.
async fn drain(body: &mut h2::RecvStream) -> Result<usize> {
    let mut length = 0;
    while let Some(data) = body.data().await {
        let size = data?.len();
        length += size;
        body.flow_control().release_capacity(size)?;
    }
    Ok(length)
}

/// One connection that repeats one request.
pub(super) enum Client {
    Http1 { stream: TcpStream, request: String, buffer: Vec<u8> },
    Grpc { send: h2::client::SendRequest<Bytes>, uri: http::Uri, _driver: JoinSet<Result<(), h2::Error>> },
}

impl Client {
    /// Connects, and makes one request.
    pub(super) async fn connect(to: SocketAddr, row: Row) -> Result<Self> {
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        let mut client = match row.protocol {
            Protocol::Http1 => {
                let request =
                    format!("GET /bytes/{} HTTP/1.1\r\nhost: backend\r\naccept: */*\r\n\r\n", row.bytes);
                Self::Http1 { stream, request, buffer: Vec::with_capacity(row.bytes.min(64 << 10) + 4096) }
            }
            Protocol::Grpc => {
                let mut settings = h2::client::Builder::new();
                settings.initial_window_size(WINDOW).initial_connection_window_size(WINDOW);
                let (send, connection) = settings.handshake(stream).await?;
                let mut driver = JoinSet::new();
                driver.spawn(connection);
                let uri = format!("http://backend/bench.Bytes/{}", row.bytes).parse()?;
                Self::Grpc { send, uri, _driver: driver }
            }
        };
        timeout(REQUEST_LIMIT, client.call(row.bytes)).await??;
        Ok(client)
    }

    async fn call(&mut self, bytes: usize) -> Result<()> {
        match self {
            Self::Http1 { stream, request, buffer } => {
                stream.write_all(request.as_bytes()).await?;
                let head = read_head(stream, buffer).await?;
                ensure!(buffer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&buffer[..head]));
                // All three proxies preserve the backend's Content-Length, so the body is never chunked.
                let mut received = buffer.len() - head;
                while received < bytes {
                    buffer.clear();
                    ensure!(stream.read_buf(buffer).await? > 0, "the body is truncated");
                    received += buffer.len();
                }
                ensure!(received == bytes, "the body has {received} bytes");
            }
            Self::Grpc { send, uri, .. } => {
                let request = http::Request::post(uri.clone()).header("content-type", "application/grpc");
                std::future::poll_fn(|cx| send.poll_ready(cx)).await?;
                let (response, mut body) =
                    send.send_request(request.header("te", "trailers").body(())?, false)?;
                body.send_data(Bytes::from_static(&[0; PREFIX]), true)?;
                let mut response = response.await?.into_body();
                let received = drain(&mut response).await?;
                let trailers = response.trailers().await?.unwrap_or_default();
                ensure!(
                    received == bytes && trailers.get("grpc-status").is_some_and(|status| status == "0"),
                    "the call failed"
                );
            }
        }
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Outcome {
    /// Latencies of successful requests, in ascending order.
    pub(super) latencies: Vec<Duration>,
    pub(super) errors: usize,
}

impl Outcome {
    /// Returns a latency percentile in microseconds.
    pub(super) fn percentile(&self, percent: usize) -> f64 {
        let latency = self.latencies.get(self.latencies.len() * percent / 100);
        latency.map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e6)
    }
}

/// Opens the client connections for the benchmark case `row`, one after another.
pub(super) async fn connect(to: SocketAddr, row: Row) -> Result<Vec<Client>> {
    let mut clients = Vec::new();
    for _ in 0..row.connections {
        clients.push(Client::connect(to, row).await?);
    }
    Ok(clients)
}

/// Sends requests for `length`, at `rate` per second or else as fast as possible. Latency is measured from the scheduled send time.
pub(super) async fn run(
    to: SocketAddr,
    row: Row,
    clients: Vec<Client>,
    length: Duration,
    rate: Option<f64>,
) -> Result<Outcome> {
    let (start, mut workers, mut queues) = (Instant::now(), JoinSet::new(), Vec::new());
    for mut client in clients {
        let (queue, mut due) = mpsc::channel(BACKLOG);
        queues.push(queue);
        workers.spawn(async move {
            let mut own = Outcome::default();
            loop {
                let next = match rate {
                    Some(_) => due.recv().await,
                    None => Some(Instant::now()).filter(|now| *now < start + length),
                };
                let Some(began) = next else { return anyhow::Ok(own) };
                if matches!(timeout(REQUEST_LIMIT, client.call(row.bytes)).await, Ok(Ok(()))) {
                    own.latencies.push(began.elapsed());
                } else {
                    own.errors += 1;
                    match Client::connect(to, row).await {
                        Ok(new) => client = new,
                        Err(_) => return Ok(own),
                    }
                }
            }
        });
    }
    let mut all = Outcome::default();
    if let Some(rate) = rate {
        let (mut due, interval) = (start, Duration::try_from_secs_f64(1.0 / rate)?);
        for queue in queues.iter().cycle() {
            // Busy-wait: the runtime's timers have a resolution of 1 ms, which exceeds the latencies.
            while Instant::now() < due {
                tokio::task::yield_now().await;
            }
            all.errors += usize::from(queue.try_send(due).is_err());
            due += interval;
            if due > start + length {
                break;
            }
        }
    }
    drop(queues);
    for own in workers.join_all().await {
        let own = own?;
        all.latencies.extend(own.latencies);
        all.errors += own.errors;
    }
    all.latencies.sort_unstable();
    Ok(all)
}
