//! Consensus plugged into the rest: the `raft` handle behind the ports that `rpc` and `leader` define, and the
//! transport that carries raft's requests over the server port.

use crate::metering::LogMeter;
use bytes::Bytes;
use leader::MembershipError;
use membership::Addresses;
use parking_lot::Mutex;
use raft::{AdminError, RaftHandle, RaftStatus, ServerId, Transport, TransportError};
use rpc::{
    CallError, Consensus, Leadership, Pool, ViewHub,
    message::{RaftConfiguration, RaftServer},
};
use runtime::{BoxFuture, Tasks};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use types::{
    RequestError, Str,
    command::{Command, CommandResponse},
    format::FIRST,
};

/// How long a promise to bootstrap with one set of servers keeps this server from promising another.
const PROMISE_HOLDS: Duration = Duration::from_secs(30);

/// The last contact of a server that has heard from no leader since it started. It exceeds any `max_stale` that is meant as a
/// bound but not the default of DNS, and fits a signed 64-bit count of nanoseconds.
const UNKNOWN_CONTACT: Duration = Duration::from_secs(365 * 24 * 3600);
/// A server has no leader once it has not heard from one, or as the leader from a quorum, for this long.
const LEADER_SILENCE_MAX: Duration = Duration::from_secs(5);

/// Carries raft's requests through the connection pool. A call's `limit` is the longest time without progress.
pub struct PoolTransport {
    /// Connections.
    pub pool: Pool,
    /// Current addresses.
    pub addresses: Arc<Addresses>,
}

impl Transport for PoolTransport {
    fn call(
        &self,
        target: &raft::Peer,
        target_id: ServerId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let to = self.addresses.of(target_id.0).unwrap_or(target.addr);
        Box::pin(async move {
            if to.port() == 0 {
                return Err(TransportError::Unreachable("its address is not known yet".to_owned()));
            }
            self.pool.call_raft(to, request, limit).await.map_err(|error| match error {
                CallError::Failed(e @ RequestError::Transport { sent: false, .. }) => {
                    TransportError::Unreachable(e.to_string())
                }
                CallError::Failed(e) => TransportError::Failed(e.to_string()),
                CallError::Timeout => TransportError::Timeout,
            })
        })
    }
}

/// Publishes what raft applied.
pub struct HubObserver(pub Arc<ViewHub>);

impl raft::Observer for HubObserver {
    fn published(&self, store: Arc<catalog::Store>, changes: &catalog::ChangeSet) {
        self.0.publish(store, changes);
    }
    fn replaced(&self, store: Arc<catalog::Store>) {
        self.0.replace(store);
    }
}

/// The handle behind both ports.
pub struct RaftConsensus {
    raft: RaftHandle,
    own_id: u128,
    leadership: watch::Sender<Leadership>,
    addresses: Arc<Addresses>,
    meter: LogMeter,
    promise: Mutex<Option<(Vec<u128>, Instant)>>,
    /// Cached, because finding it scans the log's index.
    highest_stored_format: AtomicU8,
}

impl RaftConsensus {
    /// Wraps `raft` and follows its status; reports broken connections to the leader.
    pub fn start(
        raft: RaftHandle,
        own_id: u128,
        addresses: Arc<Addresses>,
        pool: &Pool,
        meter: LogMeter,
        tasks: &Tasks,
    ) -> Arc<Self> {
        let status = raft.status();
        let (leadership, _) = watch::channel(read(&status.borrow(), &addresses));
        let this = Arc::new(Self {
            raft: raft.clone(),
            own_id,
            leadership,
            addresses: addresses.clone(),
            meter,
            promise: Mutex::new(None),
            highest_stored_format: AtomicU8::new(FIRST),
        });
        let follow = this.clone();
        let shutdown = tasks.shutdown().clone();
        tasks.spawn("leadership", async move {
            let (mut status, mut moves) = (status, follow.addresses.changes());
            loop {
                let now = read(&status.borrow_and_update(), &follow.addresses);
                follow.leadership.send_if_modified(|old| {
                    let changed = *old != now;
                    if changed {
                        *old = now;
                    }
                    changed
                });
                tokio::select! {
                    () = shutdown.wait() => return,
                    changed = status.changed() => if changed.is_err() { return },
                    // Gossip may learn the leader's new address after Raft has learned of the leader.
                    Ok(()) = moves.changed() => {}
                }
            }
        });
        pool.on_disconnect(Arc::new(move |addr| {
            if let Some(id) = addresses.id_at(addr) {
                raft.hint_unreachable(ServerId(id));
            }
        }));
        this
    }

    /// The raft handle itself.
    pub fn raft(&self) -> &RaftHandle {
        &self.raft
    }

    /// Whether a leader is in contact with this server, or this one with a quorum. Raft's own role outlasts the loss of the quorum.
    pub(crate) fn has_leader(&self) -> bool {
        self.raft.status_now().leader.is_some()
            && self.raft.since_leader_contact().is_some_and(|since| since < LEADER_SILENCE_MAX)
    }

