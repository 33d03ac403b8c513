//! The server port: accepts connections and answers requests.

mod newcomer;

use crate::{
    calls::{UPSTREAM, Upstream},
    conn::read_more,
    envelope::{Body, Envelope},
    facts::Sender,
    link::{Framing, Link},
    message::{Answer, Frame, Kind, PREFACE, Request, Response, take_frame},
    transfer::{Incoming, TransferError},
    tunnel::Sinks,
};
use bytes::{Bytes, BytesMut};
use runtime::{BoxFuture, Listener, Stream, Tasks};
use std::{
    collections::HashMap,
    future::ready,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use telemetry::{Counter, Sample};
use tls::{Lane, Peer, Refusals, Refused, Tls};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Semaphore,
    task::{AbortHandle, JoinSet},
    time::Instant,
};
use types::{
    RequestError, Str, codec,
    codec::CodecError,
    format::{FIRST, TAGGED, of_message},
};

/// Connections at once, if the process may open enough files.
const CONNECTIONS_MAX: usize = 65_536;
/// The connection limit of a process that may open few files.
const CONNECTIONS_MIN: usize = 4096;
/// Requests in flight on one connection (blocking queries of a busy client agent among them).
const IN_FLIGHT_MAX: usize = 16_384;

/// What the certificate of a connection says about its agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// It is a server, of any datacenter.
    Server,
    /// It is no server.
    Client,
    /// Certificates are not checked for that.
    Unverified,
}

/// The other end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Origin {
    /// Its remote address.
    pub address: IpAddr,
    /// What its certificate says.
    pub standing: Standing,
}

/// Answers requests that arrive on the server port.
pub trait Handler: Send + Sync + 'static {
    /// Answers one request. Writes run to the end even if the future is dropped; reads end with it.
    fn handle(&self, request: Envelope) -> BoxFuture<'_, Answer>;
    /// The same, within the limits of `origin`.
    fn handle_from(&self, origin: Origin, request: Envelope) -> BoxFuture<'_, Answer>;
    /// Answers one raft request.
    fn handle_raft(&self, request: Bytes) -> BoxFuture<'_, Bytes>;
}

/// What the server port counts; by default nothing.
#[derive(Clone, Default, Debug)]
pub struct ServerMeter {
    /// Connections.
    pub accepted: Counter,
    /// Those that carry a log.
    pub raft: Counter,
    /// Requests of other agents.
    pub requests: Counter,
    /// Those that failed.
    pub errors: Counter,
    /// Reads among them.
    pub queries: Counter,
    /// Time to renew a session.
    pub renewals: Sample,
}

/// The limits of the server port.
#[derive(Clone, Copy, Debug)]
pub struct PortLimits {
    /// Time for a new connection's handshake and preface.
    pub handshake_timeout: Duration,
    /// The process's limit on open files, if it has one.
    pub open_files: Option<u64>,
}

impl PortLimits {
    /// Leaves a quarter of the file descriptors to the Raft log and the other listeners.
    fn connections(&self) -> usize {
        let files = self.open_files.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX);
        (files / 4 * 3).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX)
    }
}

/// Who is let in.
struct Door {
    tls: Arc<Tls>,
    meter: Arc<ServerMeter>,
    /// How long a fresh connection may take to say what it is, with its handshake.
    limit: Duration,
    sinks: Sinks,
    refusals: Refusals<IpAddr>,
    auto_config_rate: newcomer::RateLimit,
}

impl Door {
    fn refuse(&self, from: SocketAddr, why: &str) {
        if self.refusals.is_news(from.ip(), why) {
            tracing::warn!("refused an rpc connection from {from}: {why}");
        } else {
            tracing::debug!(%from, %why, "refused an rpc connection again");
        }
    }

    /// The handshake, up to the point where requests come.
    async fn admit(&self, mut stream: Box<dyn Stream>) -> Result<(Box<dyn Stream>, Peer), Refused> {
        let mut preface = [0; PREFACE.len()];
        stream.read_exact(&mut preface).await?;
        let (mut stream, peer) = self.tls.accept_rpc(stream, preface.to_vec()).await?;
        if peer.lane != Lane::Requests && self.sinks.get(peer.lane).is_none() {
            let why = "it brings gossip of another datacenter through a mesh gateway, but connect.enable_mesh_gateway_wan_federation is not set here";
            return Err(Refused::Tls(why.to_owned()));
        }
        if peer.secure {
            // The other side learns by this that its certificate was taken: its own part of the handshake ends earlier.
            stream.write_all(&PREFACE).await?;
            stream.flush().await?;
        }
        if peer.lane != Lane::Requests {
            return Ok((stream, peer));
        }
        stream.read_exact(&mut preface).await?;
        if preface != PREFACE {
            return Err(std::io::Error::other("not a connection of this protocol").into());
        }
        Ok((stream, peer))
    }
}

