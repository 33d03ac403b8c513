//! Keeps the gossip pools of different clusters apart, even if they share a datacenter name and an encryption key.
//!
//! Servers get their cluster ID from Raft, and other members from the first pool that they join. A push/pull between different clusters
//! merges nothing. UDP packets carry no cluster ID, so a foreign member learned from one is excluded once its tags arrive.
//!
//! A member without a Raft log may switch clusters, so that clients survive the replacement of all servers. This requires that its cluster
//! has no live server, and one of three triggers: an explicit join,
//! a live member that switches, or a former server that returns in the other cluster.

use super::{Core, Leave, Output};
use crate::{
    NodeId, Refusal,
    claim::Claim,
    meta::Meta,
    packet::{Item, Packet},
    sync::{SyncEntry, SyncState},
};
use faults::Fault;
use std::time::Duration;
use types::{Str, member::ClusterId};

/// A live server that holds a cluster's Raft log.
struct Server {
    id: NodeId,
    datacenter: Str,
    cluster: ClusterId,
}

impl Server {
    fn of(meta: &Meta) -> Option<Self> {
        let claim = meta.claim.filter(|claim| claim.has_log)?;
        Some(Self { id: meta.id, datacenter: meta.datacenter(), cluster: claim.cluster })
    }
}

impl Core {
    /// The cluster of this member, once it is known.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.claim.map(|claim| claim.cluster)
    }

    /// Marks this member as a server that holds the Raft log of `cluster`.
    pub fn set_cluster(&mut self, now: Duration, cluster: ClusterId) {
        self.set_claim(now, Claim { cluster, has_log: true });
    }

    /// Switches to `cluster`, unless this member has a Raft log or its current cluster has a live server. Returns whether it is in
    /// `cluster` afterwards.
    pub fn move_to(&mut self, now: Duration, cluster: ClusterId) -> bool {
        if self.cluster() != Some(cluster) && self.is_unbound(&[]) {
            self.set_claim(now, Claim { cluster, has_log: false });
        }
        self.cluster() == Some(cluster)
    }

    /// Handles a rejected join by switching to the other cluster, if it has a live server and the current cluster has none. Returns whether
    /// this member is now in the other cluster.
    pub fn follow(&mut self, now: Duration, refusal: &Refusal) -> bool {
        refusal.has_servers
            && refusal.datacenter == self.meta.datacenter()
            && self.move_to(now, refusal.theirs)
    }

    fn set_claim(&mut self, now: Duration, claim: Claim) {
        if self.claim == Some(claim) || self.leave != Leave::No || faults::on(Fault::ForeignClusterAccepted) {
            return;
        }
        if self.claim.replace(claim).is_some_and(|old| old.cluster != claim.cluster) {
            // This member is switching clusters. Forget the old cluster's dead members. Also take a new SWIM identity, because the new
            // cluster may have excluded the current one.
            self.roster.reap(now, Duration::ZERO, Duration::ZERO);
            self.reported_bump = self.reported_bump.max(self.id().bump() + 1);
            self.supersede_reported_identity(now);
            self.exclude_old_cluster(now);
        } else if self.publish(self.tags.clone(), false).is_ok() && self.is_alone() {
            // Cancel the broadcast of our updated tags, because the join that follows carries them anyway.
            self.broadcasts.cancel(Item::Meta(self.meta.encoded()).key());
        }
        self.flush_notifications();
    }

    /// After a cluster switch, excludes the old cluster's members if that cluster still has a live server, since they will not switch.
    fn exclude_old_cluster(&mut self, now: Duration) {
        let live =
            self.roster.nodes().filter(|n| n.active).filter_map(|n| n.meta.as_ref().filter(|m| m.id == n.id));
        let foreign: Vec<_> = live.filter_map(|meta| Some((meta.id, self.refusal_of(meta, &[])?))).collect();
        if let Some((_, refusal)) = foreign.iter().find(|(_, refusal)| refusal.has_servers) {
            self.output(Output::Refused(Box::new(refusal.clone())));
            for (id, _) in &foreign {
                self.exclude(now, id);
            }
        }
    }

    /// Returns the live servers in our member table. `newer` is a peer's member list; servers that it shows to have restarted are left out.
    fn servers(&self, newer: &[SyncEntry<'_>]) -> Vec<Server> {
        let current =
            self.roster.nodes().filter(|n| n.active).filter_map(|n| n.meta.as_ref().filter(|m| m.id == n.id));
        let is_replaced =
            |s: &Server| newer.iter().any(|e| e.id.key() == s.id.key() && e.id.bump() > s.id.bump());
        current.filter_map(Server::of).filter(|s| !is_replaced(s)).collect()
    }

    /// Returns the live servers in a peer's member list, except those that we know to have restarted since.
    fn servers_in(&self, entries: &[SyncEntry<'_>]) -> Vec<Server> {
        let live = entries.iter().filter(|e| matches!(e.state, SyncState::Alive | SyncState::Suspect));
        let current = live.filter_map(|e| Meta::decode(e.record).ok().filter(|meta| meta.id == e.id));
        let is_replaced =
            |s: &Server| self.roster.node(&s.id.key()).is_some_and(|n| n.id.bump() > s.id.bump());
        current.filter_map(|meta| Server::of(&meta)).filter(|s| !is_replaced(s)).collect()
    }

    /// Whether this member may switch clusters: it has no Raft log, and knows no live server of its cluster.
    fn is_unbound(&self, newer: &[SyncEntry<'_>]) -> bool {
        self.claim
            .is_none_or(|own| !own.has_log && self.servers(newer).iter().all(|s| s.cluster != own.cluster))
    }

    /// Whether this member may follow `member` into another cluster, which requires it to be a known live member or a known server.
    fn is_followed(&self, member: &NodeId) -> bool {
        let known = self.roster.node(&member.key()).filter(|n| n.id.same_member(member));
        known.is_some_and(|n| n.meta.as_ref().is_some_and(|m| n.active || m.claim.is_some_and(|c| c.has_log)))
    }

    /// The locally known cluster ID of `datacenter`, if it differs from `theirs`.
    fn conflicting_cluster(
        &self,
        datacenter: &Str,
        theirs: ClusterId,
        newer: &[SyncEntry<'_>],
    ) -> Option<ClusterId> {
        if *datacenter == self.meta.datacenter() {
            return self.cluster().filter(|ours| *ours != theirs);
        }
        let mut servers = self.servers(newer);
        servers.retain(|s| s.datacenter == *datacenter);
        servers.first().map(|s| s.cluster).filter(|_| servers.iter().all(|s| s.cluster != theirs))
    }

    /// Returns a refusal if the member described by `meta` belongs to another cluster.
    pub(super) fn refusal_of(&self, meta: &Meta, newer: &[SyncEntry<'_>]) -> Option<Refusal> {
        let claim = meta.claim.filter(|claim| Some(claim.cluster) != self.cluster())?;
        let datacenter = meta.datacenter();
        // A member of another datacenter is refused only if it holds a Raft log. Any other member may yet switch to the right cluster.
        let ours = self.conflicting_cluster(&datacenter, claim.cluster, newer)?;
        (claim.has_log || datacenter == self.meta.datacenter()).then(|| Refusal {
            name: meta.name.clone(),
            addr: meta.id.addr(),
            datacenter,
            ours,
            theirs: claim.cluster,
            has_servers: claim.has_log,
        })
    }

    /// Returns whether to accept a member's new tags. As a side effect, it may adopt that member's cluster ID, or exclude the member.
    pub(super) fn admits(&mut self, meta: &Meta) -> bool {
        let Some(claim) = meta.claim.filter(|claim| Some(claim.cluster) != self.cluster()) else {
            return true;
        };
        let Some(node) = self.roster.run(&meta.id) else { return true };
        if node.meta.as_ref().is_some_and(|known| !meta.newer_than(known)) {
            return true;
        }
        let (now, follows) =
            (self.roster.clock, node.active && (self.claim.is_none() || self.is_followed(&meta.id)));
        if follows && meta.datacenter() == self.meta.datacenter() && self.move_to(now, claim.cluster) {
            return true;
        }
        let Some(refusal) = self.refusal_of(meta, &[]) else { return true };
        if self.exclude(now, &meta.id) {
            self.output(Output::Refused(Box::new(refusal)));
        }
        false
    }

    /// Marks another cluster's member as down and ignores its packets. Returns whether this is a new exclusion.
    pub(super) fn exclude(&mut self, now: Duration, id: &NodeId) -> bool {
        self.forget_run(id);
        let was_alive = self.roster.exclude(id, now);
        if was_alive {
            // Send our record, which contains our cluster ID, so that the other member also detects the mismatch and excludes us.
            let own = self.meta.clone();
            self.send(id.addr(), &Packet::Tell { records: vec![own.encoded()] });
        }
        was_alive
    }

    /// Checks whether another member's state may be merged. `joins` is set if that member is joining explicitly.
    ///
    /// # Errors
    /// The two sides have different clusters under one datacenter name.
    pub(super) fn check_cluster(
        &mut self,
        now: Duration,
        entries: &[SyncEntry<'_>],
        joins: bool,
    ) -> Result<(), Box<Refusal>> {
        let Some(peer) = entries.first().and_then(|e| Meta::decode(e.record).ok()) else { return Ok(()) };
        let (datacenter, theirs) = (peer.datacenter(), peer.claim.map(|claim| claim.cluster));
        let is_local = datacenter == self.meta.datacenter();
        if self.claim.is_none() {
            if let Some(cluster) = theirs.filter(|_| is_local) {
                self.move_to(now, cluster);
            }
            return Ok(());
        }
        if theirs == self.cluster() {
            return Ok(());
        }
        // A peer on an earlier release sends no cluster ID, so also look for one in the server records that it sent.
        let servers = self.servers_in(entries);
        let claims = theirs.filter(|_| is_local).map(|cluster| (&datacenter, cluster));
        let conflict = claims.into_iter().chain(servers.iter().map(|s| (&s.datacenter, s.cluster))).find_map(
            |(name, theirs)| {
                let ours = self.conflicting_cluster(name, theirs, entries)?;
                let shared = claims.is_none() && servers.iter().any(|s| s.cluster == ours);
                (!shared).then(|| (name.clone(), ours, theirs))
            },
        );
        let Some((datacenter, ours, theirs)) = conflict else { return Ok(()) };
        let has_servers = servers.iter().any(|s| s.cluster == theirs);
        let follows = has_servers && (joins || self.is_followed(&peer.id)) && Some(ours) == self.cluster();
        if follows && self.is_unbound(entries) {
            self.set_claim(now, Claim { cluster: theirs, has_log: false });
            return Ok(());
        }
        if has_servers && claims.is_some() {
            self.exclude(now, &peer.id);
            self.flush_notifications();
        }
        Err(Box::new(Refusal {
            name: peer.name.clone(),
            addr: peer.id.addr(),
            datacenter,
            ours,
            theirs,
            has_servers,
        }))
    }
}

#[cfg(test)]
mod tests;
