//! A deterministic, single-threaded discrete-event simulation of many gossip cores.

#![allow(dead_code, reason = "the tests and each example use a different part")]

pub mod faults;

use gossip::{Core, CoreConfig, Keyring, MemberEvent, NameConflict, NodeId, Output, SharedRecords, Timing};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashMap},
    net::SocketAddr,
    time::Duration,
};
use types::{Str, member::MemberStatus};

/// A scheduled message delivery or timer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SimEvent {
    Wake(usize),
    Packet { from: usize, to: usize, bytes: Vec<u8> },
    Request { from: usize, to: usize, body: Vec<u8>, join: bool },
    Answer { from: usize, to: usize, body: Vec<u8>, join: bool },
    StreamPing { from: usize, to: usize, id: NodeId, number: u8 },
    StreamPong { to: usize, number: u8, body: Vec<u8> },
    Refused { to: usize, id: NodeId, number: u8 },
}

impl SimEvent {
    fn receiver(&self) -> usize {
        match *self {
            Self::Wake(to)
            | Self::Packet { to, .. }
            | Self::Request { to, .. }
            | Self::Answer { to, .. }
            | Self::StreamPing { to, .. }
            | Self::StreamPong { to, .. }
            | Self::Refused { to, .. } => to,
        }
    }
}

/// The faults of one member's host.
#[derive(Clone, Copy, Default)]
pub struct Host {
    /// Share of datagrams lost in each direction, in addition to [`Sim::loss`].
    pub loss: f64,
    /// Longest extra delay of a datagram in each direction.
    pub delay: Duration,
    /// The time until which the member's process is paused. Its input is queued meanwhile.
    pub paused_until: Duration,
    /// Whether the host refuses TCP probes.
    pub refuses: bool,
}

pub struct Sim {
    pub now: Duration,
    pub cores: Vec<Core>,
    pub crashed: Vec<bool>,
    /// Each node's side of the network partition. Different sides cannot communicate.
    pub side: Vec<u8>,
    /// Share of datagrams that are lost.
    pub loss: f64,
    /// Reported failures: time, reporter and failed member.
    pub failures: Vec<(Duration, usize, Str)>,
    /// Name conflicts that were reported, and by whom.
    pub conflicts: Vec<(usize, NameConflict)>,
    /// Delivered user events: recipient and event name.
    pub events: Vec<(usize, Str)>,
    /// Hash over everything that was delivered, in order.
    pub trace: u64,
    pub packets: u64,
    /// The number of sites that the members are spread over.
    pub sites: usize,
    pub hosts: Vec<Host>,
    /// Whether the TCP fallback of a probe gets through. Without it, loss is harder to survive.
    pub stream_pings: bool,
    /// The maximum wall clock skew given to newly started members.
    pub skew: Duration,
    /// Bytes of all full state exchanges.
    pub stream_bytes: u64,
    /// Full state exchanges.
    pub exchanges: u64,
    /// A cache of decoded member records that newly started members share, if set.
    pub records: Option<SharedRecords>,
    /// Timer wakeups of all members.
    pub wakeups: u64,
    queue: BinaryHeap<Reverse<(Duration, u64, SimEvent)>>,
    sequence: u64,
    wake: Vec<Duration>,
    by_addr: HashMap<SocketAddr, usize>,
    rng: ChaCha8Rng,
    timing: Timing,
    keyring: Option<Keyring>,
}

impl Sim {
    pub fn new(seed: u64, timing: Timing, keyring: Option<Keyring>) -> Self {
        Self {
            now: Duration::ZERO,
            cores: Vec::new(),
            crashed: Vec::new(),
            side: Vec::new(),
            loss: 0.0,
            failures: Vec::new(),
            conflicts: Vec::new(),
            events: Vec::new(),
            trace: 0xcbf2_9ce4_8422_2325,
            packets: 0,
            sites: 1,
            hosts: Vec::new(),
            stream_pings: false,
            skew: Duration::ZERO,
            stream_bytes: 0,
            exchanges: 0,
            records: None,
            wakeups: 0,
            queue: BinaryHeap::new(),
            sequence: 0,
            wake: Vec::new(),
            by_addr: HashMap::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            timing,
            keyring,
        }
    }

