//! The leader loop: schedules the duties while this server is the leader.

use crate::{
    awaited::Awaited,
    config::LeaderConfig,
    deletion_clock::DeletionClock,
    doubts::Doubts,
    duties::{
        Duties, Halt,
        autopilot::VACANCY_INTERVAL,
        checkers::{CHECKERS_INTERVAL, Silence},
        history::HISTORY_INTERVAL,
        tokens::TOKENS_INTERVAL,
        tombstones::{IndexAges, TOMBSTONE_SAMPLES},
    },
    expiry::Expiry,
    isolation::Isolation,
    members::{MemberEvent, Members, ReachesGossip},
    membership::Membership,
    orphans::Orphans,
    stability::Memory,
};
use rand::Rng;
use rpc::{Reader, Readiness, Renewals, Writer};
use runtime::{RngSeed, Tasks, WallClock};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

/// Delay before a failed pass is retried.
const RETRY: Duration = Duration::from_secs(1);
/// Interval between attempts to reconcile a node whose write was refused.
const REFUSED_INTERVAL: Duration = Duration::from_secs(2);

/// Dependencies of the leader loop.
pub struct Deps {
    /// Writes.
    pub submit: Arc<dyn Writer>,
    /// Reads.
    pub query: Arc<dyn Reader>,
    /// The LAN pool.
    pub members: Arc<dyn Members>,
    /// Its changes; the sender drops events when it is full and sends [`MemberEvent::Resync`] afterwards.
    pub member_events: mpsc::Receiver<MemberEvent>,
    /// Tests this server's own link before it marks members as failed.
    pub reaches_gossip: Box<ReachesGossip>,
    /// Counts how often that test begins to fail.
    pub isolations: telemetry::Counter,
    /// `Some(term)` while this server leads. A notification with the same term means that a snapshot was restored.
    pub leadership: watch::Receiver<Option<u64>>,
    /// The Raft configuration.
    pub membership: Arc<dyn Membership>,
    /// Autopilot's history of server health.
    pub memory: Arc<Memory>,
    /// Renewals of sessions.
    pub renewals: Arc<Renewals>,
    /// Notified when the state is initialized.
    pub readiness: Arc<Readiness>,
    /// The time of the Raft log, in which key TTLs are measured.
    pub steady: Arc<dyn WallClock>,
    /// Wall time, for certificates.
    pub clock: Arc<dyn WallClock>,
    /// Source of the trust domain's UUID and of serial numbers.
    pub seed: RngSeed,
    /// Owner of the loop.
    pub tasks: Tasks,
}

/// The leader's duties.
#[derive(Clone, Copy, Debug)]
pub struct Leader;

impl Leader {
    /// Starts the loop, which waits for leadership. Must be called within a tokio runtime.
    pub fn start(config: LeaderConfig, deps: Deps) -> Self {
        let tasks = deps.tasks.clone();
        tasks.spawn_critical("leader", run(config, deps));
        Self
    }
}

async fn run(config: LeaderConfig, deps: Deps) {
    let (index_ages, membership) = (IndexAges::new(config.tombstone_ttl), deps.membership.clone());
    tokio::select! {
        biased;
        () = lead(config, deps, &index_ages) => {}
        _ = index_ages.sample(|| membership.applied_index()) => {}
    }
}

