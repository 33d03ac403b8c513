//! What a server knows of the cluster at a moment.

use crate::{
    Peer, ServerId,
    lag::Lag,
    shared::Shared,
    type_config::{StoredMembership, index, term},
};
use faults::Fault;
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// Part that a server plays.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// Receives the log but does not vote (yet).
    #[default]
    Learner,
    /// Votes and follows.
    Follower,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
    /// Consensus ended, on purpose or by a failing disk.
    Stopped,
}

/// A member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// Its id.
    pub id: ServerId,
    /// Its name and address.
    pub peer: Peer,
    /// Whether it votes.
    pub voter: bool,
}

/// The members, in the order of their ids.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// Log index of the entry that set it; 0 before the first.
    pub index: u64,
    /// The members.
    pub servers: Vec<Server>,
    /// Whether a change is half way (joint consensus).
    pub changing: bool,
}

impl Membership {
    /// Finds a member.
    pub fn get(&self, id: ServerId) -> Option<&Server> {
        self.servers.iter().find(|s| s.id == id)
    }
    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|s| s.voter)
    }
}

/// How far a follower or learner has come, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Which server.
    pub id: ServerId,
    /// Highest log index known to be on its disk.
    pub matched: u64,
    /// Term of that entry.
    pub matched_term: u64,
    /// Whether it lacks entries that it needs in order to vote, or that the leader has purged.
    pub is_detached: bool,
    /// When it last answered; `None` if never in this term.
    pub last_contact: Option<Instant>,
}

/// State of consensus on this server. Cheap to clone.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct RaftStatus {
    /// Part of this server.
    pub role: Role,
    /// Term.
    pub term: u64,
    /// Leader known in this term.
    pub leader: Option<(ServerId, Peer)>,
    /// Last index in the log of this server.
    pub last_log: u64,
    /// Term of the last entry in the log of this server.
    pub last_log_term: u64,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Highest index applied here.
    pub applied: u64,
    /// Index of the last snapshot here.
    pub snapshot: u64,
    /// Term of the last snapshot here.
    pub snapshot_term: u64,
    /// Last time the leader was heard of (followers), or a quorum answered (leader).
    pub last_contact: Option<Instant>,
    /// Members.
    pub membership: Arc<Membership>,
    /// On the leader: the other members.
    pub progress: Arc<[Progress]>,
}

impl RaftStatus {
    /// Whether this server leads.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// Whether more than counters and times changed.
    fn differs(&self, old: &Self) -> bool {
        (self.role, self.term, &self.leader) != (old.role, old.term, &old.leader)
            || (self.last_log == 0) != (old.last_log == 0)
            || !(Arc::ptr_eq(&self.membership, &old.membership) || self.membership == old.membership)
    }
}

/// When the leader was last heard of.
#[derive(Default)]
pub(crate) struct Heard {
    /// The leader and the time, and whether a task waits for the end of its lease.
    leader: Mutex<(Option<(ServerId, Instant)>, bool)>,
    /// When a quorum last acknowledged this server as its leader.
    quorum: Mutex<Option<Instant>>,
}

impl Heard {
    pub(crate) fn note(&self, leader: ServerId, at: Instant) {
        self.leader.lock().0 = Some((leader, at));
    }
    pub(crate) fn last(&self, leader: ServerId) -> Option<Instant> {
        self.leader.lock().0.filter(|(id, _)| *id == leader).map(|(_, at)| at)
    }
    /// The last contact with any leader, or with a quorum as the leader.
    pub(crate) fn latest(&self) -> Option<Instant> {
        let leader = self.leader.lock().0.map(|(_, at)| at);
        leader.max(*self.quorum.lock())
    }
    /// Whether nobody waits for the end of a lease yet.
    pub(crate) fn start_watching(&self) -> bool {
        !std::mem::replace(&mut self.leader.lock().1, true)
    }
    pub(crate) fn stop_watching(&self) {
        self.leader.lock().1 = false;
    }
}

