//! The fallback for systems without Linux's TCP counters. Only keepalive and the system's retransmission limit detect dead peers.

use std::{collections::BTreeSet, net::SocketAddr, ops::Deref, sync::Arc};
use tokio::net::{
    TcpStream,
    tcp::{ReadHalf, WriteHalf},
};

/// A no-op dead peer monitor.
#[derive(Default, Debug)]
pub struct Liveness(());

impl Liveness {
    /// Wraps a connection without monitoring it, which this platform does not support.
    pub fn monitor(self: &Arc<Self>, stream: TcpStream) -> MonitoredStream {
        MonitoredStream(stream)
    }

    /// A stub for the monitoring loop: it never returns and never reports an unresponsive peer.
    pub async fn run(self: Arc<Self>, _overdue: impl Fn(&BTreeSet<SocketAddr>)) {
        std::future::pending::<()>().await;
    }
}

/// A plain TCP stream, because this platform has no liveness monitoring.
pub struct MonitoredStream(TcpStream);

impl MonitoredStream {
    /// Splits the stream into read and write halves.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        self.0.split()
    }

    /// Returns `None`, because this platform cannot inspect the send queue.
    pub fn send_queue(&self) -> Option<SendQueue> {
        None
    }
}

impl Deref for MonitoredStream {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.0
    }
}

/// An uninhabited placeholder for the send queue.
pub struct SendQueue(std::convert::Infallible);

impl SendQueue {
    /// Returns the number of bytes in the send queue, which a TCP reset would discard.
    pub fn bytes(&self) -> u64 {
        match self.0 {}
    }
}
