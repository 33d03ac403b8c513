//! Keeps a leader that gossip has cut off from marking others as failed. `isolation.rs` of the crate decides.

use super::{Duties, Halt};
use crate::{
    claims::Gone,
    isolation::{Verdict, Witness, witnesses},
    membership::{MembershipError, RaftServer},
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
        let mut unconfirmed = BTreeSet::new();
        let has_witnesses = || !self.witnesses(&self.answering_servers()).is_empty();
        if !failing.is_empty() && !faults::on(faults::Fault::IsolatedLeaderFailsAll) && has_witnesses() {
            let failed = pool.iter().filter(|m| m.status == MemberStatus::Failed && m.tenancy() == *owner);
            let doubted =
                failed.filter(|m| failing.contains(&fold(&m.name)) && self.members.challenge_failure(m));
            unconfirmed.extend(doubted.map(|member| fold(&member.name)));
        }
        let new = self.isolation.doubt(owner, examined.keys(), &unconfirmed, Instant::now());
        if let Some(member) = new.first() {
            tracing::info!(
                %member, count = new.len(), partition = owner.partition(),
                "no other member has confirmed the failure, waiting before marking it"
            );
        }
        // A leader that holds failures tests its link in `release_failures`.
        let is_trusted =
            failing.is_empty() || (!self.isolation.is_holding() && self.trusts_failures().await?);
        if is_trusted {
            let now = Instant::now();
            unconfirmed.retain(|name| self.isolation.awaits_refutation(owner, name, now));
        }
        for (name, gone) in unconfirmed.iter().filter_map(|name| examined.get_key_value(name)) {
            self.refused.entry(owner.clone()).or_default().insert(name.clone(), gone.clone());
        }
        Ok(if is_trusted { unconfirmed } else { failing })
    }

    /// The other servers that have answered Raft a moment ago.
    fn answering_servers(&self) -> Vec<RaftServer> {
        let (mut servers, own) = (self.membership.servers(), self.membership.own_id());
        servers.retain(|server| {
            server.id != own
                && self
                    .membership
                    .health(server.id)
                    .is_some_and(|health| health.last_contact < ANSWERED_WITHIN)
        });
        servers
    }

    fn witnesses(&self, servers: &[RaftServer]) -> Vec<Witness> {
        let members = self.members.of_partition(&Tenancy::default());
        witnesses(&members, &Vec::from_iter(servers.iter().map(|server| server.id)))
    }

    /// Whether the failures in the member list are real. The leader asks now, because it may list clients as failed before any server.
    async fn trusts_failures(&mut self) -> Result<bool, Halt> {
        let (members, servers) = (self.members.of_partition(&Tenancy::default()), self.answering_servers());
        let witnesses = self.witnesses(&servers);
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
        let reached = probes.filter(|tried| std::future::ready(self.isolation.has_reached(*tried)));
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