/// See [`crate::RaftHandle::since_leader_contact`].
pub(crate) fn since_leader_contact(shared: &Shared, status: &RaftStatus) -> Option<Duration> {
    // A new leader may not have applied all acknowledged writes yet.
    if !status.is_leader() || !shared.has_taken_over() {
        let silence = shared.heard.latest()?.elapsed();
        // Without another leader, a server that lags no longer passes reads on.
        let counts_lag = silence >= shared.confirm_limit || shared.refuses_data() || status.is_leader();
        let age = if counts_lag { silence.max(lag(shared)) } else { silence };
        return (age < Duration::MAX).then_some(age);
    }
    let is_alone = status.membership.voters().all(|server| server.id == shared.id);
    let silence = status.last_contact.filter(|_| !is_alone).map(|at| at.elapsed());
    Some(silence.filter(|silence| *silence > shared.confirm_limit).unwrap_or_default())
}

/// See [`crate::RaftHandle::is_stalled`].
pub(crate) fn is_stalled(shared: &Shared) -> bool {
    let applied = *shared.published.applied.borrow();
    let is_late = {
        let mut tracker = shared.lag.lock();
        let lag = tracker.behind(applied, Instant::now);
        tracker.is_late(lag, || shared.refuses_data())
    };
    if !is_late || faults::on(Fault::LaggingFollowerServes) {
        return false;
    }
    // A server without a state, or one that has stopped applying, has its own rules.
    ((shared.has_state() && shared.newer.stopped().is_none()) || shared.refuses_data())
        && shared.heard.latest().is_some_and(|at| at.elapsed() < shared.confirm_limit)
}

fn lag(shared: &Shared) -> Duration {
    let applied = *shared.published.applied.borrow();
    shared.lag.lock().behind(applied, Instant::now)
}

pub(crate) fn servers_of(stored: &StoredMembership) -> Membership {
    let voters: Vec<ServerId> = stored.voter_ids().collect();
    Membership {
        index: index(stored.log_id().as_ref()),
        servers: stored
            .nodes()
            .map(|(id, peer)| Server { id: *id, peer: peer.clone(), voter: voters.contains(id) })
            .collect(),
        changing: stored.get_joint_config().len() > 1,
    }
}

/// State of consensus now.
pub(crate) fn of(shared: &Shared) -> RaftStatus {
    update(shared, &RaftStatus::default())
}

/// State of consensus now, sharing what has not changed with `old`.
pub(crate) fn update(shared: &Shared, old: &RaftStatus) -> RaftStatus {
    let metrics = shared.raft.metrics();
    let m = metrics.borrow_watched();
    let now = Instant::now();
    let role = match m.state {
        _ if m.running_state.is_err() => Role::Stopped,
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    };
    let stored = &*m.membership_config;
    // Kept when nothing changed, so that a status is cheap to make.
    let same = old.membership.index == index(stored.log_id().as_ref())
        && !old.membership.servers.is_empty()
        && old.membership.changing == (stored.get_joint_config().len() > 1);
    let members = if same { old.membership.clone() } else { Arc::new(servers_of(stored)) };
    let leader = m.current_leader.and_then(|id| Some((id, stored.get_node(&id)?.clone())));
    let progress = match &m.replication {
        Some(all) => all
            .iter()
            .filter(|(id, _)| **id != shared.id)
            .map(|(id, matched)| Progress {
                id: *id,
                matched: index(matched.as_ref()),
                matched_term: matched.as_ref().map_or(0, term),
                is_detached: matched.is_none()
                    || *matched < m.purged
                    || shared
                        .admitted_until
                        .lock()
                        .get(id)
                        .is_some_and(|until| index(matched.as_ref()) < *until),
                last_contact: m
                    .heartbeat
                    .as_ref()
                    .and_then(|h| h.get(id).copied().flatten())
                    // It is told when the question was sent; on a far line the answer is news for as long as it took.
                    .and_then(|at| now.checked_sub(openraft::Instant::elapsed(&*at)))
                    .map(|at| (at + shared.trips.usual(*id)).min(now)),
            })
            .collect(),
        None => Arc::default(),
    };
    let last_contact = match role {
        Role::Leader => {
            // Until the first acknowledgement, the election is the last contact.
            let elected = old.last_contact.filter(|_| old.is_leader() && old.term == m.current_term);
            let acked = m.last_quorum_acked.and_then(|at| now.checked_sub(openraft::Instant::elapsed(&*at)));
            acked.or(elected).or(Some(now))
        }
        _ => leader.as_ref().and_then(|(id, _)| shared.heard.last(*id)),
    };
    RaftStatus {
        role,
        term: m.current_term,
        leader,
        last_log: m.last_log_index.unwrap_or(0),
        last_log_term: shared.log.last_term(),
        commit: index(m.local_committed.as_ref()),
        applied: match shared.newer.stopped() {
            Some(_) => *shared.published.applied.borrow(),
            None => index(m.last_applied.as_ref()),
        },
        snapshot: index(m.snapshot.as_ref()),
        snapshot_term: m.snapshot.as_ref().map_or(0, term),
        last_contact,
        membership: members,
        progress,
    }
}

