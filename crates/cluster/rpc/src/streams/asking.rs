//! One read of a stream. Wherever the stream cannot serve it, the result is `None`, and the read is passed on to a server.

use super::{
    Inner,
    listing::Listing,
    stream::{Answered, Failure, Level, PATIENCE, State, Stream, Success},
};
use crate::{
    blocking::{Found, is_empty},
    ports::SharedResponse,
};
use overload::current;
use std::{ops::ControlFlow, sync::Arc};
use tokio::time::{Instant, timeout_at};
use types::{
    RequestError, Str,
    error::text::RIGHTS_CHANGED,
    query::{Consistency, Query, QueryOptions},
};

/// Why a stream does not answer a read: an error, or `None` if a server should.
type Unanswered = Option<RequestError>;

pub(super) struct Read<'a> {
    streams: &'a Inner,
    stream: &'a Stream,
    query: &'a Query,
    options: &'a QueryOptions,
    level: Level,
}

/// Counts a blocking query while it waits.
struct Waiting<'a>(&'a Stream);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        (state.waiters, state.used) = (state.waiters - 1, Instant::now());
    }
}

impl<'a> Read<'a> {
    pub(super) fn new(
        streams: &'a Inner,
        stream: &'a Stream,
        query: &'a Query,
        options: &'a QueryOptions,
    ) -> Self {
        let level =
            if options.consistency == Consistency::Stale { Level::Stale } else { Level::Linearizable };
        Self { streams, stream, query, options, level }
    }

    pub(super) async fn run(&self) -> Option<Result<SharedResponse, RequestError>> {
        let response = async {
            let answered =
                if self.options.min_index > 0 { self.changed().await? } else { self.current(None).await? };
            Ok::<_, Unanswered>(answered.response(self.view(&answered.listing).await?))
        };
        response.await.map_or_else(|error| error.map(Err), |response| Some(Ok(response)))
    }

    async fn view(&self, listing: &Listing) -> Result<Arc<Found>, RequestError> {
        listing.view(self.streams.service.governor(), self.query, self.options).await
    }

    /// Rows that are as fresh as the read asks for. Rounds count for it from the one after `after`, or else from the next.
    pub(super) async fn current(&self, after: Option<u64>) -> Result<Answered, Unanswered> {
        // A blocking query that is passed on outlasts the loss of a server.
        let is_final = |error: &RequestError| {
            self.options.min_index == 0 || !matches!(error, RequestError::Transport { .. })
        };
        let answered = self.confirmed(self.level, after).await.map_err(|error| error.filter(is_final))?;
        if self.level == Level::Linearizable || answered.is_within(self.options.max_stale) {
            return Ok(answered);
        }
        Box::pin(self.confirmed(Level::Linearizable, None)).await
    }

    async fn confirmed(&self, level: Level, mut after: Option<u64>) -> Result<Answered, Unanswered> {
        let (hold, mut failed_before) = (Instant::now() + self.streams.service.config.hold, None);
        loop {
            let round_ended = self.stream.rounds.notified();
            let look_again = {
                let mut state = self.stream.state.lock();
                let after = *after.get_or_insert(state.rounds);
                let failed_before =
                    *failed_before.get_or_insert(state.failure.as_ref().map(|failure| failure.round.number));
                match self.look(&mut state, level, (after, failed_before), hold) {
                    ControlFlow::Break(result) => return result,
                    ControlFlow::Continue(look_again) => look_again,
                }
            };
            match look_again {
                Some(at) => drop(Box::pin(timeout_at(at, round_ended)).await),
                None => round_ended.await,
            }
        }
    }

    /// Takes the result of a round that began after `after`, or sees to it that there will be one. It may name a time to look again.
    fn look(
        &self,
        state: &mut State,
        level: Level,
        (after, failed_before): (u64, Option<u64>),
        hold: Instant,
    ) -> ControlFlow<Result<Answered, Unanswered>, Option<Instant>> {
        let now = Instant::now();
        state.used = now;
        let success = if level == Level::Stale { state.success } else { state.linearized };
        if let Some((success, listing)) =
            success.filter(|success| success.round.number > after).zip(state.listing.clone())
        {
            return ControlFlow::Break(Ok(Answered::by(&success, listing)));
        }
        let mut look_again = None;
        let failure = state.failure.as_ref().filter(|failure| Some(failure.round.number) != failed_before);
        if let Some((failure, unanswered)) = failure.and_then(|failure| Some((failure, failure.ends(level)?)))
        {
            // A round from before the read only tells what is likely. The read holds out for as long as it would alone.
            if failure.round.number > after || now >= hold {
                return ControlFlow::Break(Err(unanswered));
            }
            look_again = Some(hold);
        }
        if state.is_closed {
            return ControlFlow::Break(Err(None));
        }
        if level == Level::Stale {
            if let Some(answered) = self.stream.fresh_in(state, self.streams, self.options.max_stale) {
                return ControlFlow::Break(Ok(answered));
            }
            let in_flight = state.confirmation();
            // A first listing may take any time, and asking again would only slow it down.
            if state.listing.is_some()
                || in_flight.map(|round| round.level).max(state.wanted) == Some(Level::Linearizable)
            {
                let limit = in_flight.map_or(now, |round| round.begun) + PATIENCE;
                if now >= limit {
                    return ControlFlow::Break(Err(None));
                }
                look_again = Some(limit);
            }
            // After a confirmation in flight, the local rows are usually fresh without another.
            if in_flight.is_some() && self.stream.key.datacenter.is_none() {
                return ControlFlow::Continue(look_again);
            }
        }
        if state.confirmation().is_none_or(|round| round.number <= after || round.level < level) {
            self.stream.want(state, level);
        }
        ControlFlow::Continue(look_again)
    }