/// Serves `listener` until shutdown.
pub fn serve(
    listener: Box<dyn Listener>,
    tls: Arc<Tls>,
    limits: PortLimits,
    handler: Arc<dyn Handler>,
    sinks: Sinks,
    meter: ServerMeter,
    tasks: &Tasks,
) {
    let shutdown = tasks.shutdown().clone();
    let door = Arc::new(Door {
        tls,
        meter: Arc::new(meter),
        limit: limits.handshake_timeout,
        sinks,
        refusals: Refusals::default(),
        auto_config_rate: newcomer::RateLimit::default(),
    });
    let connections_max = limits.connections();
    let slots = Arc::new(Semaphore::new(connections_max));
    tasks.spawn_critical("rpc listener", async move {
        let mut connections = JoinSet::new();
        let mut log = runtime::LogThrottle::default();
        loop {
            tokio::select! {
                biased;
                () = shutdown.wait() => return,
                // A finished connection; nothing is lost if this branch is dropped.
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => match slots.clone().try_acquire_owned() {
                        Ok(slot) => {
                            door.meter.accepted.incr();
                            let (handler, door) = (handler.clone(), door.clone());
                            connections.spawn(async move {
                                if let Err(error) = serve_connection(stream, from, &door, handler).await {
                                    tracing::debug!(%from, %error, "rpc connection ended");
                                }
                                drop(slot);
                            });
                        }
                        Err(_full) if log.allows() => {
                            tracing::warn!(%from, max = connections_max, "too many rpc connections, refusing one");
                        }
                        Err(_full) => {}
                    },
                    Err(error) => {
                        // Out of file descriptors, most likely: let others finish before trying again.
                        if log.allows() {
                            tracing::error!(%error, "failed to accept rpc connection");
                        }
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                },
            }
        }
    });
}

async fn serve_connection(
    stream: Box<dyn Stream>,
    from: SocketAddr,
    door: &Door,
    handler: Arc<dyn Handler>,
) -> std::io::Result<()> {
    // Boxed, like the rare path below, so that an open connection does not keep the memory of its handshake.
    let (stream, peer) = match Box::pin(tokio::time::timeout(door.limit, door.admit(stream))).await? {
        Ok(admitted) => admitted,
        Err(Refused::Tls(why)) => {
            door.refuse(from, &why);
            return Ok(());
        }
        Err(Refused::Io(e)) => return Err(e),
    };
    if let Some(sink) = door.sinks.get(peer.lane) {
        sink.serve(peer.lane, stream, from).await;
        return Ok(());
    }
    if peer.enrolls {
        return Box::pin(newcomer::serve(stream, from, &peer, door, &*handler)).await;
    }
    if peer.not_server.is_none() {
        door.refusals.forget(&from.ip());
    }
    let refuse = |what: &str, why: &str| {
        door.refuse(from, &format!("it asks for what only servers do ({what}), but {why}"));
        std::io::Error::other("not a server")
    };
    let standing = match &peer.no_server {
        Some(_) => Standing::Client,
        None if door.tls.proves_server(&peer) => Standing::Server,
        None => Standing::Unverified,
    };
    let origin = Origin { address: from.ip(), standing };
    let (read, write) = tokio::io::split(stream);
    let (answers, writer) = Link::new(Framing::Whole);
    tokio::select! {
        r = read_requests(read, answers, handler, &peer, origin, &door.meter, refuse) => r,
        r = writer.run(write, || {}) => r,
    }
}

