//! The gossip protocol as a sans-I/O state machine. Its inputs are datagrams, stream messages, commands and time. Its outputs are
//! sends, probes and events.
//!
//! # What foca does
//! foca runs SWIM's probe cycle (direct and indirect probes and their acks), refutes suspicions of this member, and renews its
//! identity. It scans its member list and queues for every packet, so both are kept outside it:
//! - *Members* are in the roster. foca's view holds only those in the current probe, which also lets `probe` choose the target.
//! - *Updates and broadcasts* are queued in `spread`. foca consumes and produces only packet headers. A large pool disseminates joins
//!   in batches (`joins`).
//! - *Timers* follow Lifeguard. Probe timing scales with the local health factor. Every member that learns of a suspicion starts its
//!   own timer (`update`). A random few ping the suspect immediately, which also notifies it, and confirm only if it does not
//!   respond.

mod clone;
mod cluster;
mod commands;
mod datagram;
mod joins;
mod peek;
mod probe;
mod repair;
mod simulation;
mod spread;
mod stream;
mod tick;
mod udp;
mod update;
mod user;

use crate::{
    Keyring, MemberEvent, NameConflict, NodeId, Refusal, Timing,
    awareness::Awareness,
    claim::Claim,
    codec::WireCodec,
    counters::Counters,
    lag::Lag,
    meta::{MemberError, Meta},
    packet::{Item, Packet},
    queue::Queue,
    roster::{Notification, Roster},
    seal::{OVERHEAD, Seal},
    sink::Sink,
    suspicion::Suspicion,
    user::{UserEvent, UserEvents},
    vivaldi::Vivaldi,
};
use foca::{Foca, Message, NoCustomBroadcast};
use probe::{Probe, Relay, Schedule};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    net::SocketAddr,
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};
use types::{
    Str,
    member::{Member, MemberStatus},
};

pub use simulation::SharedRecords;
pub use stream::{KeysAnswer, StreamAnswer, StreamError};

/// Largest datagram that is sent or accepted.
pub const PACKET_BYTES_MAX: usize = 1400;
const CONTENT_BYTES_MAX: usize = PACKET_BYTES_MAX - OVERHEAD;
/// From this many members on, a pool batches joins and retransmits suspicion confirmations less often.
const LARGE_POOL: usize = 64;
/// Capacity of the output queue. Further packets are dropped, which gossip tolerates.
const OUTPUTS_MAX: usize = 16_384;
const OUTPUTS_KEPT: usize = 16;

/// The configuration of a `Core`.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// Name of this member.
    pub name: Str,
    /// The advertise address.
    pub addr: SocketAddr,
    /// The generation counter of this member's identity. It must be higher than before any earlier restart; see [`NodeId::new`].
    pub bump: u64,
    /// The current time since the Unix epoch.
    /// Members use it to take turns in choosing probe targets; a wrong clock only slows failure detection.
    pub wall_clock: Duration,
    /// Identifies the pool and datacenter, and must match between sender and receiver. Only the first 255 bytes are used.
    pub label: Str,
    /// This member's initial gossip tags.
    pub tags: BTreeMap<Str, Str>,
    /// Protocol intervals and timeouts.
    pub timing: Timing,
    /// Encryption keys.
    pub keyring: Option<Keyring>,
    /// Reject plaintext messages if a keyring is set.
    pub verify_incoming: bool,
    /// Encrypt outgoing messages if a keyring is set.
    pub verify_outgoing: bool,
    /// How long a failed member is remembered.
    pub reconnect_timeout: Duration,
    /// How long a member that left is remembered.
    pub tombstone_timeout: Duration,
    /// Maintain a network coordinate, and include it in probe acks.
    pub coordinates: bool,
}

/// An action for the I/O driver.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Send a datagram.
    Send {
        /// The destination.
        to: SocketAddr,
        /// The packet, already encrypted or checksummed.
        packet: Vec<u8>,
    },
    /// Deliver a member event to the agent.
    Event(MemberEvent),
    /// Deliver a new user event, which may have been fired locally.
    User(UserEvent),
    /// Warn the operator of a name conflict.
    Conflict(NameConflict),
    /// Warn the operator: a member of another cluster was refused.
    Refused(Box<Refusal>),
    /// Warn the operator that probes succeed over TCP but not UDP. Holds the most recent such target.
    UdpBlocked(SocketAddr),
    /// Exchange the full state with this address over a stream ([`Core::sync_request`]).
    Sync {
        /// The peer's address.
        to: SocketAddr,
    },
    /// A UDP probe timed out: fall back to TCP ([`Core::ping_request`], [`Core::ping_answered`], [`Core::ping_refused`]).
    Ping {
        /// The probe's target.
        id: NodeId,
        /// The probe's sequence number.
        number: u8,
    },
    /// This member's graceful leave has been gossiped, and it will send nothing more.
    Left,
}