async fn lead(config: LeaderConfig, deps: Deps, index_ages: &IndexAges) {
    let Deps { submit, query, members, mut member_events, mut leadership, .. } = deps;
    let (membership, renewals, clock, seed, tasks) =
        (deps.membership, deps.renewals, deps.clock, deps.seed, deps.tasks);
    let (steady, memory, readiness) = (deps.steady, deps.memory, deps.readiness);
    let (reaches_gossip, isolations) = (deps.reaches_gossip, deps.isolations);
    let mut led = None;
    let mut isolation = Isolation::default();
    let mut deletion_clock = DeletionClock::new(clock.clone());
    let stop = tasks.shutdown().clone();
    let mut rng = seed.fork("leader");
    loop {
        let leads = *leadership.borrow_and_update();
        let before = std::mem::replace(&mut led, leads);
        if let Some(term) = before.filter(|_| before != leads) {
            tracing::info!(term, "cluster leadership lost");
        }
        if let Some(term) = leads {
            if before != leads {
                tracing::info!(term, "cluster leadership acquired");
                memory.clear();
                isolation.begin_term();
            }
            let awaited = Awaited::new(config.unknown_node_grace_period);
            let mut duties = Duties {
                config: &config,
                submit: submit.as_ref(),
                query: query.as_ref(),
                members: members.as_ref(),
                reaches_gossip: &*reaches_gossip,
                isolation: &mut isolation,
                isolations: &isolations,
                doubts: Doubts::new(&members.members()),
                membership: membership.as_ref(),
                clock: clock.as_ref(),
                deletion_clock: &mut deletion_clock,
                rng: &mut rng,
                memory: &memory,
                readiness: &readiness,
                mistakes: BTreeSet::new(),
                not_added: BTreeMap::new(),
                awaits_voter: false,
                orphans: Orphans::default(),
                awaited: &awaited,
                refused: BTreeMap::new(),
                index_ages,
                started: Instant::now(),
                started_ms: clock.unix_ms(),
                acls_initialized: !config.access,
            };
            let expiry = Expiry {
                submit: submit.as_ref(),
                query: query.as_ref(),
                renewals: &renewals,
                awaited: &awaited,
                clock: steady.as_ref(),
                token: &config.token,
            };
            // Cancelling the duties is safe: a submitted write completes on its own, and the next leader starts with a full pass.
            tokio::select! {
                biased;
                () = stop.wait() => return,
                changed = leadership.changed() => if changed.is_err() { return },
                () = duties.run(&mut member_events) => {}
                () = expiry.run() => {}
            }
        } else {
            tokio::select! {
                biased;
                () = stop.wait() => return,
                changed = leadership.changed() => if changed.is_err() { return },
            }
        }
    }
}

impl<R: Rng> Duties<'_, R> {
    /// Runs the duties until a request reports lost leadership. If the term has not ended after all (a failed leadership
    /// transfer), the caller starts them again.
    async fn run(&mut self, events: &mut mpsc::Receiver<MemberEvent>) {
        // The first full pass supersedes the queued events.
        while events.try_recv().is_ok() {}
        loop {
            match self.establish().await {
                Ok(()) => break,
                Err(Halt::Lost) => return sleep(RETRY).await,
                Err(Halt::Retry(error)) => {
                    tracing::warn!(%error, "failed to establish leadership, trying again");
                    sleep(RETRY).await;
                }
            }
        }
        let tick = |period: Duration| {
            let mut t = interval(period.max(Duration::from_millis(1)));
            t.set_missed_tick_behavior(MissedTickBehavior::Delay);
            t
        };
        let mut full = tick(self.config.reconcile_interval);
        let mut pilot = tick(self.config.autopilot_interval);
        let mut tombstones = tick(self.config.tombstone_ttl / TOMBSTONE_SAMPLES);
        let mut tokens = tick(TOKENS_INTERVAL);
        let mut history = tick(HISTORY_INTERVAL);
        let mut checkers = tick(CHECKERS_INTERVAL);
        let mut refused = tick(REFUSED_INTERVAL);
        let mut silence = Silence::default();
        let mut open = true;
        loop {
            // The branch futures only wait, so they are safe to cancel; the chosen handler runs to completion.
            let outcome = tokio::select! {
                event = events.recv(), if open => match event {
                    Some(first) => self.on_events(first, events).await,
                    None => { open = false; Ok(()) }
                },
                _ = pilot.tick() => self.autopilot().await.and(self.release_failures().await),
                _ = full.tick() => self.full_pass().await,
                _ = refused.tick(), if !self.refused.is_empty() => self.reconcile_refused().await,
                _ = tombstones.tick() => self.reap_tombstones().await,
                _ = history.tick() => self.expire_history().await,
                _ = checkers.tick() => self.expire_checkers(&mut silence).await,
                _ = tokens.tick(), if self.config.access => self.reap_tokens().await,
            };
            if std::mem::take(&mut self.awaits_voter) {
                pilot.reset_after(VACANCY_INTERVAL);
            }
            match outcome {
                Ok(()) => {}
                Err(Halt::Lost) => return sleep(RETRY).await,
                Err(Halt::Retry(error)) => {
                    tracing::warn!(%error, "failed to reconcile, trying again");
                    sleep(RETRY).await;
                    full.reset_immediately();
                }
            }
        }
    }
}