    /// Why a command that needs `format` may not be proposed: a server that takes part could not apply it.
    fn refuse(&self, format: u8) -> Option<Str> {
        // An older server cannot load this state anyway.
        if self.raft.state().format_in_use() >= format {
            return None;
        }
        let members = self.raft.membership();
        let others = members.servers.iter().filter(|s| s.id.0 != self.own_id);
        // After a restart, a lost server must not stop features that are already in use.
        let others = others.filter(|s| self.addresses.formats.knows(s.id.0) || !self.was_stored(format));
        self.addresses.formats.refuse(format, others.map(|s| (s.id.0, s.peer.name.clone())))
    }

    fn was_stored(&self, format: u8) -> bool {
        if self.highest_stored_format.load(Ordering::Relaxed) < format
            && let Ok(stored) = self.raft.stored_format()
        {
            self.highest_stored_format.fetch_max(stored, Ordering::Relaxed);
        }
        self.highest_stored_format.load(Ordering::Relaxed) >= format
    }

    /// `Some(term)` while this server leads. It notifies again after a snapshot restore, so that the duties start over.
    pub fn terms(&self, hub: &ViewHub, tasks: &Tasks) -> watch::Receiver<Option<u64>> {
        let mut restored = hub.replacements();
        let mut from = self.leadership.subscribe();
        let (tx, rx) = watch::channel(None);
        let shutdown = tasks.shutdown().clone();
        tasks.spawn("leader terms", async move {
            loop {
                let now = {
                    let l = from.borrow_and_update();
                    l.is_leader.then_some(l.term)
                };
                tx.send_if_modified(|old| std::mem::replace(old, now) != now);
                tokio::select! {
                    () = shutdown.wait() => return,
                    // Nobody listens any more.
                    () = tx.closed() => return,
                    Ok(()) = restored.changed() => tx.send_modify(|_same| {}),
                    changed = from.changed() => if changed.is_err() { return },
                }
            }
        });
        rx
    }
}

fn read(status: &RaftStatus, addresses: &Addresses) -> Leadership {
    Leadership {
        is_leader: status.is_leader(),
        leader: status.leader.as_ref().map(|(id, peer)| addresses.of(id.0).unwrap_or(peer.addr)),
        term: status.term,
    }
}

fn admin(e: AdminError) -> RequestError {
    match e {
        AdminError::NotLeader => RequestError::NotLeader,
        AdminError::Unknown(_) => RequestError::Unknown,
        AdminError::Stopped(_) => RequestError::ShuttingDown,
        AdminError::InProgress => RequestError::Overloaded,
        // No frozen variant with an unknown outcome keeps its text through a client agent. This one is never retried either.
        timeout @ AdminError::TransferTimeout => RequestError::Refused(Str::from(timeout.to_string())),
        other @ (AdminError::UnknownServer(_)
        | AdminError::LastVoter
        | AdminError::NoTarget
        | AdminError::OtherLeader(_)
        | AdminError::NotAdded(_)
        | AdminError::Refused(_)) => RequestError::Refused(Str::from(other.to_string())),
    }
}

