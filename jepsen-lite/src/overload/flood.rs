//! The load generator: one thread of low priority, bounded in time, connections and bytes.

mod datagrams;
mod grpc;
mod http2;
mod stream;

use super::{
    data::NAME,
    dns,
    plan::{Load, Names, Options, Plan, Reader, Sources, Transport, Wait},
    request::{self, Request, SELECTORS, Template, UNKNOWN_ID},
    routes::Route,
    stage::{DNS_PORT, GRPC_PORT, HTTPS_PORT, Stage},
};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::{
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::RootCertStore};

/// The source address of a flood from one caller.
pub(super) const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 3, 1);
const MANY_SOURCES: usize = 32;
/// The streams of an HTTP/2 connection.
const STREAMS: usize = 10;
/// How far the generator's priority is below that of the agents and the ordinary callers.
const NICENESS: i32 = 5;
/// The bytes that all connections may send per second, after their first requests.
const BYTES_PER_SECOND: usize = 64 << 20;
/// What a small request counts, which bounds their rate at 16,384 per second.
const REQUEST_BYTES_MIN: usize = 4 << 10;
/// So many received bytes count as one, which bounds them at 1 GiB per second.
const RECEIVED_PER_BYTE: usize = 16;
/// The size of all different requests together.
const VERSIONS_BYTES: usize = 16 << 20;
const PATIENCE: Duration = Duration::from_millis(200);
/// The pause before a closed connection is replaced, which keeps the source ports from running out.
const RECONNECT: Duration = Duration::from_millis(50);
/// A slow reader takes at most this much after each pause.
const SIP: (usize, Duration) = (16 << 10, Duration::from_millis(100));

/// What became of a flood's requests.
#[derive(Clone, Default, Debug)]
pub struct Tally {
    /// Requests that were begun.
    pub(super) sent: u64,
    pub(super) served: u64,
    /// Requests that were refused as too many.
    pub(super) refused: u64,
    /// Those among them whose HTTP response had no `Retry-After`.
    pub(super) refused_without_delay: u64,
    /// Requests that got another error.
    pub(super) rejected: u64,
    pub(super) first_rejection: Option<String>,
    pub(super) received_bytes: u64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, served, refused, rejected, .. } = self;
        let first = self.first_rejection.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
        let read = self.received_bytes >> 20;
        write!(
            f,
            "{sent} sent, {served} served, {refused} refused, {rejected} errors{first}, {read} MiB read"
        )
    }
}

impl Tally {
    fn reject(&mut self, why: impl FnOnce() -> String) {
        self.rejected += 1;
        self.first_rejection.get_or_insert_with(why);
    }

    fn count_dns(&mut self, message: &[u8]) {
        match dns::Header::parse(message).map(|header| header.code) {
            Some(dns::NO_ERROR | dns::NO_SUCH_NAME) => self.served += 1,
            Some(dns::SERVER_FAILURE | dns::REFUSED) => self.refused += 1,
            code => self.reject(|| format!("response code {code:?}")),
        }
    }
}

enum Messages {
    Http(Vec<stream::Encoded>),
    DnsOverTcp(Names),
    Datagrams(Names, u32),
    Grpc(grpc::Encoded),
}

/// A flood whose requests are ready.
pub(super) struct Flood {
    plan: Plan,
    agent: SocketAddr,
    messages: Messages,
    tls: TlsConnector,
    tally: Mutex<Tally>,
}

impl Flood {
    /// Builds the requests, and checks that the agent accepts those that are meant to be valid. The state should still be small.
    pub(super) fn prepare(stage: &Stage<'_>) -> Result<Self> {
        let at = |port| stage.address(stage.target, port);
        let (agent, messages) = match &stage.plan.load {
            Load::Http(route, options) => {
                let is_plain = stage.plan.transport == Transport::Http;
                let agent = if is_plain { stage.flooded().http() } else { at(HTTPS_PORT) };
                (agent, Messages::Http(http(stage, route, *options)?))
            }
            Load::Datagrams(names, rate) => (at(DNS_PORT), Messages::Datagrams(*names, *rate)),
            Load::DnsOverTcp(names) => (at(DNS_PORT), Messages::DnsOverTcp(*names)),
            Load::Grpc(call) => (at(GRPC_PORT), Messages::Grpc(grpc::Encoded::new(stage, *call)?)),
        };
        let mut roots = RootCertStore::empty();
        roots.add(stage.certificate.der().clone())?;
        let mut tls = harness::tls::client()?.with_root_certificates(roots).with_no_client_auth();
        tls.alpn_protocols.extend((stage.plan.transport == Transport::Http2).then(|| b"h2".to_vec()));
        let tls = Arc::new(tls).into();
        Ok(Self { plan: stage.plan.clone(), agent, messages, tls, tally: Mutex::default() })
    }

