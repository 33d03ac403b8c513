//! Sameness groups: partitions and peers whose services of the same name are interchangeable.
//!
//! A group belongs to one partition of one datacenter, while resolvers and intentions are replicated. A group that does not exist has
//! no members.

use crate::View;
use std::collections::BTreeSet;
use types::{
    Str,
    entry::{ConfigEntry, EntryBody, IntentionSource},
    names::fold,
};

/// A member of a group, or a consumer of an export. Names are in lower case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Member {
    /// A partition of this datacenter.
    Partition(Str),
    /// A peer of the group's partition.
    Peer(Str),
}

impl Member {
    /// Creates a member from whichever of `partition` and `peer` is set.
    pub fn new(partition: &str, peer: &str) -> Option<Self> {
        match (partition, peer) {
            ("", "") => None,
            (_, "") => Some(Self::Partition(fold(partition))),
            _ => Some(Self::Peer(fold(peer))),
        }
    }
}

/// The members of a group in failover order, each once.
pub fn members(group: &ConfigEntry) -> Vec<Member> {
    let EntryBody::SamenessGroup(body) = &group.body else { return Vec::new() };
    let local = body.include_local.then(|| Member::Partition(Str::new(group.tenancy.partition())));
    let listed = body.members.iter().filter_map(|m| Member::new(&m.partition, &m.peer));
    let mut seen = BTreeSet::new();
    local.into_iter().chain(listed).filter(|member| seen.insert(member.clone())).collect()
}

/// Whether an entry is a group with `DefaultForFailover`.
pub fn is_default(entry: &ConfigEntry) -> bool {
    matches!(&entry.body, EntryBody::SamenessGroup(body) if body.default_for_failover)
}

/// Returns the intention sources with each sameness group replaced by one source per member.
///
/// A source that names the peer or partition directly wins over a group. Among groups that share a member, the precedence is `deny`, then
/// L7 permissions, then `allow`.
pub fn expand_sources(view: &View<'_>, sources: &[IntentionSource]) -> Vec<IntentionSource> {
    let destination = view.tenancy();
    let key = |s: &IntentionSource| (fold(&s.peer), s.owner(destination), fold(&s.name));
    let (explicit, mut groups): (Vec<_>, Vec<_>) = sources.iter().partition(|s| s.sameness_group.is_empty());
    let mut out: Vec<IntentionSource> = explicit.into_iter().cloned().collect();
    let mut seen: BTreeSet<_> = out.iter().map(key).collect();
    groups.sort_by_key(|s| (s.action != "deny", s.action == "allow"));
    for source in groups {
        for member in view.group(&source.sameness_group) {
            let mut one = IntentionSource { sameness_group: Str::default(), ..source.clone() };
            match member {
                Member::Partition(name) if name == destination.partition() => {}
                Member::Partition(name) => one.partition = name,
                Member::Peer(name) => one.peer = name,
            }
            if seen.insert(key(&one)) {
                out.push(one);
            }
        }
    }
    out.sort_by_key(|s| -s.precedence);
    out
}
