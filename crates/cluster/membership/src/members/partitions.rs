//! Classifies and merges the members of partition pools, without I/O.

use std::collections::{BTreeMap, btree_map::Entry};
use types::{
    Str,
    member::{Member, MemberStatus, PARTITION_TAG},
    names::fold,
};

/// The gossip tag by which a server announces that it runs a separate pool for each partition.
pub(crate) const POOLS_TAG: &str = "pools";
/// Gossip tag that tells a partition's clients to also join the default pool, because some server does not run per-partition pools.
pub(crate) const FALLBACK_TAG: &str = "fallback";
/// Suffix of a server's name in a partition's pool, so that a client can use the same node name.
pub(crate) const SERVER_SUFFIX: &str = "@server";

/// Whether the member is a server.
pub fn is_server(member: &Member) -> bool {
    member.tag("role") == "consul"
}

/// Whether the member is a server that runs a pool for each partition.
pub(crate) fn has_pools(member: &Member) -> bool {
    is_server(member) && !member.tag(POOLS_TAG).is_empty()
}

/// Whether the member is a server that does not run per-partition gossip pools. A server that has left does not count; a failed one may
/// rejoin.
pub(crate) fn lacks_pools(member: &Member) -> bool {
    is_server(member) && !has_pools(member) && member.status != MemberStatus::Left
}

/// Whether a server accepts `member` from the gossip pool of `partition`. It accepts only that partition's clients, never servers or the
/// nodes of other partitions.
pub(crate) fn admit(partition: &str, member: &Member) -> bool {
    !is_server(member) && member.tag(PARTITION_TAG) == partition
}

/// The node name of a member.
pub fn node_name(member: &Member) -> &str {
    member.name.strip_suffix(SERVER_SUFFIX).filter(|_| has_pools(member)).unwrap_or(&member.name)
}

/// Combines the default pool with the admitted members of the partitions' pools, sorted by name.
///
/// A client that has changed pools appears in both. Its healthier status wins (alive, then failed, then left), so that leaving one pool
/// never deregisters a node that is still in the other. On a tie, the partition's pool wins.
pub(crate) fn merge<'a>(
    default: impl Iterator<Item = &'a Member>,
    pooled: impl Iterator<Item = &'a Member>,
) -> Vec<Member> {
    let rank = |member: &Member| match member.status {
        MemberStatus::Alive | MemberStatus::Leaving => 2,
        MemberStatus::Failed => 1,
        MemberStatus::Left | MemberStatus::None => 0,
    };
    let key = |member: &Member| (member.name.clone(), fold(member.tag(PARTITION_TAG)));
    let mut all: BTreeMap<(Str, Str), &Member> = default.map(|member| (key(member), member)).collect();
    for member in pooled {
        match all.entry(key(member)) {
            Entry::Occupied(other) if rank(other.get()) > rank(member) => {}
            Entry::Occupied(mut other) => *other.get_mut() = member,
            Entry::Vacant(free) => {
                free.insert(member);
            }
        }
    }
    all.into_values().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use MemberStatus::{Alive, Failed, Left};

    fn member(role: &str, partition: &str, port: u16, status: MemberStatus) -> Member {
        let tags = [("role", role), (PARTITION_TAG, partition)].map(|(k, v)| (k.into(), v.into())).into();
        Member { name: "n".into(), addr: ([10, 0, 0, 1], port).into(), tags, status }
    }

    #[test]
    fn a_pool_speaks_only_for_the_clients_of_its_partition() {
        assert!(admit("a", &member("node", "a", 1, Alive)));
        for (role, partition) in [("consul", "a"), ("consul", ""), ("node", "b"), ("node", "")] {
            assert!(!admit("a", &member(role, partition, 1, Alive)), "{role} {partition}");
        }
    }

    #[test]
    fn a_client_in_two_pools_is_listed_once_with_its_best_status() {
        for (in_default, in_pool, winner) in [
            (Left, Alive, 2),
            (Failed, Alive, 2),
            (Left, Failed, 2),
            (Alive, Alive, 2),
            (Alive, Failed, 1),
            (Failed, Left, 1),
        ] {
            let default = [member("node", "", 3, Failed), member("node", "a", 1, in_default)];
            let merged = merge(default.iter(), [member("node", "a", 2, in_pool)].iter());
            let ports: Vec<_> = merged.iter().map(|m| m.addr.port()).collect();
            assert_eq!(ports, [3, winner], "{in_default:?} {in_pool:?}");
        }
    }
}
