use super::*;
use crate::isolation::{
    Isolation,
    Verdict::{self, HandOver, Hold, Trust},
    witnesses,
};
use tokio::time::Instant;

/// Judges at each second, with `alive` of five members. A handover succeeds, and leadership returns at once.
fn verdicts<const N: usize>(alive: u8, steps: [(u64, bool); N]) -> [Verdict; N] {
    let members = Vec::from_iter((1..=5).map(|n| member(n, if n <= alive { Alive } else { Failed }, n <= 3)));
    let (mut isolation, start) = (Isolation::default(), Instant::now());
    steps.map(|(second, is_cut_off)| {
        let now = start + Duration::from_secs(second);
        let verdict = isolation.judge(is_cut_off, &members, now);
        if verdict == HandOver {
            isolation.handed_over = Some(now);
            isolation.begin_term();
        }
        verdict
    })
}

#[test]
fn a_leader_that_stays_cut_off_holds_failures_and_hands_over_rarely() {
    assert_eq!(
        verdicts(1, [(0, true), (1, true), (119, true), (120, true)]),
        [HandOver, Hold, Hold, HandOver]
    );
}

#[test]
fn the_member_list_gets_time_to_recover() {
    assert_eq!(verdicts(1, [(0, true), (1, true), (10, false), (11, false)]), [HandOver, Hold, Hold, Trust]);
}

#[test]
fn a_leader_that_keeps_most_members_alive_trusts_its_list_after_a_while() {
    assert_eq!(
        verdicts(4, [(0, true), (1, true), (60, true), (61, true), (62, false)]),
        [HandOver, Hold, Hold, Trust, Trust]
    );
}

#[test]
fn only_servers_that_gossip_lists_as_alive_or_failed_are_witnesses() {
    let members =
        [member(2, Alive, true), member(3, Failed, true), member(4, Left, true), member(5, Alive, false)];
    let found = witnesses(&members, &[2, 3, 4, 5, 6].map(id));
    assert_eq!(Vec::from_iter(found.iter().map(|witness| witness.addr)), [Some(members[0].addr), None]);
}
