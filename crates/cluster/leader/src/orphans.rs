//! Decides when to deregister a node that has a `serfHealth` check but is not a gossip member, e.g. after a snapshot restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use types::{Str, Tenancy};

/// A partition and a case-folded node name.
pub(crate) type Name = (Tenancy, Str);

/// When each catalog node was first seen without a gossip member. A new leader starts with an empty map.
#[derive(Default, Debug)]
pub(crate) struct Orphans(BTreeMap<Name, Duration>);

impl Orphans {
    /// Records the nodes that had no gossip member at `now`, and returns those that have had none for `grace`.
    /// Returns nothing unless `members_complete` is set.
    pub(crate) fn expired(
        &mut self,
        found: BTreeSet<Name>,
        now: Duration,
        grace: Duration,
        members_complete: bool,
    ) -> Vec<Name> {
        self.0.retain(|name, _| found.contains(name));
        let is_expired = |name: &Name| {
            let since = *self.0.entry(name.clone()).or_insert(now);
            members_complete && now.saturating_sub(since) >= grace
        };
        found.into_iter().filter(is_expired).collect()
    }

    /// The nodes whose `grace` has not ended at `now`, and the time at which it does.
    pub(crate) fn awaited(&self, now: Duration, grace: Duration) -> impl Iterator<Item = (&Name, Duration)> {
        self.0
            .iter()
            .map(move |(name, since)| (name, since.saturating_add(grace)))
            .filter(move |(_, end)| *end > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(orphans: &mut Orphans, found: &[&str], minute: u64, grace_minutes: u64) -> Vec<Str> {
        let found = found.iter().map(|name| (Tenancy::default(), Str::new(name))).collect();
        let [now, grace] = [minute, grace_minutes].map(|m| Duration::from_secs(60 * m));
        orphans.expired(found, now, grace, minute > 0).into_iter().map(|(_, name)| name).collect()
    }

    #[test]
    fn without_a_grace_period_a_node_stays_until_the_member_list_is_complete() {
        let orphans = &mut Orphans::default();
        // Reconciliation may repeat immediately, as after a failed request or lost member events. That must not deregister the node early.
        assert!(pass(orphans, &["a"], 0, 0).is_empty());
        assert!(pass(orphans, &["a"], 0, 0).is_empty());
        assert_eq!(pass(orphans, &["a", "b"], 1, 0), ["a", "b"]);
    }

    #[test]
    fn the_grace_period_counts_from_when_each_node_was_last_found_missing() {
        let orphans = &mut Orphans::default();
        assert!(pass(orphans, &["a", "b"], 0, 10).is_empty());
        assert!(pass(orphans, &["a"], 9, 10).is_empty());
        assert_eq!(pass(orphans, &["a", "b"], 10, 10), ["a"]);
        assert_eq!(pass(orphans, &["b"], 20, 10), ["b"]);
    }
}
