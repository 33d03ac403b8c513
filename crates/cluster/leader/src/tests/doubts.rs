use super::*;
use crate::{
    Evidence::{Own, Reported, Shared},
    doubts::{Doubts, Node, Step},
};
use tokio::time::Instant;
use types::Tenancy;

fn node(name: &str) -> Node {
    (Tenancy::default(), name.into())
}

/// The first second, from `start`, at which `node` may be marked.
fn end_of_wait(doubts: &Doubts, node: &Node, start: Instant) -> Option<u64> {
    (0..200).find(|second| doubts.step(node, true, true, start + Duration::from_secs(*second)) == Step::Mark)
}

#[test]
fn a_failure_waits_from_when_the_leader_first_meets_it() {
    let members = [Member { name: "N1".into(), ..member(1, Failed, false) }, member(2, Alive, false)];
    let start = Instant::now();
    for (name, evidence, end) in [
        ("n1", Own, 110),
        ("n1", Reported, 102),
        ("n1", Shared, 102),
        ("n2", Own, 110),
        ("n2", Reported, 102),
        ("n2", Shared, 0),
    ] {
        let mut doubts = Doubts::new(&members);
        let mut examine = |second| doubts.examine(&node(name), evidence, start + Duration::from_secs(second));
        assert_eq!([examine(100), examine(101)], [end > 0, false]);
        assert_eq!(end_of_wait(&doubts, &node(name), start), Some(end), "{name} {evidence:?}");
        assert_eq!((doubts.contains(&node(name)), doubts.are_all_confirmed()), (end > 0, evidence != Own));
        assert_eq!(end_of_wait(&doubts, &(Tenancy::new("other", ""), name.into()), start), Some(0));
    }
}

#[test]
fn a_confirmation_shortens_the_wait() {
    let (mut doubts, start) = (Doubts::default(), Instant::now());
    doubts.examine(&node("n1"), Own, start);
    doubts.examine(&node("n1"), Reported, start + Duration::from_secs(1));
    assert_eq!((end_of_wait(&doubts, &node("n1"), start), doubts.are_all_confirmed()), (Some(2), true));
}

#[test]
fn only_a_current_failure_in_a_trusted_list_is_marked() {
    let start = Instant::now();
    for (evidence, is_failed, is_trusted, step) in [
        (Shared, true, true, Step::Mark),
        (Shared, false, true, Step::Retry),
        (Shared, true, false, Step::Hold),
        (Own, true, true, Step::Mark),
        (Own, false, true, Step::Retry),
        (Own, true, false, Step::Retry),
    ] {
        let mut doubts = Doubts::default();
        doubts.examine(&node("n1"), evidence, start);
        assert_eq!(doubts.step(&node("n1"), is_failed, is_trusted, start + Duration::from_secs(60)), step);
    }
}

#[test]
fn the_next_failure_of_a_member_is_judged_anew() {
    let (mut doubts, start) = (Doubts::new(&[member(1, Failed, false)]), Instant::now());
    doubts.examine(&node("n1"), Own, start);
    doubts.clear(&node("n1"));
    assert!(doubts.are_all_confirmed());
    assert!(!doubts.examine(&node("n1"), Shared, start));
    assert!(doubts.examine(&node("n1"), Own, start + Duration::from_secs(5)));
    assert_eq!(end_of_wait(&doubts, &node("n1"), start), Some(15));
}

#[test]
fn only_pending_nodes_stay_in_doubt() {
    let (mut doubts, nodes, start) = (Doubts::default(), ["n1", "n2"].map(node), Instant::now());
    for node in &nodes {
        doubts.examine(node, Own, start);
    }
    doubts.retain(|node| *node == nodes[0]);
    assert_eq!(nodes.map(|node| end_of_wait(&doubts, &node, start)), [Some(10), Some(0)]);
}