    /// The rows once they differ from those that the caller has, or when its wait has ended.
    async fn changed(&self) -> Result<Answered, Unanswered> {
        let deadline = Instant::now() + self.streams.service.wait(self.options);
        let (_waiting, arrival, known) = self.enter();
        let mut seen = match known {
            Some(listing) if listing.all.index <= self.options.min_index => listing,
            _ => {
                let answered = Box::pin(self.current(Some(arrival))).await?;
                if answered.listing.all.index > self.options.min_index {
                    return Ok(answered);
                }
                answered.listing
            }
        };
        if self.options.filter.is_some() {
            // An invalid filter fails at once.
            self.view(&seen).await?;
        }
        loop {
            let Ok(next) = timeout_at(deadline, self.next_version(&seen, arrival)).await else {
                return Box::pin(self.current(None)).await;
            };
            let (success, listing) = next?;
            if listing.all.index > self.options.min_index
                || Box::pin(self.is_replaced(&seen, &listing)).await?
            {
                let answered = Answered::by(&success, listing);
                return match self.level == Level::Stale && answered.is_within(self.options.max_stale) {
                    true => Ok(answered),
                    false => Box::pin(self.current(Some(arrival))).await,
                };
            }
            seen = listing;
        }
    }

    /// Joins the blocking queries. Returns the latest round, and the rows unless that has failed.
    fn enter(&self) -> (Waiting<'a>, u64, Option<Arc<Listing>>) {
        let mut state = self.stream.state.lock();
        let is_linearizable = self.level == Level::Linearizable;
        if state.in_flight.is_none() || (is_linearizable && !state.needs_leader) {
            state.asker = current::request().or_else(|| state.asker.take());
            self.stream.work.notify_one();
        }
        (state.waiters, state.unneeded_rounds) = (state.waiters + 1, 0);
        state.needs_leader |= is_linearizable;
        state.has_newcomer |= is_linearizable;
        (Waiting(self.stream), state.rounds, state.listing.clone().filter(|_| state.failure.is_none()))
    }

    async fn next_version(
        &self,
        seen: &Listing,
        arrival: u64,
    ) -> Result<(Success, Arc<Listing>), Unanswered> {
        loop {
            let changed = self.stream.changes.notified();
            {
                let state = self.stream.state.lock();
                let failure = state
                    .failure
                    .as_ref()
                    .filter(|failure| failure.round.number >= arrival && failure.concerns_waiters());
                if let Some(unanswered) = failure.and_then(|failure| failure.ends(self.level)) {
                    return Err(unanswered);
                }
                if let Some(next) = state
                    .success
                    .zip(state.listing.clone())
                    .filter(|(_, listing)| listing.version != seen.version)
                {
                    return Ok(next);
                }
                if state.is_closed {
                    return Err(None);
                }
            }
            changed.await;
        }
    }

    /// Whether a restore or new permissions have changed the answer without raising its index.
    async fn is_replaced(&self, before: &Listing, after: &Listing) -> Result<bool, RequestError> {
        if before.version.rights == after.version.rights {
            return Ok(false);
        }
        let (before, after) = (self.view(before).await?, self.view(after).await?);
        let differs = before.result != after.result;
        // An empty list would say that there is nothing.
        if differs && after.filtered && is_empty(&after.result) {
            return Err(RequestError::PermissionDenied(Str::new_static(RIGHTS_CHANGED)));
        }
        Ok(differs || after.index < before.index)
    }
}

impl Failure {
    /// How it ends a read of `level`; `None` if the read is not affected.
    fn ends(&self, level: Level) -> Option<Unanswered> {
        // A server that lags may not know the token yet, and another caller's share says nothing about this one's.
        let may_differ = (self.round.level < level
            && matches!(self.error, RequestError::PermissionDenied(_)))
            || (matches!(self.error, RequestError::RateLimited(_)) && self.caller != current::caller());
        (level == Level::Linearizable || !self.lacks_only_leader())
            .then(|| (!may_differ).then(|| self.error.clone()))
    }
}