impl Consensus for RaftConsensus {
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        let (format, of_agents) = (command.format(), command.format_of_agents());
        if format > FIRST
            && let Some(why) = self.refuse(format).or_else(|| {
                (of_agents > FIRST).then(|| self.addresses.formats.refuse_for_agents(of_agents)).flatten()
            })
        {
            return Box::pin(std::future::ready(Err(RequestError::Refused(why))));
        }
        Box::pin(async move {
            let (begun, kinds) = (Instant::now(), self.meter.kinds(&command));
            let answer = self.raft.propose(command).await?;
            self.meter.committed(kinds, begun.elapsed());
            Ok(answer)
        })
    }
    fn is_congested(&self) -> bool {
        self.raft.is_congested()
    }
    fn apply_time(&self, index: u64) -> Duration {
        self.raft.apply_time(index)
    }
    fn adds_data(&self, command: &Command) -> bool {
        self.raft.adds_data(command)
    }
    fn refusal(&self, format: u8) -> Option<Str> {
        self.refuse(format)
    }
    fn stored_format(&self) -> std::io::Result<u8> {
        self.raft.stored_format()
    }
    fn read_point_now(&self) -> Option<u64> {
        self.raft.read_point_now()
    }
    fn read_point(&self) -> BoxFuture<'_, Result<u64, RequestError>> {
        Box::pin(async move {
            let begun = Instant::now();
            let point = self.raft.read_point().await?;
            self.meter.confirmed(begun.elapsed());
            Ok(point)
        })
    }
    fn wait_applied(&self, index: u64) -> BoxFuture<'_, bool> {
        self.raft.wait_applied(index)
    }
    fn handle_raft(&self, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(self.raft.handle(request))
    }
    fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }
    fn has_taken_over(&self) -> bool {
        self.raft.has_taken_over()
    }
    fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }
    fn last_contact(&self) -> Duration {
        self.raft.since_leader_contact().unwrap_or(UNKNOWN_CONTACT)
    }
    fn has_state(&self) -> bool {
        self.raft.has_state()
    }
    fn wait_for_state(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.raft.wait_for_state())
    }
    fn is_stalled(&self) -> bool {
        self.raft.is_stalled()
    }
    fn is_stopped(&self) -> bool {
        self.raft.stopped().is_some()
    }
    fn peers(&self) -> Vec<SocketAddr> {
        self.raft
            .membership()
            .servers
            .iter()
            .map(|s| self.addresses.of(s.id.0).unwrap_or(s.peer.addr))
            .collect()
    }
    fn other_peers(&self) -> Vec<SocketAddr> {
        let members = self.raft.membership();
        let others = members.servers.iter().filter(|s| s.id.0 != self.own_id);
        others.map(|s| self.addresses.of(s.id.0).unwrap_or(s.peer.addr)).collect()
    }
    fn configuration(&self) -> RaftConfiguration {
        let status = self.raft.status_now();
        let leader = status.leader.as_ref().map(|(id, _)| *id).filter(|_| self.has_leader());
        RaftConfiguration {
            index: status.membership.index,
            servers: status
                .membership
                .servers
                .iter()
                .map(|s| RaftServer {
                    id: s.id.0,
                    name: s.peer.name.clone(),
                    address: self.addresses.of(s.id.0).unwrap_or(s.peer.addr),
                    leader: leader == Some(s.id),
                    voter: self.raft.has_committed_vote(s),
                    last_index: if s.id.0 == self.own_id {
                        status.last_log
                    } else {
                        status.progress.iter().find(|p| p.id == s.id).map_or(0, |p| p.matched)
                    },
                })
                .collect(),
        }
    }
    fn remove_server(&self, id: u128) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move { self.raft.remove(ServerId(id)).await.map_err(admin) })
    }
    fn promise_bootstrap(&self, servers: &[u128]) -> bool {
        if self.raft.is_initialized() {
            // The server with the lowest ID proposes.
            let is_empty = self.raft.membership().servers.is_empty();
            return is_empty
                && servers.first().is_some_and(|first| self.raft.resume_bootstrap(ServerId(*first)));
        }
        let mut promise = self.promise.lock();
        match &*promise {
            Some((set, at)) if set != servers && at.elapsed() < PROMISE_HOLDS => false,
            _ => {
                *promise = Some((servers.to_vec(), Instant::now()));
                self.raft.agree_to_bootstrap()
            }
        }
    }
    fn transfer_leader(&self, to: Option<u128>) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move { self.raft.transfer_leader(to.map(ServerId)).await.map_err(admin) })
    }
}

fn membership_error(e: AdminError) -> MembershipError {
    match e {
        AdminError::NotLeader | AdminError::OtherLeader(_) => MembershipError::NotLeader,
        AdminError::InProgress => MembershipError::Busy,
        AdminError::NotAdded(why) => MembershipError::NotAdded(why),
        other => MembershipError::Failed(other.to_string()),
    }
}

impl leader::Membership for RaftConsensus {
    fn own_id(&self) -> u128 {
        self.own_id
    }
    fn applied_index(&self) -> u64 {
        self.raft.status_now().applied
    }
    fn servers(&self) -> Vec<leader::RaftServer> {
        self.raft
            .membership()
            .servers
            .iter()
            .map(|s| leader::RaftServer {
                id: s.id.0,
                name: s.peer.name.clone(),
                addr: s.peer.addr,
                voter: self.raft.has_committed_vote(s),
            })
            .collect()
    }
    fn health(&self, id: u128) -> Option<leader::ServerHealth> {
        let status = self.raft.status_now();
        if id == self.own_id {
            return Some(leader::ServerHealth { last_contact: Duration::ZERO, lag: 0, is_detached: false });
        }
        // It follows the log and lags behind in all that it can answer.
        if self.addresses.formats.is_stopped(id) {
            return None;
        }
        let progress = status.progress.iter().find(|p| p.id.0 == id)?;
        Some(leader::ServerHealth {
            last_contact: progress.last_contact?.elapsed(),
            lag: status.last_log.saturating_sub(progress.matched),
            is_detached: progress.is_detached,
        })
    }
    fn add_learner(
        &self,
        id: u128,
        name: Str,
        addr: SocketAddr,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            self.raft.add_learner(ServerId(id), raft::Peer { name, addr }).await.map_err(membership_error)
        })
    }
    fn promote(&self, id: u128) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move { self.raft.promote(ServerId(id)).await.map_err(membership_error) })
    }
    fn demote(&self, id: u128) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move { self.raft.demote(ServerId(id)).await.map_err(membership_error) })
    }
    fn transfer(&self, id: u128) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move { self.raft.transfer_leader(Some(ServerId(id))).await.map_err(membership_error) })
    }
    fn remove(&self, id: u128) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move { self.raft.remove(ServerId(id)).await.map_err(membership_error) })
    }
}
