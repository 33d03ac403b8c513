//! The state that the readers of a stream share with its task, and the rules for answering without asking.

use super::{Inner, key::Key, listing::Listing};
use crate::{
    blocking::Found,
    ports::{Contact, SharedResponse},
};
use overload::current;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};
use types::{
    RequestError,
    query::{Consistency, QueryMeta},
};

/// How long a server's answer to any stream of a token shows that it still serves the others.
pub(super) const LEASE: Duration = Duration::from_secs(1);
/// How long a stream answers stale reads without any response of its own, in case the server holds up only that one.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a stale read waits for a confirmation before it asks a server itself. That may be waiting for a leader.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
/// A stream stops waiting for changes after this many rounds that no stale read or blocking query has needed.
pub(super) const UNNEEDED_ROUNDS_MAX: u8 = 4;

/// What a confirmation proves. A round that waits for a change only fails as a read of its level would.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Level {
    /// The rows are those of a server.
    Stale,
    /// The rows have every write that was acknowledged when the round began.
    Linearizable,
}

/// One request of a stream.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) number: u64,
    pub(super) level: Level,
    /// Whether it waits for a change. Otherwise it is a *confirmation*.
    pub(super) blocks: bool,
    pub(super) begun: Instant,
    /// `ServerList::switches` and [`Inner::writes_to`] when it began.
    pub(super) switches: u64,
    pub(super) writes: u64,
}

impl Round {
    pub(super) fn is_linearizable(&self) -> bool {
        self.level == Level::Linearizable && !self.blocks
    }
}

#[derive(Clone, Copy)]
pub(super) struct Success {
    pub(super) round: Round,
    pub(super) ended: Instant,
    pub(super) meta: QueryMeta,
}

#[derive(Clone)]
pub(super) struct Failure {
    pub(super) round: Round,
    pub(super) error: RequestError,
    /// For whom the round counted.
    pub(super) caller: Option<u64>,
}

pub(super) struct State {
    pub(super) listing: Option<Arc<Listing>>,
    /// The number of the latest round.
    pub(super) rounds: u64,
    pub(super) in_flight: Option<Round>,
    /// The confirmation that readers wait for, and that has not begun.
    pub(super) wanted: Option<Level>,
    /// The request for which the next rounds count.
    pub(super) asker: Option<overload::Request>,
    pub(super) success: Option<Success>,
    /// The latest linearizable one, unless the rows have gone back since.
    pub(super) linearized: Option<Success>,
    /// The latest failure, unless a round has succeeded since.
    pub(super) failure: Option<Failure>,
    /// Whether changes have been asked for without a pause since the latest success.
    pub(super) is_following: bool,
    pub(super) unneeded_rounds: u8,
    /// The blocking queries that wait.
    pub(super) waiters: usize,
    /// Whether linearizable ones use the stream. They must fail when there is no leader, so its own query then needs one too.
    pub(super) needs_leader: bool,
    /// Whether such a one has arrived since the latest linearizable confirmation began.
    pub(super) has_newcomer: bool,
    pub(super) used: Instant,
    pub(super) is_closed: bool,
}

pub(super) struct Stream {
    pub(super) key: Key,
    pub(super) lease: Arc<Lease>,
    pub(super) state: Mutex<State>,
    /// Wakes the task.
    pub(super) work: Notify,
    /// Notified after each round.
    pub(super) rounds: Notify,
    /// Notified when the rows change, a round fails or the stream ends.
    pub(super) changes: Notify,
}

/// The latest confirmation for any local stream of one token.
#[derive(Default)]
pub(super) struct Lease(pub(super) Mutex<Option<Success>>);

/// Rows, with what may be said of their freshness.
pub(super) struct Answered {
    pub(super) listing: Arc<Listing>,
    pub(super) contact: Contact,
    pub(super) consistency: Consistency,
}

impl Answered {
    pub(super) fn by(success: &Success, listing: Arc<Listing>) -> Self {
        let QueryMeta { known_leader, last_contact, consistency, .. } = success.meta;
        Self { listing, contact: Contact { known_leader, last_contact }, consistency }
    }

