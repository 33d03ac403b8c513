//! Decides whether this server's state is fresh enough for a request, and waits for it to catch up.
//!
//! A server that has no state yet neither resolves tokens nor serves reads locally, because the results would wrongly look empty.

use super::{ServerSide, Service};
use crate::{
    envelope::{Body, Envelope},
    message::{Request, Response},
};
use runtime::BoxFuture;
use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};
use types::{
    RequestError, SecretToken,
    query::{Consistency, QueryOptions},
};

/// Time without contact after which a follower counts as cut off from its leader, or a leader from its quorum.
pub(super) const CUT_OFF_AFTER: Duration = Duration::from_secs(5);
/// How long a stale read waits for this server to reach the state that other servers have shown in its place.
const OVERTAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// It does not wait if the leader has been silent for this long, because an old answer is better than none.
const OVERTAKE_CONTACT: Duration = Duration::from_secs(1);

/// Counts the reads that other servers have answered because this one lagged.
#[derive(Default)]
pub(super) struct PassedOn {
    answered: AtomicU64,
    /// How many of them had been answered when this server last began to catch up.
    overtaken: AtomicU64,
}

impl PassedOn {
    pub(super) fn count(&self) {
        self.answered.fetch_add(1, SeqCst);
    }
}

impl ServerSide {
    pub(super) fn has_state(&self) -> bool {
        self.consensus.has_state() || faults::on(faults::Fault::EmptyStaleRead)
    }

    /// Whether the published state is known to include every acknowledged write, without a network round trip.
    pub(super) fn is_current(&self) -> bool {
        self.consensus.read_point_now().is_some_and(|point| self.hub.applied() >= point)
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.consensus.last_contact() > CUT_OFF_AFTER
    }

    /// Whether a read with these options may be answered without asking the leader.
    pub(super) fn answers_stale(&self, options: &QueryOptions) -> bool {
        let stale = match options.consistency {
            Consistency::Stale => true,
            Consistency::Default => faults::on(faults::Fault::StaleReadByDefault),
            Consistency::Consistent => false,
        };
        stale && self.has_state() && options.max_stale.is_none_or(|max| self.consensus.last_contact() <= max)
    }
}

impl Service {
    /// Whether this server must forward a stale request, because it has no state or cannot keep its state current. A request with the
    /// internal token is never forwarded, because that token is valid only on this server.
    pub(super) fn lacks_state_for(&self, server: &ServerSide, token: &SecretToken) -> bool {
        (!server.has_state() || server.consensus.is_stalled())
            && !server.consensus.leadership().is_leader
            && token != self.access.own_token()
    }

    /// Whether a stale read of the local state could return less than a read that this server has passed on.
    pub(super) fn may_go_back(&self, server: &ServerSide, options: &QueryOptions) -> bool {
        self.passed_on.overtaken.load(SeqCst) < self.passed_on.answered.load(SeqCst)
            && options.consistency == Consistency::Stale
            && options.token != *self.access.own_token()
            && server.consensus.last_contact() < OVERTAKE_CONTACT
    }

    /// Waits until the local state is as new as the answers to the reads that were passed on, or gives that up.
    pub(super) async fn overtake(&self, server: &ServerSide) {
        let answered = self.passed_on.answered.load(SeqCst);
        let _ = self.catch_up(server, Instant::now() + OVERTAKE_TIMEOUT).await;
        self.passed_on.overtaken.fetch_max(answered, SeqCst);
    }

    /// Whether to reject an inbound RPC because this server has no state, so that the sender tries another server. Forwarding it instead
    /// could loop.
    pub(super) fn rejects_without_state(&self, server: &ServerSide, envelope: &Envelope) -> bool {
        let stale = if let Body::Query { options, .. } = &envelope.body {
            options.consistency == Consistency::Stale
        } else if let Body::SnapshotOpen { stale } = envelope.body {
            stale
        } else {
            return false;
        };
        // Do not reject a request from another datacenter unless it is a stale read. Its sender retries only a few times, so it waits here
        // for a leader.
        (stale || envelope.datacenter.is_none())
            && self.lacks_state_for(server, &envelope.token)
            && self.is_own(envelope.datacenter.as_deref())
    }

    /// Waits, for at most the RPC hold timeout, until this server has replicated state to answer reads from.
    pub(super) async fn await_state(&self, server: &ServerSide) -> Result<(), RequestError> {
        if server.has_state() {
            return Ok(());
        }
        Box::pin(self.catch_up(server, Instant::now() + self.config.hold)).await
    }

    /// Waits until this server has state or its startup period ends. Stale reads wait here, because rolling-restart scripts take a
    /// successful stale read as proof that the server has caught up, and then stop the next server.
    pub(super) async fn await_state_at_startup(&self, server: &ServerSide) {
        if !server.has_state() {
            let _ = timeout_at(self.startup_end, server.consensus.wait_for_state()).await;
        }
    }

    /// Waits until this server has applied every previously acknowledged write, retrying across leader changes until `hold`.
    pub(super) async fn catch_up(&self, server: &ServerSide, hold: Instant) -> Result<(), RequestError> {
        loop {
            match self.reach_read_point(server, hold).await {
                Err(e) if e.is_transient() && e != RequestError::Overloaded => {
                    self.wait_for_leader(hold).await?;
                }
                done => return done,
            }
        }
    }

    /// Waits until this server has applied all acknowledged writes. [`Self::catch_up`] retries this across leader changes.
    pub(super) async fn reach_read_point(
        &self,
        server: &ServerSide,
        hold: Instant,
    ) -> Result<(), RequestError> {
        let leadership = server.consensus.leadership();
        if leadership.is_leader {
            let point = timeout_at(hold, server.consensus.read_point());
            return point.await.map_err(|_elapsed| RequestError::NoLeader)?.map(|_point| ());
        }
        let ask = || -> BoxFuture<'static, _> {
            let (this, hold) = (self.this.clone(), hold.min(Instant::now() + self.config.hold));
            Box::pin(async move {
                this.upgrade().ok_or(RequestError::ShuttingDown)?.ask_for_read_point(hold).await
            })
        };
        let point = timeout_at(hold, self.read_points.next(ask))
            .await
            .map_err(|_elapsed| RequestError::NoLeader)??;
        let applied = timeout_at(hold, server.consensus.wait_applied(point)).await;
        applied.map_err(|_elapsed| RequestError::NoLeader)?.then_some(()).ok_or(RequestError::ShuttingDown)
    }

    async fn ask_for_read_point(&self, hold: Instant) -> Result<u64, RequestError> {
        let server = self.server.as_ref().ok_or(RequestError::NoServers)?;
        let (mut changes, leadership) =
            (server.consensus.leadership_changes(), server.consensus.leadership());
        if leadership.is_leader {
            return server.consensus.read_point().await;
        }
        // The read that set the deadline has given up, which says nothing about the leader's connection.
        let leader = leadership.leader.filter(|_| Instant::now() < hold).ok_or(RequestError::NoLeader)?;
        let answer = tokio::select! {
            biased;
            answer = self.call_towards(server, leader, &Request::ReadPoint, hold) => answer?,
            // Also stop on a leader change, because an unresponsive leader is replaced long before its connection times out.
            true = async { changes.wait_for(|now| now.leader != Some(leader)).await.is_ok() } => {
                return Err(RequestError::NotLeader);
            }
        };
        if let Response::ReadPoint(point) = answer {
            Ok(point)
        } else {
            Err(RequestError::Malformed("read point".into()))
        }
    }
}

#[cfg(test)]
mod tests;
