//! How a server whose disk was empty when it started gets to take part.
//!
//! It asks whoever sends it entries or wants its vote. The leader answers once it is certain that no election goes on in which
//! a forgotten vote of the asker counts: every other voter has followed it since the question. Then it sends the log from its
//! beginning, and does not take the asker for somebody who has what it had.

use crate::{
    Peer, ServerId, TransportError,
    shared::Shared,
    type_config::{LogId, index},
    wire::{Request, Response},
};
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// The interval between attempts to remove the marker file.
const UNMARK_RETRY: Duration = Duration::from_millis(100);

impl Shared {
    /// Asks `of` to be let in, unless the question is on its way. `committed` is what `of` said to be decided, if it leads.
    pub(crate) fn ask_admission(self: &Arc<Self>, of: ServerId, committed: Option<LogId>) {
        if !self.disk_guard.begin_request() {
            return;
        }
        let owner = self.clone();
        self.tasks.spawn("raft-admission", async move {
            tokio::select! {
                () = owner.ask(of, committed) => {}
                () = owner.stop.wait() => {}
            }
            owner.disk_guard.end_request();
            // After a restart the log may have everything already, and nothing else may be written for long.
            let applied = index(owner.raft.metrics().borrow_watched().last_applied.as_ref());
            owner.complete_with(applied);
        });
    }

    async fn ask(self: &Arc<Self>, of: ServerId, committed: Option<LogId>) {
        let peer = self.server_metrics.borrow_watched().membership_config.get_node(&of).cloned();
        // Without a log the address is not known here; the transport knows it by the id.
        let peer = peer.unwrap_or_else(Peer::default);
        // The leader waits for a majority, and then for each other voter.
        let limit = self.confirm_limit * 3;
        let answer = self.caller.call(of, &peer, Request::Admission, limit).await;
        match answer {
            Ok(Response::Admission { until, alone }) => {
                tracing::info!(server = %of, until, "the disk was empty at the start; the log comes from the others");
                self.disk_guard.admit(until, alone.then_some(of));
            }
            // A leader of the first release cannot say more than what is decided.
            Err(TransportError::Unsupported(_)) if committed.is_some() => {
                self.disk_guard.admit(index(committed.as_ref()), None);
            }
            Ok(_) | Err(_) => tracing::debug!(server = %of, "not let in yet"),
        }
    }

    /// Answers a server that asks to be let in.
    pub(crate) async fn admit(&self, id: ServerId) -> Response {
        let asked = Instant::now();
        let (leads, others, counts, alone) = {
            let metrics = self.server_metrics.borrow_watched();
            let (now, decided) = (&metrics.membership_config, &metrics.committed_membership_config);
            // Where the two of them are all voters, nothing is decided without either, and no change ends that without either:
            // what this one has is all. While the set changes, that must hold before the change, too.
            let two = BTreeSet::from([self.id, id]);
            let (now_sets, decided_sets) = (now.get_joint_config(), decided.get_joint_config());
            let alone =
                now_sets[..] == [two.clone()] || (now_sets.contains(&two) && decided_sets.contains(&two));
            let voters: BTreeSet<ServerId> = now.voter_ids().chain(decided.voter_ids()).collect();
            let counts = voters.contains(&id) && !alone;
            let others: Vec<_> = voters.into_iter().filter(|v| counts && *v != id && *v != self.id).collect();
            (metrics.state == ServerState::Leader, others, counts, alone)
        };
        if !self.disk_guard.is_complete() {
            return Response::Failed("its own disk was empty, too".into());
        }
        if leads {
            self.askers.lock().insert(id, asked);
            let followed =
                !counts || timeout(self.confirm_limit, self.follow_since(asked, &others)).await == Ok(true);
            // All others say as much as a majority does, unless some of them forgot what they know.
            let needs_majority = !alone && (!counts || others.iter().any(|id| self.asks_since(asked, id)));
            if !followed || (needs_majority && self.confirm_leader().await.is_err()) {
                return Response::Failed("others have to confirm first that this server leads".into());
            }
            // Else what the asker had would go on to count, and a log that went back would be taken for a mistake.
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

    fn asks_since(&self, asked: Instant, id: &ServerId) -> bool {
        self.askers.lock().get(id).is_some_and(|at| *at >= asked)
    }

    /// Resolves once each of `voters` has followed this leader since `asked`; false when consensus ends. Whoever asks to be
    /// let in itself stands for no election either.
    async fn follow_since(&self, asked: Instant, voters: &[ServerId]) -> bool {
        let mut metrics = self.raft.metrics();
        loop {
            {
                let metrics = metrics.borrow_watched();
                let since = asked.elapsed();
                let heard = |id: &ServerId| {
                    let sent = metrics.heartbeat.as_ref().and_then(|all| all.get(id)?.as_ref());
                    sent.is_some_and(|at| openraft::Instant::elapsed(&**at) < since)
                };
                if voters.iter().all(|id| heard(id) || self.asks_since(asked, id)) {
                    return true;
                }
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }

    /// The leader says that this server lacks what it acknowledged.
    pub(crate) async fn lose_past(self: &Arc<Self>) {
        if !self.disk_guard.is_complete() {
            return;
        }
        self.disk_guard.set_incomplete();
        self.candidacy.set_eligible(false);
        tracing::error!(
            "the disk is older than it was: entries that this server acknowledged are missing; it has no vote until the others have filled it again"
        );
        let owner = self.clone();
        if let Err(e) = self.on_disk(move || owner.disk_guard.mark()).await {
            tracing::warn!(error = %e, "a restart before the log is complete would not know of it");
        }
    }

    /// Lets this server vote from now on, at the beginning of a new cluster.
    pub(crate) fn begin_complete(&self) {
        if self.disk_guard.is_complete() {
            return;
        }
        // Otherwise a commit could depend on a server that has no vote after a restart.
        self.log.before_next_write(Box::new(self.disk_guard.unmark()));
        self.disk_guard.complete();
        self.may_lead_again();
    }

    /// Lets this server vote once it has applied what it lacked. Its log alone could reach as far with other entries.
    pub(crate) fn complete_with(self: &Arc<Self>, applied: u64) {
        // In a task, so that a slow disk does not delay the status.
        if self.disk_guard.is_reached_by(applied) && self.disk_guard.begin_request() {
            let owner = self.clone();
            self.spawn("raft-complete", async move {
                owner.complete(applied).await;
                owner.disk_guard.end_request();
            });
        }
    }

    async fn complete(&self, applied: u64) {
        // The log first: without the file, a restart takes it for complete.
        if let Err(e) = self.log.flush().await {
            tracing::warn!(error = %e, "the log that came from the others is not on disk yet");
            return;
        }
        self.forget_marker().await;
        self.disk_guard.complete();
        self.may_lead_again();
        tracing::info!(index = applied, "the log is complete again; this server votes");
    }

    fn may_lead_again(&self) {
        self.candidacy.set_eligible(!self.newer.bars_from_leading());
    }

    /// Retries until it succeeds: a majority that restarts with the marker elects no leader.
    async fn forget_marker(&self) {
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
