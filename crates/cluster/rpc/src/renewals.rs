//! Session renewal times, kept in the leader's memory.
//!
//! Renewals are not written to the log. Every session's TTL restarts on a leader change, so losing them is harmless.

use ahash::AHashMap;
use parking_lot::Mutex;
use tokio::time::Instant;
use types::{Str, Tenancy};

type Key = (Tenancy, Str);

#[derive(Clone, Copy, Debug)]
enum Last {
    Renewed(Instant),
    /// The session is being destroyed and can no longer be renewed.
    Ending,
}

/// The renewals in this leadership term. Only existing sessions have entries.
#[derive(Default, Debug)]
pub struct Renewals(Mutex<AHashMap<Key, Last>>);

impl Renewals {
    /// Records the renewal of an existing session. Returns `false` if the session is being destroyed.
    pub fn renew(&self, tenancy: &Tenancy, id: &Str, now: Instant) -> bool {
        let mut all = self.0.lock();
        let last = all.entry((tenancy.clone(), id.clone())).or_insert(Last::Renewed(now));
        if let Last::Renewed(at) = last {
            *at = now.max(*at);
            return true;
        }
        false
    }

    /// If the session was renewed after `since`, returns the time of that renewal. Otherwise marks the session as expiring and returns
    /// `None`.
    pub fn end(&self, tenancy: &Tenancy, id: &Str, since: Instant) -> Option<Instant> {
        let mut all = self.0.lock();
        let last = all.entry((tenancy.clone(), id.clone())).or_insert(Last::Ending);
        match *last {
            Last::Renewed(at) if at > since => Some(at),
            Last::Renewed(_) | Last::Ending => {
                *last = Last::Ending;
                None
            }
        }
    }

    /// Drops the entries of sessions that no longer exist, and clears the expiry marks of sessions that could not be destroyed.
    pub fn retain(&self, mut known: impl FnMut(&Tenancy, &Str) -> bool) {
        self.0.lock().retain(|(tenancy, id), last| matches!(last, Last::Renewed(_)) && known(tenancy, id));
    }

    /// Clears all entries at the start of a leadership term.
    pub fn clear(&self) {
        self.0.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_session_is_renewed_or_ends_and_never_both() {
        let (all, start) = (Renewals::default(), Instant::now());
        let (owner, id) = (Tenancy::default(), Str::new("s"));
        let later = start + Duration::from_secs(5);
        assert!(all.renew(&owner, &id, later));
        assert!(all.renew(&owner, &id, start), "an older one changes nothing");
        assert_eq!(all.end(&owner, &id, start), Some(later));
        assert_eq!(all.end(&owner, &id, later), None);
        assert!(!all.renew(&owner, &id, later + Duration::from_secs(1)), "too late");
        // Destroying the session failed, so it can be renewed again.
        all.retain(|_, _| true);
        assert!(all.renew(&owner, &id, later));
        all.retain(|_, _| false);
        assert!(all.0.lock().is_empty());
    }
}
