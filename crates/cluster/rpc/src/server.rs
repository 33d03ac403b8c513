//! The server port: accepts connections and answers requests.

mod encoded;
mod newcomer;
mod requests;

use crate::{
    envelope::Envelope,
    link::{Framing, Link},
    message::{Answer, PREFACE},
    tunnel::Sinks,
};
use bytes::Bytes;
use encoded::EncodedChanges;
use overload::Governor;
use requests::{Connection, read_requests};
use runtime::{BoxFuture, Listener, Stream, Tasks};
use std::{
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use telemetry::{Counter, Sample};
use tls::{Lane, Peer, Refusals, Refused, Tls};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Semaphore,
    task::JoinSet,
};

/// Connections at once, if the process may open enough files.
const CONNECTIONS_MAX: usize = 65_536;
/// The connection limit of a process that may open few files.
const CONNECTIONS_MIN: usize = 4096;
/// Connections beyond the limit, for the servers of this datacenter.
const SERVER_CONNECTIONS_MAX: usize = 256;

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
    /// What shares the processors and memory among requests.
    fn governor(&self) -> &Arc<Governor>;
    /// Describes a request of the agent at `from` to the governor. `relayed` is the caller that the agent has named.
    fn describe(
        &self,
        from: IpAddr,
        relayed: Option<overload::Origin>,
        request: &Envelope,
    ) -> overload::Request;
    /// Whether a server of this datacenter has that address.
    fn has_server_at(&self, address: IpAddr) -> bool;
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
    changes: Arc<EncodedChanges>,
    /// How long a fresh connection may take to say what it is, with its handshake.
    limit: Duration,
    sinks: Sinks,
    control: Tasks,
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
    async fn admit(
        &self,
        mut stream: Box<dyn Stream>,
        from: IpAddr,
        handler: &dyn Handler,
    ) -> Result<(Box<dyn Stream>, Peer), Refused> {
        let mut preface = [0; PREFACE.len()];
        stream.read_exact(&mut preface).await?;
        let accepted = self.tls.accept_rpc(stream, preface.to_vec());
        // Another server may bring Raft, which waits for no turn.
        let (mut stream, peer) = match preface == PREFACE || handler.has_server_at(from) {
            true => accepted.await?,
            false => handler.governor().handshake(Some(from), accepted).await?,
        };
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
        changes: Arc::default(),
        limit: limits.handshake_timeout,
        sinks,
        control: tasks.control(),
        refusals: Refusals::default(),
        auto_config_rate: newcomer::RateLimit::default(),
    });
    let connections_max = limits.connections();
    let slots = Arc::new(Semaphore::new(connections_max));
    let reserve = Arc::new(Semaphore::new(SERVER_CONNECTIONS_MAX));
    tasks.spawn_critical("rpc listener", async move {
        let mut connections = JoinSet::new();
        let mut log = runtime::LogThrottle::default();
        let take_slot = |from: SocketAddr| {
            let reserved = |full| if handler.has_server_at(from.ip()) { reserve.clone().try_acquire_owned() } else { Err(full) };
            slots.clone().try_acquire_owned().or_else(reserved)
        };
        loop {
            tokio::select! {
                biased;
                () = shutdown.wait() => return,
                // A finished connection; nothing is lost if this branch is dropped.
                Some(_) = connections.join_next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => match take_slot(from) {
                        Ok(slot) => {
                            door.meter.accepted.incr();
                            let (handler, door) = (handler.clone(), door.clone());
                            connections.spawn(async move {
                                if let Err(error) = place_connection(stream, from, door, handler).await {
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

/// Serves a connection, and moves it to the control runtime once it turns out to carry Raft.
async fn place_connection(
    stream: Box<dyn Stream>,
    from: SocketAddr,
    door: Arc<Door>,
    handler: Arc<dyn Handler>,
) -> std::io::Result<()> {
    let carries_log = Arc::new(AtomicBool::new(false));
    let mut serving: BoxFuture<'static, _> = {
        let (door, carries_log) = (door.clone(), carries_log.clone());
        Box::pin(async move { serve_connection(stream, from, &door, handler, &carries_log).await })
    };
    let ended = poll_fn(|cx| match serving.as_mut().poll(cx) {
        Poll::Pending if carries_log.load(Relaxed) => Poll::Ready(None),
        polled @ (Poll::Pending | Poll::Ready(_)) => polled.map(Some),
    });
    match ended.await {
        Some(result) => result,
        None => door.control.run(serving).await.unwrap_or(Ok(())),
    }
}

async fn serve_connection(
    stream: Box<dyn Stream>,
    from: SocketAddr,
    door: &Door,
    handler: Arc<dyn Handler>,
    carries_log: &AtomicBool,
) -> std::io::Result<()> {
    // Boxed, like the rare path below, so that an open connection does not keep the memory of its handshake.
    let (stream, peer) =
        match Box::pin(tokio::time::timeout(door.limit, door.admit(stream, from.ip(), &*handler))).await? {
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
    let connection = Arc::new(Connection {
        answers,
        handler,
        origin,
        meter: door.meter.clone(),
        changes: door.changes.clone(),
    });
    tokio::select! {
        r = read_requests(read, connection, &peer, carries_log, refuse) => r,
        r = writer.run(write, || {}) => r,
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
