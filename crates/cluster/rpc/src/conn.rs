//! One multiplexed connection, seen by its opener.

use crate::{
    calls::{CallError, Calls, IdleTimeout},
    link::{Framing, Link},
    message::{Answer, Frame, Kind, PREFACE, Request, Response, put_frame, take_frame},
    transfer::{Incoming, TransferError, WHOLE_BYTES_MAX},
    tunnel::{Tunnel, taken},
};
use bytes::{Bytes, BytesMut};
use overload::current;
use parking_lot::Mutex;
use runtime::{LogThrottle, Net, Shutdown, Stream, Tasks};
use std::{
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tls::{Refused, Tls};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    sync::oneshot,
    time::Instant,
};
use types::{
    RequestError, Str, codec,
    format::{RELAYED, of_message},
};

/// Size of a read buffer, unless a frame is larger.
const READ_BYTES: usize = 32 << 10;

type Pending = Arc<Mutex<Calls>>;

/// How long opening a connection may take, and the handshake after it.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// An open connection.
pub(crate) struct Conn {
    link: Arc<Link>,
    pending: Pending,
    next_id: AtomicU64,
    closed: Arc<AtomicBool>,
    /// When something was heard last, milliseconds after `opened`.
    heard: Arc<AtomicU64>,
    opened: Instant,
    /// Whether somebody finds out if it is still there.
    checked: AtomicBool,
    /// When to open another one instead.
    until: Option<Instant>,
    stop: Shutdown,
}

/// Forgets the pending entry, and tells the server, when a caller stops waiting.
struct Waiting<'a> {
    conn: &'a Conn,
    id: u64,
    done: bool,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.done && self.conn.pending.lock().remove(self.id).is_some() {
            self.conn.link.abandon(self.id);
            // A full queue only means that the server finds out later, when it answers.
            self.conn.link.try_send(Kind::Cancel, self.id, Bytes::new());
        }
    }
}

impl Conn {
    /// Connects to a server of `datacenter`.
    pub(crate) async fn connect(
        net: &dyn Net,
        tls: &Tls,
        local: Option<IpAddr>,
        to: SocketAddr,
        datacenter: Option<&str>,
    ) -> Result<Tunnel, Refused> {
        // So `verify_incoming` and `verify_outgoing` can be turned on together, one server at a time.
        let is_demanded = tls.has_tls_on_demand() && {
            let probe = refuses_plaintext(net.connect(local, to, CONNECT_LIMIT).await?);
            tokio::time::timeout(CONNECT_LIMIT, probe).await.map_err(std::io::Error::from)?
        };
        let stream = net.connect(local, to, CONNECT_LIMIT).await?;
        // A write that the kernel still retransmits after a crash could overtake those of the next run.
        stream.discard_on_close();
        let secured = tokio::time::timeout(CONNECT_LIMIT, secure(stream, tls, datacenter, is_demanded)).await;
        Ok(Tunnel { stream: secured.map_err(std::io::Error::from)??, until: None, held: None })
    }

    /// Connects to a server of the own datacenter to ask it for a certificate, with none to show.
    pub(crate) async fn connect_to_enroll(
        net: &dyn Net,
        tls: &Tls,
        local: Option<IpAddr>,
        to: SocketAddr,
    ) -> Result<Tunnel, Refused> {
        let stream = net.connect(local, to, CONNECT_LIMIT).await?;
        let opened = async {
            let mut stream = tls.connect_enroll(stream).await?;
            taken(&mut stream).await.map(|()| stream)
        };
        let opened = tokio::time::timeout(CONNECT_LIMIT, opened).await;
        Ok(Tunnel { stream: opened.map_err(std::io::Error::from)??, until: None, held: None })
    }

    /// Speaks over a connection; `on_close` runs once when it ends, whoever ended it.
    pub(crate) async fn start(
        tunnel: Tunnel,
        framing: Framing,
        tasks: &Tasks,
        on_close: impl FnOnce() + Send + 'static,
    ) -> Result<Arc<Self>, Refused> {
        let Tunnel { mut stream, until, held } = tunnel;
        stream.write_all(&PREFACE).await?;
        stream.flush().await?;
        let (link, writer) = Link::new(framing);
        let stop = tasks.shutdown().child();
        let conn = Arc::new(Self {
            link: link.clone(),
            pending: Arc::default(),
            next_id: AtomicU64::new(1),
            closed: Arc::default(),
            heard: Arc::default(),
            opened: Instant::now(),
            checked: AtomicBool::new(false),
            until,
            stop: stop.clone(),
        });
        let (pending, closed) = (conn.pending.clone(), conn.closed.clone());
        let (heard, opened) = (conn.heard.clone(), conn.opened);
        tasks.spawn("rpc connection", async move {
            let (read, write) = tokio::io::split(stream);
            let alive = || {
                let ms = u64::try_from(opened.elapsed().as_millis()).unwrap_or(u64::MAX);
                heard.store(ms, Ordering::Relaxed);
            };
            tokio::select! {
                () = stop.wait() => {}
                _ = read_answers(read, &link, &pending, &alive) => {}
                _ = writer.run(write, &alive) => {}
            }
            closed.store(true, Ordering::Release);
            drop(held);
            // Dropping the senders wakes every caller.
            *pending.lock() = Calls::default();
            on_close();
        });
        Ok(conn)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Whether new requests may use it.
    pub(crate) fn is_fresh(&self) -> bool {
        !self.is_closed() && self.until.is_none_or(|until| Instant::now() < until)
    }

    /// Changes whenever the other side shows that it is alive.
    pub(crate) fn last_heard(&self) -> u64 {
        self.heard.load(Ordering::Relaxed)
    }

    /// Changes with each request.
    pub(crate) fn requests(&self) -> u64 {
        self.next_id.load(Ordering::Relaxed)
    }

    /// Whether a request waits for its answer.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.pending.lock().is_empty()
    }

