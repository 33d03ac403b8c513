//! Streams snapshot archives from a server in chunks.
//!
//! The receiver pulls each chunk, so a slow reader costs the server only a few buffers. Open streams are limited in number and expire
//! when idle.

use super::{Service, unexpected};
use crate::{
    ServerList, ServerSide,
    envelope::{Body, Envelope},
    message::{Request, Response, SnapshotHead},
};
use archive::{Configuration, ConfigurationServer, Meta, SnapshotWriter};
use bytes::Bytes;
use runtime::BoxFuture;
use std::{
    cmp::Reverse,
    collections::HashMap,
    io,
    net::SocketAddr,
    num::NonZeroUsize,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{sync::mpsc, time::Instant};
use types::{RequestError, SecretToken, Str};

/// Maximum number of snapshot streams that a server produces or proxies concurrently.
const OPEN_MAX: usize = 8;
const IDLE_MAX: Duration = Duration::from_secs(60);
/// When all streams are open, a new one replaces one that has been idle for this long.
const CROWDED_IDLE_MAX: Duration = Duration::from_secs(3);
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_AHEAD: usize = 4;
/// Maximum compression threads per snapshot archive. With more, encoding and hashing become the bottleneck.
const THREADS_MAX: usize = 4;

enum Source {
    Local(tokio::sync::Mutex<mpsc::Receiver<io::Result<Bytes>>>),
    Remote { server: SocketAddr, datacenter: Option<Str>, id: u64 },
}

struct OpenStream {
    /// Shared with each read in progress.
    source: Arc<Source>,
    last_used: Instant,
    caller: Option<u64>,
}

#[derive(Default)]
pub(super) struct Snapshots {
    next: AtomicU64,
    open: parking_lot::Mutex<HashMap<u64, OpenStream>>,
    /// When a snapshot of this server was last read to its end.
    pub(super) completed: parking_lot::Mutex<Option<Instant>>,
}

/// The idle stream that a new one of `caller` may replace. Its owner has at least as many, and keeps its only one while others have more.
fn replaceable(open: &HashMap<u64, OpenStream>, caller: Option<u64>) -> Option<u64> {
    let count = |caller| open.values().filter(|stream| stream.caller == caller).count();
    let most = open.values().map(|stream| count(stream.caller)).max()?;
    let least = count(caller).max(most.min(2));
    let is_idle = |stream: &OpenStream| {
        Arc::strong_count(&stream.source) == 1 && stream.last_used.elapsed() >= CROWDED_IDLE_MAX
    };
    let idle = open.iter().filter(|(_, stream)| is_idle(stream) && count(stream.caller) >= least);
    idle.min_by_key(|(id, stream)| (Reverse(count(stream.caller)), stream.last_used, **id)).map(|(id, _)| *id)
}

impl Snapshots {
    fn put(&self, source: Source) -> Result<u64, RequestError> {
        let mut open = self.open.lock();
        open.retain(|_, o| o.last_used.elapsed() < IDLE_MAX);
        let caller = overload::current::caller();
        // The last stream is kept for a caller that has none.
        let has_one = caller.is_some() && open.values().any(|stream| stream.caller == caller);
        let max = OPEN_MAX - usize::from(has_one);
        while open.len() >= max {
            let id = replaceable(&open, caller).ok_or(RequestError::Overloaded)?;
            open.remove(&id);
        }
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        open.insert(id, OpenStream { source: Arc::new(source), last_used: Instant::now(), caller });
        Ok(id)
    }
    fn source(&self, id: u64) -> Option<Arc<Source>> {
        let mut open = self.open.lock();
        let open = open.get_mut(&id)?;
        open.last_used = Instant::now();
        Some(open.source.clone())
    }
}

impl Service {
    /// Opens a snapshot stream of `datacenter`. With `stale`, any server's state is used; otherwise the snapshot includes every
    /// acknowledged write. Read the chunks with [`Service::snapshot_piece`].
    ///
    /// # Errors
    /// No server or leader responds, or too many streams are open.
    pub fn open_snapshot(
        &self,
        datacenter: Option<Str>,
        stale: bool,
        token: SecretToken,
    ) -> BoxFuture<'_, Result<SnapshotHead, RequestError>> {
        Box::pin(async move {
            let hold = Instant::now() + self.config.hold;
            let opening = Envelope { datacenter, token, body: Body::SnapshotOpen { stale } };
            let Some(server) = &self.server else {
                return self.open_at(&self.servers, None, &self.wire(opening), hold).await;
            };
            if let Some(remote) = self.remote_for(opening.datacenter.as_deref())? {
                let request = self.wire(self.without_local_token(opening).await?);
                return self.open_at(&remote.servers, Some(&remote.name), &request, hold).await;
            }
            if stale && self.lacks_state_for(server, &opening.token) {
                return self.open_at(&self.servers, None, &self.wire(opening), hold).await;
            }
            self.await_state(server).await?;
            if self.needs_primary(server, &opening.token) {
                Box::pin(self.resolve_in_primary(&opening.token)).await;
            }
            self.permit_snapshot(server, &opening.token)?;
            self.open_local(server, stale, hold).await
        })
    }

    /// Starts downloading a snapshot archive from the first of `servers` that is reachable and has state to serve.
    async fn open_at(
        &self,
        servers: &ServerList,
        datacenter: Option<&str>,
        request: &Request,
        hold: Instant,
    ) -> Result<SnapshotHead, RequestError> {
        let mut error =
            if datacenter.is_some() { RequestError::NoPathToDatacenter } else { RequestError::NoServers };
        for server in servers.all() {
            error = match self.call_server(server, datacenter, request, hold).await {
                Ok(response) => return self.proxy_stream(response, server, datacenter.map(Str::new)),
                Err(RequestError::NotLeader) => RequestError::NoLeader,
                Err(e @ RequestError::Transport { sent: false, .. }) => e,
                Err(e) => return Err(e),
            };
        }
        Err(error)
    }

    fn proxy_stream(
        &self,
        response: Response,
        server: SocketAddr,
        datacenter: Option<Str>,
    ) -> Result<SnapshotHead, RequestError> {
        let Response::SnapshotOpened(head) = response else { return Err(unexpected(&response)) };
        let id = self.snapshots.put(Source::Remote { server, datacenter, id: head.id })?;
        Ok(SnapshotHead { id, ..head })
    }

    /// Returns the next chunk of a snapshot stream, or `None` at its end.
    ///
    /// # Errors
    /// The snapshot failed, or the stream expired.
    pub fn snapshot_piece(&self, id: u64) -> BoxFuture<'_, Result<Option<Bytes>, RequestError>> {
        Box::pin(async move {
            let source = self.snapshots.source(id).ok_or_else(|| {
                RequestError::Refused(Str::new_static("the snapshot stream expired; start again"))
            })?;
            let chunk = match &*source {
                Source::Local(chunks) => {
                    chunks.lock().await.recv().await.transpose().map_err(|e| failed(&e.to_string()))
                }
                Source::Remote { server, datacenter, id } => {
                    let limit = Instant::now() + self.config.hold * 4;
                    let request = Envelope::bare(None, Body::SnapshotNext { id: *id }).into();
                    match self.call_server(*server, datacenter.as_deref(), &request, limit).await {
                        Ok(Response::SnapshotPiece(chunk)) => Ok(chunk),
                        Ok(other) => Err(unexpected(&other)),
                        Err(e) => Err(e),
                    }
                }
            };
            if matches!((&*source, &chunk), (Source::Local(_), Ok(None))) {
                *self.snapshots.completed.lock() = Some(Instant::now());
            }
            match chunk {
                // The stream is idle only from now on.
                Ok(Some(_)) => drop(self.snapshots.source(id)),
                _ => self.close_snapshot(id),
            }
            chunk
        })
    }

    /// Ends a snapshot stream on this agent. On the server that it came from, it expires.
    pub fn close_snapshot(&self, id: u64) {
        self.snapshots.open.lock().remove(&id);
    }

    async fn open_local(
        &self,
        server: &ServerSide,
        stale: bool,
        hold: Instant,
    ) -> Result<SnapshotHead, RequestError> {
        if !stale {
            self.reach_read_point(server, hold).await?;
        }
        let store = catalog::Store::clone(&server.hub.load());
        let (leadership, configuration) = (server.consensus.leadership(), server.consensus.configuration());
        let (tx, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let id = self.snapshots.put(Source::Local(tokio::sync::Mutex::new(chunks)))?;
        let index = store.index();
        let head = SnapshotHead {
            id,
            index,
            known_leader: leadership.leader.is_some() && !server.is_cut_off(),
            last_contact: server.consensus.last_contact(),
        };
        let now = server.clock.unix_ms();
        let servers = configuration.servers.iter().map(|s| ConfigurationServer {
            suffrage: u8::from(!s.voter),
            id: uuid::Uuid::from_u128(s.id).to_string(),
            address: s.address.to_string(),
        });
        let configuration =
            (Configuration { servers: Some(servers.collect()) }, configuration.index, leadership.term);
        // Use a blocking thread, because the work grows with the state. It stops when the reader stops pulling chunks.
        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || {
            let sender = ChunkSender { chunks: &tx, runtime };
            if let Err(e) = write(store, configuration, now, &sender) {
                // The reader may already be gone.
                let _ = sender.chunks.try_send(Err(e));
            }
        });
        Ok(head)
    }
}

