//! Floods over TCP, of HTTP/1.1 or DNS. Responses are counted and discarded.

use super::Caller;
use crate::{
    client::Head,
    cluster::MANAGEMENT,
    overload::{
        dns,
        plan::{Names, Options, Transport, Wait},
        request::Request,
    },
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

const BUFFER_BYTES: usize = 128 << 10;

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

type Stream = BufReader<Box<dyn Socket>>;

/// A request. The target of a blocking query ends where its index goes.
pub(super) struct Encoded {
    pub(super) method: String,
    target: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
    is_blocking: bool,
}

impl Encoded {
    pub(super) fn new(request: Request, options: Options, has_acls: bool) -> Self {
        let is_blocking = matches!(options.wait, Wait::Blocking | Wait::Leaked);
        let Request { method, target, body } = match options.wait {
            Wait::Never => request,
            Wait::Events => request.with("watch=sse"),
            Wait::Blocking | Wait::Leaked => request.with("index="),
        };
        let mut headers = vec![("content-length", body.len().to_string())];
        headers.extend(options.is_compressed.then(|| ("accept-encoding", "gzip".to_owned())));
        headers.extend(has_acls.then(|| ("x-consul-token", MANAGEMENT.to_owned())));
        Self { method, target, headers, body: body.into(), is_blocking }
    }

    pub(super) fn bytes(&self) -> usize {
        self.target.len() + self.body.len()
    }

    pub(super) fn target(&self, index: u64) -> String {
        if self.is_blocking { format!("{}{index}", self.target) } else { self.target.clone() }
    }

    async fn write(&self, stream: &mut Stream, index: u64) -> std::io::Result<()> {
        let headers: String =
            self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let head = format!("{} {} HTTP/1.1\r\nhost: flood\r\n{headers}\r\n", self.method, self.target(index));
        if self.bytes() < BUFFER_BYTES {
            stream.write_all(&[head.as_bytes(), &self.body].concat()).await?;
        } else {
            stream.write_all(head.as_bytes()).await?;
            stream.write_all(&self.body).await?;
        }
        stream.flush().await
    }
}

async fn connect(caller: &Caller<'_>) -> Result<Stream> {
    let socket: Box<dyn Socket> = match caller.flood.plan.transport {
        Transport::Http => Box::new(caller.connect().await?),
        Transport::Https | Transport::Http2 => Box::new(caller.connect_tls().await?),
    };
    Ok(BufReader::with_capacity(BUFFER_BYTES, socket))
}

/// Sends HTTP requests on one connection until it ends.
pub(super) async fn http(caller: &mut Caller<'_>, requests: &[Encoded]) -> Result<()> {
    let mut stream = connect(caller).await?;
    let mut index = 0;
    loop {
        let request = &requests[(caller.n + caller.round) % requests.len()];
        caller.begin(request.bytes()).await;
        // An agent may refuse a request without reading it all, so a response can follow a failed write.
        let written = request.write(&mut stream, index).await;
        let head = caller.response(read_head(&mut stream)).await?;
        count(caller, &head, stream.buffer());
        index = index.max(head.index);
        let is_served = head.status == 200;
        if head.is_chunked {
            while let size @ 1.. = usize::from_str_radix(read_line(&mut stream).await?.trim(), 16)? {
                discard(caller, &mut stream, size + 2, is_served).await?;
            }
            read_line(&mut stream).await?;
        } else {
            discard(caller, &mut stream, head.length, is_served).await?;
        }
        written?;
        if !head.keeps_alive {
            return Ok(());
        }
    }
}

pub(super) fn count(caller: &Caller<'_>, head: &Head, body: &[u8]) {
    let mut tally = caller.flood.tally.lock();
    match head.status {
        200 => tally.served += 1,
        // A read of missing data has an index, unlike a request for an unknown route or object.
        404 if head.index > 0 => tally.served += 1,
        429 => {
            tally.refused += 1;
            tally.refused_without_delay += u64::from(!head.has_retry_after);
        }
        503 if caller.flood.plan.has_rate_limits => tally.refused += 1,
        status => tally.reject(|| {
            format!("{status} {:.100}", String::from_utf8_lossy(body).trim().escape_debug().to_string())
        }),
    }
}

/// Sends DNS queries on one connection until it ends.
pub(super) async fn dns(caller: &mut Caller<'_>, names: Names) -> Result<()> {
    /// Queries are pipelined, because one response fits into the socket's buffer.
    const PIPELINED: usize = 32;
    let mut stream = connect(caller).await?;
    loop {
        let mut queries = Vec::new();
        for _ in 0..PIPELINED {
            let query = dns::flood_query(names, caller.round * caller.flood.plan.connections + caller.n);
            caller.begin(query.len()).await;
            queries.extend((query.len() as u16).to_be_bytes().into_iter().chain(query));
        }
        stream.write_all(&queries).await?;
        for _ in 0..PIPELINED {
            let length = caller.response(async { Ok(stream.read_u16().await?) }).await?;
            let mut header = [0; 12];
            stream.read_exact(&mut header).await?;
            caller.flood.tally.lock().count_dns(&header);
            discard(caller, &mut stream, usize::from(length).saturating_sub(header.len()), true).await?;
        }
    }
}

async fn read_line(stream: &mut Stream) -> Result<String> {
    let mut line = String::new();
    ensure!(stream.read_line(&mut line).await? > 0, "the connection was closed");
    Ok(line)
}

async fn read_head(stream: &mut Stream) -> Result<Head> {
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut text).await? > 0, "the connection was closed");
    }
    Head::parse(&text)
}

/// Skips `bytes` of a response. Errors are read at full speed, so that a stalled reader asks until it is served.
async fn discard(
    caller: &mut Caller<'_>,
    stream: &mut Stream,
    mut bytes: usize,
    is_served: bool,
) -> Result<()> {
    while bytes > 0 {
        let taken = stream.fill_buf().await?.len().min(bytes);
        ensure!(taken > 0, "the connection was closed");
        stream.consume(taken);
        bytes -= taken;
        if is_served {
            caller.took(taken).await;
        }
    }
    Ok(())
}
