//! The state of one request, and the future that polls it: on a worker of the runtime, or in a lane.

use crate::{
    Governor, Name, Request,
    costs::COSTLY,
    lanes::{BRIEF, Seat},
    memory::Reservation,
    stopwatch::Stopwatch,
    top::{Change, Usage},
};
use std::{
    cell::RefCell,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::Instant,
};
use types::{RequestError, error::text};

/// The longest expected wait for a lane that a request is admitted with.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(2);
/// The same for a blocking query, because one change wakes many of them at once. It also waits this long for memory.
pub(crate) const BLOCKING_WAIT_MAX: Duration = Duration::from_secs(30);

const TOO_COSTLY: &str = "too many costly requests";

tokio::task_local! {
    static TICKET: RefCell<Box<Ticket>>;
}

/// Runs `act` on the ticket of the request that is being polled, if there is one. It must not call this again.
pub(crate) fn with<T>(act: impl FnOnce(&mut Ticket) -> T) -> Option<T> {
    TICKET.try_with(|ticket| act(&mut ticket.borrow_mut())).ok()
}

pub(crate) struct Ticket {
    pub(crate) governor: Arc<Governor>,
    pub(crate) request: Request,
    pub(crate) name: Option<Name>,
    /// What the tables do not have yet.
    pub(crate) uncounted: Usage,
    /// The shard of the tables in which it counts as blocked.
    pub(crate) blocked_in: Option<u8>,
    /// Whether no limit applies any more: a write is under way, or the caller's reserve has paid for it.
    pub(crate) is_exempt: bool,
    /// Whether it is being polled in a lane.
    pub(crate) has_turn: bool,
    /// Whether it has given up the rest of that turn.
    pub(crate) is_yielding: bool,
    /// Whether it has found room for a response during this poll.
    pub(crate) has_room: bool,
    /// For the request's own body.
    pub(crate) reservation: Option<Reservation>,
    /// For the rows and results that it works on.
    pub(crate) kept: Option<Reservation>,
    queued: Option<Box<Queued>>,
    /// The CPU time since it last waited for anything but a lane, and the most that this has been.
    spent: Duration,
    peak: Duration,
    /// When it completed.
    ended: Option<Instant>,
}

struct Queued {
    seat: Seat,
    /// The parts of the request that wait for a turn.
    wakers: Vec<Waker>,
}

impl Ticket {
    fn new(governor: Arc<Governor>, request: Request) -> Self {
        Self {
            governor,
            request,
            name: None,
            uncounted: Usage::default(),
            blocked_in: None,
            is_exempt: false,
            has_turn: false,
            is_yielding: false,
            has_room: false,
            reservation: None,
            kept: None,
            queued: None,
            spent: Duration::ZERO,
            peak: Duration::ZERO,
            ended: None,
        }
    }

    pub(crate) fn caller(&self) -> u64 {
        self.governor.caller(&self.request)
    }

    /// The cost of the last request of its kind, or zero if that was cheap.
    pub(crate) fn expected_cost(&self) -> Duration {
        self.governor.costs.of(self.request.kind)
    }

    /// Whether the request may pass a limit that it has met.
    pub(crate) fn is_spared(&mut self) -> bool {
        if !self.is_exempt && self.request.origin.is_urgent {
            self.is_exempt = self.governor.reserves.lock().take(self.caller(), Instant::now());
        }
        self.is_exempt
    }

    /// Refuses the request unless it is spared.
    pub(crate) fn shed(&mut self, reason: &str) -> Result<(), RequestError> {
        if self.is_spared() {
            return Ok(());
        }
        Err(self.refuse(reason))
    }

    pub(crate) fn refuse(&mut self, reason: &str) -> RequestError {
        self.uncounted.refused = 1;
        RequestError::RateLimited(text::shed(reason, 1).into())
    }

    /// Counts work that the request has caused, here or in another task.
    pub(crate) fn charge(&mut self, cost: Duration) {
        self.spent += cost;
        self.uncounted.cpu_ns += cost.as_nanos() as u64;
        if self.spent > self.peak {
            self.peak = self.spent;
            if self.peak >= COSTLY && self.peak > self.expected_cost() {
                self.governor.costs.set(self.request.kind, self.peak);
            }
        }
    }

    fn patience(&self) -> Duration {
        if self.request.blocks { BLOCKING_WAIT_MAX } else { WAIT_MAX }
    }

    /// Refuses a request that has waited too long for its first turn after all. Costs are unknown at the start of a flood.
    pub(crate) fn begin_turn(&mut self) -> Result<(), RequestError> {
        let is_late = |queued: &Queued| {
            self.governor.with_lanes(|lanes| lanes.is_late(&queued.seat, self.patience(), Instant::now()))
        };
        if self.queued.as_deref().is_some_and(is_late) { self.shed(TOO_COSTLY) } else { Ok(()) }
    }