/// How long a half-way membership change of this leader is left to the request that began it.
const CHANGE_GRACE: Duration = Duration::from_secs(5);
/// Time between attempts to finish a former leader's change. Until it is finished, a quorum needs a majority of both configurations.
const INHERITED_CHANGE_RETRY: Duration = Duration::from_millis(50);

/// Pause after an update that changed only counters. They change several times for each write.
const COUNTERS_PAUSE: Duration = Duration::from_millis(10);

/// Publishes the state of consensus until it ends; ends the agent when a failing disk or a panic ended it.
pub(crate) async fn run(shared: Arc<Shared>, out: watch::Sender<RaftStatus>) {
    let mut metrics = shared.raft.metrics();
    let (mut server_metrics, mut votes) = (shared.server_metrics.clone(), shared.raft.watch_vote_progress());
    let mut changing_since: Option<Instant> = None;
    let mut pause = false;
    loop {
        // A change of vote ends the pause, as does the end of consensus, and on the leader one of role or members. On a follower,
        // `server_metrics` change with every request of the leader.
        let leads = out.borrow().is_leader();
        let news = async { if leads { server_metrics.changed().await } else { votes.changed().await } };
        let interrupted = pause && timeout(COUNTERS_PAUSE, news).await.is_ok();
        let ended = tokio::select! {
            biased;
            result = metrics.changed() => result.is_err(),
            () = shared.stop.wait() => true,
        };
        let status = update(&shared, &out.borrow());
        if status.is_leader() {
            if shared.has_taken_over() {
                *shared.heard.quorum.lock() = status.last_contact;
                *shared.lag.lock() = Lag::current_at(status.last_contact);
            }
            shared.candidacy.settle();
        }
        // What is decided counts, also where this server cannot apply it.
        let decided = index(metrics.borrow_watched().last_applied.as_ref());
        shared.complete_with(decided);
        if shared.newer.stopped().is_some() {
            shared.step_back(status.role == Role::Leader);
        }
        // A panic closes the channel and leaves no error behind.
        let failed = metrics.borrow_watched().running_state.clone().err().map(|e| e.to_string());
        let failed = failed.or_else(|| ended.then(|| "it panicked".to_owned()));
        if status.role == Role::Leader && status.membership.changing {
            let since = *changing_since.get_or_insert_with(Instant::now);
            let begun_in = metrics.borrow_watched().membership_config.log_id().as_ref().map_or(0, term);
            if since.elapsed() > if begun_in < status.term { INHERITED_CHANGE_RETRY } else { CHANGE_GRACE } {
                changing_since = None;
                let owner = shared.clone();
                shared.tasks.spawn("raft-finish-change", async move { owner.finish_change().await });
            }
        } else {
            changing_since = None;
        }
        // Whoever waits is woken when something happened, not for each write.
        let news = out.send_if_modified(|old| {
            let news = status.differs(old);
            *old = status;
            news
        });
        // openraft sends its full metrics last, so the update for an interruption may still be to come.
        pause = !news && !interrupted && shared.disk_guard.is_complete();
        if let Some(e) = failed
            && !shared.stop.is_triggered()
        {
            tracing::error!(error = %e, "consensus stopped; this server ends");
            shared.stop.trigger();
            shared.tasks.shutdown().trigger();
            return;
        }
        if ended {
            out.send_modify(|s| s.role = Role::Stopped);
            return;
        }
    }
}