    pub fn addr(i: usize) -> SocketAddr {
        SocketAddr::from(([10, (i >> 16) as u8, (i >> 8) as u8, i as u8], 8301))
    }

    pub fn name(i: usize) -> String {
        format!("node-{i:05}")
    }

    /// Starts a node at `addr` under `name`, and returns its index.
    pub fn start_as(&mut self, name: &str, addr: SocketAddr, bump: u64) -> usize {
        self.start_with_id(name, addr, bump, self.cores.len())
    }

    /// Like `start_as`, but reuses the node ID of node `id`.
    pub fn start_with_id(&mut self, name: &str, addr: SocketAddr, bump: u64, id: usize) -> usize {
        let i = self.cores.len();
        let tags = BTreeMap::from([
            (Str::new("role"), Str::new("node")),
            (Str::new("dc"), Str::new("dc1")),
            (Str::new("id"), Str::from(format!("a0000000-0000-4000-8000-{id:012x}"))),
            (Str::new("vsn"), Str::new("2")),
            (Str::new("vsn_min"), Str::new("2")),
            (Str::new("vsn_max"), Str::new("3")),
            (Str::new("build"), Str::new("1.21.4")),
        ]);
        let config = CoreConfig {
            name: Str::new(name),
            addr,
            bump,
            wall_clock: self.now + self.skew.mul_f64(self.rng.random()),
            label: Str::new("lan:dc1"),
            tags,
            timing: self.timing.clone(),
            keyring: self.keyring.clone(),
            verify_incoming: true,
            verify_outgoing: true,
            reconnect_timeout: Duration::from_secs(72 * 3600),
            tombstone_timeout: Duration::from_secs(24 * 3600),
            coordinates: true,
        };
        let rng = ChaCha8Rng::from_seed(self.rng.random());
        let mut core = Core::new(config, self.now, rng).expect("a small member");
        if let Some(records) = &self.records {
            core.share_records(records.clone());
        }
        self.cores.push(core);
        self.crashed.push(false);
        self.side.push(0);
        self.hosts.push(Host::default());
        self.wake.push(Duration::MAX);
        self.by_addr.insert(addr, i);
        self.drain(i);
        i
    }

    pub fn start(&mut self) -> usize {
        let i = self.cores.len();
        self.start_as(&Self::name(i), Self::addr(i), 1000)
    }

    /// Opens a stream from one node to another and joins over it.
    pub fn join(&mut self, from: usize, to: usize) {
        let body = self.cores[from].sync_request(self.now, true);
        self.stream(from, to, body, true);
    }

    fn stream(&mut self, from: usize, to: usize, body: Vec<u8>, join: bool) {
        let delay = self.latency() * 3;
        self.stream_bytes += body.len() as u64;
        self.exchanges += 1;
        self.push(self.now + delay, SimEvent::Request { from, to, body, join });
    }

    /// Crashes the host of member `i`, which stops responding.
    pub fn crash(&mut self, i: usize) {
        self.crashed[i] = true;
    }

    /// Kills the process of member `i`; its host then refuses connections.
    pub fn kill(&mut self, i: usize) {
        self.crash(i);
        self.hosts[i].refuses = true;
    }

    /// A random time up to `max`.
    pub fn up_to(&mut self, max: Duration) -> Duration {
        if max.is_zero() { max } else { max.mul_f64(self.rng.random()) }
    }

    fn lost(&mut self, a: usize, b: usize) -> bool {
        let arrives = (1.0 - self.loss) * (1.0 - self.hosts[a].loss) * (1.0 - self.hosts[b].loss);
        !self.rng.random_bool(arrives)
    }

    /// A TCP probe, which fails if any of its four segments is lost.
    fn stream_ping(&mut self, from: usize, id: NodeId, number: u8) {
        let Some(&to) = self.by_addr.get(&id.addr()).filter(|to| self.side[**to] == self.side[from]) else {
            return;
        };
        let at = self.now + self.latency_between(from, to) + self.latency_between(to, from);
        if self.hosts[to].refuses {
            self.push(at, SimEvent::Refused { to: from, id, number });
        } else if self.stream_pings && !(0..4).any(|_| self.lost(from, to)) {
            let at = at + self.latency_between(from, to) + self.latency_between(to, from);
            self.push(at, SimEvent::StreamPing { from, to, id, number });
        }
    }

