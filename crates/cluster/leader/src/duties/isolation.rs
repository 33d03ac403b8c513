//! Keeps a leader that gossip has cut off from marking others as failed. `isolation.rs` of the crate decides.

use super::{Duties, Halt};
use crate::{
    isolation::{SETTLE, Verdict, Witness, witnesses},
    membership::MembershipError,
};
use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::{
    Str, Tenancy,
    member::{Member, MemberStatus},
    names::fold,
};

/// A server that has answered Raft within this time is a witness.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
/// How long a leader without file descriptors waits for the answer to any gossip probe, and how often it looks.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_INTERVAL: Duration = Duration::from_millis(100);
/// How many failed members a new leader connects to at once, and how long it waits for them.
const RECHECKS_MAX: usize = 128;
const RECHECK_TIMEOUT: Duration = Duration::from_millis(250);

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
        let reaches = |addr| async move {
            match (self.reaches_gossip)(addr).await {
                Some(is_reached) => is_reached,
                None => self.gets_answers().await,
            }
        };
        let probes: FuturesUnordered<_> =
            witnesses.iter().filter_map(|witness| witness.addr).map(reaches).collect();
        let half = witnesses.len().div_ceil(2);
        probes.filter(|reached| std::future::ready(*reached)).take(half).count().await == half
    }

    /// Whether gossip over UDP works, which needs no new file descriptor.
    async fn gets_answers(&self) -> bool {
        let before = self.members.answered_probes();
        let answered = async {
            while self.members.answered_probes() == before {
                sleep(ANSWER_INTERVAL).await;
            }
        };
        timeout(ANSWER_TIMEOUT, answered).await.is_ok()
    }

    /// Those of the `failing` nodes that must not be marked yet. A server that was cut off before it led still lists healthy members as
    /// failed, so it gives those that accept a connection time to refute that.
    pub(super) async fn doubted(&self, pool: &[Member], failing: BTreeSet<Str>) -> BTreeSet<Str> {
        if self.started.elapsed() >= SETTLE {
            return BTreeSet::new();
        }
        let earlier = Vec::from_iter(pool.iter().filter(|member| {
            member.status == MemberStatus::Failed
                && self.failed_before.contains(&member.addr)
                && failing.contains(&fold(&member.name))
        }));
        let connect = |member: &&Member| timeout(RECHECK_TIMEOUT, (self.reaches_gossip)(member.addr));
        let tried = join_all(Vec::from_iter(earlier.iter().take(RECHECKS_MAX).map(connect))).await;
        let is_gone = |at: usize| matches!(tried.get(at), Some(Ok(Some(false)) | Err(_)));
        earlier
            .iter()
            .enumerate()
            .filter(|(at, _)| !is_gone(*at))
            .map(|(_, member)| fold(&member.name))
            .collect()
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
