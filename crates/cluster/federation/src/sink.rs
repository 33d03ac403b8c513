//! Gossip that arrives on the server port because it came through a mesh gateway.

use crate::packets::{self, Frame, PING};
use bytes::{Bytes, BytesMut};
use rpc::TunnelSink;
use runtime::{BoxFuture, Stream};
use std::{future::pending, io, net::SocketAddr, sync::Arc, time::Duration};
use tls::Lane;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Mutex, mpsc},
    time::timeout,
};

const STREAMS_MAX: usize = 64;
/// Maximum number of packets queued for the WAN pool. Further packets are dropped.
const PACKETS_MAX: usize = 1024;
/// Idle timeout of a packet connection. The sender pings more often than this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Write timeout for the response to a ping.
const PONG_TIMEOUT: Duration = Duration::from_secs(5);

type Queue<T> = (mpsc::Sender<(T, SocketAddr)>, Mutex<mpsc::Receiver<(T, SocketAddr)>>);

/// Queues of inbound gossip, from the server port to the WAN pool.
pub struct Inbound {
    streams: Queue<Box<dyn Stream>>,
    packets: Queue<Bytes>,
}

impl Inbound {
    /// Creates empty queues.
    pub fn new() -> Arc<Self> {
        let queue = |(tx, rx)| (tx, Mutex::new(rx));
        Arc::new(Self {
            streams: queue(mpsc::channel(STREAMS_MAX)),
            packets: {
                let (tx, rx) = mpsc::channel(PACKETS_MAX);
                (tx, Mutex::new(rx))
            },
        })
    }

    /// Waits for the next gossip stream that arrives through a mesh gateway. Cancel safe.
    pub(crate) async fn stream(&self) -> (Box<dyn Stream>, SocketAddr) {
        match self.streams.1.lock().await.recv().await {
            Some(next) => next,
            // The channel never closes, because `self` holds its sender too.
            None => pending().await,
        }
    }

    /// Waits for the next gossip packet that arrives through a mesh gateway. Cancel safe.
    pub(crate) async fn packet(&self) -> (Bytes, SocketAddr) {
        match self.packets.1.lock().await.recv().await {
            Some(next) => next,
            None => pending().await,
        }
    }

    async fn take_packets(&self, stream: &mut dyn Stream, from: SocketAddr) -> io::Result<()> {
        let mut buf = BytesMut::with_capacity(4 << 10);
        loop {
            while let Some(frame) = packets::take(&mut buf).map_err(io::Error::other)? {
                match frame {
                    // If the queue is full, drop the packet, as a UDP socket would.
                    Frame::Packet(packet) => drop(self.packets.0.try_send((packet, from))),
                    Frame::Ping => {
                        let answer = async {
                            stream.write_all(&PING).await?;
                            stream.flush().await
                        };
                        timeout(PONG_TIMEOUT, answer).await??;
                    }
                }
            }
            if timeout(IDLE_TIMEOUT, stream.read_buf(&mut buf)).await?? == 0 {
                return Ok(());
            }
        }
    }
}

impl TunnelSink for Inbound {
    fn serve(&self, lane: Lane, mut stream: Box<dyn Stream>, from: SocketAddr) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match lane {
                Lane::Exchange => {
                    if self.streams.0.try_send((stream, from)).is_err() {
                        tracing::debug!(%from, "too many gossip exchanges at a time, refusing one");
                    }
                }
                Lane::Packets => {
                    if let Err(error) = self.take_packets(&mut *stream, from).await {
                        tracing::debug!(%from, %error, "connection with gossip packets ended");
                    }
                }
                // The RPC server handles request tunnels itself.
                Lane::Requests => {}
            }
        })
    }
}
