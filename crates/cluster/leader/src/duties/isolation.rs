//! Keeps a leader that gossip has cut off from marking others as failed. `isolation.rs` and `doubts.rs` of the crate decide.

use super::{Duties, Halt};
use crate::{
    claims::Gone,
    isolation::{Verdict, Witness, witnesses},
    membership::MembershipError,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use types::{
    Str, Tenancy,
    member::{Member, MemberStatus},
    names::fold,
};

/// A server that has answered Raft within this time is a witness.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

impl<R> Duties<'_, R> {
    /// Returns those of the `failing` nodes that must not be marked yet. The ones in doubt are reconciled again soon.
    pub(super) async fn hold_failures(
        &mut self,
        owner: &Tenancy,
        pool: &[Member],
        examined: &BTreeMap<Str, Gone>,
        failing: BTreeSet<Str>,
    ) -> Result<BTreeSet<Str>, Halt> {
        let outdated = self.examine_failures(owner, pool, examined.keys(), &failing);
        // A leader that holds failures tests its link in `release_failures`.
        let is_trusted =
            failing.is_empty() || (!self.isolation.is_holding() && self.trusts_failures().await?);
        let (mut held, now) = (BTreeSet::new(), Instant::now());
        for (name, gone) in examined.iter().filter(|(name, _)| failing.contains(*name)) {
            let node = (owner.clone(), name.clone());
            if !is_trusted || outdated.contains(name) || self.doubts.awaits_refutation(&node, now) {
                held.insert(name.clone());
                if outdated.contains(name) || self.doubts.contains(&node) {
                    self.refused.entry(node.0).or_default().insert(node.1, gone.clone());
                }
            }
        }
        Ok(held)
    }

    /// Updates the doubts, and challenges the members in doubt. Returns the `failing` nodes that have changed since `pool` was read.
    fn examine_failures<'n>(
        &mut self,
        owner: &Tenancy,
        pool: &[Member],
        examined: impl Iterator<Item = &'n Str>,
        failing: &BTreeSet<Str>,
    ) -> BTreeSet<Str> {
        for name in examined.filter(|name| !failing.contains(*name)) {
            self.doubts.clear(&(owner.clone(), name.clone()));
        }
        let (mut outdated, mut new) = (BTreeSet::new(), Vec::new());
        // The pool of a single server may have nobody to confirm a failure.
        if failing.is_empty()
            || self.membership.servers().len() < 2
            || faults::on(faults::Fault::IsolatedLeaderFailsAll)
        {
            return outdated;
        }
        let failed = pool.iter().filter(|m| m.status == MemberStatus::Failed && m.tenancy() == *owner);
        for member in failed.filter(|member| failing.contains(&fold(&member.name))) {
            let node = (owner.clone(), fold(&member.name));
            let Some(is_confirmed) = self.members.is_failure_confirmed(member) else {
                self.doubts.clear(&node);
                outdated.insert(node.1);
                continue;
            };
            new.extend(self.doubts.examine(&node, is_confirmed, Instant::now()).then_some(&member.name));
            if self.doubts.contains(&node) {
                self.members.challenge_failure(member);
            }
        }
        if let Some(member) = new.first() {
            let (count, partition) = (new.len(), owner.partition());
            tracing::info!(%member, count, partition, "giving a failed member time to rejoin before marking it");
        }
        outdated
    }

    /// Whether the failures in the member list are real. The leader asks now, because it may list clients as failed before any server.
    async fn trusts_failures(&mut self) -> Result<bool, Halt> {
        let (members, own) = (self.members.of_partition(&Tenancy::default()), self.membership.own_id());
        let mut servers = self.membership.servers();
        servers.retain(|server| {
            server.id != own
                && self
                    .membership
                    .health(server.id)
                    .is_some_and(|health| health.last_contact < ANSWERED_WITHIN)
        });
        let witnesses = witnesses(&members, &Vec::from_iter(servers.iter().map(|server| server.id)));
        let is_cut_off =
            !faults::on(faults::Fault::IsolatedLeaderFailsAll) && !self.reaches_half(&witnesses).await;
        let was_holding = self.isolation.is_holding();
        let verdict = self.isolation.judge(is_cut_off, &members, Instant::now());
        match (was_holding, verdict) {
            (true, Verdict::Trust) => tracing::info!("the leader marks failed members again"),
            (false, Verdict::Hold | Verdict::HandOver) => {
                self.isolations.incr();
                tracing::warn!(
                    "most servers answer Raft but not gossip, so this leader marks nobody as failed; check its gossip port"
                );
            }
            _ => {}
        }
        let successors = servers.iter().filter(|server| server.voter && verdict == Verdict::HandOver);
        if let Some(successor) =
            successors.min_by_key(|server| self.membership.health(server.id).map(|health| health.lag))
        {
            tracing::info!(name = %successor.name, "handing leadership over, because this server is cut off from gossip");
            // Beforehand, because the loss of leadership cancels this task.
            let before = self.isolation.handed_over.replace(Instant::now());
            match self.membership.transfer(successor.id).await {
                Ok(()) | Err(MembershipError::NotLeader) => return Err(Halt::Lost),
                Err(error) => {
                    self.isolation.handed_over = before;
                    tracing::warn!(%error, name = %successor.name, "failed to hand leadership over, trying again");
                }
            }
        }
        Ok(verdict == Verdict::Trust)
    }

    /// Returns as soon as half of them have answered, so that a server that has just died delays nothing.
    async fn reaches_half(&self, witnesses: &[Witness]) -> bool {
        let probes: FuturesUnordered<_> =
            witnesses.iter().filter_map(|witness| witness.addr).map(self.reaches_gossip).collect();
        let half = witnesses.len().div_ceil(2);
        // Gossip over UDP goes on without file descriptors.
        let is_gossiping = self.doubts.are_all_confirmed();
        let reached = probes.filter(|tried| std::future::ready(tried.unwrap_or(is_gossiping)));
        reached.take(half).count().await == half
    }

    /// Marks the failures that were held, once the member list can be trusted again.
    pub(crate) async fn release_failures(&mut self) -> Result<(), Halt> {
        if self.isolation.is_holding() && self.trusts_failures().await? {
            self.full_pass().await
        } else {
            Ok(())
        }
    }
}
