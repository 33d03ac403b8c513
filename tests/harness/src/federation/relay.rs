//! A TCP relay that adds latency, for kernels without `netem`.

use super::space::Space;
use anyhow::Result;
use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use crate::process::now;

/// Maximum number of chunks in flight per direction.
const IN_FLIGHT_MAX: usize = 4096;

/// Relays connections from one address to another. It stops accepting on drop.
#[derive(Debug)]
pub struct Relay {
    delay_us: Arc<AtomicU64>,
    round_trips: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    at: SocketAddr,
    space: Space,
}

impl Relay {
    /// Starts relaying connections from `at` to `to`, both in the network namespace `space`.
    ///
    /// # Errors
    /// When it cannot listen.
    pub fn start(space: &Space, at: SocketAddr, to: SocketAddr) -> Result<Self> {
        let (delay_us, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let listener = space.within(|| Ok(TcpListener::bind(at)?))?;
        let (delay, ended, of) = (delay_us.clone(), stop.clone(), space.clone());
        let round_trips = Arc::new(AtomicU64::new(0));
        let counted = round_trips.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                if ended.load(Ordering::Acquire) {
                    return;
                }
                let Ok(client) = client else { continue };
                let connected = of.within(|| Ok(TcpStream::connect_timeout(&to, Duration::from_secs(5))?));
                let Ok(server) = connected else { continue };
                let requested = Arc::new(AtomicBool::new(false));
                for (from, into, is_request) in [(&client, &server, true), (&server, &client, false)] {
                    let (requested, counted) = (requested.clone(), counted.clone());
                    let received = move || {
                        if requested.swap(is_request, Ordering::AcqRel) && !is_request {
                            counted.fetch_add(1, Ordering::AcqRel);
                        }
                    };
                    // Cloning fails if descriptors run out, and the connection is then closed.
                    if let (Ok(from), Ok(into)) = (from.try_clone(), into.try_clone()) {
                        carry(from, into, delay.clone(), received);
                    }
                }
            }
        });
        Ok(Self { delay_us, round_trips, stop, at, space: space.clone() })
    }

    /// Returns the number of round trips on all connections. One is counted each time the server sends data after receiving some.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::Acquire)
    }

    /// Sets the one-way delay.
    pub fn delay(&self, each_way: Duration) {
        self.delay_us.store(u64::try_from(each_way.as_micros()).unwrap_or(u64::MAX), Ordering::Release);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        // Connect once more to wake the listener, so that it sees the stop flag.
        let at = self.at;
        let _ = self.space.within(|| Ok(TcpStream::connect_timeout(&at, Duration::from_secs(1))?));
    }
}

/// Relays one direction with two threads: one reads and timestamps chunks, the other writes them when they are due.
fn carry(
    mut from: TcpStream,
    mut into: TcpStream,
    delay: Arc<AtomicU64>,
    received: impl Fn() + Send + 'static,
) {
    // Disable Nagle's algorithm, which would add to the measured latency.
    let _ = (from.set_nodelay(true), into.set_nodelay(true));
    let (tx, rx) = mpsc::sync_channel::<(Instant, Vec<u8>)>(IN_FLIGHT_MAX);
    thread::spawn(move || {
        let mut buf = vec![0; 64 << 10];
        loop {
            let n = from.read(&mut buf).unwrap_or(0);
            received();
            let due = now() + Duration::from_micros(delay.load(Ordering::Acquire));
            if tx.send((due, buf[..n].to_vec())).is_err() || n == 0 {
                return;
            }
        }
    });
    thread::spawn(move || {
        while let Ok((due, bytes)) = rx.recv() {
            thread::sleep(due.saturating_duration_since(now()));
            if bytes.is_empty() || into.write_all(&bytes).is_err() {
                break;
            }
        }
        // The peer may already have closed the connection.
        let _ = into.shutdown(Shutdown::Both);
    });
}