    pub(super) fn is_within(&self, max_stale: Option<Duration>) -> bool {
        max_stale.is_none_or(|max| self.contact.last_contact <= max)
    }

    /// The response with `found`, a view of the listing.
    pub(super) fn response(&self, found: Arc<Found>) -> SharedResponse {
        let meta = QueryMeta {
            index: found.index,
            known_leader: self.contact.known_leader,
            last_contact: self.contact.last_contact,
            consistency: self.consistency,
            filtered_by_acls: found.filtered,
            rights: found.rights,
        };
        SharedResponse { meta, version: Some(self.listing.version), found }
    }
}

impl Lease {
    /// The distance from the leader and the age of the lease, unless it has ended.
    pub(super) fn contact(&self, switches: u64, now: Instant) -> Option<(Contact, Duration)> {
        let Success { round, meta, .. } = (*self.0.lock())?;
        let age = now.saturating_duration_since(round.begun);
        let contact =
            Contact { known_leader: meta.known_leader, last_contact: meta.last_contact.saturating_add(age) };
        (round.switches == switches && age < LEASE).then_some((contact, age))
    }
}

impl State {
    pub(super) fn confirmation(&self) -> Option<Round> {
        self.in_flight.filter(|round| !round.blocks)
    }
}

impl Stream {
    pub(super) fn new(key: Key, lease: Arc<Lease>) -> Self {
        let state = State {
            listing: None,
            rounds: 0,
            in_flight: None,
            wanted: None,
            asker: current::request(),
            success: None,
            linearized: None,
            failure: None,
            is_following: false,
            unneeded_rounds: UNNEEDED_ROUNDS_MAX,
            waiters: 0,
            needs_leader: false,
            has_newcomer: false,
            used: Instant::now(),
            is_closed: false,
        };
        Self {
            key,
            lease,
            state: Mutex::new(state),
            work: Notify::new(),
            rounds: Notify::new(),
            changes: Notify::new(),
        }
    }

    /// Asks for a confirmation that begins after this call.
    pub(super) fn want(&self, state: &mut State, level: Level) {
        if state.wanted < Some(level) {
            state.wanted = Some(level);
            state.asker = current::request().or_else(|| state.asker.take());
            self.work.notify_one();
        }
    }

    /// The rows, if they may answer a stale read without asking. It asks for a confirmation when they may not, or soon will not.
    pub(super) fn fresh(&self, streams: &Inner, max_stale: Option<Duration>) -> Option<Answered> {
        self.fresh_in(&mut self.state.lock(), streams, max_stale)
    }

    pub(super) fn fresh_in(
        &self,
        state: &mut State,
        streams: &Inner,
        max_stale: Option<Duration>,
    ) -> Option<Answered> {
        let (now, switches) = (Instant::now(), streams.service.servers.switches());
        state.used = now;
        // The servers of another datacenter are chosen by a local one, so an answer says nothing about the other streams.
        if self.key.datacenter.is_some() {
            return None;
        }
        state.unneeded_rounds = 0;
        let is_current = |Success { round, .. }: &Success| {
            (round.switches, round.writes) == (switches, streams.writes_to(&self.key))
        };
        let silence =
            state.success.filter(is_current).map(|success| now.saturating_duration_since(success.ended));
        let is_prompt = state.confirmation().is_none_or(|round| now < round.begun + PATIENCE);
        let valid = silence
            .filter(|silence| *silence < SILENCE_MAX && state.is_following && is_prompt)
            .zip(self.lease.contact(switches, now));
        let is_due =
            valid.is_none_or(|(silence, (_, age))| age >= LEASE / 2 || silence + LEASE >= SILENCE_MAX);
        if is_due && state.confirmation().is_none() {
            self.want(state, Level::Stale);
        }
        let (_, (contact, _)) = valid?;
        Some(Answered { listing: state.listing.clone()?, contact, consistency: Consistency::Stale })
            .filter(|rows| rows.is_within(max_stale))
    }
}
