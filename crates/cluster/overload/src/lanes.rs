//! The queue of costly requests: a few lanes, a fair share of their time for each caller, and the decision to refuse.
//!
//! A request occupies a lane only while it is being polled. A grant merely keeps a lane free for a moment, because the task that it
//! wakes may never poll the request again.

use ahash::AHashMap;
use std::{
    collections::{BTreeMap, BTreeSet},
    task::Waker,
    time::Duration,
};
use tokio::time::Instant;

/// How long a lane stays free for a request whose turn it is.
pub(crate) const GRANT_TIMEOUT: Duration = Duration::from_millis(50);
/// The callers per lane that may each have one costly request, however long the wait is.
const CALLERS_PER_LANE: usize = 32;
/// With so few requests per lane, none is refused for having waited.
const SHORT_QUEUE_PER_LANE: usize = 3;
/// The cost that is assumed of a request until more is known.
const ESTIMATE_MIN: Duration = Duration::from_micros(100);
/// A caller's request may be overtaken by its cheaper ones for this many times its own cost.
const OVERTAKEN_FOR: u32 = 4;
/// A request that is known to take less is *brief*. It goes ahead of other callers, unless its own is this much over its share.
pub(crate) const BRIEF: Duration = Duration::from_millis(10);
/// How far ahead it goes, on the scale of [`Lanes::clock`]. The bound keeps brief requests of ever new callers from starving the rest.
const HEAD_START: Duration = Duration::from_millis(250);

/// The order among one caller's requests: when each is due, and a number.
type Place = (Instant, u64);

/// An admitted request, from its first wait for a lane until it needs none any more.
#[derive(Debug)]
pub(crate) struct Seat {
    caller: u64,
    joined: Instant,
    estimate: Duration,
    place: Place,
    state: State,
    has_run: bool,
    is_brief: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Idle,
    /// Waiting, or granted a lane.
    Queued,
    Running,
}

#[derive(Default)]
struct Share {
    /// The caller's use of the lanes, on the scale of [`Lanes::clock`].
    used: Duration,
    seats: usize,
    waiting: BTreeMap<Place, Waiter>,
    /// Its position in [`Lanes::order`].
    rank: Duration,
}

struct Waiter {
    waker: Waker,
    is_brief: bool,
}

struct Grant {
    caller: u64,
    number: u64,
    at: Instant,
}

#[derive(Default)]
pub(crate) struct Lanes {
    width: usize,
    running: usize,
    grants: Vec<Grant>,
    /// The callers with a seat, and those that have recently used more than their share.
    shares: AHashMap<u64, Share>,
    /// The callers with a waiting request, by rank.
    order: BTreeSet<(Duration, u64)>,
    /// The time that a caller would have had by now if it had always had a seat.
    clock: Duration,
    /// The callers with a seat.
    callers: usize,
    seats: usize,
    /// The estimated cost of all seats.
    backlog: Duration,
    numbers: u64,
}

impl Lanes {
    pub(crate) fn new(width: usize) -> Self {
        Self { width: width.max(1), ..Self::default() }
    }

    pub(crate) fn seats(&self) -> usize {
        self.seats
    }

    /// Whether a request that costs `estimate` can expect its turn within `patience`.
    pub(crate) fn admits(&self, caller: u64, estimate: Duration, patience: Duration) -> bool {
        let own = self.shares.get(&caller).map_or(0, |share| share.seats);
        if own == 0 && self.callers < CALLERS_PER_LANE * self.width {
            return true;
        }
        // Costlier requests do not delay it by more than its own cost each, because it gets its share or overtakes them.
        let shared = estimate.max(ESTIMATE_MIN).saturating_mul(factor((own + 1) * self.callers));
        shared.min(self.backlog) <= patience * factor(self.width)
    }

    /// Whether the seat has waited longer than `patience` for its first turn, while a queue has formed behind it.
    pub(crate) fn is_late(&self, seat: &Seat, patience: Duration, now: Instant) -> bool {
        !seat.has_run && now > seat.joined + patience && self.seats > SHORT_QUEUE_PER_LANE * self.width
    }

    pub(crate) fn join(&mut self, caller: u64, estimate: Duration, now: Instant) -> Seat {
        let estimate = estimate.max(ESTIMATE_MIN);
        let share = self.shares.entry(caller).or_default();
        if share.seats == 0 {
            self.callers += 1;
            share.used = share.used.max(self.clock);
        }
        share.seats += 1;
        (self.seats, self.numbers, self.backlog) =
            (self.seats + 1, self.numbers + 1, self.backlog + estimate);
        let place = (now, self.numbers);
        Seat { caller, joined: now, estimate, place, state: State::Idle, has_run: false, is_brief: false }
    }

