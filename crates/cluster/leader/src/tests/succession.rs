use super::{zones::divided, *};

const SECOND: Duration = Duration::from_secs(1);

/// Three voters, and the stable non-voter 4.
fn with_candidate() -> World {
    divided("....", 3)
}

#[test]
fn a_lost_voter_gives_up_its_vote_before_another_server_gets_one() {
    for (cleanup_dead_servers, min_quorum) in [(true, 0), (true, 3), (false, 0)] {
        let mut w = with_candidate();
        w.config = AutopilotConfig { cleanup_dead_servers, min_quorum, ..AutopilotConfig::default() };
        w.set(3, Failed);
        assert_eq!(w.at(10_000), [Action::Demote(id(3)), Action::Promote(id(4))]);
        w.settle(10_000);
        w.settle(30_000);
        assert_eq!(
            (w.voters(), w.servers.len()),
            ([1, 2, 4].into(), if cleanup_dead_servers { 3 } else { 4 })
        );
        // It was only slow to restart.
        w.set(3, Alive);
        w.settle(40_000);
        w.settle(60_000);
        assert_eq!(w.voters(), [1, 2, 3, 4].into());
    }
}

#[test]
fn a_silent_voter_delays_a_promotion_for_a_bounded_time() {
    let swap = vec![Action::Demote(id(3)), Action::Promote(id(4))];
    for (status, silence, expected) in [
        (Alive, 1, vec![Action::Promote(id(4))]),
        (Alive, 2, vec![]),
        (Alive, 19, vec![]),
        (Alive, 20, swap.clone()),
        (Failed, 0, vec![Action::Promote(id(4))]),
        (Failed, 2, vec![]),
        (Failed, 3, swap),
        (Left, 3, vec![Action::Remove(id(3), RemoveReason::Left), Action::Promote(id(4))]),
    ] {
        let mut w = with_candidate();
        w.set(3, status);
        w.silences.insert(id(3), silence * SECOND);
        assert_eq!(w.at(10_000), expected, "{status:?}, silent for {silence} s");
    }
}

#[test]
fn every_voter_must_have_answered_since_the_candidate_appeared() {
    let mut w = voters_of_which_failed(3, &[]);
    w.config.server_stabilization_time_ns = 0;
    w.members.push(member(4, Alive, true));
    assert_eq!(w.at(5_000), [Action::AddLearner(id(4), addr(4))]);
    w.servers.push(raft(4, false));
    for (silence_ms, expected) in [(300, vec![]), (100, vec![Action::Promote(id(4))])] {
        w.silences.insert(id(3), Duration::from_millis(silence_ms));
        assert_eq!(w.at(5_200), expected);
    }
}

#[test]
fn each_promotion_displaces_one_lost_voter_and_needs_a_quorum() {
    let mut w = divided("abcdee", 5);
    w.config.cleanup_dead_servers = false;
    (4..=5).for_each(|n| w.set(n, Failed));
    w.silences.insert(id(4), 9 * SECOND);
    assert_eq!(w.at(10_000), [Action::Demote(id(5)), Action::Promote(id(6))], "the one of its zone");
    w.config.redundancy_zone_tag = Str::default();
    assert_eq!(w.at(10_000), [Action::Demote(id(4)), Action::Promote(id(6))], "the one that was lost first");
    w.set(3, Failed);
    assert_eq!(w.at(10_000), []);
}

/// Server 4 has taken the name of the voter 3, which gossip therefore no longer lists.
fn with_namesake(silence: Duration) -> World {
    let mut w = voters_of_which_failed(3, &[]);
    w.expect = 3;
    w.members[2] = Member { name: "n3".into(), ..member(4, Alive, true) };
    w.silences.insert(id(3), silence);
    assert_eq!(w.at(1_000), [Action::AddLearner(id(4), addr(4))]);
    w.servers.push(RaftServer { name: "n3".into(), ..raft(4, false) });
    w
}

#[test]
fn a_server_whose_name_was_taken_gets_no_grace_period() {
    let mut w = with_namesake(5 * SECOND);
    assert_eq!(w.at(2_000), [Action::Remove(id(3), RemoveReason::Dead), Action::Promote(id(4))]);
    w.config.min_quorum = 3;
    assert_eq!(w.at(2_000), [Action::Demote(id(3)), Action::Promote(id(4))]);
    w.config = AutopilotConfig { cleanup_dead_servers: false, ..AutopilotConfig::default() };
    assert_eq!(w.at(2_000), [Action::Demote(id(3)), Action::Promote(id(4))]);
}

#[test]
fn a_new_leader_gives_each_voter_time_to_answer() {
    let mut w = with_namesake(Duration::ZERO);
    w.stability = Stability::default();
    let good = ServerHealth { last_contact: Duration::ZERO, lag: 0, is_detached: false };
    let health = [1, 2, 4].map(|n| (id(n), good)).into();
    let swap = vec![Action::Remove(id(3), RemoveReason::Dead), Action::Promote(id(4))];
    for (now_ms, expected) in [(0, vec![]), (999, vec![]), (1_000, swap)] {
        assert_eq!(
            w.with_view(&health, |view, stability| plan_membership(view, stability, now_ms)),
            expected
        );
    }
}

#[test]
fn a_server_that_answers_stays_whoever_has_its_name_address_or_id() {
    let mut w = with_namesake(Duration::ZERO);
    w.settle(2_000);
    w.settle(120_000);
    assert_eq!(w.voters(), [1, 2, 3, 4].into());
    let at_its_address = Member { addr: member(3, Alive, true).addr, ..member(4, Alive, true) };
    for impostor in [at_its_address, member(3, Alive, false)] {
        let mut w = voters_of_which_failed(3, &[]);
        w.members[2] = impostor;
        w.silences.insert(id(3), Duration::ZERO);
        w.settle(1_000);
        w.settle(120_000);
        assert!(w.voters().contains(&3));
    }
}