fn failed(why: &str) -> RequestError {
    RequestError::Refused(Str::from(format!("failed to create the snapshot: {why}")))
}

/// Uses half of the cores, leaving the rest for requests.
fn compression_threads() -> NonZeroUsize {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    NonZeroUsize::new((cores / 2).min(THREADS_MAX)).unwrap_or(NonZeroUsize::MIN)
}

/// Writes the snapshot archive. The header needs the encoded state's size, so a first pass over `store` measures it.
fn write(
    store: catalog::Store,
    (configuration, configuration_index, term): (Configuration, u64, u64),
    now_ms: u64,
    sender: &ChunkSender<'_>,
) -> io::Result<()> {
    let index = store.index();
    let (state, size) = catalog::snapshot::Writer::measured(store)
        .ok_or_else(|| io::Error::other("a row cannot be encoded"))?;
    let meta = Meta { configuration, configuration_index, ..Meta::new(index, term, size, now_ms) };
    let out = ChunkWriter { sender, buffer: Vec::with_capacity(CHUNK_BYTES) };
    let mut archive = SnapshotWriter::begin_parallel(out, &meta, now_ms / 1000, compression_threads())
        .map_err(io::Error::other)?;
    for chunk in state {
        archive.put(&chunk).map_err(io::Error::other)?;
    }
    archive.finish().map_err(io::Error::other)?.send_chunk()
}

