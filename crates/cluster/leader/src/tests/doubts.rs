use super::*;
use crate::doubts::{Doubts, Node};
use tokio::time::Instant;
use types::Tenancy;

fn node(name: &str) -> Node {
    (Tenancy::default(), name.into())
}

/// The first second, from `start`, at which `name` may be marked.
fn end_of_wait(doubts: &Doubts, name: &str, start: Instant) -> Option<u64> {
    (0..200).find(|second| !doubts.awaits_refutation(&node(name), start + Duration::from_secs(*second)))
}

#[test]
fn a_failure_waits_from_when_the_leader_first_meets_it() {
    let members = [Member { name: "N1".into(), ..member(1, Failed, false) }, member(2, Alive, false)];
    let start = Instant::now();
    for (name, is_confirmed, end) in
        [("n1", false, 110), ("n1", true, 102), ("n2", false, 110), ("n2", true, 0)]
    {
        let mut doubts = Doubts::new(&members);
        let mut examine =
            |second| doubts.examine(&node(name), is_confirmed, start + Duration::from_secs(second));
        assert_eq!([examine(100), examine(101)], [end > 0, false]);
        assert_eq!(end_of_wait(&doubts, name, start), Some(end), "{name} {is_confirmed}");
        assert_eq!((doubts.contains(&node(name)), doubts.are_all_confirmed()), (end > 0, is_confirmed));
        assert!(!doubts.contains(&(Tenancy::new("other", ""), name.into())));
    }
}

#[test]
fn a_confirmation_ends_the_wait() {
    let (mut doubts, start) = (Doubts::default(), Instant::now());
    doubts.examine(&node("n1"), false, start);
    doubts.examine(&node("n1"), true, start);
    assert_eq!((end_of_wait(&doubts, "n1", start), doubts.are_all_confirmed()), (Some(0), true));
}

#[test]
fn the_next_failure_of_a_member_is_judged_anew() {
    let (mut doubts, start) = (Doubts::new(&[member(1, Failed, false)]), Instant::now());
    doubts.examine(&node("n1"), false, start);
    doubts.clear(&node("n1"));
    assert!(doubts.are_all_confirmed());
    assert!(!doubts.examine(&node("n1"), true, start));
    assert!(doubts.examine(&node("n1"), false, start + Duration::from_secs(5)));
    assert_eq!(end_of_wait(&doubts, "n1", start), Some(15));
}

#[test]
fn only_pending_nodes_stay_in_doubt() {
    let (mut doubts, nodes) = (Doubts::default(), ["n1", "n2"].map(node));
    for node in &nodes {
        doubts.examine(node, false, Instant::now());
    }
    doubts.retain(|node| *node == nodes[0]);
    assert_eq!(nodes.map(|node| doubts.contains(&node)), [true, false]);
}
