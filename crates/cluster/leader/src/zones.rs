//! Redundancy zones: each zone has one voter, and its other servers are standbys.
//!
//! While a whole zone is down, another zone gets an extra voter. A server without a zone counts as its own zone.

use crate::{membership::ServerId, upgrade::Version};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

/// A server that is eligible to be a Raft voter.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub id: ServerId,
    /// `None` if the server has no zone.
    pub zone: Option<Str>,
    pub voter: bool,
    pub alive: bool,
    /// Whether this is a learner that is ready for promotion.
    pub ready: bool,
    /// When the server became healthy, in milliseconds. `None` if it is unhealthy.
    pub healthy_since: Option<u64>,
    /// Whether the server's disk is full, unwritable or hung.
    pub refuses_data: bool,
    /// `None` if gossip does not list the server.
    pub version: Option<Version>,
    /// Whether this leader has seen the server as a non-voter with its current version.
    pub was_nonvoter: bool,
    /// Whether the server lacks its vote only because it was lost when another one was promoted.
    pub was_displaced: bool,
}

/// Planned changes to the voter set.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Plan {
    /// Learners to promote.
    pub promote: Vec<ServerId>,
    /// Voters that their zones do not need, in demotion order.
    pub surplus: Vec<ServerId>,
    /// The voter that should take over leadership.
    pub successor: Option<ServerId>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Zone {
    Named(Str),
    Own(ServerId),
}

/// Plans the voters from all servers in gossip or the Raft configuration. `leader` is never demoted.
pub(crate) fn plan(candidates: &[Candidate], leader: ServerId) -> Plan {
    if candidates.iter().all(|c| c.zone.is_none()) {
        return Plan {
            promote: candidates.iter().filter(|c| c.ready).map(|c| c.id).collect(),
            ..Plan::default()
        };
    }
    let zone_of = |c: &Candidate| c.zone.clone().map_or(Zone::Own(c.id), Zone::Named);
    let mut zones: BTreeMap<Zone, Vec<&Candidate>> = BTreeMap::new();
    for candidate in candidates {
        zones.entry(zone_of(candidate)).or_default().push(candidate);
    }
    // Prefer the leader, then the server that has been healthy the longest.
    let rank = |c: &Candidate| (c.id != leader, c.healthy_since.unwrap_or(u64::MAX), c.id);
    let mut kept = BTreeSet::new();
    let mut promote = Vec::new();
    // Count the zones with no live server, and the zones whose servers are not ready yet.
    let (mut lost, mut waiting) = (0, 0);
    for members in zones.values() {
        let votes = members.iter().filter(|c| c.voter && c.alive).min_by_key(|c| rank(c));
        let best_standby = || members.iter().filter(|c| !c.voter && c.ready).min_by_key(|c| rank(c));
        if let Some(voter) = votes {
            kept.insert(voter.id);
        } else if let Some(standby) = best_standby() {
            promote.push(standby.id);
        } else if members.iter().all(|c| !c.alive) {
            lost += 1;
        } else {
            waiting += 1;
        }
    }
    let mut extras: Vec<_> =
        candidates.iter().filter(|c| c.voter && c.alive && !kept.contains(&c.id)).collect();
    extras.sort_by_key(|c| rank(c));
    for _ in extras.len()..lost {
        let votes_in = |zone: &Zone| {
            let is_live_voter = |c: &&&Candidate| c.alive && (c.voter || promote.contains(&c.id));
            zones.get(zone).map_or(0, |members| members.iter().filter(is_live_voter).count())
        };
        let spare = candidates.iter().filter(|c| c.ready && !c.voter && !promote.contains(&c.id));
        match spare.min_by_key(|c| (votes_in(&zone_of(c)), rank(c))) {
            Some(spare) => promote.push(spare.id),
            None => break,
        }
    }
    // An extra voter stands in for a zone that has lost its voter. It becomes surplus only once that zone has a voter again.
    let surplus = extras.iter().skip(lost + waiting).rev().map(|c| c.id).collect();
    Plan { promote, surplus, successor: None }
}