struct ChunkSender<'a> {
    chunks: &'a mpsc::Sender<io::Result<Bytes>>,
    runtime: tokio::runtime::Handle,
}

/// Buffers output into chunks. Sending has a timeout, so that a stalled reader cannot keep an old version of the state in memory.
struct ChunkWriter<'a> {
    sender: &'a ChunkSender<'a>,
    buffer: Vec<u8>,
}

impl ChunkWriter<'_> {
    fn send_chunk(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::replace(&mut self.buffer, Vec::with_capacity(CHUNK_BYTES));
        let send = async { tokio::time::timeout(IDLE_MAX, self.sender.chunks.send(Ok(chunk.into()))).await };
        match self.sender.runtime.block_on(send) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

impl io::Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(CHUNK_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        if self.buffer.len() == CHUNK_BYTES {
            self.send_chunk()?;
        }
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use overload::{Governor, Resources};

    #[tokio::test(start_paused = true)]
    async fn one_caller_cannot_keep_out_the_backup_of_another() {
        let (snapshots, governor) = (Snapshots::default(), Governor::new(Resources::default(), [0; 4]));
        let open = |host: u8| {
            let request = overload::Request::new(Some([10, 0, 0, host].into()), Str::default());
            governor.serve(request, async { snapshots.put(Source::Local(mpsc::channel(1).1.into())) })
        };
        for id in 0..OPEN_MAX as u64 - 1 {
            assert_eq!(open(1).await, Ok(id));
        }
        assert_eq!(
            [open(1).await.is_ok(), open(2).await.is_ok(), open(3).await.is_ok()],
            [false, true, false]
        );
        let reading = snapshots.source(0);
        tokio::time::advance(CROWDED_IDLE_MAX).await;
        assert!(open(3).await.is_ok());
        assert_eq!([snapshots.source(0).is_some(), snapshots.source(1).is_some()], [true, false]);
        drop(reading);
        // The flood's streams are in use again, and that of the second caller is slow.
        (0..OPEN_MAX as u64 - 1).for_each(|id| drop(snapshots.source(id)));
        assert!(open(1).await.is_err() && open(4).await.is_err());
        assert!(snapshots.source(OPEN_MAX as u64 - 1).is_some());
    }
}
