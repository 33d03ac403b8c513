//! Schedules rejoin attempts after an agent loses its servers.

use membership::Members;
use rand::RngExt;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};
use types::{
    Str,
    member::{Member, MemberStatus},
    names::fold,
};

/// Delay from losing all servers to the first rejoin attempt. Jitter adds up to the same amount again.
const GRACE: Duration = Duration::from_secs(5);
/// Minimum interval between rejoin attempts.
const INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Schedules the searches for servers while none is reachable.
pub(crate) struct Outage {
    changes: watch::Receiver<u64>,
    grace: Duration,
    next: Option<Instant>,
}

impl Outage {
    /// Creates the outage detector. `changes` signals membership changes in the gossip pool.
    pub(crate) fn new(changes: watch::Receiver<u64>, rng: &mut impl RngExt) -> Self {
        Self { changes, grace: GRACE.mul_f64(rng.random_range(1.0..2.0)), next: None }
    }

    /// Waits until the next search for servers is due. Cancel safe.
    pub(crate) async fn search_due(&mut self, is_lost: impl Fn() -> bool) {
        loop {
            self.changes.mark_unchanged();
            self.next = is_lost().then(|| self.next.unwrap_or_else(|| Instant::now() + self.grace));
            if self.next.is_some_and(|at| at <= Instant::now()) {
                return;
            }
            tokio::select! {
                changed = self.changes.changed() => if changed.is_err() { std::future::pending::<()>().await },
                () = sleep_until(self.next.unwrap_or_else(Instant::now)), if self.next.is_some() => {}
            }
        }
    }

    /// Schedules the next search for servers, in case the outage continues.
    pub(crate) fn repeat_after(&mut self, interval: Duration) {
        self.next = Some(Instant::now() + interval.max(INTERVAL_MIN));
    }
}

/// Whether a client agent is still a live gossip member but knows no live server.
pub(crate) fn has_lost_servers(members: &Members, datacenter: &str) -> bool {
    members.pool().local_member().status == MemberStatus::Alive
        && members.servers(datacenter).iter().all(|server| server.status != MemberStatus::Alive)
}

/// Returns the federated datacenters without a live server: the primary, and any with a failed server. A secondary whose servers have
/// all left is excluded.
pub(crate) fn lost_datacenters(wan: &[Member], own: &str, primary: &str) -> Vec<Str> {
    let mut is_live = BTreeMap::from([(fold(primary), false)]);
    for member in wan.iter().filter(|m| matches!(m.status, MemberStatus::Alive | MemberStatus::Failed)) {
        *is_live.entry(fold(member.tag("dc"))).or_default() |= member.status == MemberStatus::Alive;
    }
    is_live.remove(&fold(own));
    is_live.into_iter().filter(|(_, live)| !live).map(|(datacenter, _)| datacenter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberStatus::{Alive, Failed, Left};

    #[test]
    fn only_the_primary_and_failed_datacenters_are_lost() {
        let member = |(dc, status): (&str, _)| Member {
            name: format!("s.{dc}").into(),
            addr: ([10, 0, 0, 1], 8302).into(),
            tags: [("dc".into(), dc.into())].into(),
            status,
        };
        let wan = [
            ("own", Failed),
            ("gone", Left),
            ("down", Failed),
            ("down", Left),
            ("up", Failed),
            ("up", Alive),
        ]
        .map(member);
        for (primary, lost) in [
            ("own", &["down"][..]),
            ("up", &["down"]),
            ("gone", &["down", "gone"]),
            ("new", &["down", "new"]),
        ] {
            assert_eq!(lost_datacenters(&wan, "own", primary), lost, "{primary}");
        }
    }
}
