//! Pools on a simulated network.

mod simnet;

use gossip::{Key, Keyring, Timing};
use simnet::{
    Sim, converged,
    faults::{Trouble, detect, false_alarm, pool},
    form, form_within,
};
use std::time::Duration;
use types::member::{Member, MemberStatus};

const MINUTE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_thousand_form_and_a_crash_is_seen_by_all() {
    let nodes = 1000;
    let mut sim = Sim::new(1, Timing::lan(), None);
    let formed = form(&mut sim, nodes, MINUTE).expect("all see all");
    let bytes = sim.bytes_sent() / nodes as u64;
    assert!(sim.failures.is_empty(), "{:?}", sim.failures);
    sim.crash(500);
    let seen = sim.run_until(MINUTE, |s| s.all_see(nodes - 1)).expect("the crash is seen");
    let name = Sim::name(500);
    assert!(sim.failures.iter().all(|(_, _, who)| *who == name), "nobody else");
    assert_eq!(sim.failures.len(), nodes - 1, "each says so once");
    println!("{nodes} nodes: all see all in {formed:?}, a crash in {seen:?}, {bytes} bytes sent per node");
    assert!(formed < Duration::from_secs(15), "{formed:?}");
    assert!(seen < Duration::from_secs(15), "{seen:?}");
}

fn lan(seed: u64) -> Sim {
    pool(seed, Timing::lan(), Duration::from_millis(20))
}

#[test]
fn five_of_63_are_known_dead_within_5_s_if_killed_and_7_s_if_silent() {
    for seed in 0..8 {
        let apart = 1 + seed as usize % 3;
        let (killed, silent) =
            (detect(lan(seed), 5, apart, Sim::kill), detect(lan(seed), 5, apart, Sim::crash));
        assert!(killed.known < SECOND * 5 && silent.known < SECOND * 7, "{seed}: {killed:?} {silent:?}");
    }
}

#[test]
fn detection_follows_the_settings_and_survives_wrong_clocks() {
    let declared = |timing| detect(pool(1, timing, Duration::ZERO), 1, 1, Sim::kill).declared;
    assert!(declared(Timing { suspicion_mult: 16, ..Timing::lan() }) > SECOND * 7);
    let fixed = declared(Timing { suspicion_mult: 8, suspicion_fixed: true, ..Timing::lan() });
    assert!(fixed > SECOND.mul_f64(8.0 * 63_f64.log10()) && fixed < SECOND * 17, "{fixed:?}");
    assert!(declared(Timing { probe_interval: SECOND * 4, ..Timing::lan() }) > SECOND * 8);
    assert!(detect(pool(1, Timing::lan(), MINUTE * 60), 5, 1, Sim::kill).known < SECOND * 10);
}

#[test]
fn paused_slow_and_lossy_members_are_not_declared_failed() {
    for trouble in [
        Trouble::Pause(SECOND.mul_f64(3.8)),
        Trouble::LossyHost(0.3),
        Trouble::LossyHostWithoutTcp(0.3),
        Trouble::SlowHost(SECOND * 2),
        Trouble::Saturated(SECOND),
        Trouble::Saturated(SECOND * 3),
    ] {
        for seed in 0..3 {
            assert_eq!(false_alarm(lan(seed), trouble), None, "{trouble:?}, seed {seed}");
        }
    }
    assert!(false_alarm(lan(0), Trouble::Pause(SECOND * 10)).is_some(), "a long pause is a failure");
}

#[test]
fn a_host_that_loses_most_packets_neither_fails_nor_declares_others_failed() {
    for seed in 0..10 {
        assert_eq!(false_alarm(lan(seed), Trouble::LossyHost(0.8)), None, "seed {seed}");
    }
}

fn large(seed: u64, nodes: usize) -> Sim {
    let mut sim = Sim::new(seed, Timing::lan(), None);
    converged(&mut sim, nodes);
    sim.run(SECOND * 2);
    sim
}

#[test]
fn a_large_pool_hears_of_a_single_join_at_once_and_of_many_in_batches() {
    let mut sim = large(1, 300);
    let single = form_within(&mut sim, 1, Duration::ZERO, MINUTE).expect("all see all");
    assert!(single <= SECOND / 5, "{single:?}");
    let (packets, exchanges) = (sim.packets, sim.exchanges);
    let took = form_within(&mut sim, 60, SECOND * 3, MINUTE).expect("all see all");
    let each = (sim.packets - packets) / sim.cores.len() as u64;
    assert!(took < SECOND * 6 && each < 90, "{took:?}, {each} packets for each member");
    assert!(sim.exchanges - exchanges < 80, "{}", sim.exchanges - exchanges);
}

