//! The sending side of a connection, used by both client and server.

use crate::{
    message::{Kind, put_frame},
    transfer::{Advanced, Outgoing, TransferError, WHOLE_BYTES_MAX},
};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use runtime::Stream;
use std::{
    future::poll_fn,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncWrite as _, AsyncWriteExt as _, WriteHalf},
    sync::mpsc,
    time::Instant,
};
use types::format::{FIRST, FORMAT};

/// Maximum number of unfragmented frames in the write queue of one connection.
const WRITE_QUEUE: usize = 1024;
/// How many bytes the writer gathers before it writes.
const WRITE_GATHER_BYTES: usize = 256 << 10;
/// A request or response that follows a write this closely waits for the tasks that are ready, which probably have more.
const BURST_GAP: Duration = Duration::from_micros(100);

/// How large messages are sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Framing {
    /// The client has asked whether the server supports message fragmentation. Large messages are held until the server replies.
    Offered,
    /// Large messages are split into fragments.
    Fragments,
    /// A large message is sent as a single frame, which every release can read.
    Whole,
}

/// A work item for the writer.
enum Job {
    Frame(Kind, u64, Bytes),
    /// Wakes the writer because the shared [`State`] has changed.
    State,
}

struct State {
    framing: Framing,
    /// The queued large messages. Their number is bounded by a client's pending calls, or by a server's limit on in-flight requests.
    large: Outgoing,
    /// The IDs of large messages that were cancelled after some of their fragments had been sent.
    abandoned: Vec<u64>,
    /// IDs of queued responses for which a progress report is due.
    queued: Vec<u64>,
    fragments_received: u64,
    ack_is_due: bool,
}

/// The connection has ended.
#[derive(Debug, thiserror::Error)]
#[error("connection closed")]
pub(crate) struct Closed;

/// Queues messages for the [`Writer`].
pub(crate) struct Link {
    jobs: mpsc::Sender<Job>,
    state: Mutex<State>,
    /// The format that the other side has stated. Agents before format 4 state none, nor do servers before format 6.
    peer_format: AtomicU8,
}

/// The writing half of a connection, which sends the messages queued through its [`Link`].
pub(crate) struct Writer {
    link: Arc<Link>,
    jobs: mpsc::Receiver<Job>,
}

impl Link {
    /// Creates a link and its writer. With [`Framing::Offered`], it queues a first frame that asks whether the server supports fragments.
    pub(crate) fn new(framing: Framing) -> (Arc<Self>, Writer) {
        let (sender, jobs) = mpsc::channel(WRITE_QUEUE);
        let state = State {
            framing,
            large: Outgoing::default(),
            abandoned: Vec::new(),
            queued: Vec::new(),
            fragments_received: 0,
            ack_is_due: false,
        };
        let link =
            Arc::new(Self { jobs: sender, state: Mutex::new(state), peer_format: AtomicU8::new(FIRST) });
        if framing == Framing::Offered {
            link.try_send(Kind::Request, 0, Bytes::new());
        }
        (link.clone(), Writer { link, jobs })
    }

    pub(crate) fn framing(&self) -> Framing {
        self.state.lock().framing
    }

    /// Tells the other side which format this agent decodes.
    pub(crate) fn state_format(&self) {
        // The queue of a new connection has room, so this fails only if the connection has ended. No request has the ID 0.
        self.try_send(Kind::Request, 0, Bytes::from_static(&[FORMAT]));
    }

    pub(crate) fn peer_format(&self) -> u8 {
        self.peer_format.load(Relaxed)
    }

    pub(crate) fn set_peer_format(&self, format: u8) {
        self.peer_format.store(format, Relaxed);
    }

    /// Returns the number of large messages that have not been sent completely.
    pub(crate) fn backlog(&self) -> usize {
        self.state.lock().large.len()
    }

    /// Queues a request or response.
    pub(crate) async fn send(&self, kind: Kind, id: u64, payload: Bytes) -> Result<(), Closed> {
        if payload.len() <= WHOLE_BYTES_MAX || self.framing() == Framing::Whole {
            return self.jobs.send(Job::Frame(kind, id, payload)).await.map_err(|_closed| Closed);
        }
        if self.jobs.is_closed() {
            return Err(Closed);
        }
        self.change(|state| state.large.push(kind, id, payload));
        Ok(())
    }

    /// Queues a small frame, unless the queue is full or the connection has ended.
    pub(crate) fn try_send(&self, kind: Kind, id: u64, payload: Bytes) {
        let _ = self.jobs.try_send(Job::Frame(kind, id, payload));
    }

    /// Stops sending a large message.
    pub(crate) fn abandon(&self, id: u64) {
        let is_partly_sent = self.state.lock().large.abandon(id);
        if is_partly_sent {
            self.change(|state| state.abandoned.push(id));
        }
    }

