//! A TCP and UDP relay that adds latency.

use anyhow::Result;
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    runtime::Runtime,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until},
};

const PACKET_MAX: usize = 64 << 10;
/// Maximum number of chunks in flight.
const IN_FLIGHT_MAX: usize = 1024;

/// A running relay, which stops on drop.
pub struct Relay(#[expect(dead_code, reason = "it keeps the relay's tasks alive")] Runtime);

impl Relay {
    /// Relays traffic from `at` to `to` and back, delaying each direction by `delay`.
    pub fn start(at: SocketAddr, to: SocketAddr, delay: Duration) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (tcp, udp) = runtime
            .block_on(async { io::Result::Ok((TcpListener::bind(at).await?, UdpSocket::bind(at).await?)) })?;
        runtime.spawn(packets(udp, to, delay));
        runtime.spawn(async move {
            let mut lines = JoinSet::new();
            while let Ok((here, _)) = tcp.accept().await {
                lines.spawn(connection(here, to, delay));
                while lines.try_join_next().is_some() {}
            }
        });
        Ok(Self(runtime))
    }
}

async fn packets(socket: UdpSocket, to: SocketAddr, delay: Duration) {
    let (tx, mut rx) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    let arrive = async {
        while let Some((at, packet)) = rx.recv().await {
            sleep_until(at).await;
            // A failed send is just packet loss.
            let _ = socket.send_to(&packet, to).await;
        }
    };
    let leave = async {
        let mut packet = vec![0; PACKET_MAX];
        while let Ok((n, _)) = socket.recv_from(&mut packet).await {
            if tx.send((Instant::now() + delay, packet[..n].to_vec())).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(arrive, leave);
}

async fn connection(here: TcpStream, to: SocketAddr, delay: Duration) {
    let Ok(there) = TcpStream::connect(to).await else { return };
    // Disable Nagle's algorithm, which would delay small writes.
    if here.set_nodelay(true).is_err() || there.set_nodelay(true).is_err() {
        return;
    }
    let ((from_here, to_here), (from_there, to_there)) = (here.into_split(), there.into_split());
    tokio::join!(pump(from_here, to_there, delay), pump(from_there, to_here, delay));
}

async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (tx, mut rx) = mpsc::channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    let arrive = async {
        while let Some((at, bytes)) = rx.recv().await {
            sleep_until(at).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
        let _ = to.shutdown().await;
    };
    let leave = async move {
        let mut bytes = vec![0; PACKET_MAX];
        while let Ok(n @ 1..) = from.read(&mut bytes).await {
            if tx.send((Instant::now() + delay, bytes[..n].to_vec())).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(arrive, leave);
}