async fn read_requests(
    mut read: tokio::io::ReadHalf<Box<dyn Stream>>,
    answers: Arc<Link>,
    handler: Arc<dyn Handler>,
    peer: &Peer,
    origin: Origin,
    meter: &Arc<ServerMeter>,
    refuse: impl Fn(&str, &str) -> std::io::Error,
) -> std::io::Result<()> {
    let mut buf = BytesMut::new();
    // Dropped with the connection, which ends what its caller can no longer hear.
    let mut running: JoinSet<u64> = JoinSet::new();
    let mut cancel: HashMap<u64, AbortHandle> = HashMap::new();
    let mut carries_log = false;
    // The opener's format. Agents before format 4 state none.
    let mut format = FIRST;
    let mut incoming = Incoming::default();
    let mut takes_progress = false;
    loop {
        while let Some(frame) = take_frame(&mut buf).map_err(std::io::Error::other)? {
            let frame = reassemble(frame, &answers, &mut incoming).map_err(std::io::Error::other)?;
            let Some(Frame { kind, id, payload }) = frame else { continue };
            let (handler, answers) = (handler.clone(), answers.clone());
            match kind {
                Kind::Request if payload.is_empty() && id == 0 => {
                    answers.accept_offer();
                    takes_progress = true;
                }
                Kind::Request if payload.len() == 1 => format = of_message(&payload),
                Kind::Request if running.len() + answers.backlog() >= IN_FLIGHT_MAX => {
                    let refusal = encode_answer(Err(RequestError::Overloaded), format);
                    answers.send(Kind::Response, id, refusal).await.map_err(std::io::Error::other)?;
                }
                Kind::Request => {
                    // Boxed, or the task of a blocking query would keep the space for it while it waits.
                    let request = codec::decode::<Request>(&payload)
                        .map(|r| Box::new(Envelope::from(r).decoded_by(format)));
                    let body = request.as_ref().ok().map(|envelope| &envelope.body);
                    meter.requests.incr();
                    if matches!(body, Some(Body::Query { .. })) {
                        meter.queries.incr();
                    }
                    let sender = body.map_or(Sender::Agent, |body| body.facts().sender);
                    if let Some((what, why)) = sender.refusal(peer) {
                        return Err(refuse(what, why));
                    }
                    if matches!(body, Some(Body::AutoConfig(_))) {
                        // This connection has no rate limit for it, and may lack TLS.
                        return Err(std::io::Error::other("auto_config on an ordinary connection"));
                    }
                    let meter = meter.clone();
                    let renewal = matches!(body, Some(Body::RenewSession { .. })).then(Instant::now);
                    let task = running.spawn(async move {
                        let answering = match request {
                            Ok(request) => handler.handle_from(origin, *request),
                            Err(e) => Box::pin(ready(Err(RequestError::Malformed(Str::from(e.to_string()))))),
                        };
                        let upstream = takes_progress.then(|| Upstream { link: answers.clone(), id });
                        let answer =
                            UPSTREAM.scope(upstream, answering).await.inspect_err(|_| meter.errors.incr());
                        if let Some(begun) = renewal {
                            meter.renewals.record_duration(begun.elapsed());
                        }
                        // A closed channel means that the connection is gone.
                        let _ = answers.send(Kind::Response, id, encode_answer(answer, format)).await;
                        id
                    });
                    cancel.insert(id, task);
                }
                Kind::RaftRequest => {
                    // Who has no certificate is no server either.
                    if let Some((_, why)) = Sender::Server.refusal(peer) {
                        return Err(refuse("Raft", why));
                    }
                    if !std::mem::replace(&mut carries_log, true) {
                        meter.raft.incr();
                    }
                    running.spawn(async move {
                        let answer = handler.handle_raft(payload).await;
                        let _ = answers.send(Kind::RaftResponse, id, answer).await;
                        id
                    });
                }
                Kind::Cancel => {
                    incoming.discard(id);
                    answers.abandon(id);
                    if let Some(task) = cancel.remove(&id) {
                        task.abort();
                    }
                }
                Kind::Response | Kind::RaftResponse | Kind::Fragment | Kind::Ack | Kind::Progress => {
                    return Err(std::io::Error::other("unexpected answer"));
                }
            }
        }
        tokio::select! {
            n = read_more(&mut read, &mut buf) => if n? == 0 { return Ok(()) },
            // Collecting a finished request can be repeated at any time.
            Some(done) = running.join_next() => if let Ok(id) = done { cancel.remove(&id); },
        }
    }
}

/// Consumes fragments and acknowledgements. Returns any other frame, and a message once its last fragment has arrived.
fn reassemble(frame: Frame, link: &Link, incoming: &mut Incoming) -> Result<Option<Frame>, TransferError> {
    if frame.kind == Kind::Fragment {
        link.fragment_received()?;
        return incoming.add(frame.id, frame.payload);
    }
    if frame.kind == Kind::Ack {
        link.report_queued(link.acknowledged(&frame.payload)?.queued);
        return Ok(None);
    }
    Ok(Some(frame))
}

/// Encodes an answer for an agent of format `reader`.
fn encode_answer(mut answer: Answer, reader: u8) -> Bytes {
    let restrict = |answer: &mut Answer| {
        if let Ok(Response::Query(found)) = answer {
            found.result.restrict_for(reader);
        }
    };
    if let (..5, Ok(Response::AutopilotUpgrade(both))) = (reader, &answer) {
        answer = Ok(Response::Autopilot(both.0.clone()));
    }
    // An older agent can also misread an entry without tagged fields.
    if reader < types::format::FORMAT {
        restrict(&mut answer);
    }
    let mut encoded = codec::encode(&answer);
    if encoded.as_ref().is_ok_and(|bytes| of_message(bytes) >= TAGGED) {
        restrict(&mut answer);
        encoded = codec::encode_for(reader, &answer);
    }
    let refuse = |why: Str| encode_answer(Err(RequestError::Refused(why)), reader);
    match encoded {
        Ok(b) if b.len() < crate::message::FRAME_BYTES_MAX - 16 => b.into(),
        Ok(_) => refuse(Str::new_static("answer is too large")),
        // The write was applied, so it must not be reported as failed.
        Err(_) if matches!(answer, Ok(Response::Submit(..))) => {
            encode_answer(Err(RequestError::Unknown), reader)
        }
        Err(e @ CodecError::Critical(..)) => refuse(e.to_string().into()),
        Err(e) => codec::encode(&Answer::Err(RequestError::Malformed(Str::from(e.to_string()))))
            .unwrap_or_default()
            .into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_connection_limit_follows_the_limit_on_open_files() {
        let limit = |open_files| PortLimits { handshake_timeout: Duration::ZERO, open_files }.connections();
        assert_eq!(
            [Some(4096), Some(20_000), Some(1 << 18), None].map(limit),
            [4096, 15_000, 65_536, 65_536]
        );
    }
}