#[test]
fn joins_reach_a_large_pool_despite_loss_and_a_contact_that_dies() {
    let mut sim = large(2, 100);
    sim.loss = 0.1;
    form(&mut sim, 30, SECOND * 10).expect("all see all");
    let joining = [sim.start(), sim.start()];
    for i in joining {
        sim.join(i, 50);
        sim.run(SECOND / 50);
    }
    sim.crash(50);
    let knows = |sim: &Sim, by| sees(sim, by, &Sim::name(joining[1])).is_some();
    assert!(!knows(&sim, 0), "the contact still held the second join");
    sim.run_until(SECOND * 30, |s| s.all_see(131)).expect("all see all but the contact");
    assert!(sim.failures.iter().all(|(_, _, who)| *who == Sim::name(50)), "{:?}", sim.failures);
}

#[test]
fn tags_that_change_while_the_join_is_held_reach_all_by_gossip() {
    let mut sim = large(4, 200);
    let joining = [sim.start(), sim.start()];
    for i in joining {
        sim.join(i, 0);
        sim.run(SECOND / 50);
    }
    sim.cores[joining[1]].set_tags([("colour".into(), "blue".into())].into()).unwrap();
    sim.drain(joining[1]);
    sim.run(SECOND * 2);
    assert!(sim.cores.iter().all(|c| c.members().iter().any(|m| m.tag("colour") == "blue")));
}

#[test]
fn two_large_pools_merge_by_state_exchanges() {
    let mut sim = Sim::new(3, Timing::lan(), None);
    (0..600).for_each(|_| _ = sim.start());
    sim.cores.chunks_mut(300).for_each(|pool| gossip::Core::converge(pool, Duration::ZERO));
    (0..600).for_each(|i| sim.drain(i));
    sim.join(0, 300);
    let took = sim.run_until(MINUTE, |s| s.all_see(600)).expect("all see all");
    assert!(took < SECOND * 8 && sim.packets < 600 * 40, "{took:?}, {} packets", sim.packets);
}

#[test]
fn the_answer_to_a_state_exchange_leaves_out_what_the_request_has() {
    let mut sim = large(1, 100);
    let request = sim.cores[1].sync_request(sim.now, false);
    let answer = sim.cores[2].handle_request(sim.now, &request).unwrap().body;
    assert!(answer.len() * 20 < request.len(), "{} of {} bytes", answer.len(), request.len());
}

#[test]
fn a_member_that_resumes_reads_refutations_before_it_judges() {
    let mut sim = lan(1);
    sim.hosts[10].paused_until = sim.now + SECOND.mul_f64(3.8);
    sim.run_until(MINUTE, |s| s.cores.iter().any(|c| c.counters().probes_failed > 0)).expect("suspected");
    sim.run(SECOND);
    sim.hosts[40].paused_until = sim.now + SECOND * 10;
    sim.run(SECOND * 15);
    assert!(sim.cores[10].counters().suspicions_refuted > 0);
    assert!(sim.failures.iter().all(|(_, _, who)| *who == Sim::name(40)), "{:?}", sim.failures);
}

#[test]
fn an_idle_member_wakes_only_to_probe() {
    let mut sim = Sim::new(1, Timing::lan(), None);
    converged(&mut sim, 200);
    assert!(sim.all_see(200));
    sim.run(SECOND * 10);
    assert!((1900..2200).contains(&sim.wakeups), "{}", sim.wakeups);
    assert!((3900..=4000).contains(&sim.packets), "a ping and its ack each second: {}", sim.packets);
}