type Engine = Foca<NodeId, WireCodec, ChaCha8Rng, NoCustomBroadcast>;

/// A pending fetch of a member's record (its name and tags).
#[derive(Clone, Copy, Debug)]
struct Want {
    informant: Option<NodeId>,
    tries: u32,
    next: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Leave {
    No,
    Announcing { until: Duration },
    Spreading { rounds: u32 },
    Done,
}

/// The local member's protocol state for one pool.
pub struct Core {
    foca: Engine,
    sink: Sink,
    /// The wall clock time that corresponds to monotonic time zero.
    wall_origin: Duration,
    timing: Timing,
    reconnect_timeout: Duration,
    tombstone_timeout: Duration,
    seal: Seal,
    roster: Roster,
    meta: Meta,
    tags: BTreeMap<Str, Str>,
    claim: Option<Claim>,
    udp: udp::UdpHealth,
    suspicions: HashMap<NodeId, Suspicion, ahash::RandomState>,
    /// The earliest deadline of any suspicion.
    next_suspicion_check: Duration,
    failures_deferred: bool,
    /// When the last datagram arrived.
    last_received: Duration,
    awareness: Awareness,
    lag: Lag,
    probe: Probe,
    rounds: Schedule,
    /// Pending indirect probes on behalf of other members, ordered by deadline.
    relays: Vec<Relay>,
    updates: Queue,
    broadcasts: Queue,
    /// Whether a message has been queued since the last gossip round.
    fresh: bool,
    wants: BTreeMap<NodeId, Want>,
    /// Unknown members that the current message mentions, each paired with the message's sender. Their names and tags are fetched
    /// afterwards, unless the message includes them.
    mentioned: Vec<(NodeId, Option<NodeId>)>,
    joins: joins::Joins,
    shared_records: Option<SharedRecords>,
    /// Members pruned by an operator, which must not be re-added from other members' state.
    pruned: BTreeMap<NodeId, Duration>,
    leave: Leave,
    informant: Option<NodeId>,
    /// The highest generation (`bump`) that any member has reported for our address.
    reported_bump: u64,
    next_reap: Duration,
    next_gossip: Duration,
    next_tick: Duration,
    next_sync: Duration,
    /// True until the first periodic push/pull is due.
    first_sync: bool,
    next_reconnect: Duration,
    repair: repair::Repair,
    outputs: VecDeque<Output>,
    counters: Counters,
    user: UserEvents,
    vivaldi: Option<Vivaldi>,
    rng: ChaCha8Rng,
}

impl Core {
    /// Creates a member with no peers. `now` is a monotonic time, and all later times must share its origin.
    ///
    /// # Errors
    /// The name or tags are too large.
    pub fn new(config: CoreConfig, now: Duration, mut rng: ChaCha8Rng) -> Result<Self, MemberError> {
        let mut fork = || ChaCha8Rng::from_seed(rng.random());
        let (foca_rng, seal_rng, own_rng) = (fork(), fork(), fork());
        let id = NodeId::new(config.addr, &config.name, config.bump);
        if config.addr.port() == 0 || config.addr.ip().is_unspecified() {
            return Err(MemberError::Unreachable(config.addr));
        }
        let meta = Meta::new(id, 1, false, config.name.clone(), &config.tags)?;
        let mut label = config.label;
        if label.len() > 255 {
            label = Str::new(format!("{:016x}", crate::seal::fnv64(&[label.as_bytes()])));
        }
        let foca = Foca::new(id, foca_config(&config.timing), foca_rng, WireCodec);
        let mut core = Self {
            foca,
            sink: Sink::default(),
            wall_origin: config.wall_clock.saturating_sub(now),
            awareness: Awareness::new(config.timing.health_max),
            lag: Lag::default(),
            timing: config.timing,
            reconnect_timeout: config.reconnect_timeout,
            tombstone_timeout: config.tombstone_timeout,
            seal: Seal::new(label, config.keyring, config.verify_incoming, config.verify_outgoing, seal_rng),
            roster: Roster::new(config.name),
            meta,
            tags: config.tags,
            claim: None,
            udp: udp::UdpHealth::default(),
            suspicions: HashMap::default(),
            next_suspicion_check: now,
            failures_deferred: false,
            last_received: now,
            probe: Probe::default(),
            rounds: Schedule::default(),
            updates: Queue::default(),
            broadcasts: Queue::default(),
            fresh: false,
            mentioned: Vec::new(),
            joins: joins::Joins::default(),
            shared_records: None,
            relays: Vec::new(),
            wants: BTreeMap::new(),
            pruned: BTreeMap::new(),
            leave: Leave::No,
            informant: None,
            reported_bump: 0,
            next_reap: now,
            repair: repair::Repair::default(),
            next_gossip: now,
            next_tick: now,
            next_sync: now,
            first_sync: true,
            next_reconnect: now,
            outputs: VecDeque::new(),
            counters: Counters::default(),
            user: UserEvents::default(),
            vivaldi: config.coordinates.then(Vivaldi::default),
            rng: own_rng,
        };
        core.roster.up(id, now);
        core.roster.learn(core.meta.clone());
        core.next_sync = now + core.jitter(core.timing.push_pull_interval);
        core.next_reconnect = now + core.jitter(core.timing.reconnect_interval);
        core.flush_notifications();
        Ok(core)
    }

