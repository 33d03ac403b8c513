//! A simulated network link to a server, with limited bandwidth, latency and kernel-sized send buffers.

use crate::message::{HEADER, Kind, PREFACE, put_frame};
use bytes::BytesMut;
use parking_lot::Mutex;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

const SEND_BUFFER: usize = 4 << 20;

/// A link whose connections share the bandwidth in each direction.
pub(crate) struct Line {
    /// The simulated link's bandwidth in bytes per second; zero blocks all traffic.
    pub rate: watch::Sender<usize>,
    /// One-way latency.
    pub latency: Mutex<Duration>,
    /// Whether the server acts like an earlier release, and declines to use message fragmentation.
    is_older: bool,
    directions: [tokio::sync::Mutex<()>; 2],
    pumps: Mutex<JoinSet<io::Result<()>>>,
}

impl Line {
    pub(super) fn new(rate: usize, is_older: bool) -> Arc<Self> {
        Arc::new(Self {
            rate: watch::Sender::new(rate),
            latency: Mutex::new(Duration::from_millis(5)),
            is_older,
            directions: Default::default(),
            pumps: Mutex::default(),
        })
    }

    /// Returns the client and server ends of a new connection.
    pub(super) fn connect(self: &Arc<Self>) -> (DuplexStream, DuplexStream) {
        let ((opener, near), (server, far)) = (duplex(SEND_BUFFER), duplex(SEND_BUFFER));
        let ((mut near_read, near_write), (far_read, mut far_write)) = (split(near), split(far));
        let (line, mut pumps) = (self.clone(), self.pumps.lock());
        pumps.spawn(async move {
            if line.is_older {
                near_read.read_exact(&mut [0; PREFACE.len() + HEADER]).await?;
                let mut undecodable = BytesMut::from(&PREFACE[..]);
                put_frame(&mut undecodable, Kind::Request, 0, &[0xff; 2]);
                far_write.write_all(&undecodable).await?;
            }
            line.pump(0, near_read, far_write).await
        });
        pumps.spawn(self.clone().pump(1, far_read, near_write));
        (opener, server)
    }

    async fn pump(
        self: Arc<Self>,
        direction: usize,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        let (sent, mut travelling) = mpsc::channel(1 << 16);
        let transmit = async move {
            loop {
                // Timers have millisecond resolution, so a fast link sends larger packets.
                let mut packet = vec![0; (*self.rate.borrow() / 100).max(1500)];
                let len = from.read(&mut packet).await?;
                if len == 0 {
                    return io::Result::Ok(());
                }
                packet.truncate(len);
                let _turn = self.directions[direction].lock().await;
                let rate = *self.rate.subscribe().wait_for(|rate| *rate > 0).await.unwrap();
                sleep(Duration::from_secs_f64(len as f64 / rate as f64)).await;
                let arrival = Instant::now() + *self.latency.lock();
                sent.send((arrival, packet)).await.map_err(io::Error::other)?;
            }
        };
        let deliver = async {
            while let Some((arrival, packet)) = travelling.recv().await {
                sleep_until(arrival).await;
                to.write_all(&packet).await?;
            }
            to.shutdown().await
        };
        tokio::try_join!(transmit, deliver).map(drop)
    }
}
