//! Decides which cluster owns a node. Does no I/O.

use super::node::Node;
use crate::shape::Origin;

/// The index of a cluster in a pair.
pub(super) type Side = usize;
const CONSUL: Side = 0;
const PRAETOR: Side = 1;
pub(super) const SIDES: [Origin; 2] = [Origin::Consul, Origin::Praetor];

/// What a cluster's gossip says of a name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Member {
    Unknown,
    /// It has failed or left.
    Gone,
    Alive,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Nothing,
    /// Make the other side's node a mirror of this side's.
    Mirror(Side),
    /// Make this side forget its member, for which its leader would deregister the mirror.
    Prune(Side),
    /// Delete this side's mirror.
    Delete(Side),
    /// Try again soon, for this reason.
    Wait(&'static str),
}

/// The step for a node that is already mirrored, which needs no look at gossip.
pub(super) fn usual(nodes: &[Node; 2]) -> Option<Step> {
    let is_mirrored = |side: &Side| {
        nodes[*side].is_original() && nodes[1 - side].is_mirror() && !nodes[1 - side].has_serf_check()
    };
    [CONSUL, PRAETOR].into_iter().find(is_mirrored).map(Step::Mirror)
}

pub(super) fn decide(nodes: &[Node; 2], members: [Member; 2]) -> Step {
    let is_original = |side: Side| nodes[side].is_original();
    let owner = match members {
        [Member::Alive, Member::Alive] => return Step::Wait("both clusters have a live agent of that name"),
        [Member::Alive, _] => CONSUL,
        [_, Member::Alive] => PRAETOR,
        // Both agents have failed, and each cluster says so itself.
        [_, Member::Gone] if is_original(CONSUL) && is_original(PRAETOR) => return Step::Nothing,
        // If Praetor has the node too, that is from the snapshot.
        _ if is_original(CONSUL) => CONSUL,
        [_, Member::Gone] if is_original(PRAETOR) => PRAETOR,
        // A node of Praetor without an agent may be one from the snapshot that Consul has removed since.
        _ => {
            let orphan = |side: &Side| nodes[*side].is_mirror() && !is_original(1 - side);
            return [CONSUL, PRAETOR].into_iter().find(orphan).map_or(Step::Nothing, Step::Delete);
        }
    };
    // Consul's leader can overlook the return of a member that was pruned minutes ago, and then adds `serfHealth` only at its next
    // reconciliation. Consul lists the node's services meanwhile, so Praetor must too.
    let is_registered = is_original(owner) && (owner == CONSUL || nodes[owner].has_serf_check());
    if members[owner] == Member::Alive && !is_registered {
        Step::Wait("its agent is alive, but has not registered")
    } else if members[1 - owner] == Member::Gone {
        Step::Prune(1 - owner)
    } else {
        Step::Mirror(owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::MIRROR_KEY;
    use serde_json::json;

    #[test]
    fn a_host_that_returns_to_consul_is_mirrored_before_it_has_a_serf_check() {
        let returned = Node::new(&json!({ "Node": { "Node": "n" } }), &json!([]), Origin::Praetor);
        let nodes = [returned, Node::default()];
        assert_eq!(decide(&nodes, [Member::Alive, Member::Gone]), Step::Prune(PRAETOR));
        assert_eq!(decide(&nodes, [Member::Alive, Member::Unknown]), Step::Mirror(CONSUL));
    }

    #[test]
    fn in_every_state_a_live_agent_wins_and_only_an_orphaned_mirror_is_deleted() {
        let marks = [
            Origin::Consul.mark("n"),
            Origin::Praetor.mark("n"),
            Origin::Consul.mark("m"),
            Origin::Praetor.mark("m"),
        ];
        let states = |side: Side| {
            let metas = marks.iter().map(|mark| json!({ MIRROR_KEY: mark })).chain([json!({})]);
            let shapes = metas.flat_map(|meta| {
                [json!([]), json!([{ "CheckID": "serfHealth" }])].map(|checks| {
                    Node::new(&json!({ "Node": { "Node": "N", "Meta": meta } }), &checks, SIDES[1 - side])
                })
            });
            Vec::from_iter(shapes.chain([Node::default()]).flat_map(|shape| {
                [Member::Unknown, Member::Gone, Member::Alive].map(|member| (shape.clone(), member))
            }))
        };
        let (old, new) = (states(CONSUL), states(PRAETOR));
        for (consul, praetor) in old.iter().flat_map(|a| new.iter().map(move |b| (a, b))) {
            let (nodes, members) = ([consul.0.clone(), praetor.0.clone()], [consul.1, praetor.1]);
            let step = decide(&nodes, members);
            let is_sound = match step {
                Step::Mirror(from) => nodes[from].is_original() && members[1 - from] == Member::Unknown,
                Step::Prune(side) => members[side] == Member::Gone && nodes[1 - side].is_original(),
                Step::Delete(side) => {
                    nodes[side].row["Meta"][MIRROR_KEY] == marks[1 - side]
                        && !nodes[1 - side].is_original()
                        && !members.contains(&Member::Alive)
                }
                Step::Nothing => !members.contains(&Member::Alive),
                Step::Wait(_) => members.contains(&Member::Alive),
            };
            assert!(is_sound, "{step:?} for {nodes:?} {members:?}");
        }
    }
}
