//! Automated upgrades: a complete set of servers with a newer version replaces the voters.
//!
//! Planning is stateless, so any leader can continue an upgrade. The upgrade is reversed if the new servers fail.

use crate::{
    membership::ServerId,
    zones::{self, Candidate, Plan},
};
use rpc::report::UpgradeStatus;
use std::{cmp::Reverse, collections::BTreeSet, fmt};
use types::member::Member;

/// The gossip tag that holds a server's Praetor release version.
pub const RELEASE_TAG: &str = "release";
/// The minimum number of voters with which a cluster survives the loss of one.
pub(crate) const TOLERANT: usize = 3;

/// A server version as major, minor and patch numbers. An unknown version sorts lowest.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Version([u64; 3]);

impl Version {
    /// Reads `X`, `X.Y` or `X.Y.Z`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = [0; 3];
        for (at, part) in text.strip_prefix('v').unwrap_or(text).split('.').enumerate() {
            *parts.get_mut(at)? = part.parse().ok()?;
        }
        Some(Self(parts))
    }

    /// Returns the release that a server runs. Releases before 0.3.0 have only the tag `build`.
    pub fn of_release(member: &Member) -> Option<Self> {
        let earlier = || member.tag("build").ends_with(":praetor020").then_some(Self([0, 2, 0]));
        Self::parse(member.tag(RELEASE_TAG).split('-').next()?).or_else(earlier)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// The highest version of a live server.
pub(crate) fn target(candidates: &[Candidate]) -> Version {
    candidates.iter().filter(|c| c.alive).filter_map(|c| c.version).max().unwrap_or_default()
}

/// Whether the server runs the `target` version or later. An unknown version counts as new, so that a voter is not demoted merely because
/// gossip is incomplete after a restart.
fn is_new(server: &Candidate, target: Version) -> bool {
    server.version.is_none_or(|version| version >= target)
}

/// Counts the voters that these servers would provide: one per zone, plus one per server without a zone.
fn votes_of<'a>(servers: impl Iterator<Item = &'a Candidate>) -> usize {
    servers.map(|c| c.zone.as_ref().ok_or(c.id)).collect::<BTreeSet<_>>().len()
}

/// Plans which servers vote during an upgrade: new servers replace old ones once enough of them are ready. `size` is the configured minimum
/// number of voters. `has_vacancy` is true if some server is down and may rejoin.
pub(crate) fn plan(
    candidates: &[Candidate],
    leader: ServerId,
    size: usize,
    has_vacancy: bool,
) -> (UpgradeStatus, Plan) {
    let target = target(candidates);
    // Ignore failed non-voters, because a failed server stays in gossip for days after its removal.
    let present = candidates.iter().filter(|c| c.alive || c.voter).cloned();
    let (new, old): (Vec<_>, Vec<_>) = present.partition(|c| is_new(c, target));
    if old.is_empty() {
        return (UpgradeStatus::Idle, zones::plan(candidates, leader));
    }
    let available = votes_of(new.iter().filter(|c| c.alive && (c.voter || c.ready)));
    // Include already demoted servers, so that the required number of new voters does not fall during the upgrade.
    let replaced = votes_of(old.iter());
    // Distinguish an in-place upgrade, which must demote nobody, from a replacement by new servers. A newly elected leader does not know
    // which servers joined as non-voters, so parity is also used: a replacement has two odd-sized sets, and thus an even total.
    let has_two_sets =
        (votes_of(new.iter()) + replaced).is_multiple_of(2) && !(has_vacancy && new.iter().all(|c| c.voter));
    let is_in_place = old.iter().all(|c| c.voter || c.was_displaced)
        && !new.iter().any(|c| c.was_nonvoter)
        && !has_two_sets;
    let is_incomplete = available < replaced.max(size) || (available < TOLERANT && available != replaced);
    // Moving the votes to servers that store no new data would make writes fail.
    let awaits_disk = old.iter().any(|c| c.voter) && new.iter().any(|c| c.alive && c.refuses_data);
    if is_incomplete || is_in_place || awaits_disk {
        return (UpgradeStatus::AwaitNewVoters, hold_back(candidates, leader, size));
    }
    let mut plan = zones::plan(&new, leader);
    let mut old_voters: Vec<_> = old.iter().filter(|c| c.voter).collect();
    old_voters.sort_by_key(|c| (c.id == leader, c.alive, c.id));
    let new_voters = || new.iter().filter(|c| c.voter);
    let status = match old_voters[..] {
        _ if !plan.promote.is_empty() => UpgradeStatus::Promoting,
        [] if new.len() < old.len() => UpgradeStatus::AwaitNewServers,
        [] => UpgradeStatus::AwaitServerRemoval,
        _ if new_voters().any(|c| c.healthy_since.is_none()) => UpgradeStatus::AwaitNewVoters,
        [last] if last.id == leader => {
            plan.successor = new_voters().min_by_key(|c| (c.healthy_since, c.id)).map(|c| c.id);
            UpgradeStatus::LeaderTransfer
        }
        [first, ..] => {
            plan.surplus.insert(0, first.id);
            UpgradeStatus::Demoting
        }
    };
    (status, plan)
}

/// Withholds promotion from servers whose version differs from that of most voters. Such a server is still promoted to replace a missing
/// voter, so that a rolling restart does not reduce the number of voters.
fn hold_back(candidates: &[Candidate], leader: ServerId, size: usize) -> Plan {
    let mut plan = zones::plan(candidates, leader);
    // With redundancy zones, no promotion needs to be held back: a server is promoted only if its zone has no voter.
    if candidates.iter().any(|c| c.zone.is_some()) {
        return plan;
    }
    let voters = || candidates.iter().filter(|c| c.voter && c.alive);
    let mut count = voters().count();
    let frequency =
        |version: &Version| (voters().filter(|c| c.version == Some(*version)).count(), Reverse(*version));
    let usual = voters().filter_map(|c| c.version).max_by_key(frequency);
    let mut ready: Vec<_> = candidates.iter().filter(|c| c.ready).collect();
    ready.sort_by_key(|c| (c.version != usual, Reverse(c.version), c.id));
    plan.promote.clear();
    for server in ready {
        if server.version == usual || count < size.max(TOLERANT) || count.is_multiple_of(2) {
            plan.promote.push(server.id);
            count += 1;
        }
    }
    plan
}