    /// Says whether the seat's first turn will be brief. If a queued one no longer is, it loses its head start, and a grant.
    pub(crate) fn expect(&mut self, seat: &mut Seat, is_brief: bool, waker: &Waker) {
        match seat.state {
            State::Idle => seat.is_brief = is_brief,
            State::Queued if seat.is_brief && !is_brief && !seat.has_run => {
                seat.is_brief = false;
                self.grants.retain(|grant| grant.number != seat.place.1);
                self.queue(seat, waker);
            }
            State::Queued | State::Running => {}
        }
    }

    /// Takes a lane if it is the seat's turn, and otherwise queues it.
    pub(crate) fn claim(&mut self, seat: &mut Seat, waker: &Waker) -> bool {
        let waiting = self.shares.get_mut(&seat.caller).and_then(|share| share.waiting.get_mut(&seat.place));
        if let Some(stored) = waiting {
            stored.waker.clone_from(waker);
            return false;
        }
        self.grants.retain(|grant| grant.number != seat.place.1);
        // One whose grant has expired may take a lane that is kept for another. On a slow machine all grants might expire.
        let is_due = seat.state == State::Queued || (self.order.is_empty() && self.free() > 0);
        if is_due && self.running < self.width {
            (self.running, seat.state) = (self.running + 1, State::Running);
            return true;
        }
        self.queue(seat, waker);
        false
    }

    pub(crate) fn queue(&mut self, seat: &mut Seat, waker: &Waker) {
        (seat.place.0, seat.state) = (seat.joined + seat.estimate * OVERTAKEN_FOR, State::Queued);
        let waiter = Waiter { waker: waker.clone(), is_brief: seat.is_brief && !seat.has_run };
        self.change(seat.caller, |share| drop(share.waiting.insert(seat.place, waiter)));
    }

    /// Gives the lane back after a turn that took `cost`. All turns of the seat have taken `spent`.
    pub(crate) fn release(&mut self, seat: &mut Seat, cost: Duration, spent: Duration) {
        (self.running, seat.state, seat.has_run) = (self.running - 1, State::Idle, true);
        self.backlog += spent.saturating_sub(seat.estimate);
        seat.estimate = seat.estimate.max(spent);
        self.charge(seat.caller, cost);
    }

    pub(crate) fn leave(&mut self, seat: Seat) {
        self.running -= usize::from(seat.state == State::Running);
        self.grants.retain(|grant| grant.number != seat.place.1);
        (self.seats, self.backlog) = (self.seats - 1, self.backlog - seat.estimate);
        let mut was_last = false;
        self.change(seat.caller, |share| {
            share.waiting.remove(&seat.place);
            share.seats -= 1;
            was_last = share.seats == 0;
        });
        self.callers -= usize::from(was_last);
        if self.callers == 0 {
            self.shares = AHashMap::new();
        } else if self.shares.len() > 4 * (self.callers + CALLERS_PER_LANE) {
            self.shares.retain(|_, share| share.seats > 0);
        }
    }

    /// Grants a free lane to the next request, whose waker it returns.
    pub(crate) fn grant(&mut self, now: Instant) -> Option<Waker> {
        let &(_, caller) = self.order.first().filter(|_| self.free() > 0)?;
        let mut next = None;
        self.change(caller, |share| next = share.waiting.pop_first());
        let ((_, number), Waiter { waker, .. }) = next?;
        self.grants.push(Grant { caller, number, at: now });
        Some(waker)
    }

    /// Frees the lanes that were kept in vain, at the cost of those callers.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some(at) = self.grants.iter().position(|grant| now >= grant.at + GRANT_TIMEOUT) {
            let grant = self.grants.swap_remove(at);
            self.charge(grant.caller, GRANT_TIMEOUT);
        }
    }

    fn free(&self) -> usize {
        self.width.saturating_sub(self.running + self.grants.len())
    }

    fn charge(&mut self, caller: u64, cost: Duration) {
        self.clock += cost / factor(self.callers.max(1));
        self.change(caller, |share| share.used += cost);
    }

    /// Changes a caller's share, and keeps its position in `order`.
    fn change(&mut self, caller: u64, change: impl FnOnce(&mut Share)) {
        let Some(share) = self.shares.get_mut(&caller) else { return };
        self.order.remove(&(share.rank, caller));
        change(share);
        if let Some((_, next)) = share.waiting.first_key_value() {
            let goes_ahead = next.is_brief && share.used < self.clock + BRIEF;
            share.rank = if goes_ahead { share.used } else { share.used + HEAD_START };
            self.order.insert((share.rank, caller));
        }
    }
}

fn factor(count: usize) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