    /// On the server: enables message fragmentation, which the client has asked for. The reply is an acknowledgement of zero fragments.
    pub(crate) fn accept_offer(&self) {
        self.change(|state| {
            state.framing = Framing::Fragments;
            state.ack_is_due = true;
        });
    }

    /// On the client: records that the server does not support fragments, because it runs an earlier release.
    pub(crate) fn offer_refused(&self) {
        self.change(|state| {
            if state.framing == Framing::Offered {
                state.framing = Framing::Whole;
            }
        });
    }

    pub(crate) fn fragment_received(&self) -> Result<(), TransferError> {
        self.change(|state| {
            if state.framing != Framing::Fragments {
                return Err(TransferError::Fragment);
            }
            state.fragments_received += 1;
            state.ack_is_due = true;
            Ok(())
        })
    }

    /// Handles the payload of a [`Kind::Ack`].
    pub(crate) fn acknowledged(&self, payload: &[u8]) -> Result<Advanced, TransferError> {
        let count = payload.try_into().map_err(|_length| TransferError::Acknowledgement)?;
        self.change(|state| {
            if state.framing == Framing::Offered {
                state.framing = Framing::Fragments;
            }
            state.large.acknowledge(u64::from_le_bytes(count), Instant::now())
        })
    }

    /// On the server: reports to the client that these responses are still queued, so that the calls do not time out.
    pub(crate) fn report_queued(&self, ids: Vec<u64>) {
        if !ids.is_empty() {
            self.change(|state| state.queued = ids);
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state.lock());
        // Ignore a full queue: the writer checks the state after every job anyway.
        let _ = self.jobs.try_send(Job::State);
        result
    }
}

impl State {
    /// Appends the frames that are ready, and returns whether more may follow.
    fn put_frames(&mut self, out: &mut BytesMut) -> bool {
        if std::mem::take(&mut self.ack_is_due) {
            put_frame(out, Kind::Ack, 0, &self.fragments_received.to_le_bytes());
        }
        for id in self.abandoned.drain(..) {
            put_frame(out, Kind::Cancel, id, &[]);
        }
        for id in std::mem::take(&mut self.queued) {
            put_frame(out, Kind::Progress, id, &[]);
        }
        let full = out.len() + WRITE_GATHER_BYTES;
        while self.large.len() > 0 {
            let is_put = match self.framing {
                Framing::Offered => false,
                Framing::Fragments => self.large.put_fragment(out, Instant::now()),
                Framing::Whole => self.large.put_whole(out),
            };
            if !is_put || out.len() >= full {
                return is_put;
            }
        }
        false
    }
}

impl Writer {
    /// Writes queued frames, in batches, until the connection fails. The `drained` callback is passed on to [`write_all`].
    pub(crate) async fn run(
        mut self,
        mut write: WriteHalf<Box<dyn Stream>>,
        drained: impl Fn() + Sync,
    ) -> io::Result<()> {
        let mut buf = BytesMut::new();
        let (mut has_more, mut written) = (false, Instant::now());
        loop {
            let mut next = if has_more { self.jobs.try_recv().ok() } else { self.jobs.recv().await };
            // The runtime runs a task right after the one that woke it, so each frame would otherwise get a write of its own.
            let is_call =
                matches!(next, Some(Job::Frame(Kind::Request | Kind::RelayedRequest | Kind::Response, ..)));
            if is_call && written.elapsed() < BURST_GAP {
                tokio::task::yield_now().await;
            }
            while let Some(job) = next {
                if let Job::Frame(kind, id, payload) = job {
                    put_frame(&mut buf, kind, id, &payload);
                }
                next = if buf.len() < WRITE_GATHER_BYTES { self.jobs.try_recv().ok() } else { None };
            }
            has_more = self.link.state.lock().put_frames(&mut buf);
            write_all(&mut write, &buf, &drained).await?;
            // TLS may buffer data that the socket did not accept immediately.
            write.flush().await?;
            written = Instant::now();
            buf.clear();
            // Free the write buffer if the connection is idle or the buffer has grown too large.
            if (!has_more && self.jobs.is_empty()) || buf.capacity() > 4 * WRITE_GATHER_BYTES {
                buf = BytesMut::new();
            }
        }
    }
}

/// Writes all of `bytes`. Calls `drained` whenever a full send buffer accepts more, which shows that the peer is receiving.
async fn write_all(
    write: &mut WriteHalf<Box<dyn Stream>>,
    mut bytes: &[u8],
    drained: &(impl Fn() + Sync),
) -> io::Result<()> {
    while !bytes.is_empty() {
        let mut was_full = false;
        let written = poll_fn(|cx| {
            let polled = Pin::new(&mut *write).poll_write(cx, bytes);
            was_full |= polled.is_pending();
            polled
        });
        match written.await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            n => bytes = &bytes[n..],
        }
        if was_full {
            drained();
        }
    }
    Ok(())
}
