//! Admission to replication of a server that started with an empty disk.
//!
//! Such a server may have forgotten a vote that it cast. It therefore asks the leader for admission, and the leader waits until no ongoing
//! election can depend on that vote: until every other voter has acknowledged the leader since the request. The leader then sends it the
//! log from the start.

use crate::{
    Peer, ServerId, TransportError,
    shared::Shared,
    type_config::{LogId, index},
    wire::{Request, Response},
};
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// The interval between attempts to remove the incomplete-log marker file.
const UNMARK_RETRY: Duration = Duration::from_millis(100);

impl Shared {
    /// Asks `target` to readmit this server, whose log is incomplete, unless a request is already in flight. If `target` is the leader,
    /// `committed` is the commit position that it reported.
    pub(crate) fn ask_admission(self: &Arc<Self>, target: ServerId, committed: Option<LogId>) {
        if !self.disk_guard.begin_request() {
            return;
        }
        let owner = self.clone();
        self.tasks.spawn("raft-admission", async move {
            owner.stop.race(owner.request_admission(target, committed)).await;
            owner.disk_guard.end_request();
            // Check now whether this server has caught up,
            // because after a restart its log may be complete and no new entry would trigger the check.
            let applied = index(owner.raft.metrics().borrow_watched().last_applied.as_ref());
            owner.complete_with(applied);
        });
    }

    async fn request_admission(self: &Arc<Self>, target: ServerId, committed: Option<LogId>) {
        let peer = self.server_metrics.borrow_watched().membership_config.get_node(&target).cloned();
        // A server without a log knows no addresses from the Raft membership.
        // Pass an empty one, and the transport looks it up by server ID.
        let peer = peer.unwrap_or_else(Peer::default);
        // Allow extra time, because the leader first confirms its quorum and then waits for every other voter.
        let limit = self.confirm_limit * 3;
        let response = self.caller.call(target, &peer, Request::Admission, limit).await;
        match response {
            Ok(Response::Admission { until, alone }) => {
                tracing::info!(server = %target, until, "the disk was empty at startup; catching up from the other servers");
                self.disk_guard.admit(until, alone.then_some(target));
            }
            // The leader runs the first release, which has no admission protocol.
            // Treat this server as admitted, and catch up to the leader's commit index.
            Err(TransportError::Unsupported(_)) if committed.is_some() => {
                self.disk_guard.admit(index(committed.as_ref()), None);
            }
            Ok(_) | Err(_) => tracing::debug!(server = %target, "not admitted yet"),
        }
    }

    pub(crate) async fn admit(&self, id: ServerId) -> Response {
        let requested_at = Instant::now();
        let (leads, others, counts, alone) = {
            let metrics = self.server_metrics.borrow_watched();
            let (now, committed_config) = (&metrics.membership_config, &metrics.committed_membership_config);
            // If the requester and this server are the only voters, every commit needed both, so this server has all committed entries.
            // During joint consensus, this holds only if the pair is a voter set of both the current and the committed membership.
            let two = BTreeSet::from([self.id, id]);
            let (now_sets, committed_sets) = (now.get_joint_config(), committed_config.get_joint_config());
            let alone =
                now_sets[..] == [two.clone()] || (now_sets.contains(&two) && committed_sets.contains(&two));
            let voters: BTreeSet<ServerId> = now.voter_ids().chain(committed_config.voter_ids()).collect();
            let counts = voters.contains(&id) && !alone;
            let others: Vec<_> = voters.into_iter().filter(|v| counts && *v != id && *v != self.id).collect();
            (metrics.state == ServerState::Leader, others, counts, alone)
        };
        if !self.disk_guard.is_complete() {
            return Response::Failed("its own disk was empty, too".into());
        }
        if leads {
            self.askers.lock().insert(id, requested_at);
            let acked = !counts
                || timeout(self.confirm_limit, self.await_acks(requested_at, &others)).await == Ok(true);
            // Leadership needs no separate quorum check if all other voters have acknowledged, unless some of those voters have also lost
            // their disks.
            let needs_majority =
                !alone && (!counts || others.iter().any(|id| self.has_requested_since(requested_at, id)));
            if !acked || (needs_majority && self.confirm_leader().await.is_err()) {
                return Response::Failed(
                    "the other voters have not confirmed this server's leadership yet".into(),
                );
            }
            // Reset the requester's progress. Otherwise its old match index would still count, and openraft would treat the shorter
            // log as a bug.
            match self.raft.trigger().allow_next_revert(&id, true).await {
                Ok(Ok(())) => {}
                Ok(Err(e)) => return Response::Failed(e.to_string()),
                Err(e) => return Response::Failed(e.to_string()),
            }
            self.peer_logs.forget(id);
            if let Err(e) = self.raft.trigger().reset_backoff([id]).await {
                return Response::Failed(e.to_string());
            }
        } else if !alone {
            return Response::NotLeader(self.leader());
        }
        let until = self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        let members = self.server_metrics.borrow_watched().membership_config.clone();
        let mut admitted = self.admitted_until.lock();
        admitted.retain(|member, _| members.get_node(member).is_some());
        admitted.insert(id, until);
        Response::Admission { until, alone }
    }

