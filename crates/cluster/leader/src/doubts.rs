//! Decides which failures wait before the leader marks them, so that a healthy member can refute its failure first.

use crate::members::Evidence;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use types::{
    Str, Tenancy,
    member::{Member, MemberStatus},
    names::fold,
};

// A challenge is answered directly, so the waits do not depend on the intervals of gossip.
/// The wait for a failure that only this server has seen.
const OWN_WAIT: Duration = Duration::from_secs(10);
/// The wait for a failure that others have seen, possibly during a partition.
const REPORTED_WAIT: Duration = Duration::from_secs(2);

/// A partition and a case-folded name.
pub(crate) type Node = (Tenancy, Str);

#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// When the leader first wanted to mark the node.
    since: Instant,
    evidence: Evidence,
}

/// What to do with a node that gossip listed as failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Mark,
    /// Reconcile it again soon.
    Retry,
    /// Leave it until the leader trusts its member list again.
    Hold,
}

/// The failures in doubt during one term.
#[derive(Default, Debug)]
pub(crate) struct Doubts {
    /// The members that this server listed as failed before it led, until they need no marking. It may have been cut off together with
    /// those who confirmed the failures.
    inherited: BTreeSet<Node>,
    open: BTreeMap<Node, Doubt>,
}

impl Doubts {
    pub(crate) fn new(members: &[Member]) -> Self {
        let failed = members.iter().filter(|member| member.status == MemberStatus::Failed);
        Self { inherited: failed.map(|m| (m.tenancy(), fold(&m.name))).collect(), open: BTreeMap::new() }
    }

    /// Notes that the leader wants to mark `node` as failed. Returns whether that raises a new doubt.
    pub(crate) fn examine(&mut self, node: &Node, evidence: Evidence, now: Instant) -> bool {
        let earlier = self.open.remove(node);
        let is_in_doubt = evidence != Evidence::Shared || self.inherited.contains(node);
        if is_in_doubt {
            self.open.insert(node.clone(), Doubt { since: earlier.map_or(now, |d| d.since), evidence });
        }
        is_in_doubt && earlier.is_none()
    }

    /// Notes that `node` has no failure to mark.
    pub(crate) fn clear(&mut self, node: &Node) {
        self.inherited.remove(node);
        self.open.remove(node);
    }

    /// Forgets the nodes that will not be examined again, as after they were marked.
    pub(crate) fn retain(&mut self, is_pending: impl Fn(&Node) -> bool) {
        self.open.retain(|node, _| is_pending(node));
    }

    pub(crate) fn contains(&self, node: &Node) -> bool {
        self.open.contains_key(node)
    }

    /// Decides about `node`. `is_failed` says whether gossip still lists it as failed, and `is_trusted` whether that list can be trusted.
    pub(crate) fn step(&self, node: &Node, is_failed: bool, is_trusted: bool, now: Instant) -> Step {
        let wait = |doubt: &Doubt| if doubt.evidence == Evidence::Own { OWN_WAIT } else { REPORTED_WAIT };
        match self.open.get(node) {
            _ if !is_failed => Step::Retry,
            Some(doubt) if !is_trusted || now < doubt.since + wait(doubt) => Step::Retry,
            _ if is_trusted => Step::Mark,
            _ => Step::Hold,
        }
    }

    /// Whether the other members confirm all failures that the leader sees, which shows that it still hears them.
    pub(crate) fn are_all_confirmed(&self) -> bool {
        self.open.values().all(|doubt| doubt.evidence != Evidence::Own)
    }
}
