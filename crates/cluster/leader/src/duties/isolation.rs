//! Keeps a leader that gossip has cut off from marking others as failed. `isolation.rs` and `doubts.rs` of the crate decide.

use super::{Duties, Halt};
use crate::{
    claims::Gone,
    doubts::{Node, Step},
    isolation::{Verdict, Witness, witnesses},
    members::Evidence,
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
/// The leader pauses after this many challenges, so that they do not fill the socket's buffer and displace probes.
const CHALLENGES_AT_ONCE: usize = 64;
const CHALLENGE_PAUSE: Duration = Duration::from_millis(5);

impl<R> Duties<'_, R> {
    /// Returns those of the `failing` nodes that must not be marked yet. The ones in doubt are reconciled again soon.
    pub(super) async fn hold_failures(
        &mut self,
        owner: &Tenancy,
        pool: &[Member],
        examined: &BTreeMap<Str, Gone>,
        failing: BTreeSet<Str>,
    ) -> Result<BTreeSet<Str>, Halt> {
        let node = |name: &Str| (owner.clone(), name.clone());
        for name in examined.keys().filter(|name| !failing.contains(*name)) {
            self.doubts.clear(&node(name));
        }
        if failing.is_empty() {
            return Ok(failing);
        }
        let failed = pool.iter().filter(|m| m.status == MemberStatus::Failed && m.tenancy() == *owner);
        let failed =
            failed.map(|m| (node(&fold(&m.name)), m)).filter(|((_, name), _)| failing.contains(name));
        let failed: BTreeMap<_, _> = failed.collect();
        if !faults::on(faults::Fault::IsolatedLeaderFailsAll) {
            self.examine_failures(&failed).await;
        }
        // A leader that holds failures tests its link in `release_failures`.
        let is_trusted = !self.isolation.is_holding() && self.trusts_failures().await?;
        let mut held = BTreeSet::new();
        for (name, gone) in examined.iter().filter(|(name, _)| failing.contains(*name)) {
            // The member may have rejoined during that test.
            let is_failed =
                failed.get(&node(name)).is_none_or(|m| self.members.failure_evidence(m).is_some());
            match self.doubts.step(&node(name), is_failed, is_trusted, Instant::now()) {
                Step::Mark => continue,
                Step::Retry => {
                    self.refused.entry(owner.clone()).or_default().extend([(name.clone(), gone.clone())]);
                }
                Step::Hold => {}
            }
            held.insert(name.clone());
        }
        Ok(held)
    }

    /// Updates the doubts, and challenges members in doubt.
    async fn examine_failures(&mut self, failed: &BTreeMap<Node, &Member>) {
        let (mut new, mut challenges) = (Vec::<&Member>::new(), 0);
        let is_single = self.membership.servers().len() < 2;
        for (node, &member) in failed {
            let evidence = match self.members.failure_evidence(member) {
                // The pool of a single server may have nobody to confirm a failure.
                Some(Evidence::Own) if is_single => Evidence::Shared,
                Some(evidence) => evidence,
                None => {
                    self.doubts.clear(node);
                    continue;
                }
            };
            new.extend(self.doubts.examine(node, evidence, Instant::now()).then_some(member));
            if self.doubts.contains(node) {
                self.members.challenge_failure(member);
                challenges += 1;
                if challenges % CHALLENGES_AT_ONCE == 0 {
                    tokio::time::sleep(CHALLENGE_PAUSE).await;
                }
            }
        }
        if let Some(first) = new.first() {
            let (member, count, tenancy) = (&first.name, new.len(), first.tenancy());
            let partition = tenancy.partition();
            tracing::info!(%member, count, partition, "giving a failed member time to rejoin before marking it");
        }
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
