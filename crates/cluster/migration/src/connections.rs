//! Shares the connections that a Consul server allows this host. At its limit it refuses any request, so watchers would end every lock.

use parking_lot::Mutex;
use runtime::LogThrottle;
use std::time::Duration;
use tokio::{sync::Semaphore, time::Instant};

/// The reads that do not block, and the writes, that are sent at a time. Renewals do not wait for either.
const IN_FLIGHT_MAX: usize = 32;
/// The blocking queries that get a connection whatever the limit is.
const BLOCKING_MIN: usize = 32;
/// The connections that other requests may need, and a bridge on this host beside its two for each node.
const SPARE: usize = 150;
/// How often the limit is read again.
const LIMIT_AGE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Connections {
    pub(crate) reads: Semaphore,
    pub(crate) writes: Semaphore,
    blocking: Mutex<Blocking>,
}

struct Blocking {
    open: usize,
    max: usize,
    limit_read: Option<Instant>,
    log: LogThrottle,
}

/// The right to keep a connection for a blocking query.
pub(crate) struct Slot<'a>(&'a Connections);

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.0.blocking.lock().open -= 1;
    }
}

impl Default for Connections {
    fn default() -> Self {
        let blocking = Blocking { open: 0, max: BLOCKING_MIN, limit_read: None, log: LogThrottle::new() };
        Self {
            reads: Semaphore::new(IN_FLIGHT_MAX),
            writes: Semaphore::new(IN_FLIGHT_MAX),
            blocking: Mutex::new(blocking),
        }
    }
}

impl Connections {
    pub(crate) fn slot(&self) -> Option<Slot<'_>> {
        let mut blocking = self.blocking.lock();
        (blocking.open < blocking.max).then(|| {
            blocking.open += 1;
            Slot(self)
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
