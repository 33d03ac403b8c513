//! Shares the connections that a Consul server allows this host. At its limit it refuses any request, so watchers would end every lock.

use overload::{Lines, Places, Source};
use parking_lot::Mutex;
use runtime::LogThrottle;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// The reads that do not block, and the writes, that are sent at a time. Renewals do not wait for either.
const IN_FLIGHT_MAX: usize = 32;
/// How many of those may come from one address.
const IN_FLIGHT_SHARE: u32 = 16;
/// The last quarter of the connections for blocking queries is for addresses that hold fewer than this.
const BLOCKING_SHARE: usize = 4;
/// The blocking queries that get a connection whatever the limit is.
const BLOCKING_MIN: usize = 32;
/// The connections that other requests may need, and a bridge on this host beside its two for each node.
const SPARE: usize = 150;
/// How often the limit is read again.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Connections {
    pub(crate) reads: Turns,
    pub(crate) writes: Turns,
    blocking: Mutex<Blocking>,
}

/// Turns go by address, because Consul has not checked the token yet, and a caller can make up any number of them.
pub(crate) struct Turns {
    lines: Lines<Source>,
    all: Semaphore,
}

impl Turns {
    fn new() -> Self {
        Self { lines: Lines::new(IN_FLIGHT_SHARE), all: Semaphore::new(IN_FLIGHT_MAX) }
    }

    /// The turn lasts until the result is dropped.
    pub(crate) async fn wait(&self, source: Source) -> (Places<Source>, Option<SemaphorePermit<'_>>) {
        // The semaphore is never closed.
        (self.lines.enter(source, 1).await, self.all.acquire().await.ok())
    }
}

struct Blocking {
    open: usize,
    held: BTreeMap<Source, usize>,
    max: usize,
    limit_read: Option<Instant>,
    log: LogThrottle,
}

/// The right to keep a connection for a blocking query.
pub(crate) struct Slot<'a>(&'a Connections, Source);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut blocking = self.0.blocking.lock();
        blocking.open -= 1;
        if let Some(held @ 2..) = blocking.held.remove(&self.1) {
            blocking.held.insert(self.1, held - 1);
        }
    }
}

impl Default for Connections {
    fn default() -> Self {
        let blocking = Blocking {
            open: 0,
            held: BTreeMap::new(),
            max: BLOCKING_MIN,
            limit_read: None,
            log: LogThrottle::new(),
        };
        Self { reads: Turns::new(), writes: Turns::new(), blocking: Mutex::new(blocking) }
    }
}

impl Connections {
    pub(crate) fn slot(&self, source: Source) -> Option<Slot<'_>> {
        let mut blocking = self.blocking.lock();
        let held = blocking.held.get(&source).copied().unwrap_or(0);
        let reserved = if held < BLOCKING_SHARE { 0 } else { blocking.max / 4 };
        (blocking.open < blocking.max - reserved).then(|| {
            blocking.open += 1;
            blocking.held.insert(source, held + 1);
            Slot(self, source)
        })
    }

    /// Whether the caller should read Consul's limit. Only one is told so.
    pub(crate) fn needs_limit(&self, now: Instant) -> bool {
        let mut blocking = self.blocking.lock();
        let is_due = blocking.limit_read.is_none_or(|read| now - read >= LIMIT_AGE_MAX);
        if is_due {
            blocking.limit_read = Some(now);
        }
        is_due
    }

    /// `limit` is Consul's `http_max_conns_per_client`, which is off unless it is positive.
    pub(crate) fn set_limit(&self, limit: i64, nodes: usize) {
        let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        self.blocking.lock().max = limit.saturating_sub(2 * nodes + SPARE).max(BLOCKING_MIN);
    }

    pub(crate) fn warn_of_polling(&self) {
        let mut blocking = self.blocking.lock();
        if blocking.log.allows() {
            tracing::warn!(
                connections = blocking.max,
                "further blocking queries poll Consul, and see changes late; raise limits.http_max_conns_per_client on its servers"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::iter::from_fn;

    #[test]
    fn one_address_leaves_connections_for_the_others() {
        let connections = Connections::default();
        let [flood, other] = [1, 2].map(|host| Source::direct(Some([10, 0, 0, host].into())));
        let slots = Vec::from_iter(from_fn(|| connections.slot(flood)));
        let turns = Vec::from_iter(from_fn(|| connections.writes.wait(flood).now_or_never()));
        assert!(slots.len() > BLOCKING_MIN / 2 && !turns.is_empty());
        assert_eq!(Vec::from_iter(from_fn(|| connections.slot(other))).len(), BLOCKING_SHARE);
        assert!(connections.writes.wait(other).now_or_never().is_some());
        drop(slots);
        assert!(connections.blocking.lock().held.is_empty());
    }
}
