//! Fault scenarios in a pool of 63 members, measuring detection time and false positives.

use super::{Sim, form};
use gossip::Timing;
use std::time::Duration;

const MEMBERS: usize = 63;
const TROUBLED: usize = MEMBERS / 2;
const MINUTE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

/// A pool that has just converged, at a random point of the probe interval.
pub fn pool(seed: u64, timing: Timing, skew: Duration) -> Sim {
    let mut sim = Sim::new(seed, timing, None);
    sim.stream_pings = true;
    sim.skew = skew;
    form(&mut sim, MEMBERS, MINUTE).expect("all see all");
    let wait = sim.up_to(SECOND);
    sim.run(SECOND + wait);
    sim
}

/// Failure detection times.
#[derive(Clone, Copy, Debug)]
pub struct Detection {
    /// Time until each dead member was declared failed by at least one survivor.
    pub declared: Duration,
    /// Time until every survivor knew of all failures.
    pub known: Duration,
}

/// Measures failure detection of `count` members, spaced `apart` addresses and stopped with `stop`. Panics on a false positive.
pub fn detect(mut sim: Sim, count: usize, apart: usize, stop: fn(&mut Sim, usize)) -> Detection {
    let (start, survivors) = (sim.now, MEMBERS - count);
    let dead = (0..MEMBERS).rev().step_by(apart).take(count);
    dead.clone().for_each(|i| stop(&mut sim, i));
    let known = sim.run_until(MINUTE, |s| s.all_see(survivors)).expect("all know");
    assert_eq!(sim.failures.len(), count * survivors, "no false alarm");
    let first = |i| sim.failures.iter().find(|(_, _, who)| *who == Sim::name(i)).map(|(at, ..)| *at - start);
    Detection { declared: dead.filter_map(first).max().unwrap_or_default(), known }
}

/// A fault that leaves every member running.
#[derive(Clone, Copy, Debug)]
pub enum Trouble {
    /// One host freezes for this long.
    Pause(Duration),
    /// One host loses this share of its packets in each direction.
    LossyHost(f64),
    /// As `LossyHost`, behind a firewall that rejects TCP.
    LossyHostWithoutTcp(f64),
    /// The whole network loses this fraction of packets.
    LossyNetwork(f64),
    /// One host's packets are delayed by up to this duration in each direction.
    SlowHost(Duration),
    /// Every process stalls again and again, each time for up to this long.
    Saturated(Duration),
}

/// The faulty host's role in a false positive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Alarm {
    /// The faulty host was declared failed.
    Accused,
    /// The faulty host declared another member failed.
    Accuser,
    /// The faulty host was not involved.
    Bystander,
}

/// Simulates `trouble` for 20 s and returns the failure detector's first false positive, if any.
pub fn false_alarm(mut sim: Sim, trouble: Trouble) -> Option<Alarm> {
    let host = &mut sim.hosts[TROUBLED];
    match trouble {
        Trouble::Pause(span) => host.paused_until = sim.now + span,
        Trouble::LossyHost(share) => host.loss = share,
        Trouble::LossyHostWithoutTcp(share) => (host.loss, host.refuses) = (share, true),
        Trouble::LossyNetwork(share) => sim.loss = share,
        Trouble::SlowHost(delay) => host.delay = delay,
        Trouble::Saturated(_) => {}
    }
    let end = sim.now + SECOND * 20;
    while sim.now < end && sim.failures.is_empty() {
        if let Trouble::Saturated(stall) = trouble {
            for i in 0..MEMBERS {
                if sim.hosts[i].paused_until < sim.now {
                    sim.hosts[i].paused_until = sim.now + sim.up_to(stall);
                }
            }
        }
        sim.run(SECOND / 10);
    }
    sim.failures.first().map(|(_, by, who)| match *by {
        TROUBLED => Alarm::Accuser,
        _ if *who == Sim::name(TROUBLED) => Alarm::Accused,
        _ => Alarm::Bystander,
    })
}