    fn latency(&mut self) -> Duration {
        Duration::from_micros(self.rng.random_range(200..1200))
    }

    /// A datagram's latency, which is higher between sites.
    fn latency_between(&mut self, a: usize, b: usize) -> Duration {
        let far = if a % self.sites == b % self.sites { Duration::ZERO } else { Duration::from_millis(20) };
        self.latency() + far + self.up_to(self.hosts[a].delay + self.hosts[b].delay)
    }

    /// Fires a user event from member `i`.
    pub fn fire(&mut self, i: usize, name: &str) {
        self.cores[i].fire_event(Str::new(name), b"x".as_slice().into()).expect("a small event");
        self.drain(i);
    }

    /// The number of members that received an event, and the total number of deliveries.
    pub fn deliveries(&self, name: &str) -> (usize, usize) {
        let all: Vec<usize> = self.events.iter().filter(|(_, n)| *n == name).map(|(i, _)| *i).collect();
        (all.iter().collect::<std::collections::BTreeSet<_>>().len(), all.len())
    }

    fn push(&mut self, at: Duration, what: SimEvent) {
        self.sequence += 1;
        self.queue.push(Reverse((at, self.sequence, what)));
    }

    fn connected(&self, a: usize, b: usize) -> bool {
        !self.crashed[a] && !self.crashed[b] && self.side[a] == self.side[b]
    }

    pub fn drain(&mut self, i: usize) {
        while let Some(output) = self.cores[i].poll_output() {
            match output {
                Output::Send { to, packet } => {
                    self.packets += 1;
                    let Some(&to) = self.by_addr.get(&to) else { continue };
                    if self.connected(i, to) && !self.lost(i, to) {
                        let at = self.now + self.latency_between(i, to);
                        self.push(at, SimEvent::Packet { from: i, to, bytes: packet });
                    }
                }
                Output::Event(MemberEvent::Failed(m)) => self.failures.push((self.now, i, m.name)),
                Output::Conflict(c) => self.conflicts.push((i, c)),
                Output::User(e) => self.events.push((i, e.name)),
                Output::Event(_) | Output::Left | Output::Refused(_) | Output::UdpBlocked(_) => {}
                Output::Sync { to } => {
                    if let Some(&to) = self.by_addr.get(&to)
                        && self.connected(i, to)
                    {
                        let body = self.cores[i].sync_request(self.now, false);
                        self.stream(i, to, body, false);
                    }
                }
                Output::Ping { id, number } => self.stream_ping(i, id, number),
            }
        }
        if let Some(at) =
            self.cores[i].next_deadline().map(|at| at.max(self.now).max(self.hosts[i].paused_until))
            && at != self.wake[i]
        {
            self.wake[i] = at;
            self.push(at, SimEvent::Wake(i));
        }
    }

    fn mix(&mut self, n: u64) {
        self.trace = (self.trace ^ n).wrapping_mul(0x0100_0000_01b3);
    }