    /// Asks for a turn, which [`Turns`] takes when the request has returned from this poll.
    pub(crate) fn ask_for_turn(&mut self, waker: &Waker) -> Result<(), RequestError> {
        if self.queued.is_none() {
            let (caller, estimate) = (self.caller(), self.expected_cost().max(self.spent));
            if !self.governor.with_lanes(|lanes| lanes.admits(caller, estimate, self.patience())) {
                self.shed(TOO_COSTLY)?;
            }
            let seat = self.governor.with_lanes(|lanes| lanes.join(caller, estimate, Instant::now()));
            self.queued = Some(Box::new(Queued { seat, wakers: Vec::new() }));
        }
        if let Some(queued) =
            self.queued.as_mut().filter(|queued| !queued.wakers.iter().any(|known| known.will_wake(waker)))
        {
            queued.wakers.push(waker.clone());
        }
        Ok(())
    }

    /// Wakes the parts that have asked for a turn, except the one with `waker`. Those that still need a turn ask again.
    pub(crate) fn wake_others(&mut self, waker: &Waker) {
        let wakers = self.queued.iter_mut().flat_map(|queued| queued.wakers.drain(..));
        wakers.filter(|known| !known.will_wake(waker)).for_each(Waker::wake);
    }

    /// Accounts for a poll. Returns whether the request has a turn now, and so must be polled again.
    fn polled(&mut self, stopwatch: Stopwatch, is_pending: bool, waker: &Waker) -> bool {
        let now = Instant::now();
        let cost = stopwatch.read(now);
        self.charge(cost);
        (self.has_room, self.is_yielding) = (false, false);
        let (had_turn, spent) = (std::mem::take(&mut self.has_turn), self.spent);
        if let Some(mut queued) = self.queued.take() {
            // At the start of a flood, the cost of its kind rises while its requests wait.
            let is_brief = self.request.origin.is_urgent || (COSTLY..BRIEF).contains(&self.expected_cost());
            self.queued = self.governor.with_lanes(|lanes| {
                if had_turn {
                    lanes.release(&mut queued.seat, cost, spent);
                }
                if !is_pending || queued.wakers.is_empty() {
                    lanes.leave(queued.seat);
                    return None;
                }
                if had_turn {
                    lanes.queue(&mut queued.seat, waker);
                } else {
                    lanes.expect(&mut queued.seat, is_brief, waker);
                    self.has_turn = lanes.claim(&mut queued.seat, waker);
                }
                Some(queued)
            });
        }
        if self.has_turn {
            self.wake_others(waker);
        } else if self.queued.is_none() {
            if had_turn && self.request.blocks && self.uncounted.refused == 0 {
                // A stream may never end, and one slow message must not make all later ones take turns.
                self.peak = spent;
                self.governor.costs.set(self.request.kind, spent);
            }
            self.spent = Duration::ZERO;
        }
        if !is_pending {
            self.ended = Some(now);
            if self.uncounted.refused == 0 {
                self.governor.costs.set(self.request.kind, self.peak);
            }
        } else if self.request.blocks && self.blocked_in.is_none() && self.queued.is_none() {
            (self.blocked_in, self.uncounted.blocked) = (Some(self.governor.tables.shard()), 1);
            self.count(0, now);
        } else if self.uncounted.cpu_ns >= COSTLY.as_nanos() as u64 {
            self.count(0, now);
        }
        self.has_turn
    }

    fn count(&mut self, unblocked: u64, now: Instant) {
        let (tables, usage) = (&self.governor.tables, std::mem::take(&mut self.uncounted));
        self.governor.count_refusals(usage.refused);
        let shard = self.blocked_in.unwrap_or_else(|| tables.shard());
        tables.add(shard, (&self.request, self.name.as_ref()), &Change { usage, unblocked }, now);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(queued) = self.queued.take() {
            self.governor.with_lanes(|lanes| lanes.leave(queued.seat));
        }
        self.uncounted.requests = 1;
        self.count(self.blocked_in.is_some().into(), self.ended.unwrap_or_else(Instant::now));
    }
}

#[inline]
pub(crate) fn serve<F: Future>(
    governor: Arc<Governor>,
    request: Request,
    work: F,
) -> impl Future<Output = F::Output> {
    TICKET.scope(RefCell::new(Box::new(Ticket::new(governor, request))), Turns { work })
}

pin_project_lite::pin_project! {
    /// Polls a request, and once more in a lane if it has asked for a turn and gets one.
    struct Turns<F> {
        #[pin]
        work: F,
    }
}

impl<F: Future> Future for Turns<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let mut work = self.project().work;
        let mut poll = || {
            let stopwatch = Stopwatch::start();
            let polled = work.as_mut().poll(cx);
            let has_turn = with(|ticket| ticket.polled(stopwatch, polled.is_pending(), cx.waker()));
            (polled, has_turn == Some(true))
        };
        match poll() {
            (polled, false) => polled,
            (_, true) => {
                let mut polled = Poll::Pending;
                beside_workers(&mut || polled = poll().0);
                polled
            }
        }
    }
}

/// Runs `work` on this thread, while another takes over the runtime's tasks. A simulation has no other thread.
pub fn beside_workers(work: &mut dyn FnMut()) {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
