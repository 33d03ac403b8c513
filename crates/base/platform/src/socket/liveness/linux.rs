//! Detects dead peers from the kernel's TCP counters.
//!
//! Keepalive covers only an idle connection: with unacknowledged data, the kernel retransmits for 15 minutes. `TCP_USER_TIMEOUT` would
//! shorten that time, but it also disconnects a live peer that has paused reading. So [`Liveness::run`] reads the kernel's counters, which
//! distinguish a dead peer from a paused reader.
#![expect(unsafe_code, reason = "our socket crates offer neither TCP_INFO nor SIOCOUTQ")]

use parking_lot::Mutex;
use socket2::SockRef;
use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    ops::{Deref, RangeBounds},
    os::fd::{AsRawFd as _, BorrowedFd, RawFd},
    sync::Arc,
    time::Duration,
};
use tokio::net::{
    TcpStream,
    tcp::{ReadHalf, WriteHalf},
};

const SWEEP_INTERVAL: Duration = Duration::from_secs(3);
/// Number of unanswered zero-window probes after which a peer may be dead. Silence alone proves nothing, because the probes to a live peer
/// can be two minutes apart.
const WINDOW_PROBES: u8 = 3;
/// Number of retransmissions after which an acknowledgement counts as overdue. Two retransmissions take 0.6 s on a local network.
const OVERDUE_RETRANSMISSIONS: u8 = 2;
/// Time allowed for acknowledging a retransmission.
const ACK_TIMEOUT_MS: u32 = 2000;
/// `tcpi_state` after a reset or a complete close.
const CLOSED: u8 = 7;

/// The monitor for dead TCP peers. It holds the file descriptors of all [`MonitoredStream`]s.
#[derive(Default, Debug)]
pub struct Liveness(Mutex<BTreeSet<RawFd>>);

impl Liveness {
    /// Includes a connection in the periodic dead peer checks until the connection is dropped.
    pub fn monitor(self: &Arc<Self>, stream: TcpStream) -> MonitoredStream {
        self.0.lock().insert(stream.as_raw_fd());
        MonitoredStream { stream, liveness: self.clone() }
    }

    /// Periodically resets connections whose peer has not acknowledged data or window probes within the socket's keepalive timeout. Each
    /// sweep also reports peers with overdue acknowledgements to `overdue`. Runs until the future is dropped.
    pub async fn run(self: Arc<Self>, overdue: impl Fn(&BTreeSet<SocketAddr>)) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let peers = self.sweep();
            if !peers.is_empty() {
                overdue(&peers);
            }
        }
    }

    fn sweep(&self) -> BTreeSet<SocketAddr> {
        let mut overdue = BTreeSet::new();
        let mut check = |socket: BorrowedFd<'_>| {
            let checked = info(socket).and_then(|info| {
                if info.tcpi_state != CLOSED && info.tcpi_retransmits >= OVERDUE_RETRANSMISSIONS {
                    overdue.extend(SockRef::from(&socket).peer_addr()?.as_socket());
                }
                reset_if_dead(socket, &info)
            });
            if let Err(error) = checked {
                tracing::debug!(%error, "cannot check a connection");
            }
            socket.as_raw_fd()
        };
        // Lock for one connection at a time, so that new connections do not wait for the sweep.
        let mut next = 0;
        while let Some(checked) = self.with_first(next.., &mut check) {
            next = checked + 1;
        }
        overdue
    }

    fn with_first<T>(
        &self,
        among: impl RangeBounds<RawFd>,
        visit: impl FnOnce(BorrowedFd<'_>) -> T,
    ) -> Option<T> {
        let open = self.0.lock();
        let descriptor = *open.range(among).next()?;
        // SAFETY: a registered descriptor is open. Its stream cannot be replaced, and takes this lock to unregister before it closes.
        Some(visit(unsafe { BorrowedFd::borrow_raw(descriptor) }))
    }
}

fn reset_if_dead(descriptor: BorrowedFd<'_>, info: &libc::tcp_info) -> io::Result<()> {
    let silence_ms = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
    let ignores_data =
        info.tcpi_retransmits > 0 && (ACK_TIMEOUT_MS..silence_ms).contains(&info.tcpi_last_data_sent);
    if info.tcpi_state == CLOSED || !ignores_data && info.tcpi_probes < WINDOW_PROBES {
        return Ok(());
    }
    let socket = SockRef::from(&descriptor);
    let limit =
        socket.tcp_keepalive_time()? + socket.tcp_keepalive_interval()? * socket.tcp_keepalive_retries()?;
    if Duration::from_millis(silence_ms.into()) >= limit {
        // Reset the connection by connecting to `AF_UNSPEC`. Unlike `shutdown`, this wakes the reader with an error.
        rustix::net::connect_unspec(descriptor)?;
    }
    Ok(())
}

fn info(socket: BorrowedFd<'_>) -> io::Result<libc::tcp_info> {
    // SAFETY: `tcp_info` consists of integers, so all zeros is a valid value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes.
    let status = unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        )
    };
    if status == 0 { Ok(info) } else { Err(io::Error::last_os_error()) }
}

/// A connection that is reset if its peer vanishes.
pub struct MonitoredStream {
    stream: TcpStream,
    liveness: Arc<Liveness>,
}

impl MonitoredStream {
    /// Splits the stream into read and write halves.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        self.stream.split()
    }

    /// Returns a send queue handle that is usable while the stream is borrowed. The handle is meaningless once the stream is dropped.
    pub fn send_queue(&self) -> Option<SendQueue> {
        Some(SendQueue { descriptor: self.as_raw_fd(), liveness: self.liveness.clone() })
    }
}

/// A handle to a connection's kernel send queue.
pub struct SendQueue {
    descriptor: RawFd,
    liveness: Arc<Liveness>,
}

impl SendQueue {
    /// Returns the number of queued bytes, which a TCP reset would discard. Returns 1 if unknown, so that the queue does not look drained.
    pub fn bytes(&self) -> u64 {
        let queued = |socket: BorrowedFd<'_>| {
            let mut bytes: libc::c_int = 0;
            // SAFETY: this request writes one `int`.
            let status = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
            match info(socket) {
                Ok(info) if info.tcpi_state == CLOSED => 0,
                _ if status == 0 => bytes.unsigned_abs().into(),
                _ => 1,
            }
        };
        self.liveness.with_first(self.descriptor..=self.descriptor, queued).unwrap_or(0)
    }
}

impl Deref for MonitoredStream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.stream
    }
}

impl Drop for MonitoredStream {
    fn drop(&mut self) {
        self.liveness.0.lock().remove(&self.stream.as_raw_fd());
    }
}
