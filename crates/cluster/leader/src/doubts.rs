//! Decides which failures wait before the leader marks them, so that a healthy member can refute its failure first.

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

/// The wait for a failure that no other member has confirmed.
const UNCONFIRMED_WAIT: Duration = Duration::from_secs(10);
/// The wait for a confirmed failure from before the term. This server may have been cut off together with those who confirmed it.
const INHERITED_WAIT: Duration = Duration::from_secs(2);

/// A partition and a case-folded name.
pub(crate) type Node = (Tenancy, Str);

#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// When the leader first wanted to mark the node.
    since: Instant,
    is_confirmed: bool,
}

/// The failures in doubt during one term.
#[derive(Default, Debug)]
pub(crate) struct Doubts {
    /// The members that this server listed as failed before it led, until they need no marking.
    inherited: BTreeSet<Node>,
    open: BTreeMap<Node, Doubt>,
}

impl Doubts {
    pub(crate) fn new(members: &[Member]) -> Self {
        let failed = members.iter().filter(|member| member.status == MemberStatus::Failed);
        Self { inherited: failed.map(|m| (m.tenancy(), fold(&m.name))).collect(), open: BTreeMap::new() }
    }

    /// Notes that the leader wants to mark `node` as failed. Returns whether that raises a new doubt.
    pub(crate) fn examine(&mut self, node: &Node, is_confirmed: bool, now: Instant) -> bool {
        let earlier = self.open.remove(node);
        let is_in_doubt = !is_confirmed || self.inherited.contains(node);
        if is_in_doubt {
            self.open.insert(node.clone(), Doubt { since: earlier.map_or(now, |d| d.since), is_confirmed });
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

    /// Whether `node` still has time to refute its failure.
    pub(crate) fn awaits_refutation(&self, node: &Node, now: Instant) -> bool {
        let wait = |doubt: &Doubt| if doubt.is_confirmed { INHERITED_WAIT } else { UNCONFIRMED_WAIT };
        self.open.get(node).is_some_and(|doubt| now < doubt.since + wait(doubt))
    }

    /// Whether the other members confirm all failures that the leader sees, which shows that its gossip over UDP works.
    pub(crate) fn are_all_confirmed(&self) -> bool {
        self.open.values().all(|doubt| doubt.is_confirmed)
    }
}