#[test]
fn a_refreshed_list_follows_joins_tags_failures_and_reaping() {
    let mut sim = Sim::new(1, Timing::lan(), None);
    let (mut list, mut version) = (Vec::new(), 0);
    let mut check = |sim: &Sim, members: usize| {
        let (before, mut changed) = (Vec::clone(&list), Vec::new());
        sim.cores[0].refresh_members(&mut list, version, |member| changed.push(member.clone()));
        let mut differing = before.iter().chain(&list).filter(|m| before.contains(m) != list.contains(m));
        assert!(differing.all(|member| changed.contains(member)), "{before:?}, {list:?}, {changed:?}");
        version = sim.cores[0].version();
        assert_eq!((&list, list.len()), (&sim.cores[0].members(), members));
    };
    form(&mut sim, 3, MINUTE).expect("all see all");
    check(&sim, 3);
    form(&mut sim, 1, MINUTE).expect("all see all");
    sim.cores[2].set_tags([("colour".into(), "blue".into())].into()).unwrap();
    sim.drain(2);
    sim.run(SECOND);
    check(&sim, 4);
    sim.cores[1].leave(sim.now);
    sim.drain(1);
    sim.run(SECOND * 5);
    (1..4).for_each(|i| sim.crash(i));
    // Members that left are remembered for 24 hours, and failed ones for 72.
    for (hours, members) in [(23, 4), (2, 3), (46, 3), (2, 1)] {
        sim.run(MINUTE * 60 * hours);
        check(&sim, members);
    }
}

#[test]
fn a_member_that_restarts_without_joining_is_found_unless_it_left() {
    for leaves in [false, true] {
        let mut sim = Sim::new(1, Timing::lan(), None);
        form(&mut sim, 4, MINUTE).expect("all see all");
        if leaves {
            sim.cores[3].leave(sim.now);
            sim.drain(3);
            sim.run(SECOND * 5);
        }
        sim.crash(3);
        sim.run_until(MINUTE, |s| s.all_see(3)).expect("it is gone");
        sim.start_as(&Sim::name(3), Sim::addr(3), 2000);
        assert_eq!(sim.run_until(MINUTE, |s| s.all_see(4)).is_some(), !leaves);
    }
}

#[test]
fn five_percent_loss_makes_no_false_failure() {
    let nodes = 150;
    let mut sim = Sim::new(2, Timing::lan(), None);
    sim.loss = 0.05;
    form(&mut sim, nodes, MINUTE).expect("all see all");
    sim.run(MINUTE * 5);
    assert!(sim.failures.is_empty(), "{:?}", sim.failures);
    assert!(sim.all_see(nodes));
    let refuted: u64 = sim.cores.iter().map(|c| c.counters().suspicions_refuted).sum();
    let failed: u64 = sim.cores.iter().map(|c| c.counters().probes_failed).sum();
    println!("{failed} probes failed, {refuted} suspicions refuted");
}

#[test]
fn a_split_is_seen_and_heals() {
    let nodes = 60;
    let mut sim = Sim::new(3, Timing::lan(), None);
    form(&mut sim, nodes, MINUTE).expect("all see all");
    for (i, side) in sim.side.iter_mut().enumerate().take(nodes) {
        *side = u8::from(i >= 20);
    }
    sim.run_until(MINUTE * 3, |s| {
        (0..20).all(|i| s.cores[i].count(MemberStatus::Alive) == 20)
            && (20..nodes).all(|i| s.cores[i].count(MemberStatus::Alive) == 40)
    })
    .expect("each side sees the other fail");
    sim.side.fill(0);
    let healed = sim.run_until(MINUTE * 3, |s| s.all_see(nodes)).expect("the halves find each other");
    println!("healed in {healed:?}");
    let before = sim.failures.len();
    sim.run(MINUTE);
    assert!(sim.all_see(nodes));
    assert_eq!(sim.failures.len(), before, "and stay together");
}