    /// Fires when it is closed from this side or dropped.
    pub(crate) fn stop_signal(&self) -> Shutdown {
        self.stop.clone()
    }

    /// Whether nothing was heard since `since`.
    pub(crate) fn is_silent_since(&self, since: Instant) -> bool {
        self.opened + Duration::from_millis(self.heard.load(Ordering::Relaxed)) < since
    }

    /// Whether nobody finds out yet if it is still there; then it is the caller's to do, and to end.
    pub(crate) fn begin_check(&self) -> bool {
        !self.checked.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn end_check(&self) {
        self.checked.store(false, Ordering::Release);
    }

    pub(crate) fn close(&self) {
        self.stop.trigger();
    }

    async fn exchange(
        &self,
        kind: Kind,
        payload: Bytes,
        timeout: Option<IdleTimeout>,
    ) -> Result<Bytes, CallError> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (tx, rx) = oneshot::channel();
        self.pending.lock().insert(id, payload.len(), tx);
        let mut waiting = Waiting { conn: self, id, done: false };
        let mut exchange = pin!(async {
            // Looked at after inserting: the closing side clears the map after it has set the flag.
            let gone = || RequestError::Transport { text: Str::new_static("connection closed"), sent: false };
            if self.is_closed() || self.link.send(kind, id, payload).await.is_err() {
                return Err(gone());
            }
            let answer = rx.await;
            waiting.done = true;
            answer.map_err(|_closed| RequestError::Transport {
                text: Str::new_static("connection closed before the answer came"),
                sent: true,
            })
        });
        let Some(timeout) = timeout else { return Ok(exchange.await?) };
        let mut deadline = timeout.deadline();
        loop {
            if let Ok(answer) = tokio::time::timeout_at(deadline, &mut exchange).await {
                return Ok(answer?);
            }
            let is_acknowledged = self.link.framing() != Framing::Whole;
            deadline = self.pending.lock().deadline(id, timeout, is_acknowledged);
            if deadline <= Instant::now() {
                return Err(CallError::Timeout);
            }
        }
    }

    /// Tells the server which format this agent decodes. It must precede the first request.
    pub(crate) fn state_format(&self) {
        self.link.state_format();
    }

    /// Sends a request and waits for the answer; dropping the future cancels it on the server.
    pub(crate) async fn call(&self, request: &Request) -> Answer {
        self.call_within(request, None).await.map_err(|error| match error {
            CallError::Failed(error) => error,
            CallError::Timeout => RequestError::Unknown,
        })
    }

    /// The same, with a timeout.
    pub(crate) async fn call_within(
        &self,
        request: &Request,
        timeout: Option<IdleTimeout>,
    ) -> Result<Response, CallError> {
        let malformed = |e: codec::CodecError| RequestError::Malformed(Str::from(e.to_string()));
        // One read point serves all reads that wait for it, so it is the server's own request.
        let is_relayed = self.link.peer_format() >= RELAYED && !matches!(request, Request::ReadPoint);
        let (kind, bytes) = match is_relayed.then(current::origin).flatten() {
            Some(origin) => (Kind::RelayedRequest, codec::encode(&(origin, request))),
            None => (Kind::Request, codec::encode(request)),
        };
        let mut answer = self.exchange(kind, bytes.map_err(malformed)?.into(), timeout).await?;
        if matches!(request, Request::Query { .. } | Request::ListEntries { .. }) {
            answer = current::hold(answer)?;
            current::turn_if_costly(answer.len()).await?;
        } else {
            if matches!(request, Request::Submit { .. }) && !current::may_hold_result(answer.len()) {
                static LOG: Mutex<LogThrottle> = Mutex::new(LogThrottle::new());
                if LOG.lock().allows() {
                    tracing::warn!("a write was applied, but this agent has no memory for its result");
                }
                return Err(RequestError::Unknown.into());
            }
            answer = current::hold_message(answer);
            current::turn_for_write(answer.len()).await;
        }
        Ok(codec::decode::<Answer>(&answer).map_err(malformed)??)
    }

