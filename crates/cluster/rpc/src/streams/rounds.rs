//! The task of a stream. It has one request in flight, so every response applies to the rows that it was asked for.
//!
//! It confirms the rows whenever a reader wants that, and otherwise waits on a server for the next change. It repeats no failed
//! request: readers get the error, and the next one asks again.

use super::{
    Inner,
    listing::Listing,
    stream::{Failure, Level, Round, State, Stream, Success, UNNEEDED_ROUNDS_MAX},
};
use overload::current;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};
use types::{
    RequestError,
    changes::{ChangesQuery, Gap, Rows},
    query::{Consistency, Query, QueryMeta, QueryOptions, QueryResponse},
};

/// A stream that nobody has read for this long ends.
pub(super) const UNUSED_MAX: Duration = Duration::from_secs(120);
/// How long its query waits on a server.
const WAIT: Duration = Duration::from_secs(300);
/// With this `max_stale`, the query fails without a leader when a linearizable one would, but otherwise costs the leader nothing.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// The stream ends when this is dropped.
pub(super) struct Rounds {
    streams: Arc<Inner>,
    stream: Arc<Stream>,
    /// The index at which the rows are current.
    since: u64,
    epoch: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Confirm(Level),
    Wait(Level),
    Rest,
    End,
}

struct Update {
    listing: Arc<Listing>,
    meta: QueryMeta,
    epoch: u64,
}

impl State {
    fn ends_at(&self, now: Instant) -> Instant {
        (if self.waiters > 0 { now } else { self.used }) + UNUSED_MAX
    }

    fn wants_changes(&self) -> bool {
        self.waiters > 0 || self.unneeded_rounds < UNNEEDED_ROUNDS_MAX
    }

    fn next_step(&self, now: Instant) -> Step {
        let spares_waiters = |failure: &Failure| failure.lacks_only_leader() || !failure.concerns_waiters();
        let can_wait = self.listing.is_some() && self.failure.as_ref().is_none_or(spares_waiters);
        match self.wanted {
            Some(level) => Step::Confirm(level),
            None if now >= self.ends_at(now) => Step::End,
            None if can_wait && self.wants_changes() => {
                Step::Wait(if self.needs_leader { Level::Linearizable } else { Level::Stale })
            }
            None => Step::Rest,
        }
    }
}

impl Failure {
    /// Whether a blocking query would have failed too. Unlike a confirmation, it outlasts the loss of a server.
    pub(super) fn concerns_waiters(&self) -> bool {
        self.round.blocks || matches!(self.error, RequestError::NoLeader | RequestError::PermissionDenied(_))
    }

    /// Whether a stale round may have succeeded.
    pub(super) fn lacks_only_leader(&self) -> bool {
        self.round.level == Level::Linearizable && self.error == RequestError::NoLeader
    }
}

impl Rounds {
    pub(super) fn new(streams: Arc<Inner>, stream: Arc<Stream>) -> Self {
        Self { streams, stream, since: 0, epoch: None }
    }

