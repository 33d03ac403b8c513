//! Decides when this server may start an election.
//!
//! A vote needs an fsync on the candidate and then on each voter. If that takes longer than the election timeout, each election would be
//! superseded by the next. So while a server syncs a vote, and for a multiple of that time afterwards, it neither campaigns nor grants
//! pre-votes. On a fast disk this pause is a few milliseconds.

use crate::machine::Raft;
use faults::Fault;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{sync::OnceLock, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

/// Cap on the measured vote latency. After a vote, campaigning is suspended for two to four times that latency.
const VOTE_LATENCY_MAX: Duration = Duration::from_secs(4);
/// How long the response time of a voter is remembered.
const VOTERS_PACE_FOR: Duration = Duration::from_secs(30);
/// The first and the longest pause of a candidate that keeps meeting a voter with a newer log.
const OUTRANKED_PAUSE_MIN: Duration = Duration::from_millis(250);
const OUTRANKED_PAUSE_MAX: Duration = Duration::from_secs(16);

struct State {
    /// The log is complete, and this release supports its format.
    is_eligible: bool,
    /// This server gave up leadership because its state machine is stuck.
    is_stuck: bool,
    /// The disk can store a vote.
    has_disk: bool,
    /// The number of requests that are waiting for a vote to be synced to disk.
    syncing: usize,
    held_until: Option<Instant>,
    /// The latency of the slowest recent vote response, and when that response arrived.
    vote_latency: Option<(Duration, Instant)>,
    /// The last term in which a voter with a newer log refused this server, and the pause after that.
    outranked: Option<(u64, Duration)>,
    /// Unlike during [`Self::held_until`], the server grants pre-votes until then.
    paused_until: Option<Instant>,
    /// The election setting that was last passed to openraft.
    is_enabled: bool,
    rng: SmallRng,
}

impl State {
    fn is_ready(&self) -> bool {
        self.has_disk && self.syncing == 0 && self.held_until.is_none()
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.held_until.into_iter().chain(self.paused_until).min()
    }

    fn vote_latency(&self) -> Duration {
        self.vote_latency
            .filter(|(_, at)| at.elapsed() < VOTERS_PACE_FOR)
            .map_or(Duration::ZERO, |(pace, _)| pace)
    }
}

/// Decides whether this server may start elections. No other code changes openraft's setting for that.
pub(crate) struct Candidacy {
    state: Mutex<State>,
    held: Notify,
    /// The openraft handle, set once Raft has started.
    pub(crate) raft: OnceLock<Raft>,
}

/// A guard that decrements [`State::syncing`], even if the request is cancelled.
struct Syncing<'a>(&'a Candidacy);

impl Drop for Syncing<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.syncing -= 1);
    }
}

impl Candidacy {
    pub(crate) fn new(seed: u64) -> Self {
        let state = State {
            is_eligible: false,
            is_stuck: false,
            has_disk: true,
            syncing: 0,
            held_until: None,
            vote_latency: None,
            outranked: None,
            paused_until: None,
            is_enabled: false,
            rng: SmallRng::seed_from_u64(seed),
        };
        Self { state: Mutex::new(state), held: Notify::new(), raft: OnceLock::new() }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let is_enabled =
            state.is_eligible && !state.is_stuck && state.is_ready() && state.paused_until.is_none();
        if let Some(raft) = self.raft.get().filter(|_| is_enabled != state.is_enabled) {
            state.is_enabled = is_enabled;
            raft.runtime_config().elect(is_enabled);
        }
    }

    pub(crate) fn set_eligible(&self, is_eligible: bool) {
        self.change(|state| state.is_eligible = is_eligible);
    }

    pub(crate) fn set_stuck(&self, is_stuck: bool) {
        self.change(|state| state.is_stuck = is_stuck);
    }

    pub(crate) fn set_has_disk(&self, has_disk: bool) {
        self.change(|state| state.has_disk = has_disk);
    }

    pub(crate) fn may_campaign(&self) -> bool {
        self.state.lock().is_enabled
    }

    /// Whether this server could take part in a new election, and is not still busy with an earlier one.
    pub(crate) fn is_ready(&self) -> bool {
        self.state.lock().is_ready()
    }

    /// Awaits `sync`, which persists a vote. Afterwards, keeps this server from campaigning for long enough that the election can finish.
    pub(crate) async fn hold_for<T>(&self, is_candidate: bool, sync: impl Future<Output = T>) -> T {
        if faults::on(Fault::FixedRaftTimeouts) {
            return sync.await;
        }
        self.change(|state| state.syncing += 1);
        let (_syncing, started) = (Syncing(self), Instant::now());
        let result = sync.await;
        self.change(|state| {
            let voters = if is_candidate { state.vote_latency() } else { Duration::ZERO };
            // Randomize the backoff, so that the candidates of a split vote do not retry simultaneously.
            let hold =
                started.elapsed().max(voters).min(VOTE_LATENCY_MAX).mul_f64(state.rng.random_range(2.0..4.0));
            state.held_until = state.held_until.max(Some(Instant::now() + hold));
        });
        self.held.notify_one();
        result
    }

    /// Records a voter's response time.
    pub(crate) fn voter_took(&self, took: Duration) {
        let mut state = self.state.lock();
        if took > state.vote_latency() {
            state.vote_latency = Some((took, Instant::now()));
        }
    }

    /// Records that a voter with a newer log has refused this server in `term`, and doubles the pause before the next election. Without
    /// pre-vote, its rising term would otherwise depose each leader that takes longer to be elected.
    pub(crate) fn outranked(&self, term: u64) {
        self.change(|state| {
            let pause = match state.outranked {
                Some((last, _)) if last >= term => return,
                Some((_, pause)) => (2 * pause).min(OUTRANKED_PAUSE_MAX),
                None => OUTRANKED_PAUSE_MIN,
            };
            (state.outranked, state.paused_until) = (Some((term, pause)), Some(Instant::now() + pause));
        });
        self.held.notify_one();
    }

    /// Ends the suspension of campaigning, because a leader was elected.
    pub(crate) fn settle(&self) {
        self.change(|state| (state.held_until, state.outranked, state.paused_until) = (None, None, None));
    }

    /// Re-enables campaigning whenever a suspension expires. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            let until = self.state.lock().next_expiry();
            tokio::select! {
                biased;
                () = self.held.notified() => {}
                () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {
                    self.change(|state| {
                        for end in [&mut state.held_until, &mut state.paused_until] {
                            end.take_if(|at| *at <= Instant::now());
                        }
                    });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_of_an_outranked_candidate_doubles_with_each_term_until_there_is_a_leader() {
        let candidacy = Candidacy::new(1);
        let pause_ms = |term| {
            candidacy.outranked(term);
            assert!(candidacy.is_ready(), "it grants pre-votes");
            candidacy.state.lock().next_expiry().map(|end| (end - Instant::now()).as_millis())
        };
        let pauses = [1, 1, 2, 1, 3, 4, 5, 6, 7, 8].map(pause_ms);
        assert_eq!(pauses, [250, 250, 500, 500, 1000, 2000, 4000, 8000, 16_000, 16_000].map(Some));
        candidacy.settle();
        assert_eq!(candidacy.state.lock().next_expiry(), None);
        assert_eq!(pause_ms(9), Some(250));
    }
}
