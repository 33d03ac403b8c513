//! Timeouts for entries and snapshot chunks, which adapt to how long each member takes to store them.

use crate::ServerId;
use faults::Fault;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};

const MIN: Duration = Duration::from_secs(2);
const MAX: Duration = Duration::from_secs(30);

/// Per-member transfer timeouts. A timed-out transfer is resent in full, so the timeout must grow until a slow disk or link succeeds.
#[derive(Default)]
pub(crate) struct TransferLimits(Mutex<BTreeMap<ServerId, Duration>>);

impl TransferLimits {
    pub(crate) fn of(&self, member: ServerId) -> Duration {
        self.0.lock().get(&member).copied().filter(|_| !faults::on(Fault::FixedRaftTimeouts)).unwrap_or(MIN)
    }

    pub(crate) fn succeeded(&self, member: ServerId, took: Duration) {
        self.change(member, |limit| (limit * 7 / 8).max(took * 4));
    }

    /// Doubles the timeout for `member`, after a request timed out although the member still responds to heartbeats.
    pub(crate) fn timed_out(&self, member: ServerId) {
        self.change(member, |limit| limit * 2);
    }

    fn change(&self, member: ServerId, change: impl FnOnce(Duration) -> Duration) {
        let mut limits = self.0.lock();
        let limit = change(limits.get(&member).copied().unwrap_or(MIN)).min(MAX);
        if limit > MIN {
            limits.insert(member, limit);
        } else {
            limits.remove(&member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_grows_for_one_member_and_returns_when_transfers_are_quick() {
        let (limits, slow) = (TransferLimits::default(), ServerId(1));
        limits.timed_out(slow);
        assert_eq!((limits.of(slow), limits.of(ServerId(2))), (MIN * 2, MIN));
        limits.succeeded(slow, Duration::from_secs(3));
        assert_eq!(limits.of(slow), Duration::from_secs(12));
        (0..9).for_each(|_| limits.timed_out(slow));
        assert_eq!(limits.of(slow), MAX);
        (0..30).for_each(|_| limits.succeeded(slow, Duration::from_millis(1)));
        assert_eq!(limits.of(slow), MIN);
    }
}
