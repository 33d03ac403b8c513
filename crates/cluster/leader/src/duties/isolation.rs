//! Keeps a leader that gossip has cut off from marking others as failed. `isolation.rs` of the crate decides.

use super::{Duties, Halt};
use crate::{
    isolation::{Verdict, Witness, witnesses},
    membership::MembershipError,
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::time::Duration;
use tokio::time::Instant;
use types::Tenancy;

/// A server that has answered Raft within this time is a witness.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

impl<R> Duties<'_, R> {
    /// Whether the failures in the member list are real. The leader asks now, because it may list clients as failed before any server.
    pub(super) async fn trusts_failures(&mut self) -> Result<bool, Halt> {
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
        probes.filter(|reached| std::future::ready(*reached)).take(half).count().await == half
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