    fn has_requested_since(&self, requested_at: Instant, id: &ServerId) -> bool {
        self.askers.lock().get(id).is_some_and(|at| *at >= requested_at)
    }

    /// Waits until each of `voters` has acknowledged this leader since `requested_at`. A voter that itself requests admission also counts,
    /// because it cannot campaign. Returns false if Raft stops.
    async fn await_acks(&self, requested_at: Instant, voters: &[ServerId]) -> bool {
        let mut metrics = self.raft.metrics();
        loop {
            {
                let metrics = metrics.borrow_watched();
                let since = requested_at.elapsed();
                let has_acked = |id: &ServerId| {
                    let sent = metrics.heartbeat.as_ref().and_then(|all| all.get(id)?.as_ref());
                    sent.is_some_and(|at| openraft::Instant::elapsed(&**at) < since)
                };
                if voters.iter().all(|id| has_acked(id) || self.has_requested_since(requested_at, id)) {
                    return true;
                }
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Called when the leader reports that this server lacks entries that it once acknowledged, so its disk was lost or rolled back.
    pub(crate) async fn lose_past(self: &Arc<Self>) {
        if !self.disk_guard.is_complete() {
            return;
        }
        self.disk_guard.set_incomplete();
        self.candidacy.set_eligible(false);
        tracing::error!(
            "the disk was rolled back: entries that this server acknowledged are missing; it will not vote until it has caught up"
        );
        let owner = self.clone();
        if let Err(e) = self.on_disk(move || owner.disk_guard.mark()).await {
            tracing::warn!(error = %e, "failed to mark the log as incomplete; a restart would treat it as complete");
        }
    }

    /// Lets this server vote immediately, when it bootstraps a new cluster.
    pub(crate) fn begin_complete(&self) {
        if self.disk_guard.is_complete() {
            return;
        }
        // Remove the incomplete-log marker before the first write.
        // Otherwise this server could acknowledge an entry and then restart unable to vote.
        self.log.before_next_write(Box::new(self.disk_guard.unmark()));
        self.disk_guard.complete();
        self.may_lead_again();
    }

    /// Lets this server vote again once `applied` reaches its catch-up target. Appending the entries is not enough, because unapplied
    /// entries could still differ from the leader's.
    pub(crate) fn complete_with(self: &Arc<Self>, applied: u64) {
        // Use a separate task, so that a slow disk does not delay status updates.
        if self.disk_guard.is_reached_by(applied) && self.disk_guard.begin_request() {
            let owner = self.clone();
            self.spawn("raft-complete", async move {
                owner.complete(applied).await;
                owner.disk_guard.end_request();
            });
        }
    }

    async fn complete(&self, applied: u64) {
        // Flush the log before removing the incomplete-log marker, because a restart without the marker trusts the log.
        if let Err(e) = self.log.flush().await {
            tracing::warn!(error = %e, "failed to flush the log after catching up");
            return;
        }
        self.remove_marker().await;
        self.disk_guard.complete();
        self.may_lead_again();
        tracing::info!(index = applied, "the log is complete again; this server votes");
    }

    fn may_lead_again(&self) {
        self.candidacy.set_eligible(!self.newer.bars_from_leading());
    }

    /// Removes the marker file that flags the log as incomplete, and retries until that succeeds. A server that restarts with the marker
    /// cannot vote, so a majority of such servers could not elect a leader.
    async fn remove_marker(&self) {
        let mut log = runtime::LogThrottle::default();
        loop {
            let Err(error) = self.on_disk(self.disk_guard.unmark()).await else { return };
            if log.allows() {
                tracing::warn!(%error, "failed to mark the log as complete; retrying");
            }
            sleep(UNMARK_RETRY).await;
        }
    }
}
