//! Reads a watched input again on request.
//!
//! One write can change several config entries, whose watches return at different times. A proxy that learns of one change has its other
//! inputs read again, so that it is never configured from a part of the write.

use mesh::Input;
use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};
use tokio::sync::Notify;
use types::{peering::PeeringQuery, query::Query};

/// Whether an input is derived from the config entries of this datacenter.
pub(crate) fn has_entries(input: &Input) -> bool {
    let Input::Read { datacenter: None, query, .. } = input else { return false };
    matches!(
        query,
        Query::ConfigEntry { .. }
            | Query::ConfigEntries { .. }
            | Query::Chain { .. }
            | Query::Intentions { .. }
            | Query::GatewayServices { .. }
            | Query::Merged(_)
            | Query::Peering(PeeringQuery::Exports { .. })
    )
}

/// The requests to one watch. A read serves all that were made before it began.
#[derive(Default)]
pub(crate) struct Refresh {
    requested: AtomicU64,
    /// `u64::MAX` while the watch fails, so that nobody waits for it.
    served: AtomicU64,
    changed: Notify,
}

impl Refresh {
    /// Asks for a read, and returns a future that waits for it.
    pub(crate) fn request(&self) -> impl Future<Output = ()> {
        let number = self.requested.fetch_add(1, SeqCst) + 1;
        self.changed.notify_waiters();
        self.until(move || self.served.load(SeqCst) >= number)
    }

    /// Waits until a read is due.
    pub(crate) fn due(&self) -> impl Future<Output = ()> {
        self.until(|| self.is_due())
    }

    pub(crate) fn is_due(&self) -> bool {
        self.served.load(SeqCst) < self.requested.load(SeqCst)
    }

    /// The number of requests so far, to be passed to [`Self::serve`] after a read that does not block.
    pub(crate) fn requested(&self) -> u64 {
        self.requested.load(SeqCst)
    }

    pub(crate) fn serve(&self, requests: u64) {
        self.served.store(requests, SeqCst);
        self.changed.notify_waiters();
    }

    async fn until(&self, condition: impl Fn() -> bool) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if condition() {
                return;
            }
            changed.await;
        }
    }
}