#[test]
fn small_pools_of_encrypted_members_leave_rejoin_and_move() {
    let ring = Keyring::new(Key::from_bytes(&[7; 16]).unwrap());
    let mut sim = Sim::new(4, Timing::lan(), Some(ring));
    form(&mut sim, 5, MINUTE).expect("all see all");
    // The member leaves.
    let now = sim.now;
    sim.cores[4].leave(now);
    sim.drain(4);
    sim.run_until(MINUTE, |s| (0..4).all(|i| s.cores[i].count(MemberStatus::Left) == 1))
        .expect("seen as left");
    assert!(sim.failures.is_empty(), "{:?}", sim.failures);
    sim.crash(4);
    // The member returns at its old address, without saved state.
    let back = sim.start_as(&Sim::name(4), Sim::addr(4), 2);
    sim.join(back, 0);
    sim.run_until(MINUTE, |s| s.all_see(5)).expect("back");
    assert!(sim.cores[back].id().bump() > 1000, "it learned that there was a later run");
    assert!(sim.failures.is_empty(), "its return is no failure: {:?}", sim.failures);
    // The member crashes, and returns at a new address under the same name.
    sim.crash(back);
    sim.run_until(MINUTE, |s| s.all_see(4)).expect("failed");
    let moved = sim.start_as(&Sim::name(4), Sim::addr(77), 3);
    sim.join(moved, 1);
    sim.run_until(MINUTE, |s| s.all_see(5)).expect("under the new address");
    for core in &sim.cores[..4] {
        let member = core.members().into_iter().find(|m| m.name == Sim::name(4)).unwrap();
        assert_eq!(member.addr, Sim::addr(77));
    }
    // The member fails, and is force-left and pruned.
    sim.crash(moved);
    sim.run_until(MINUTE, |s| s.all_see(4)).expect("failed again");
    let now = sim.now;
    assert!(!sim.cores[0].force_leave(now, "nobody", false));
    assert!(sim.cores[0].force_leave(now, &Sim::name(4), false));
    sim.drain(0);
    sim.run_until(MINUTE, |s| (0..4).all(|i| s.cores[i].count(MemberStatus::Left) == 1))
        .expect("left everywhere");
    let now = sim.now;
    assert!(sim.cores[2].force_leave(now, &Sim::name(4), true));
    sim.drain(2);
    sim.run_until(MINUTE, |s| (0..4).all(|i| s.cores[i].members().len() == 4)).expect("forgotten everywhere");
    sim.run(MINUTE * 2);
    assert!((0..4).all(|i| sim.cores[i].members().len() == 4), "and stays so");
}

#[test]
fn a_name_conflict_is_reported_on_both_sides() {
    let mut sim = Sim::new(5, Timing::lan(), None);
    form(&mut sim, 3, MINUTE).expect("all see all");
    let twin = sim.start_as(&Sim::name(1), Sim::addr(9), 1);
    let mut reports = Vec::new();
    sim.join(twin, 0);
    let end = sim.now + MINUTE;
    while sim.now < end && reports.len() < 4 {
        let until = sim.now + Duration::from_millis(1);
        while sim.step(until) {}
        reports.append(&mut sim.conflicts);
    }
    let ours: Vec<usize> = reports.iter().filter(|(_, c)| c.ours).map(|(i, _)| *i).collect();
    assert!(ours.contains(&1) && ours.contains(&twin), "{reports:?}");
    assert!(reports.iter().any(|(i, _)| *i == 0), "others see it, too");
    let first = sim.cores[0].members().into_iter().find(|m| m.name == Sim::name(1)).unwrap();
    assert_eq!(first.addr, Sim::addr(1), "whoever was first keeps the name");
    // Once the member that holds the name has failed, the conflicting member takes the name over.
    sim.crash(1);
    sim.run_until(MINUTE, |s| {
        s.cores[0].members().iter().any(|m| m.addr == Sim::addr(9) && m.status == MemberStatus::Alive)
    })
    .expect("the other one has it now");
}

/// A clone of member 1 joins, and in some seeds gives up the node name. Then either the clone or the original stops, after a varying delay.
#[test]
fn the_survivor_of_a_member_and_its_clone_has_the_name() {
    for seed in 0..24 {
        let (yields, original_ends, after) = (seed % 2 == 0, seed / 2 % 2 == 0, [1, 8, 40][seed / 4 % 3]);
        let mut sim = Sim::new(seed as u64, Timing::lan(), None);
        form(&mut sim, 4, MINUTE).expect("all see all");
        let is_at = |sim: &Sim, addr| {
            let holds =
                |m: &Member| m.name == Sim::name(1) && m.addr == addr && m.status == MemberStatus::Alive;
            [0, 2, 3].iter().all(|i| sim.cores[*i].members().iter().any(holds))
        };
        let clone = sim.start_with_id(&Sim::name(1), Sim::addr(9), 2000, 1);
        sim.join(clone, seed % 3);
        sim.run_until(MINUTE, |s| s.cores[clone].predecessor().is_some()).expect("the clone meets it");
        assert_eq!(sim.cores[clone].predecessor().unwrap().addr(), Sim::addr(1));
        if yields {
            sim.cores[clone].set_original(Some(Sim::addr(1))).unwrap();
            sim.drain(clone);
            sim.run(Duration::from_secs(3));
            assert!(is_at(&sim, Sim::addr(1)) && sim.failures.is_empty(), "seed {seed}");
        }
        sim.run(Duration::from_secs(after));
        assert_eq!(sim.cores[1].predecessor(), None, "seed {seed}");
        let (ends, survivor) = if original_ends { (1, Sim::addr(9)) } else { (clone, Sim::addr(1)) };
        sim.crash(ends);
        sim.run(MINUTE);
        assert!(is_at(&sim, survivor), "seed {seed}");
        assert!(!original_ends || sim.cores[clone].predecessor().is_none(), "seed {seed}");
    }
}

