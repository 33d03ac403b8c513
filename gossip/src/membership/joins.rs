//! Dissemination of joins in a large pool.
//!
//! Gossiping each join separately would keep every member sending for as long as members arrive. Instead, the member that accepted the
//! joins (the *contact*) announces them in batches. Each other member fetches the joiners' tags, and relays the batch once: to the next
//! member in address order, and to random members.
//! If a batch is too large for UDP, the contact spreads an *invitation* to a push/pull instead.
//!
//! Earlier releases take part, because a batch is an ordinary gossip message and an invitation is an empty `Feed`.

use super::{Core, Leave, Output};
use crate::{NodeId, codec::WireCodec, queue::Queue, wire::Reader};
use foca::{Codec as _, Member, Message, State};
use std::{collections::BTreeSet, mem::take, time::Duration};

/// Maximum joins per batch. Fetching the member records of a larger batch could overflow a socket's buffer.
const BATCH_MAX: usize = 256;
/// After a push/pull that a peer requested, a member invites others to a push/pull if it learned at least this many new members.
const INVITATION_ADDED_MIN: usize = BATCH_MAX / 4;
/// Gossip intervals to wait for a batch's member records before relaying the batch anyway.
const RECORDS_WAIT: u32 = 5;
/// The factor by which the delay between two announced batches of joins grows while members keep joining.
const PAUSE_GROWTH: u32 = 5;

/// How this member learned that another member is alive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Via {
    /// From a gossiped update.
    Gossip,
    /// The member was learned in a push/pull with a peer that was not known to be alive.
    Introduction,
    /// The member was seen in a packet header or a routine push/pull, so announcing its join is not this member's job.
    Incidental,
}

/// A push/pull invitation that this member has not acted on yet.
#[derive(Clone, Copy, Debug)]
struct Invitation {
    from: NodeId,
    digest: u64,
    due: Duration,
}

/// The joins of new members that this member has yet to announce to the pool.
#[derive(Default)]
pub(super) struct Joins {
    /// Members that joined through this member, and have not been announced in a batch yet.
    held: BTreeSet<NodeId>,
    /// More members joined than fit in a batch.
    overflow: bool,
    release_at: Option<Duration>,
    /// When the last batch of joins was announced, and the delay before the next batch.
    released: Option<(Duration, Duration)>,
    /// The joiners in the last announced batch. Some of the pool does not know these members yet.
    newcomers: BTreeSet<NodeId>,
    /// New members that we saw before their join batch arrived. We must still relay them with that batch.
    early: BTreeSet<NodeId>,
    /// Newly joined members to relay to others. They are relayed once their names and tags have arrived, or at `batch_at` at the latest.
    batch: BTreeSet<NodeId>,
    batch_at: Option<Duration>,
    next_batch: Duration,
    invitation: Option<Invitation>,
    /// The member whose invitation to a push/pull was accepted most recently.
    inviter: Option<NodeId>,
    next_accept: Duration,
    /// Recently relayed join announcements. They are repeated only by piggybacking on other messages.
    pub(super) repeats: Queue,
}

impl Joins {
    pub(super) fn len(&self) -> usize {
        self.held.len() + usize::from(self.overflow) + self.batch.len() + self.repeats.len()
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let batch = self.batch_at.map(|at| at.max(self.next_batch));
        [self.release_at, batch, self.invitation.map(|i| i.due)].into_iter().flatten().min()
    }
}

impl Core {
    /// Applies `update`, and gossips it if it is new.
    pub(super) fn receive_update(&mut self, now: Duration, update: &Member<NodeId>, via: Via) {
        if self.is_large(0) {
            self.receive_batched(now, update, via);
        } else {
            self.update(now, update, true);
        }
    }

    /// The variant of [`Self::receive_update`] for large pools, in which joins are relayed in batches.
    pub(super) fn receive_batched(&mut self, now: Duration, update: &Member<NodeId>, via: Via) {
        let id = *update.id();
        if update.state() != State::Alive {
            return self.update(now, update, true);
        }
        let is_new = self.roster.node(&id.key()).is_none();
        self.update(now, update, !is_new);
        let joins = &mut self.joins;
        match via {
            Via::Gossip => {
                if joins.held.remove(&id) {
                    joins.newcomers.insert(id);
                } else if !joins.early.remove(&id) && !is_new {
                    return;
                }
                if joins.batch.len() < BATCH_MAX {
                    joins.batch.insert(id);
                }
                joins.batch_at.get_or_insert(now + self.timing.gossip_interval * RECORDS_WAIT);
            }
            Via::Introduction if is_new => {
                joins.overflow |= joins.held.len() >= BATCH_MAX;
                if !joins.overflow {
                    joins.held.insert(id);
                }
                joins.release_at.get_or_insert(joins.released.map_or(now, |(at, pause)| at + pause));
            }
            Via::Incidental if is_new && joins.early.len() < BATCH_MAX => drop(joins.early.insert(id)),
            Via::Introduction | Via::Incidental => {}
        }
    }

    /// Announces a member's join immediately if its tags change while the announcement is pending. Peers would drop the tags of an unknown
    /// member.
    pub(super) fn announce_early(&mut self, record: &[u8]) {
        let Ok(id) = Reader::new(record).node() else { return };
        let unannounced = self.joins.early.remove(&id) || self.joins.held.contains(&id);
        if let Some(node) = self.roster.run(&id).filter(|node| node.active && unannounced)
            && !self.suspicions.contains_key(&id)
        {
            self.spread(&Member::new(id, node.incarnation, State::Alive));
        }
    }