    /// This member's SWIM identity, which changes when it restarts.
    pub fn id(&self) -> NodeId {
        *self.foca.identity()
    }
    /// All members, sorted by name: self, failed and left ones included.
    pub fn members(&self) -> Vec<Member> {
        self.roster.records().map(crate::roster::Record::member).collect()
    }
    /// Incrementally updates `members`, a list from [`Self::members`] at version `since`.
    /// Calls `changed` with each removed and each added entry.
    pub fn refresh_members(&self, members: &mut Vec<Member>, since: u64, changed: impl FnMut(&Member)) {
        self.roster.refresh(members, since, changed);
    }
    /// A counter that increases with each change of [`Self::members`].
    pub fn version(&self) -> u64 {
        self.roster.version()
    }
    /// The local member's entry in the member list.
    pub fn local_member(&self) -> Member {
        Member {
            name: self.meta.name.clone(),
            addr: self.id().addr(),
            tags: self.tags.clone(),
            status: match self.leave {
                Leave::No => MemberStatus::Alive,
                Leave::Announcing { .. } | Leave::Spreading { .. } => MemberStatus::Leaving,
                Leave::Done => MemberStatus::Left,
            },
        }
    }
    /// The number of members with this status.
    pub fn count(&self, status: MemberStatus) -> usize {
        self.roster.count(status)
    }
    /// Whether no other member is known, in any state. The timers are then idle unless this member is leaving.
    pub fn is_alone(&self) -> bool {
        self.roster.nodes().nth(1).is_none()
    }
    /// Lifeguard's local health score; 0 is healthy.
    pub fn health_score(&self) -> u32 {
        self.awareness.score()
    }
    /// The numbers of queued broadcasts and updates.
    pub fn backlog(&self) -> (usize, usize) {
        (self.broadcasts.len(), self.updates.len() + self.joins.len())
    }
    /// The pool's cumulative counters since it started.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }
    /// Mutable counters, for events that the driver observes.
    pub fn counters_mut(&mut self) -> &mut Counters {
        &mut self.counters
    }
    /// The encryption keyring.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.seal.keyring()
    }
    /// Whether outgoing messages are encrypted.
    pub fn encrypts(&self) -> bool {
        self.seal.encrypts()
    }
    /// Whether a leave was requested.
    pub fn is_leaving(&self) -> bool {
        self.leave != Leave::No
    }

