//! Decides whether the leader may act on its own member list. A leader that gossip has cut off lists every other agent as failed.

use crate::{
    autopilot::{is_alive, server_id},
    membership::ServerId,
};
use std::{net::SocketAddr, time::Duration};
use tokio::time::Instant;
use types::member::{Member, MemberStatus};

/// After this long, a leader that still lists most members as alive trusts its list. Only its connections to the servers are then blocked.
const DOUBT_MAX: Duration = Duration::from_secs(60);
/// How long the list gets to recover, once the leader reaches the servers again.
const SETTLE: Duration = Duration::from_secs(10);
/// The least time between two handovers of one server. All servers may be cut off.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(120);

/// A server that answers the leader in Raft, and so should answer in gossip too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Witness {
    /// Its gossip address, unless it is listed as failed.
    pub addr: Option<SocketAddr>,
}

/// The witnesses among the `answering` servers. Gossip says nothing about one that has left, or that it does not know.
pub(crate) fn witnesses(members: &[Member], answering: &[ServerId]) -> Vec<Witness> {
    let servers = Vec::from_iter(members.iter().filter(|member| member.server().is_some()));
    let witness = |&id: &ServerId| {
        let mut listed = servers.iter().filter(|member| server_id(member.tag("id")) == Some(id));
        let alive = listed.clone().find(|member| is_alive(member.status)).map(|member| member.addr);
        (alive.is_some() || listed.any(|member| member.status == MemberStatus::Failed))
            .then_some(Witness { addr: alive })
    };
    answering.iter().filter_map(witness).collect()
}

/// What the leader does with the failures in its member list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Trust,
    Hold,
    /// It holds them, and gives leadership to another server.
    HandOver,
}

/// It outlives a term, because leadership can return.
#[derive(Default, Debug)]
pub(crate) struct Isolation {
    /// When the leader was first and last found cut off.
    found: Option<(Instant, Instant)>,
    pub(crate) handed_over: Option<Instant>,
    is_holding: bool,
}

impl Isolation {
    pub(crate) fn begin_term(&mut self) {
        (self.found, self.is_holding) = (None, false);
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.is_holding
    }

    /// `is_cut_off` says whether most witnesses are out of reach.
    pub(crate) fn judge(&mut self, is_cut_off: bool, members: &[Member], now: Instant) -> Verdict {
        let count = |wanted| members.iter().filter(|member| member.status == wanted).count();
        let verdict = match self.found {
            Some((_, last)) if !is_cut_off && now < last + SETTLE && self.is_holding => Verdict::Hold,
            _ if !is_cut_off => {
                self.found = None;
                Verdict::Trust
            }
            found => {
                let first = found.map_or(now, |(first, _)| first);
                self.found = Some((first, now));
                if now >= first + DOUBT_MAX && count(MemberStatus::Alive) > count(MemberStatus::Failed) {
                    Verdict::Trust
                } else if self.handed_over.is_none_or(|at| now >= at + HANDOVER_INTERVAL) {
                    Verdict::HandOver
                } else {
                    Verdict::Hold
                }
            }
        };
        self.is_holding = verdict != Verdict::Trust;
        verdict
    }
}