#[test]
fn tags_reach_everybody_under_churn() {
    let mut sim = Sim::new(6, Timing::lan(), None);
    form(&mut sim, 100, MINUTE).expect("all see all");
    // A flood of updates, and in the middle of it a change of tags.
    for i in 100..200 {
        let new = sim.start();
        sim.join(new, i % 100);
    }
    let mut tags = sim.cores[50].local_member().tags;
    tags.insert("colour".into(), "blue".into());
    sim.cores[50].set_tags(tags).unwrap();
    sim.drain(50);
    let seen = sim
        .run_until(MINUTE, |s| s.cores.iter().all(|c| c.members().iter().any(|m| m.tag("colour") == "blue")))
        .expect("everybody sees the new tag");
    println!("tags seen by all in {seen:?}");
    assert!(seen < Duration::from_secs(10), "{seen:?}");
}

#[test]
fn one_seed_one_trace() {
    let run = |seed| {
        let mut sim = Sim::new(seed, Timing::lan(), None);
        sim.loss = 0.02;
        form(&mut sim, 40, MINUTE);
        sim.crash(7);
        sim.run(MINUTE);
        (sim.trace, sim.packets, sim.failures)
    };
    assert_eq!(run(11), run(11));
    assert_ne!(run(11).0, run(12).0);
}

#[test]
fn a_user_event_reaches_all_once_and_those_who_missed_it_but_nobody_who_joins_later() {
    let nodes = 100;
    let mut sim = Sim::new(11, Timing::lan(), None);
    form(&mut sim, nodes, MINUTE).expect("all see all");
    sim.loss = 0.2;
    sim.side[7] = 1;
    sim.fire(3, "deploy");
    let took = sim.run_until(MINUTE, |s| s.deliveries("deploy").0 == nodes - 1).expect("all are told");
    println!("{nodes} nodes told in {took:?} at 20 % loss");
    assert_eq!(sim.deliveries("deploy").1, nodes - 1, "once each");
    // Once gossip stops retransmitting an event, push/pull delivers it.
    sim.run(MINUTE);
    sim.side[7] = 0;
    sim.run_until(MINUTE * 5, |s| s.deliveries("deploy").0 == nodes).expect("whoever was away is told, too");
    let new = sim.start();
    sim.join(new, 50);
    sim.run_until(MINUTE, |s| s.all_see(nodes + 1)).expect("the new one is seen");
    sim.run(MINUTE * 2);
    assert_eq!(sim.deliveries("deploy"), (nodes, nodes), "the new one does not hear of old events");
    sim.fire(50, "second");
    sim.run_until(MINUTE, |s| s.deliveries("second").0 == nodes + 1).expect("but of new ones");
    sim.fire(new, "third");
    sim.run_until(MINUTE, |s| s.deliveries("third").0 == nodes + 1).expect("and is heard");
}

#[test]
fn coordinates_tell_sites_apart() {
    let nodes = 30;
    let mut sim = Sim::new(12, Timing::lan(), None);
    sim.sites = 2;
    form(&mut sim, nodes, MINUTE).expect("all see all");
    sim.run(MINUTE * 5);
    let at = |i: usize| *sim.cores[i].coordinate().unwrap();
    let (mut near, mut far) = (Vec::new(), Vec::new());
    for a in 0..nodes {
        for b in 0..a {
            let list = if a % 2 == b % 2 { &mut near } else { &mut far };
            list.push(at(a).round_trip(&at(b)).as_secs_f64() * 1000.0);
        }
    }
    let median = |list: &mut Vec<f64>| {
        list.sort_by(f64::total_cmp);
        list[list.len() / 2]
    };
    let (near, far) = (median(&mut near), median(&mut far));
    println!(
        "median estimates: {near:.1} ms within a site (1.4 true), {far:.1} ms between sites (41.4 true)"
    );
    assert!(near < 6.0 && (30.0..55.0).contains(&far), "{near} {far}");
    let other = sim.cores[1].id().addr();
    assert!(sim.cores[0].coordinate_of(other).is_some(), "who was probed is known");
}

