//! Decides which gossip member owns a catalog node, since several members can claim the same name, ID or address.

use crate::{
    autopilot::server_id,
    membership::RaftServer,
    reconcile::{announce, deregister, has_id, plan_member},
};
use std::collections::BTreeMap;
use types::{
    DatacenterName, Str,
    command::Command,
    member::{Member, MemberStatus},
    names::fold,
    query::NodeState,
};

/// The reason why a catalog node without a gossip member may be deregistered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Gone {
    /// No reason is known, so the node stays.
    Unknown,
    /// Gossip reaped the member with this node ID.
    Reaped(Str),
    /// Gossip does not know the node, and its grace period ends at this time, in Unix milliseconds. It stays, and its check says so.
    Awaited(u64),
    /// Throughout the grace period, every full reconciliation found the node missing from the gossip member list.
    Missing,
}

/// The members of a pool, indexed by name and node ID.
pub(crate) struct Claims<'a> {
    /// Members by case-folded name, because catalog names are case-insensitive.
    names: BTreeMap<Str, Vec<&'a Member>>,
    /// Live members by case-folded node ID.
    ids: BTreeMap<Str, Vec<&'a Member>>,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(pool: impl IntoIterator<Item = &'a Member>) -> Self {
        let (mut names, mut ids) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for member in pool {
            names.entry(fold(&member.name)).or_default().push(member);
            if is_live(member) && !member.tag("id").is_empty() {
                ids.entry(fold(member.tag("id"))).or_default().push(member);
            }
        }
        Self { names, ids }
    }

    /// Returns the member that owns the node `name`. Among live members, the one already in the catalog wins. This keeps a new leader,
    /// whose member list may be in a different order, from reassigning the node.
    fn holder(&self, name: &str, rows: &NodeState) -> Option<&'a Member> {
        let node_id = row_id(rows);
        // `max_by_key` returns the last maximum, so reverse to break ties in favor of the first member.
        let claimants = self.names.get(name)?.iter().rev();
        claimants.max_by_key(|m| (is_live(m), m.tag("id").eq_ignore_ascii_case(node_id))).copied()
    }

    /// Whether a live member has the case-folded name `name`.
    pub(crate) fn is_alive(&self, name: &str) -> bool {
        self.names.get(name).is_some_and(|members| members.iter().any(|m| is_live(m)))
    }

    /// Whether a member with that name has announced its departure.
    pub(crate) fn has_left(&self, name: &str) -> bool {
        self.names.get(name).is_some_and(|members| members.iter().any(|m| m.status == MemberStatus::Left))
    }

    /// Returns the live members with node ID `id` and a name other than `name`.
    fn others<'b>(&'b self, id: &str, name: &'b str) -> impl Iterator<Item = &'a Member> + use<'a, 'b> {
        let named = self.ids.get(&fold(id)).into_iter().flatten().copied();
        named.filter(move |m| *fold(&m.name) != *name)
    }

    /// Returns the new names, case-folded, of any `nodes` that were renamed. A node counts as renamed if a live member with another name
    /// has its node ID.
    pub(crate) fn new_names(&self, nodes: &BTreeMap<Str, Gone>) -> Vec<Str> {
        let mut new_names = Vec::new();
        for (name, gone) in nodes {
            let reaped = if let Gone::Reaped(id) = gone { Some(id.as_str()) } else { None };
            let dead =
                self.names.get(name).into_iter().flatten().filter(|m| !is_live(m)).map(|m| m.tag("id"));
            let found = dead.chain(reaped).flat_map(|id| self.others(id, name));
            new_names.extend(found.map(|m| fold(&m.name)));
        }
        new_names
    }

    /// Returns the other live members with the same node ID as the owner of `name`. `plan` needs their catalog rows.
    pub(crate) fn twins(&self, name: &str, rows: &NodeState) -> Vec<&'a Member> {
        let holder = self.holder(name, rows).filter(|m| is_live(m));
        holder.into_iter().flat_map(|m| self.others(m.tag("id"), name)).collect()
    }

    /// Plans the catalog write for the node `name` (case-folded), given its catalog `rows`. `twins` holds the catalog rows of the other
    /// live members with the same node ID; see [`Self::twins`].
    pub(crate) fn plan(
        &self,
        name: &str,
        gone: &Gone,
        rows: &NodeState,
        twins: &[NodeState],
        datacenter: &DatacenterName,
        own_node: &str,
    ) -> Option<Command> {
        let Some(member) = self.holder(name, rows) else {
            let may_deregister = match gone {
                Gone::Unknown => false,
                Gone::Awaited(deadline_ms) => return announce(rows, *deadline_ms),
                Gone::Reaped(id) => rows.node.as_ref().is_some_and(|n| has_id(n, id)),
                Gone::Missing => true,
            };
            return (may_deregister && !self.is_renamed(name, rows))
                .then(|| deregister(rows, own_node))
                .flatten();
        };
        if !is_live(member) {
            let moves = self.is_renamed(name, rows);
            return if moves { None } else { plan_member(member, rows, datacenter, own_node) };
        }
        // The catalog allows one node per ID, but live members can share an ID after cloning, or briefly after a rename. The node that
        // already has the ID in the catalog keeps it. If none has it, the member whose name sorts first gets it.
        let id = member.tag("id");
        let has = |rows: &NodeState| row_id(rows).eq_ignore_ascii_case(id);
        let first = || self.others(id, name).all(|m| *fold(&m.name) > *name);
        let ours = twins.is_empty() || (!twins.iter().any(has) && (has(rows) || first()));
        ours.then(|| plan_member(member, rows, datacenter, own_node)).flatten()
    }

    /// Whether the node's agent is alive under another name. The node's catalog rows will then move to that name.
    fn is_renamed(&self, name: &str, rows: &NodeState) -> bool {
        self.others(row_id(rows), name).next().is_some()
    }
}

fn row_id(rows: &NodeState) -> &str {
    rows.node.as_ref().map_or("", |n| n.id.as_str())
}

pub(crate) fn is_live(member: &Member) -> bool {
    matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
}

/// Returns `pool` without cloned servers, or `None` if it has none. Among live servers that share a node ID, only the one in the Raft
/// configuration is kept. Autopilot must not add a clone, which would vote with a different log.
pub(crate) fn without_clones(pool: &[Member], servers: &[RaftServer]) -> Option<Vec<Member>> {
    let mut chosen: BTreeMap<u128, &Member> = BTreeMap::new();
    let mut cloned = false;
    let living = || pool.iter().filter(|m| is_live(m));
    for member in living() {
        let Some((id, server)) = member.server().and_then(|s| Some((server_id(&s.id)?, s))) else { continue };
        match chosen.get(&id) {
            None => {
                chosen.insert(id, member);
            }
            Some(_) => {
                cloned = true;
                if servers.iter().any(|s| s.id == id && s.addr == server.rpc_addr) {
                    chosen.insert(id, member);
                }
            }
        }
    }
    let kept = |m: &&Member| {
        let id = m.server().filter(|_| is_live(m)).and_then(|s| server_id(&s.id));
        id.is_none_or(|id| chosen.get(&id).is_none_or(|c| c.name == m.name && c.addr == m.addr))
    };
    cloned.then(|| pool.iter().filter(kept).cloned().collect())
}
