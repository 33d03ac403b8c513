//! A userspace switch between TUN devices that forwards, drops, delays, throttles and replays packets.
//!
//! It replaces packet filters and `tc netem`, which many kernels lack.

use super::link::Link;
use parking_lot::{Condvar, Mutex, RwLock};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque},
    fs::File,
    io::{Read, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

/// The read buffer size, which exceeds the devices' MTU.
const PACKET_MAX: usize = 2048;
/// Maximum number of queued packets. Excess packets are dropped.
const WAITING_MAX: usize = 20_000;
/// Maximum number of packets recorded for replay.
const KEPT_MAX: usize = 512;
const UDP: u8 = 17;
const LAN_GOSSIP: u16 = 8301;

/// The active network faults. Endpoints are identified by device index.
#[derive(Clone, Default, Debug)]
pub struct Rules {
    /// The (source, destination) pairs whose packets are all dropped.
    pub cut: BTreeSet<(usize, usize)>,
    /// The device whose packets to the gossip ports of others are dropped, as are those to its own.
    pub without_gossip: Option<usize>,
    /// The fraction of packets between servers that is dropped, 0 to 1.
    pub loss: f64,
    /// Minimum latency between servers.
    pub delay: Duration,
    /// Maximum random extra latency, which reorders packets.
    pub jitter: Duration,
    /// The throttled server, and the bandwidth of its links to the other servers, in bits per second each way.
    pub bandwidth: Option<(usize, u64)>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    at: Instant,
    number: u64,
    to: usize,
    bytes: Vec<u8>,
}

struct Inner {
    devices: Vec<Arc<File>>,
    /// The first `servers` devices belong to servers. Rules other than `cut` and `without_gossip` apply only between them.
    servers: usize,
    prefix: [u8; 3],
    rules: RwLock<Rules>,
    rng: Mutex<SmallRng>,
    delayed: Mutex<BinaryHeap<Reverse<DelayedPacket>>>,
    /// Throttled links, by sender and receiver.
    links: Mutex<BTreeMap<(usize, usize), Link>>,
    wake: Condvar,
    stop: AtomicBool,
    number: AtomicU64,
    /// Recorded gossip packets between servers, each with its receiver.
    kept: Mutex<VecDeque<(usize, Vec<u8>)>>,
    repeated: AtomicU64,
}

/// A running switch. Its threads exit once it is dropped and its devices are deleted.
pub struct Switch(Arc<Inner>);

impl Drop for Switch {
    fn drop(&mut self) {
        // Hold the lock, or the wakeup could be lost between the thread's check of `stop` and its wait.
        let _guard = self.0.delayed.lock();
        self.0.stop.store(true, Ordering::Relaxed);
        self.0.wake.notify_all();
    }
}

impl Switch {
    /// Starts the switch. Device `n` has the address `prefix`.`n + 1`, and the first `servers` devices belong to servers.
    pub fn start(devices: Vec<File>, servers: usize, prefix: [u8; 3], seed: u64) -> Self {
        let inner = Arc::new(Inner {
            devices: devices.into_iter().map(Arc::new).collect(),
            servers,
            prefix,
            rules: RwLock::default(),
            rng: Mutex::new(SmallRng::seed_from_u64(seed)),
            delayed: Mutex::default(),
            links: Mutex::default(),
            wake: Condvar::new(),
            stop: AtomicBool::new(false),
            number: AtomicU64::new(0),
            kept: Mutex::default(),
            repeated: AtomicU64::new(0),
        });
        for from in 0..inner.devices.len() {
            let inner = inner.clone();
            // The thread exits when its device is deleted, which fails the read.
            thread::spawn(move || inner.forward(from));
        }
        let delayed = inner.clone();
        thread::spawn(move || delayed.deliver_delayed());
        Self(inner)
    }

    /// Updates the rules.
    pub fn set(&self, change: impl FnOnce(&mut Rules)) {
        change(&mut self.0.rules.write());
    }

    /// Clears all rules.
    pub fn heal(&self) {
        *self.0.rules.write() = Rules::default();
    }

    /// Replays recorded gossip packets, and returns their number.
    pub fn repeat(&self, most: usize) -> u64 {
        let packets: Vec<_> = self.0.kept.lock().iter().take(most).cloned().collect();
        let n = packets.len() as u64;
        for (to, bytes) in packets {
            self.0.put(to, &bytes);
        }
        self.0.repeated.fetch_add(n, Ordering::Relaxed);
        n
    }

    /// Number of packets replayed so far.
    pub fn repeated(&self) -> u64 {
        self.0.repeated.load(Ordering::Relaxed)
    }
}

/// The destination port of a UDP or TCP packet.
fn port(packet: &[u8]) -> Option<u16> {
    let header = usize::from(packet.first()? & 15) * 4;
    packet.get(header + 2..header + 4).map(|p| u16::from_be_bytes([p[0], p[1]]))
}

impl Inner {
    fn forward(&self, from: usize) {
        let mut buf = [0; PACKET_MAX];
        while !self.stop.load(Ordering::Relaxed) {
            let Ok(n) = (&*self.devices[from]).read(&mut buf) else { return };
            let packet = &buf[..n];
            let Some(to) = self.target(packet) else { continue };
            let between = from < self.servers && to < self.servers;
            let rules = self.rules.read();
            let lacks_gossip = rules.without_gossip.is_some_and(|n| n == from || n == to);
            if rules.cut.contains(&(from, to)) || (lacks_gossip && port(packet) == Some(LAN_GOSSIP)) {
                continue;
            }
            if between {
                self.keep(to, packet);
                if rules.loss > 0.0 && self.rng.lock().random_bool(rules.loss) {
                    continue;
                }
                let rate = rules.bandwidth.filter(|(server, _)| [from, to].contains(server));
                if rate.is_some() || !rules.delay.is_zero() || !rules.jitter.is_zero() {
                    let now = Instant::now();
                    let sent = rate.map_or(Some(now), |(_, rate)| {
                        self.links.lock().entry((from, to)).or_default().send(now, n, rate)
                    });
                    let Some(sent) = sent else { continue };
                    let jitter = u64::try_from(rules.jitter.as_micros()).unwrap_or(0);
                    let more = Duration::from_micros(self.rng.lock().random_range(0..=jitter));
                    self.later(sent + rules.delay + more, to, packet);
                    continue;
                }
            }
            drop(rules);
            self.put(to, packet);
        }
    }

    /// Returns the destination device of an IPv4 packet.
    fn target(&self, packet: &[u8]) -> Option<usize> {
        let address = packet.get(16..20).filter(|_| packet[0] >> 4 == 4)?;
        let n = usize::from(address[3]).checked_sub(1)?;
        (address[..3] == self.prefix && n < self.devices.len()).then_some(n)
    }

    fn keep(&self, to: usize, packet: &[u8]) {
        if packet.get(9) == Some(&UDP) && port(packet) == Some(LAN_GOSSIP) {
            let mut kept = self.kept.lock();
            if kept.len() == KEPT_MAX {
                kept.pop_front();
            }
            kept.push_back((to, packet.to_vec()));
        }
    }

    fn put(&self, to: usize, packet: &[u8]) {
        // A failed write is just packet loss.
        let _ = (&*self.devices[to]).write(packet);
    }

    fn later(&self, at: Instant, to: usize, packet: &[u8]) {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let mut delayed = self.delayed.lock();
        if delayed.len() < WAITING_MAX {
            delayed.push(Reverse(DelayedPacket { at, number, to, bytes: packet.to_vec() }));
            self.wake.notify_one();
        }
    }

    fn deliver_delayed(&self) {
        let mut delayed = self.delayed.lock();
        while !self.stop.load(Ordering::Relaxed) {
            let now = Instant::now();
            match delayed.peek() {
                Some(Reverse(first)) if first.at <= now => {
                    if let Some(Reverse(first)) = delayed.pop() {
                        parking_lot::MutexGuard::unlocked(&mut delayed, || self.put(first.to, &first.bytes));
                    }
                }
                Some(Reverse(first)) => {
                    let at = first.at;
                    self.wake.wait_until(&mut delayed, at);
                }
                None => self.wake.wait(&mut delayed),
            }
        }
    }
}
