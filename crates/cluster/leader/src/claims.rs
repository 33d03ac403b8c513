//! Who a node of the catalog belongs to: a member is known by name, id and address, and each can be claimed by several.

use crate::{
    autopilot::server_id,
    membership::RaftServer,
    reconcile::{deregister, has_id, plan_member},
};
use std::collections::BTreeMap;
use types::{
    DatacenterName, Str,
    command::Command,
    member::{Member, MemberStatus},
    names::fold,
    query::NodeState,
};

/// Why a node without a member may go.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Gone {
    /// Nothing says that it may.
    Unknown,
    /// The member with this node id was forgotten.
    Reaped(Str),
    /// Full passes have found none for long enough.
    Missing,
}

/// The members of a pool by what they claim.
pub(crate) struct Claims<'a> {
    /// By folded name: the catalog knows no case.
    names: BTreeMap<Str, Vec<&'a Member>>,
    /// By folded node id, living ones alone.
    ids: BTreeMap<Str, Vec<&'a Member>>,
}

impl<'a> Claims<'a> {
    pub(crate) fn new(pool: impl IntoIterator<Item = &'a Member>) -> Self {
        let (mut names, mut ids) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for member in pool {
            names.entry(fold(&member.name)).or_default().push(member);
            if lives(member) && !member.tag("id").is_empty() {
                ids.entry(fold(member.tag("id"))).or_default().push(member);
            }
        }
        Self { names, ids }
    }

    /// The member that the node `name` belongs to. Of several living ones it is the one that the catalog has already, so that
    /// a new leader, which may have met them in another order, does not give the node to another machine.
    fn holder(&self, name: &str, rows: &NodeState) -> Option<&'a Member> {
        let node_id = row_id(rows);
        // The first of those that are alike.
        let claimants = self.names.get(name)?.iter().rev();
        claimants.max_by_key(|m| (lives(m), m.tag("id").eq_ignore_ascii_case(node_id))).copied()
    }

    /// Whether a living member has the folded name `name`.
    pub(crate) fn is_alive(&self, name: &str) -> bool {
        self.names.get(name).is_some_and(|members| members.iter().any(|m| lives(m)))
    }

    /// Living members of other names that have the node id `id`.
    fn others<'b>(&'b self, id: &str, name: &'b str) -> impl Iterator<Item = &'a Member> + use<'a, 'b> {
        let named = self.ids.get(&fold(id)).into_iter().flatten().copied();
        named.filter(move |m| *fold(&m.name) != *name)
    }

    /// Folded names under which those live whose nodes are among `nodes`, whose members do not: a renamed member takes its node
    /// with it.
    pub(crate) fn heirs(&self, nodes: &BTreeMap<Str, Gone>) -> Vec<Str> {
        let mut heirs = Vec::new();
        for (name, gone) in nodes {
            let reaped = if let Gone::Reaped(id) = gone { Some(id.as_str()) } else { None };
            let dead = self.names.get(name).into_iter().flatten().filter(|m| !lives(m)).map(|m| m.tag("id"));
            let found = dead.chain(reaped).flat_map(|id| self.others(id, name));
            heirs.extend(found.map(|m| fold(&m.name)));
        }
        heirs
    }

    /// Those whose nodes have to be known to decide on the node `name`: living members with the id of the one that has the name.
    pub(crate) fn twins(&self, name: &str, rows: &NodeState) -> Vec<&'a Member> {
        let holder = self.holder(name, rows).filter(|m| lives(m));
        holder.into_iter().flat_map(|m| self.others(m.tag("id"), name)).collect()
    }

    /// What to write about the node of the folded name `name`, whose rows are `rows`. `twins` are the rows of [`Self::twins`].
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
            let goes = match gone {
                Gone::Unknown => false,
                Gone::Reaped(id) => rows.node.as_ref().is_some_and(|n| has_id(n, id)),
                Gone::Missing => true,
            };
            return (goes && !self.lives_elsewhere(name, rows)).then(|| deregister(rows, own_node)).flatten();
        };
        if !lives(member) {
            let moves = self.lives_elsewhere(name, rows);
            return if moves { None } else { plan_member(member, rows, datacenter, own_node) };
        }
        // Two agents have one id, or one moved and took another name, and its past has not been found dead. There is one node
        // for an id: it stays whose it is, and is the first one's if it is nobody's.
        let id = member.tag("id");
        let has = |rows: &NodeState| row_id(rows).eq_ignore_ascii_case(id);
        let first = || self.others(id, name).all(|m| *fold(&m.name) > *name);
        let ours = twins.is_empty() || (!twins.iter().any(has) && (has(rows) || first()));
        ours.then(|| plan_member(member, rows, datacenter, own_node)).flatten()
    }

    /// Whether the node's agent lives under another name, to which its rows will move.
    fn lives_elsewhere(&self, name: &str, rows: &NodeState) -> bool {
        self.others(row_id(rows), name).next().is_some()
    }
}

fn row_id(rows: &NodeState) -> &str {
    rows.node.as_ref().map_or("", |n| n.id.as_str())
}

/// Whether gossip counts it among the living.
pub(crate) fn lives(member: &Member) -> bool {
    matches!(member.status, MemberStatus::Alive | MemberStatus::Leaving)
}

/// The pool as autopilot may act on it. Of living servers with one node id (a machine was cloned) it is told of one alone: the one
/// that the Raft configuration has, because votes that are sent to another one would be those of a server with another log.
pub(crate) fn without_clones(pool: &[Member], servers: &[RaftServer]) -> Option<Vec<Member>> {
    let mut chosen: BTreeMap<u128, &Member> = BTreeMap::new();
    let mut cloned = false;
    let living = || pool.iter().filter(|m| lives(m));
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
        let id = m.server().filter(|_| lives(m)).and_then(|s| server_id(&s.id));
        id.is_none_or(|id| chosen.get(&id).is_none_or(|c| c.name == m.name && c.addr == m.addr))
    };
    cloned.then(|| pool.iter().filter(kept).cloned().collect())
}