/// Kills member `i`, and starts another agent at the same address. With `with_its_id`, the new agent also has the same node ID.
fn restart_as(sim: &mut Sim, i: usize, name: &str, with_its_id: bool) -> usize {
    let (addr, tags) = (sim.cores[i].id().addr(), sim.cores[i].local_member().tags);
    sim.crash(i);
    let next = sim.start_as(name, addr, 2000);
    if with_its_id {
        sim.cores[next].set_tags(tags).expect("they fitted before");
        sim.drain(next);
    }
    sim.join(next, 0);
    next
}

fn sees(sim: &Sim, by: usize, name: &str) -> Option<MemberStatus> {
    sim.cores[by].members().iter().find(|m| m.name == name).map(|m| m.status)
}

#[test]
fn a_renamed_member_does_not_fail_and_one_that_lost_its_address_does() {
    let mut sim = Sim::new(6, Timing::lan(), None);
    form(&mut sim, 4, MINUTE).expect("all see all");
    restart_as(&mut sim, 3, "renamed", true);
    sim.run_until(MINUTE, |s| {
        (0..3).all(|i| {
            sees(s, i, "renamed") == Some(MemberStatus::Alive) && sees(s, i, &Sim::name(3)).is_none()
        })
    })
    .expect("the new name alone");
    assert!(sim.failures.is_empty(), "{:?}", sim.failures);
    restart_as(&mut sim, 2, "another", false);
    sim.run_until(Duration::from_secs(10), |s| {
        (0..2).all(|i| {
            sees(s, i, "another") == Some(MemberStatus::Alive)
                && sees(s, i, &Sim::name(2)) == Some(MemberStatus::Failed)
        })
    })
    .expect("the machine that had the address is gone");
}

#[test]
fn a_name_that_waits_is_given_when_the_holder_loses_its_address() {
    let mut sim = Sim::new(7, Timing::lan(), None);
    form(&mut sim, 4, MINUTE).expect("all see all");
    let waits = sim.start_as(&Sim::name(3), Sim::addr(9), 1);
    sim.join(waits, 0);
    sim.run_until(MINUTE, |s| (0..3).all(|i| s.conflicts.iter().any(|(by, _)| *by == i)))
        .expect("two claim the name");
    restart_as(&mut sim, 3, "another", false);
    sim.run_until(MINUTE, |s| {
        (0..3).all(|i| {
            let members = s.cores[i].members();
            members.iter().any(|m| m.name == Sim::name(3) && m.addr == Sim::addr(9))
        })
    })
    .expect("the one that is left has the name");
}

#[test]
fn all_members_report_a_cloned_machine_with_the_same_name() {
    let mut sim = Sim::new(8, Timing::lan(), None);
    form(&mut sim, 4, MINUTE).expect("all see all");
    let copy = sim.start_as(&Sim::name(3), Sim::addr(9), 2000);
    let tags = sim.cores[3].local_member().tags;
    sim.cores[copy].set_tags(tags).expect("they fitted before");
    sim.drain(copy);
    sim.join(copy, 0);
    sim.run_until(MINUTE, |s| (0..5).all(|i| s.conflicts.iter().any(|(by, _)| *by == i)))
        .expect("all tell of it");
}

#[test]
fn a_restarted_member_gives_a_name_to_the_one_that_the_others_do() {
    let mut sim = Sim::new(9, Timing::lan(), None);
    form(&mut sim, 4, MINUTE).expect("all see all");
    // The member with the higher address starts first, so it wins the name conflict.
    let first = sim.start_as("twice", Sim::addr(99), 1000);
    sim.join(first, 0);
    sim.run(Duration::from_secs(5));
    let second = sim.start_as("twice", Sim::addr(9), 2000);
    sim.join(second, 0);
    sim.run(Duration::from_secs(5));
    let restarted = restart_as(&mut sim, 3, &Sim::name(3), true);
    sim.run(Duration::from_secs(5));
    for i in [0, 1, 2, restarted] {
        let holder = sim.cores[i].members().into_iter().find(|m| m.name == "twice").unwrap();
        assert_eq!(holder.addr, Sim::addr(99), "as {i} sees it");
    }
}