    pub(super) async fn run(mut self) {
        loop {
            let (step, round) = self.begin();
            let Some((round, asker)) = round else {
                if step == Step::End {
                    return;
                }
                self.until_other_than(step).await;
                continue;
            };
            let ask = async { (self.ask(round).await, current::caller()) };
            let ask = async {
                match asker {
                    Some(asker) => {
                        let request = overload::Request { kind: 0, blocks: round.blocks, ..asker };
                        Box::pin(self.streams.service.governor().serve(request, ask)).await
                    }
                    None => Box::pin(ask).await,
                }
            };
            let (result, caller) = tokio::select! {
                biased;
                asked = ask => asked,
                () = self.until_other_than(step), if round.blocks => continue,
            };
            let goes_on = match result {
                Ok(update) => self.succeed(round, update),
                Err(error) => self.fail(Failure { round, error, caller }),
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Decides what to do, and records the round if that is one.
    fn begin(&self) -> (Step, Option<(Round, Option<overload::Request>)>) {
        let (mut state, begun) = (self.stream.state.lock(), Instant::now());
        let step = state.next_step(begun);
        let (Step::Confirm(level) | Step::Wait(level)) = step else {
            (state.in_flight, state.is_following, state.needs_leader) = (None, false, false);
            return (step, None);
        };
        state.rounds += 1;
        let (switches, writes) =
            (self.streams.service.servers.switches(), self.streams.writes_to(&self.stream.key));
        let round = Round {
            number: state.rounds,
            level,
            blocks: matches!(step, Step::Wait(_)),
            begun,
            switches,
            writes,
        };
        (state.in_flight, state.wanted) = (Some(round), None);
        state.has_newcomer &= !round.is_linearizable();
        (step, Some((round, state.asker.clone())))
    }

    async fn until_other_than(&self, step: Step) {
        loop {
            let now = Instant::now();
            let (next, end) = {
                let state = self.stream.state.lock();
                (state.next_step(now), state.ends_at(now))
            };
            if next != step {
                return;
            }
            let _woken_or_unused = timeout_at(end, self.stream.work.notified()).await;
        }
    }

    async fn ask(&self, round: Round) -> Result<Update, RequestError> {
        let key = &self.stream.key;
        let query =
            ChangesQuery { since: self.since, epoch: self.epoch, ..ChangesQuery::new(key.listing.clone()) };
        let options = QueryOptions {
            datacenter: key.datacenter.clone(),
            consistency: if round.is_linearizable() { Consistency::Default } else { Consistency::Stale },
            max_stale: (round.blocks && round.level == Level::Linearizable).then_some(LEADERLESS_MAX),
            min_index: if round.blocks { self.since } else { 0 },
            max_wait: Some(WAIT),
            token: key.token.clone(),
            ..QueryOptions::default()
        };
        let QueryResponse { meta, result } =
            self.streams.reader.query(Query::Changes(Box::new(query.clone())), options).await?;
        let (mut changes, known) =
            (query.interpret(result, meta.index), self.stream.state.lock().listing.clone());
        // A server that lags, and has no leader to confirm that it does not, must not take the rows back.
        if let (Rows::Full { gap: Some(Gap::Ahead), .. }, Some(listing)) = (&changes.rows, &known)
            && !meta.known_leader
            && self.epoch == Some(changes.epoch)
        {
            return Ok(Update {
                listing: listing.clone(),
                meta: QueryMeta { index: self.since, ..meta },
                epoch: changes.epoch,
            });
        }
        // Reaping has raised the index before, and the copy has it already.
        if matches!(changes.rows, Rows::Delta { .. })
            && known.as_ref().is_some_and(|known| changes.modified <= known.all.index.min(self.since))
        {
            changes.modified = 0;
        }
        if !changes.is_unchanged() {
            // A new version copies the list of rows. It takes a turn, but is not shed.
            current::turn_for_write(known.as_ref().map_or(0, |known| known.all.bytes)).await;
        }
        let epoch = changes.epoch;
        let listing = Listing::updated(known.as_ref(), changes, meta.filtered_by_acls);
        Ok(Update {
            listing: listing.map_err(|error| RequestError::Malformed(error.to_string().into()))?,
            meta,
            epoch,
        })
    }

    /// Publishes an update. Returns whether the stream goes on.
    fn succeed(&mut self, round: Round, Update { listing, meta, epoch }: Update) -> bool {
        let (stream, table) = (&self.stream, &self.streams.table);
        let success = Success { round, ended: Instant::now(), meta };
        if !round.blocks && stream.key.datacenter.is_none() {
            let mut lease = stream.lease.0.lock();
            *lease = lease.filter(|known| known.round.begun > round.begun).or(Some(success));
        }
        let mut state = stream.state.lock();
        let before = state.listing.replace(listing.clone());
        let is_changed = before.as_ref().is_none_or(|before| before.version != listing.version);
        if round.is_linearizable() {
            state.linearized = Some(success);
        } else if meta.index < self.since {
            state.linearized = None;
        }
        (state.success, state.failure, state.in_flight) = (Some(success), None, None);
        state.unneeded_rounds = if state.waiters > 0 { 0 } else { state.unneeded_rounds.saturating_add(1) };
        state.is_following = state.wants_changes();
        if is_changed && state.has_newcomer && state.waiters > 0 {
            // They will ask for this as soon as they wake.
            state.wanted = Some(Level::Linearizable);
        }
        drop(state);
        (self.since, self.epoch) = (meta.index.max(1), Some(epoch));
        stream.rounds.notify_waiters();
        if !is_changed {
            return true;
        }
        stream.changes.notify_waiters();
        let fits = table.resize(&stream.key, listing.bytes, before.is_none());
        if !fits {
            table.mark_unfit(&stream.key);
        }
        fits
    }

    /// Publishes a failure. Returns whether the stream goes on, which it does if it can resume later.
    fn fail(&self, failure: Failure) -> bool {
        let stream = &self.stream;
        let is_unfit = matches!(
            failure.error,
            RequestError::Refused(_) | RequestError::Malformed(_) | RequestError::NotBuilt(_)
        );
        let is_denied = matches!(failure.error, RequestError::PermissionDenied(_));
        if is_unfit {
            self.streams.table.mark_unfit(&stream.key);
        }
        let mut state = stream.state.lock();
        (state.in_flight, state.is_following) = (None, false);
        state.needs_leader &= !failure.concerns_waiters();
        let is_awaited = state.wanted.is_some() || state.waiters > 0 || failure.lacks_only_leader();
        let goes_on = !is_unfit && !is_denied && (state.listing.is_some() || is_awaited);
        // Readers get the error of their own query instead.
        state.failure = (!is_unfit).then_some(failure);
        drop(state);
        stream.rounds.notify_waiters();
        stream.changes.notify_waiters();
        goes_on
    }
}

impl Drop for Rounds {
    fn drop(&mut self) {
        self.streams.table.remove(&self.stream.key);
        let mut state = self.stream.state.lock();
        (state.is_closed, state.is_following, state.in_flight) = (true, false, None);
        drop(state);
        self.stream.rounds.notify_waiters();
        self.stream.changes.notify_waiters();
    }
}
