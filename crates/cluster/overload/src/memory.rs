//! The budget of memory for requests and responses in flight.

use ahash::AHashMap;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::Instant;

/// The size from which a body counts towards the budget. The limits on connections bound the smaller ones.
pub const LARGE_BYTES: usize = 16 << 10;
/// The budget is one sixteenth of the agent's memory limit, but at least this.
const BUDGET_BYTES_MIN: u64 = 32 << 20;
/// The budget on a large host.
const BUDGET_BYTES_MAX: u64 = 256 << 20;
/// While others exhaust the budget, a caller that holds nothing may still have one body of this size.
pub(crate) const MODEST_BYTES: usize = 1 << 20;
/// That holds until this many callers have a body.
const MODEST_CALLERS_MAX: usize = 32;
/// How long a measurement of the process's memory is used.
const SAMPLE_AGE_MAX: Duration = Duration::from_millis(100);
/// How long memory counts as scarce after a request has lacked room.
const SCARCE_FOR: Duration = Duration::from_secs(5);

pub(crate) struct Memory {
    pub(crate) budget: u64,
    /// The use at which the process has no more room. The rest of its limit is for the kernel's buffers and for work under way.
    ceiling: u64,
    used: fn() -> Option<u64>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    held: u64,
    by_caller: AHashMap<u64, u64>,
    /// The latest body of each length. Responses that are equal to it share it.
    latest: AHashMap<usize, Weak<Body>>,
    sample: Option<(Instant, u64)>,
    lacked_at: Option<Instant>,
}

/// Bytes that count for a caller until this is dropped.
pub(crate) struct Reservation {
    memory: Arc<Memory>,
    caller: u64,
    pub(crate) bytes: u64,
}

struct Body {
    bytes: Bytes,
    reservation: Reservation,
}

struct SharedBody(Arc<Body>);

impl Memory {
    pub(crate) fn new(limit: u64, used: fn() -> Option<u64>) -> Self {
        let budget = (limit / 16).clamp(BUDGET_BYTES_MIN, BUDGET_BYTES_MAX);
        Self { budget, ceiling: limit - limit / 10, used, state: Mutex::default() }
    }

    pub(crate) fn held(&self) -> u64 {
        self.state.lock().held
    }

    pub(crate) fn holds(&self, caller: u64) -> bool {
        self.state.lock().by_caller.contains_key(&caller)
    }

    /// Whether `caller` may build a body of `bytes`. It must hold less than what is free, so it leaves half of the rest to others.
    /// Zero stands for a body that exists already, and is not modest.
    pub(crate) fn has_room(&self, caller: u64, bytes: usize, now: Instant) -> bool {
        self.has_room_beside(0, caller, bytes, now)
    }

    /// The same for a request that keeps `kept` bytes already. They do not count, so the last of several such requests can always finish.
    pub(crate) fn has_room_beside(&self, kept: u64, caller: u64, bytes: usize, now: Instant) -> bool {
        // A buffer that grows needs up to twice its size.
        let fits = (bytes as u64).saturating_mul(2).max(1) <= self.headroom(now);
        let mut state = self.state.lock();
        let own = state.by_caller.get(&caller).map_or(0, |own| own.saturating_sub(kept));
        if fits && own < self.budget.saturating_sub(state.held.saturating_sub(kept)) {
            return true;
        }
        state.lacked_at = Some(now);
        fits && own == 0 && (1..=MODEST_BYTES).contains(&bytes) && state.by_caller.len() < MODEST_CALLERS_MAX
    }

    /// How much the process can still grow.
    pub(crate) fn headroom(&self, now: Instant) -> u64 {
        let recent = self.state.lock().sample.filter(|(at, _)| now < *at + SAMPLE_AGE_MAX);
        let (_, used) = recent.unwrap_or_else(|| {
            let sample = (now, (self.used)().unwrap_or(0));
            *self.state.lock().sample.insert(sample)
        });
        self.ceiling.saturating_sub(used)
    }

    pub(crate) fn is_scarce(&self, now: Instant) -> bool {
        self.state.lock().lacked_at.is_some_and(|at| now < at + SCARCE_FOR)
    }

    pub(crate) fn reservation(self: &Arc<Self>, caller: u64) -> Reservation {
        Reservation { memory: self.clone(), caller, bytes: 0 }
    }