    /// Sends an opaque raft request.
    pub(crate) async fn call_raft(&self, request: Bytes, timeout: IdleTimeout) -> Result<Bytes, CallError> {
        self.exchange(Kind::RaftRequest, request, Some(timeout)).await
    }
}

impl Drop for Conn {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

/// Sends the offer of fragments, which every release answers unless it closes the connection. No request is put at risk that way.
async fn refuses_plaintext(mut stream: Box<dyn Stream>) -> bool {
    let mut offer = BytesMut::from(&PREFACE[..]);
    put_frame(&mut offer, Kind::Request, 0, &[]);
    let answered = async {
        stream.write_all(&offer).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    answered.await.is_err()
}

/// The handshake, where there is one, up to the point where the server has taken our certificate.
async fn secure(
    stream: Box<dyn Stream>,
    tls: &Tls,
    datacenter: Option<&str>,
    is_demanded: bool,
) -> Result<Box<dyn Stream>, Refused> {
    let (mut stream, secure) = tls.connect_rpc(stream, datacenter, is_demanded).await?;
    if secure {
        taken(&mut stream).await?;
    }
    Ok(stream)
}

async fn read_answers(
    mut read: tokio::io::ReadHalf<Box<dyn Stream>>,
    link: &Link,
    pending: &Pending,
    heard: impl Fn(),
) -> std::io::Result<()> {
    let mut buf = BytesMut::new();
    let mut incoming = Incoming::default();
    loop {
        while let Some(frame) = take_frame(&mut buf).map_err(std::io::Error::other)? {
            receive(frame, link, pending, &mut incoming).map_err(std::io::Error::other)?;
        }
        if buf.len() > WHOLE_BYTES_MAX && link.framing() == Framing::Whole {
            pending.lock().advance_all(Instant::now());
        }
        if read_more(&mut read, &mut buf).await? == 0 {
            return Ok(());
        }
        heard();
    }
}

/// Handles one frame of the server.
fn receive(
    frame: Frame,
    link: &Link,
    pending: &Pending,
    incoming: &mut Incoming,
) -> Result<(), TransferError> {
    let Frame { kind, id, payload } = frame;
    match kind {
        Kind::Response if id == 0 => link.offer_refused(),
        Kind::Response | Kind::RaftResponse => {
            let Some((caller, was_large)) = pending.lock().remove(id) else { return Ok(()) };
            if was_large && link.framing() == Framing::Whole {
                pending.lock().advance_all(Instant::now());
            }
            // The caller may have gone in this very moment.
            let _ = caller.send(payload);
        }
        Kind::Fragment => {
            link.fragment_received()?;
            match incoming.add(id, payload)? {
                Some(message) => return receive(message, link, pending, incoming),
                None => pending.lock().advance(id, Instant::now()),
            }
        }
        Kind::Ack => {
            let advanced = link.acknowledged(&payload)?;
            let (mut calls, now) = (pending.lock(), Instant::now());
            for id in advanced.delivered.into_iter().chain(advanced.queued) {
                calls.advance(id, now);
            }
        }
        Kind::Progress => pending.lock().advance(id, Instant::now()),
        Kind::Cancel => incoming.discard(id),
        Kind::Request if id == 0 && payload.len() == 1 => link.set_peer_format(of_message(&payload)),
        Kind::Request | Kind::RelayedRequest | Kind::RaftRequest => {}
    }
    Ok(())
}

/// Appends to `buf`, and returns how many bytes, or 0 at the end. Cancel safe.
///
/// An empty buffer is freed while nothing arrives, because a server has thousands of idle connections.
pub(crate) async fn read_more(
    read: &mut (impl AsyncRead + Unpin),
    buf: &mut BytesMut,
) -> std::io::Result<usize> {
    poll_fn(|cx| {
        if buf.is_empty() {
            buf.reserve(READ_BYTES);
        }
        let polled = pin!(read.read_buf(buf)).poll(cx);
        if polled.is_pending() && buf.is_empty() {
            *buf = BytesMut::new();
        }
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_waiting_reader_keeps_a_buffer_only_for_a_partial_frame() {
        let (mut client, mut server) = tokio::io::duplex(64);
        let (mut wire, mut buf) = (BytesMut::new(), BytesMut::new());
        put_frame(&mut wire, Kind::Request, 7, b"hello");
        for part in [&wire[..3], &wire[3..]] {
            assert!(read_more(&mut server, &mut buf).now_or_never().is_none());
            client.write_all(part).await.unwrap();
            assert_eq!(read_more(&mut server, &mut buf).await.unwrap(), part.len());
        }
        assert_eq!(take_frame(&mut buf).unwrap().unwrap().payload, "hello");
        assert!(read_more(&mut server, &mut buf).now_or_never().is_none());
        assert_eq!(buf.capacity(), 0);
    }
}