    /// Floods the agent until `is_over`, which is due after `time`, and closes all connections. It lowers the priority of the calling thread for good.
    pub(super) fn run(self, time: Duration, is_over: &dyn Fn() -> bool) -> Result<Tally> {
        rustix::process::nice(NICENESS)?;
        let flood = Arc::new(self);
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut tasks = JoinSet::new();
            let callers =
                if matches!(flood.messages, Messages::Datagrams(..)) { 1 } else { flood.plan.connections };
            for n in (0..callers).step_by(flood.streams()) {
                tasks.spawn(flood.clone().call(n, time));
            }
            while !is_over() {
                sleep(RECONNECT).await;
            }
            tasks.shutdown().await;
        });
        Ok(flood.tally.lock().clone())
    }

    /// Keeps connection `n` busy for ever, and replaces it when it ends.
    async fn call(self: Arc<Self>, n: usize, time: Duration) {
        if matches!(self.plan.reader, Reader::Slow | Reader::Stalled) {
            // They arrive during the first half, so that they get different versions of the state.
            sleep((time / 2).mul_f64(n as f64 / self.plan.connections as f64)).await;
        }
        let caller = |n| Caller { flood: &self, n, round: 0, next: Instant::now() };
        let mut callers: Vec<_> = (n..n + self.streams()).map(caller).collect();
        loop {
            let caller = &mut callers[0];
            // An agent may close a connection of the flood at any time. The tally shows whether any got through.
            let _ended = match &self.messages {
                Messages::Http(requests) if self.plan.transport == Transport::Http2 => {
                    http2::requests(&mut callers, requests).await
                }
                Messages::Http(requests) => stream::http(caller, requests).await,
                Messages::DnsOverTcp(names) => stream::dns(caller, *names).await,
                Messages::Datagrams(names, rate) => datagrams::send(&self, *names, *rate).await,
                Messages::Grpc(call) => grpc::calls(caller, call).await,
            };
            sleep(RECONNECT).await;
        }
    }

    /// How many of the plan's connections share a socket.
    fn streams(&self) -> usize {
        if self.plan.transport == Transport::Http2 { STREAMS } else { 1 }
    }

    fn source(&self, n: usize) -> SocketAddr {
        let offset = if self.plan.sources == Sources::Many { n / self.streams() % MANY_SOURCES } else { 0 };
        (Ipv4Addr::from_bits(SOURCE.to_bits() + offset as u32), 0).into()
    }
}

fn http(stage: &Stage<'_>, route: &Route, options: Options) -> Result<Vec<stream::Encoded>> {
    let mut template = Template { route, options, id: UNKNOWN_ID.to_owned(), selector: "" };
    if let Some(fixture) = request::fixture(route) {
        let created = stage.json(stage.target, &fixture)?;
        let id = created["AccessorID"].as_str().or(created["ID"].as_str());
        id.context("the created object has no ID")?.clone_into(&mut template.id);
    }
    let try_once = |template: &Template<'_>| stage.send(stage.target, &template.request(0));
    if options.filter.is_some() {
        let mut tried = Ok(Vec::new());
        for selector in SELECTORS {
            template.selector = selector;
            tried = try_once(&template);
            if tried.is_ok() {
                break;
            }
        }
        tried.context("the route accepts no filter of the flood")?;
    } else if stage.plan.load.is_valid() && options.wait != Wait::Leaked {
        try_once(&template).context("the idle agent does not serve the flood's request")?;
    }
    let size = |request: Request| request.target.len() + request.body.len();
    let versions = (VERSIONS_BYTES / size(template.request(0))).clamp(2, stage.plan.connections);
    Ok((0..versions)
        .map(|n| stream::Encoded::new(template.request(n), options, stage.plan.has_acls))
        .collect())
}

/// The state of one connection that outlasts its socket.
struct Caller<'a> {
    flood: &'a Flood,
    n: usize,
    round: usize,
    /// When its share of the bytes allows the next request.
    next: Instant,
}

impl Caller<'_> {
    async fn connect(&self) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4()?;
        if matches!(self.flood.plan.reader, Reader::Slow | Reader::Stalled) {
            socket.set_recv_buffer_size(SIP.0 as u32)?;
        }
        socket.bind(self.flood.source(self.n))?;
        let stream = socket.connect(self.flood.agent).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn connect_tls(&self) -> Result<TlsStream<TcpStream>> {
        Ok(self.flood.tls.connect(NAME.try_into()?, self.connect().await?).await?)
    }

    /// An HTTP/2 client whose windows are as small as a slow reader's socket buffer.
    fn http2(&self) -> h2::client::Builder {
        let is_slow = matches!(self.flood.plan.reader, Reader::Slow | Reader::Stalled);
        let window = if is_slow { SIP.0 as u32 } else { 4 << 20 };
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(window).initial_connection_window_size(8 << 20).max_frame_size(1 << 20);
        builder
    }

    /// Waits until a request of `bytes` may be sent, and counts it.
    async fn begin(&mut self, bytes: usize) {
        if self.next > Instant::now() {
            sleep_until(self.next).await;
        }
        self.charge(bytes.max(REQUEST_BYTES_MIN));
        self.round += 1;
        self.flood.tally.lock().sent += 1;
    }

    fn charge(&mut self, bytes: usize) {
        let share = BYTES_PER_SECOND / self.flood.plan.connections;
        self.next += Duration::from_secs_f64(bytes as f64 / share as f64);
    }

    /// Waits for the start of a response, unless the reader is impatient.
    async fn response<T>(&self, response: impl Future<Output = Result<T>>) -> Result<T> {
        match self.flood.plan.reader {
            Reader::Impatient => tokio::time::timeout(PATIENCE, response).await?,
            _ => response.await,
        }
    }

    /// Counts a part of a successful response, and waits until the reader wants more.
    async fn took(&mut self, bytes: usize) {
        self.flood.tally.lock().received_bytes += bytes as u64;
        self.charge(bytes / RECEIVED_PER_BYTE);
        match self.flood.plan.reader {
            Reader::Slow => sleep(SIP.1.mul_f64(bytes as f64 / SIP.0 as f64)).await,
            Reader::Stalled => std::future::pending().await,
            Reader::Fast | Reader::Impatient => {}
        }
    }
}