    /// An equal body that is in flight already, and so needs no room.
    pub(crate) fn share(&self, bytes: &Bytes) -> Option<Bytes> {
        let body = self.state.lock().latest.get(&bytes.len())?.upgrade()?;
        (body.bytes.as_ptr() == bytes.as_ptr() || body.bytes == *bytes)
            .then(|| Bytes::from_owner(SharedBody(body)))
    }

    /// Counts `bytes` for `caller` until the last copy of the result is dropped.
    pub(crate) fn hold(self: &Arc<Self>, caller: u64, bytes: Bytes) -> Bytes {
        let mut reservation = self.reservation(caller);
        reservation.grow(bytes.len());
        let body = Arc::new(Body { bytes, reservation });
        self.state.lock().latest.insert(body.bytes.len(), Arc::downgrade(&body));
        Bytes::from_owner(SharedBody(body))
    }
}

impl Reservation {
    pub(crate) fn grow(&mut self, bytes: usize) {
        let mut state = self.memory.state.lock();
        self.bytes += bytes as u64;
        state.held += bytes as u64;
        *state.by_caller.entry(self.caller).or_default() += bytes as u64;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.memory.state.lock();
        state.held -= self.bytes;
        match state.by_caller.get_mut(&self.caller) {
            Some(own) if *own > self.bytes => *own -= self.bytes,
            _ => drop(state.by_caller.remove(&self.caller)),
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        let latest = &mut self.reservation.memory.state.lock().latest;
        if latest.get(&self.bytes.len()).is_some_and(|body| body.strong_count() == 0) {
            latest.remove(&self.bytes.len());
        }
    }
}

impl AsRef<[u8]> for SharedBody {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn each_caller_leaves_room_for_the_next() {
        let (memory, now) = (Arc::new(Memory::new(512 << 20, || None)), Instant::now());
        let fill = |caller| {
            let more = || memory.has_room(caller, MIB, now).then(|| memory.hold(caller, vec![0; MIB].into()));
            std::iter::from_fn(more).collect::<Vec<_>>()
        };
        assert!(
            memory.has_room(1, 100 * MIB, now) && !memory.is_scarce(now),
            "one response may exceed the budget"
        );
        let held = [1, 2, 3].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [16, 8, 4]);
        assert!(memory.is_scarce(now) && !memory.is_scarce(now + SCARCE_FOR));
        drop(held);
        let state = memory.state.lock();
        assert_eq!((state.held, state.by_caller.len(), state.latest.len()), (0, 0, 0));
    }

    #[test]
    fn one_huge_body_leaves_some_callers_a_modest_one() {
        let (memory, now) = (Arc::new(Memory::new(512 << 20, || None)), Instant::now());
        let _huge = memory.hold(0, vec![0; 40 * MIB].into());
        assert!(
            !memory.has_room(0, MIB, now) && !memory.has_room(1, MIB + 1, now) && !memory.has_room(1, 0, now)
        );
        let modest =
            |caller| memory.has_room(caller, MIB, now).then(|| memory.hold(caller, vec![0; MIB].into()));
        let held: Vec<_> = (1..100).flat_map(|caller| [modest(caller), modest(caller)]).flatten().collect();
        assert_eq!(held.len(), MODEST_CALLERS_MAX - 1);
    }

    #[test]
    fn equal_bodies_count_once() {
        let memory = Arc::new(Memory::new(u64::MAX, || None));
        let first = memory.hold(1, vec![1; MIB].into());
        let second = memory.share(&vec![1; MIB].into()).unwrap();
        assert_eq!((first.as_ptr(), memory.share(&vec![2; MIB].into())), (second.as_ptr(), None));
        drop(first);
        assert_eq!(memory.held(), MIB as u64);
        drop(second);
        assert_eq!(memory.held(), 0);
    }

    #[test]
    fn a_body_must_fit_below_the_limit_of_the_process() {
        let (memory, now) = (Memory::new(1000 << 20, || Some(880 << 20)), Instant::now());
        assert!(memory.has_room(1, 10 * MIB, now) && !memory.has_room(1, 11 * MIB, now));
        assert!(!Memory::new(1000 << 20, || Some(900 << 20)).has_room(1, 0, now));
    }
}
