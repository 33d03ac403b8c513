//! Resource budgets shared by all connections.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::AcqRel, Ordering::Acquire},
};
use tokio::sync::Notify;

/// A non-blocking quota: a reservation that does not fit fails immediately.
pub(crate) struct Budget {
    used: AtomicUsize,
    max: usize,
    unused: Notify,
}

/// A reservation from a budget, released on drop.
pub(crate) struct Reserved(Arc<Budget>, usize);

impl Budget {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), max, unused: Notify::new() })
    }

    /// Returns an empty reservation that can [grow](Reserved::grow).
    pub(crate) fn account(self: &Arc<Self>) -> Reserved {
        Reserved(self.clone(), 0)
    }

    pub(crate) fn take(self: &Arc<Self>, amount: usize) -> Option<Reserved> {
        let mut reserved = self.account();
        reserved.grow(amount, usize::MAX).then_some(reserved)
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Acquire)
    }

    /// Waits until all reservations against this budget have been released.
    pub(crate) async fn unused(&self) {
        loop {
            let notified = self.unused.notified();
            if self.used() == 0 {
                return;
            }
            notified.await;
        }
    }
}

impl Reserved {
    /// Grows the reservation, unless that would exceed `limit` or the budget.
    pub(crate) fn grow(&mut self, amount: usize, limit: usize) -> bool {
        let within = |used: usize| used.checked_add(amount).filter(|sum| *sum <= self.0.max);
        let fits =
            self.1.saturating_add(amount) <= limit && self.0.used.try_update(AcqRel, Acquire, within).is_ok();
        self.1 += if fits { amount } else { 0 };
        fits
    }

    /// Moves the whole amount into a new reservation.
    pub(crate) fn split(&mut self) -> Self {
        Self(self.0.clone(), std::mem::take(&mut self.1))
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        if self.1 > 0 && self.0.used.fetch_sub(self.1, AcqRel) == self.1 {
            self.0.unused.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_hold_and_a_drop_returns_everything() {
        let budget = Budget::new(10);
        let mut first = budget.take(4).unwrap();
        assert!(!first.grow(2, 5) && first.grow(2, 6) && budget.take(5).is_none());
        drop(first.split());
        assert_eq!(budget.used(), 0);
    }
}