    /// Processes the next event before `until`, and returns whether there was one.
    pub fn step(&mut self, until: Duration) -> bool {
        if self.queue.peek().is_none_or(|Reverse((at, ..))| *at > until) {
            self.now = until;
            return false;
        }
        let Some(Reverse((at, _, what))) = self.queue.pop() else { return false };
        self.now = at;
        let resumes = self.hosts[what.receiver()].paused_until;
        if resumes > at {
            match what {
                SimEvent::Wake(i) if self.wake[i] != at => {}
                SimEvent::Wake(i) => {
                    self.wake[i] = resumes;
                    self.push(resumes, what);
                }
                // Model the worst case: when a paused process resumes, its overdue timers fire before it reads queued input.
                _ => self.push(resumes + Duration::from_micros(1), what),
            }
            return true;
        }
        match what {
            SimEvent::StreamPing { from, to, id, number } => {
                let request = self.cores[from].ping_request(id);
                if self.connected(from, to)
                    && let Ok(answer) = self.cores[to].handle_request(at, &request)
                {
                    self.push(at, SimEvent::StreamPong { to: from, number, body: answer.body });
                }
            }
            SimEvent::StreamPong { to, number, body } => {
                if !self.crashed[to] && self.cores[to].ping_answered(at, number, &body).is_ok() {
                    self.drain(to);
                }
            }
            SimEvent::Refused { to, id, number } => {
                if !self.crashed[to] {
                    self.cores[to].ping_refused(at, id, number);
                    self.drain(to);
                }
            }
            SimEvent::Wake(i) => {
                if self.wake[i] == at {
                    self.wake[i] = Duration::MAX;
                    if !self.crashed[i] {
                        self.wakeups += 1;
                        self.cores[i].handle_timers(at);
                        self.drain(i);
                    }
                }
            }
            SimEvent::Packet { from, to, bytes } => {
                if self.connected(from, to) {
                    self.mix(at.as_nanos() as u64 ^ ((to as u64) << 40) ^ bytes.len() as u64);
                    let from = self.cores[from].id().addr();
                    self.cores[to].handle_datagram(at, from, &bytes);
                    self.drain(to);
                }
            }
            SimEvent::Request { from, to, body, join } => {
                if self.connected(from, to)
                    && let Ok(answer) = self.cores[to].handle_request(at, &body)
                {
                    let delay = self.latency();
                    self.stream_bytes += answer.body.len() as u64;
                    self.push(at + delay, SimEvent::Answer { from: to, to: from, body: answer.body, join });
                    self.drain(to);
                }
            }
            SimEvent::Answer { from, to, body, join } => {
                if self.connected(from, to) {
                    let core = &mut self.cores[to];
                    let taken =
                        if join { core.join_answered(at, &body) } else { core.sync_answered(at, &body) };
                    taken.expect("a full state");
                    self.drain(to);
                }
            }
        }
        true
    }

    /// Runs until `done` holds, checking every 50 ms of simulated time. Returns `None` if `limit` passes first.
    pub fn run_until(&mut self, limit: Duration, mut done: impl FnMut(&Self) -> bool) -> Option<Duration> {
        let (start, end) = (self.now, self.now + limit);
        while self.now < end {
            let until = (self.now + Duration::from_millis(50)).min(end);
            while self.step(until) {}
            if done(self) {
                return Some(self.now - start);
            }
        }
        None
    }

    pub fn run(&mut self, span: Duration) {
        let until = self.now + span;
        while self.step(until) {}
    }

    /// Whether every running node counts exactly `alive` members alive.
    pub fn all_see(&self, alive: usize) -> bool {
        (0..self.cores.len())
            .filter(|i| !self.crashed[*i])
            .all(|i| self.cores[i].count(MemberStatus::Alive) == alive)
    }

    pub fn bytes_sent(&self) -> u64 {
        self.cores.iter().map(|c| c.counters().bytes_out).sum()
    }
}

/// Starts a pool of `nodes` that already know each other.
pub fn converged(sim: &mut Sim, nodes: usize) {
    for _ in 0..nodes {
        sim.start();
    }
    Core::converge(&mut sim.cores, sim.now);
    (0..nodes).for_each(|i| sim.drain(i));
}

/// Joins all nodes to the first three within one second, and returns the time to convergence.
pub fn form(sim: &mut Sim, nodes: usize, limit: Duration) -> Option<Duration> {
    form_within(sim, nodes, Duration::from_secs(1), limit)
}

/// Like [`form`], with the joins spread over `span`.
pub fn form_within(sim: &mut Sim, nodes: usize, span: Duration, limit: Duration) -> Option<Duration> {
    let start = sim.now;
    let gap = span / nodes as u32;
    for _ in 0..nodes {
        let i = sim.start();
        if i > 0 {
            sim.join(i, if i <= 3 { 0 } else { i % 3 });
        }
        sim.run(gap);
    }
    sim.run_until(limit, |s| s.all_see(s.cores.len()))?;
    Some(sim.now - start)
}
