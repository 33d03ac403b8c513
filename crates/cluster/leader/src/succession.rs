//! Makes room for a new voter: a voter that is lost gives up its vote first.
//!
//! A lost voter still counts towards the quorum. Three voters of which one is lost tolerate no failure, and neither do four, so a promotion
//! beside it would restore nothing. Any lost voter counts as the predecessor, because a replacement need not share its name or address.

use crate::{
    autopilot::{GossipServer, MembershipView, is_alive, zones_of},
    membership::ServerId,
    stability::Stability,
};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

/// A server that has not answered the leader for this long is late, unless `last_contact_threshold` allows more.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// After this long without an answer it is lost, if gossip does not list it as alive either.
const LOST_AFTER: Duration = Duration::from_secs(3);
/// The same for a server that has not answered since the election, such as the previous leader, whose silence began earlier.
const LOST_SINCE_ELECTION_AFTER: Duration = Duration::from_secs(1);
/// After this long it is lost whatever gossip says, so that it cannot delay promotions forever.
const LOST_DESPITE_GOSSIP_AFTER: Duration = Duration::from_secs(20);

/// Whether a server of the Raft configuration answers the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Contact {
    /// The last answer came this long ago.
    Answering(Duration),
    /// It is too early to tell.
    Late,
    /// The server has been silent for this long.
    Lost(Duration),
}

/// The contact with each server of the Raft configuration.
pub(crate) struct Contacts(BTreeMap<ServerId, Contact>);

/// What must happen before a server is promoted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Precondition {
    /// Nothing: all voters answer.
    None,
    /// A late voter must answer or be lost, or a quorum must return.
    Wait,
    /// One of these voters must give up its vote. The most likely predecessor is first.
    Vacate(Vec<ServerId>),
}

impl Contacts {
    pub(crate) fn new(
        view: &MembershipView<'_>,
        gossip: &BTreeMap<ServerId, GossipServer>,
        stability: &Stability,
        now_ms: u64,
    ) -> Self {
        let late_after = LATE_AFTER.max(Duration::from_nanos(view.config.last_contact_threshold_ns));
        let contact = |id: ServerId| {
            let last_contact = view.health.get(&id).map(|health| health.last_contact);
            // A server that has never answered this leader has been unhealthy for as long as the leader has known it.
            let silence = last_contact.unwrap_or_else(|| stability.unchanged_for(id, false, now_ms));
            let is_listed_alive = gossip.get(&id).is_some_and(|seen| is_alive(seen.status));
            let lost_after = match last_contact {
                _ if is_listed_alive => LOST_DESPITE_GOSSIP_AFTER,
                Some(_) => LOST_AFTER,
                None => LOST_SINCE_ELECTION_AFTER,
            };
            if id == view.own_id {
                Contact::Answering(Duration::ZERO)
            } else if silence >= lost_after {
                Contact::Lost(silence)
            } else if last_contact.is_none() || silence > late_after {
                Contact::Late
            } else {
                Contact::Answering(silence)
            }
        };
        Self(view.servers.iter().map(|server| (server.id, contact(server.id))).collect())
    }

    pub(crate) fn is_lost(&self, id: ServerId) -> bool {
        matches!(self.0.get(&id), Some(Contact::Lost(_)))
    }

    pub(crate) fn is_late(&self, id: ServerId) -> bool {
        self.0.get(&id) == Some(&Contact::Late)
    }

    /// Counts the voters that are not lost.
    pub(crate) fn remaining_voters(&self, view: &MembershipView<'_>) -> usize {
        view.servers.iter().filter(|server| server.voter && !self.is_lost(server.id)).count()
    }

    /// Decides on the promotion of `candidate`, which appeared `listed_for` ago. A voter that has not answered since may be its predecessor.
    pub(crate) fn precondition(
        &self,
        view: &MembershipView<'_>,
        candidate: ServerId,
        listed_for: Duration,
    ) -> Precondition {
        let voters = || view.servers.iter().filter(|s| s.voter).filter_map(|s| self.0.get_key_value(&s.id));
        if voters().all(|(_, contact)| matches!(contact, Contact::Answering(ago) if *ago <= listed_for)) {
            return Precondition::None;
        }
        let zones = zones_of(view);
        let mut lost: Vec<_> = voters()
            .filter_map(|(id, contact)| match contact {
                Contact::Lost(silence) => {
                    Some((zones.get(id) != zones.get(&candidate), Reverse(silence), *id))
                }
                Contact::Answering(_) | Contact::Late => None,
            })
            .collect();
        if lost.is_empty() || lost.len() >= self.remaining_voters(view) {
            return Precondition::Wait;
        }
        lost.sort_unstable();
        Precondition::Vacate(lost.into_iter().map(|(.., id)| id).collect())
    }
}