    /// Returns the next output. Drain the outputs after each call that mutates the core.
    pub fn poll_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            // Release the capacity left over from a burst.
            self.outputs.shrink_to(OUTPUTS_KEPT);
        }
        self.outputs.pop_front()
    }

    fn members_alive(&self) -> usize {
        self.roster.ring().len()
    }

    /// Whether this pool, or a pool of `others` members that it is merging with, has at least [`LARGE_POOL`] members.
    fn is_large(&self, others: usize) -> bool {
        self.members_alive().max(others) >= LARGE_POOL
    }

    fn is_active(&self, id: &NodeId) -> bool {
        self.roster.run(id).is_some_and(|n| n.active)
    }

    fn jitter(&mut self, of: Duration) -> Duration {
        of.mul_f64(self.rng.random_range(0.0..1.0))
    }

    fn output(&mut self, output: Output) {
        if self.outputs.len() < OUTPUTS_MAX {
            self.outputs.push_back(output);
        } else {
            self.counters.dropped_full += 1;
        }
    }

    fn send(&mut self, to: SocketAddr, packet: &Packet<'_>) {
        let mut content = Vec::with_capacity(CONTENT_BYTES_MAX);
        packet.encode(&mut content);
        let packet = self.seal.seal_packet(&content);
        self.counters.packets_out += 1;
        self.counters.bytes_out += packet.len() as u64;
        self.output(Output::Send { to, packet });
    }

    /// Runs `call` on foca, the SWIM library, and processes the messages, timers and notifications that it emits.
    fn with_foca(
        &mut self,
        now: Duration,
        call: impl FnOnce(&mut Engine, &mut Sink) -> Result<(), foca::Error>,
    ) {
        let mut sink = std::mem::take(&mut self.sink);
        if let Err(error) = call(&mut self.foca, &mut sink) {
            tracing::debug!(%error, "message not handled");
        }
        let sends = std::mem::take(&mut sink.sends);
        let timers = std::mem::take(&mut sink.timers);
        let notes = std::mem::take(&mut sink.notes);
        self.sink = sink;
        for note in notes {
            self.note(now, note);
        }
        for (timer, after) in timers {
            self.schedule(now, timer, after);
        }
        let mut gossip = false;
        for header in sends {
            match header.message {
                Message::Gossip => gossip = true,
                _ => self.send_swim(&header),
            }
        }
        // foca wants to gossip our new incarnation or identity. Choose the random recipients here, because foca knows only a few members.
        if gossip {
            for peer in self.random_peers(self.timing.indirect_checks.max(1), None) {
                self.send_message(peer, Message::Gossip);
            }
        }
    }

    /// Runs the follow-up work after a message or timer: starts or stops probing, requests missing member records, relays joins and emits
    /// events.
    fn finish(&mut self, now: Duration) {
        self.start_or_stop_probing(now);
        let before = self.wants.len();
        for (id, informant) in std::mem::take(&mut self.mentioned) {
            if self.roster.wants(&id) {
                self.wants.insert(id, Want { informant, tries: 0, next: now });
            }
        }
        if self.wants.len() > before {
            self.request_records(now);
        }
        self.pass_on_joins(now);
        self.lag.expect(now, self.probe_deadline());
        self.flush_notifications();
    }

    fn want(&mut self, id: NodeId) {
        self.mentioned.push((id, self.informant));
    }

    fn flush_notifications(&mut self) {
        for notification in std::mem::take(&mut self.roster.notifications) {
            self.output(match notification {
                Notification::Event(e) => Output::Event(e),
                Notification::Conflict(c) => Output::Conflict(c),
            });
        }
    }

    /// Switches this member to its new identity after a rejoin, and gossips its name and tags again under that identity.
    fn rejoined(&mut self, now: Duration) {
        self.counters.rejoins += 1;
        let id = self.id();
        self.sink.incarnation = 0;
        self.roster.renamed(id, now);
        self.roster.up(id, now);
        self.spread(&foca::Member::alive(id));
        // Cannot fail: the tags fit before, and the new identity has the same encoded size.
        let _ = self.publish(self.tags.clone(), self.leave != Leave::No);
    }

    /// Publishes a new version of the local record. Fails without changes if the tags are too large.
    fn publish(&mut self, tags: BTreeMap<Str, Str>, leaving: bool) -> Result<(), MemberError> {
        let all = tags.clone().into_iter().chain(self.claim.map(Claim::tag)).collect();
        let meta = Meta::new(self.id(), self.meta.version + 1, leaving, self.meta.name.clone(), &all)?;
        self.meta = meta.clone();
        self.tags = tags;
        self.broadcast(&Item::Meta(meta.encoded()));
        self.roster.learn(meta);
        self.flush_notifications();
        Ok(())
    }
}

fn foca_config(timing: &Timing) -> foca::Config {
    let at_least_one = |n: usize| NonZeroUsize::new(n).unwrap_or(NonZeroUsize::MIN);
    foca::Config {
        probe_period: timing.probe_interval,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: at_least_one(timing.indirect_checks),
        max_packet_size: at_least_one(spread::SWIM_BYTES_MAX),
        // Minimize foca's own dissemination and timeouts, because this crate implements them itself; see the module documentation.
        max_transmissions: NonZeroU8::MIN,
        suspect_to_down_after: timing.probe_interval,
        remove_down_after: None,
        notify_down_members: false,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    }
}

#[cfg(test)]
impl Core {
    pub(crate) fn seal_for_tests(&mut self, content: &[u8]) -> Vec<u8> {
        self.seal.seal_packet(content)
    }
}