    /// Sends the join batches and invitations that are due.
    pub(super) fn pass_on_joins(&mut self, now: Duration) {
        if self.leave == Leave::Done {
            return;
        }
        if self.joins.release_at.take_if(|at| *at <= now).is_some() {
            self.release(now);
        }
        if let Some(at) = self.joins.batch_at.filter(|at| *at > now)
            && !self.joins.batch.iter().any(|id| self.wants.contains_key(id))
        {
            self.joins.batch_at = Some(at.min(now));
        }
        if now >= self.joins.next_batch && self.joins.batch_at.take_if(|at| *at <= now).is_some() {
            self.send_batch(now);
        }
        if let Some(Invitation { from, digest, .. }) = self.joins.invitation.take_if(|i| i.due <= now)
            && digest != self.roster.digest()
            && self.leave == Leave::No
        {
            self.joins.inviter = Some(from);
            self.joins.next_accept = now + self.timing.exchange_pause(self.members_alive());
            self.output(Output::Sync { to: from.addr() });
        }
    }

    fn release(&mut self, now: Duration) {
        let members = self.members_alive();
        let longest = self.timing.join_pause(members);
        let recent = self.joins.released.filter(|(at, pause)| now < *at + *pause + longest);
        let mut pause =
            recent.map_or(self.timing.gossip_interval, |(_, pause)| pause * PAUSE_GROWTH).min(longest);
        let held = take(&mut self.joins.held);
        if take(&mut self.joins.overflow) {
            pause = self.timing.exchange_pause(members);
            self.joins.newcomers.clear();
            self.invite(now);
        } else if !held.is_empty() {
            self.joins.batch.extend(&held);
            self.joins.newcomers.extend(held);
            self.joins.batch_at = Some(now);
        }
        self.joins.released = Some((now, pause));
    }

    fn send_batch(&mut self, now: Duration) {
        self.joins.next_batch = now + self.timing.gossip_interval;
        let batch = take(&mut self.joins.batch);
        // `early` holds members that were seen before their join announcement. Clear it when it is full, because members whose announcement
        // never arrives would stay in it forever.
        if self.joins.early.len() >= BATCH_MAX {
            self.joins.early.clear();
        }
        let mut updates = Vec::new();
        for id in batch.iter().filter(|id| !self.suspicions.contains_key(id)) {
            let Some(node) = self.roster.run(id).filter(|node| node.active) else { continue };
            let mut bytes = Vec::with_capacity(32);
            if WireCodec.encode_member(&Member::new(*id, node.incarnation, State::Alive), &mut bytes).is_ok()
            {
                self.joins.repeats.push(id.key().hashed(0, 0), &bytes);
                updates.push(bytes);
            }
        }
        let mut peers = self.relay_peers(now, &batch);
        // Also send the batch to recent joiners directly, because the other members that relay it may not know them yet.
        let newcomers = take(&mut self.joins.newcomers);
        let lacks_some = |id: &&NodeId| batch.iter().any(|other| other != *id);
        peers.extend(newcomers.union(&self.joins.held).filter(lacks_some));
        if self.joins.released.is_some_and(|(at, _)| now < at + self.timing.gossip_interval * RECORDS_WAIT) {
            self.joins.newcomers = newcomers;
        }
        peers.sort_unstable();
        peers.dedup();
        for peer in peers {
            self.send_updates(peer, &updates);
        }
    }

    /// Picks the members to relay a batch of joins to: the next member in address order, plus random members up to the gossip fanout. The
    /// batch's own joiners are skipped when finding the next member, because they receive the batch directly.
    fn relay_peers(&mut self, now: Duration, batch: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let own = self.id();
        let after = self.roster.ring().after(&own.key()).take(BATCH_MAX + super::spread::SUCCESSORS_MAX);
        let mut after =
            after.filter(|n| !batch.contains(&n.id) && !self.suspicions.contains_key(&n.id)).peekable();
        let successor = after.peek().map(|node| node.id);
        // Also relay the batch of joins to the next long-standing member in address order. A member that joined recently may already know
        // these joins, and would then not relay them.
        let started = self.roster.run(&own).map_or(now, |node| node.since.time());
        let settled = started.max(now.saturating_sub(self.timing.join_pause(self.members_alive()) * 2));
        let elder = after.find(|node| node.since.time() <= settled).map(|node| node.id);
        drop(after);
        let mut peers = self.random_peers(self.timing.gossip_nodes.max(2) - 1, successor);
        peers.extend(successor.into_iter().chain(elder.filter(|_| elder != successor)));
        peers
    }

    fn invite(&mut self, now: Duration) {
        for peer in self.relay_peers(now, &BTreeSet::new()) {
            self.send_packed(peer, Message::Feed, &[]);
        }
    }

    /// Handles an invitation to a push/pull from `from`, which has too many new members to gossip. `digest` is the hash of its member list.
    pub(super) fn invited(&mut self, now: Duration, from: NodeId, digest: u64) {
        if digest != self.roster.digest() && self.is_active(&from) {
            let due = match self.joins.invitation {
                Some(earlier) => earlier.due,
                None => self.joins.next_accept.max(now) + self.jitter(self.timing.gossip_interval),
            };
            self.joins.invitation = Some(Invitation { from, digest, due });
        }
    }

    /// Handles the end of a push/pull in which `peer` told us of `added` new members. If `peer` had invited us to it and `added` is large,
    /// invites other members to a push/pull in turn.
    pub(super) fn exchanged(&mut self, now: Duration, peer: NodeId, added: usize) {
        if self.joins.inviter.take_if(|inviter| *inviter == peer).is_some() && added >= INVITATION_ADDED_MIN {
            self.invite(now);
        }
    }
}
