//! Keeps clusters apart: the servers agree on an [`Identity`], and reject servers with a different one.
//!
//! A leader whose cluster has no identity proposes one, and it is agreed once all members have stored it. Any later leader has stored it
//! too and proposes it again, so a cluster never gets two identities. A member that runs an earlier release delays the agreement until it
//! is upgraded or removed. Followers learn of the agreement from the leader's next entries or heartbeat.

use crate::{
    AdminError, Peer, ServerId, TransportError,
    cluster::REMEDY,
    identity::{Identity, Stored},
    shared::Shared,
    wire::{IDENTITY_FORMAT, Report, Request, Response},
};
use faults::Fault;
use futures_util::future::join_all;
use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use poll::Backoff;
use std::{io, sync::Arc, time::Duration};

const RETRY: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));

impl Shared {
    fn member_ids(&self) -> Vec<ServerId> {
        self.server_metrics.borrow_watched().membership_config.nodes().map(|(id, _)| *id).collect()
    }

    /// Returns a rejection if `from`, whose agreed identity is `theirs`, belongs to another cluster.
    pub(crate) fn refuse_other_cluster(
        &self,
        from: ServerId,
        theirs: Option<Identity>,
        request: &Request,
    ) -> Option<Response> {
        let ours = self.cluster.agreed();
        // Accept the request if both servers have the same cluster identity, or neither has one. If only one server has an identity, the
        // sender must be in our Raft membership.
        let related = ours == theirs
            || (ours.is_none() || theirs.is_none()) && {
                let members = self.member_ids();
                members.is_empty() || members.contains(&from)
            };
        // Also answer identity requests if either side has no identity yet, because that exchange is how the servers agree on one.
        let is_identity_request = matches!(request, Request::Identify | Request::ProposeIdentity { .. });
        if related
            || (is_identity_request && ours.zip(theirs).is_none())
            || faults::on(Fault::ForeignClusterAccepted)
        {
            return None;
        }
        self.cluster.refused(from, theirs);
        Some(match theirs {
            Some(_) => Response::OtherCluster(ours),
            // A sender without a cluster identity may run an earlier release that cannot decode `OtherCluster`, so respond with a generic
            // error.
            None => Response::Failed(format!("it holds the Raft log of another cluster; {REMEDY}")),
        })
    }

    /// Adopts and persists the leader's cluster identity, unless this server already has an agreed identity.
    pub(crate) async fn adopt_identity(&self, identity: Identity) -> io::Result<()> {
        if self.cluster.agreed().is_some() {
            return Ok(());
        }
        self.store_identity(&mut *self.cluster.stored.lock().await, Stored { identity, agreed: true }).await
    }

    async fn store_identity(&self, slot: &mut Option<Stored>, new: Stored) -> io::Result<()> {
        if slot.is_some_and(|old| old.agreed || old == new) {
            return Ok(());
        }
        let storage = self.cluster.storage.clone();
        self.on_disk(move || new.save(&*storage.files, &storage.dir)).await?;
        *slot = Some(new);
        if new.agreed {
            *self.cluster.agreed.lock() = Some(new.identity);
            self.cluster.id.send_replace(Some(new.identity.cluster));
            tracing::info!(cluster_id = %new.identity, "stored the cluster ID");
        }
        Ok(())
    }

    /// Handles [`Request::Identify`] or, if `proposal` is set, [`Request::ProposeIdentity`].
    pub(crate) async fn identify(&self, from: ServerId, proposal: Option<(u64, Identity)>) -> Response {
        let mut slot = self.cluster.stored.lock().await;
        if let Some((term, identity)) = proposal
            && self.leader_in(term) == Some(from)
            && let Err(error) = self.store_identity(&mut slot, Stored { identity, agreed: false }).await
        {
            return Response::Failed(format!("failed to store the cluster ID: {error}"));
        }
        Response::Identity(Report {
            identity: slot.map(|s| s.identity),
            agreed: slot.is_some_and(|s| s.agreed),
            members: self.member_ids(),
        })
    }

    fn leader_in(&self, term: u64) -> Option<ServerId> {
        let metrics = self.server_metrics.borrow_watched();
        metrics.current_leader.filter(|_| metrics.vote.leader_id.term == term)
    }

    /// Tries once, as the leader of `term`, to get the servers to agree on a cluster identity. Proposes the stored identity, or `fresh` if
    /// there is none.
    async fn propose_identity(&self, term: u64, fresh: Identity) -> io::Result<()> {
        let identity = {
            let mut slot = self.cluster.stored.lock().await;
            let identity = slot.map_or(fresh, |s| s.identity);
            self.store_identity(&mut slot, Stored { identity, agreed: false }).await?;
            identity
        };
        let members = self.server_metrics.borrow_watched().membership_config.clone();
        let propose = |(id, peer): (&ServerId, &Peer)| {
            let (id, peer) = (*id, peer.clone());
            async move {
                let request = Request::ProposeIdentity { term, identity };
                match self.caller.call(id, &peer, request, self.confirm_limit).await {
                    Ok(Response::Identity(report))
                        if report.identity == Some(identity) || report.members.contains(&self.id) =>
                    {
                        Some(report)
                    }
                    _ => None,
                }
            }
        };
        let reports = join_all(members.nodes().filter(|(id, _)| **id != self.id).map(propose)).await;
        if let Some(agreed) = reports.iter().flatten().find(|r| r.agreed).and_then(|r| r.identity) {
            return self.adopt_identity(agreed).await;
        }
        let unchanged = self.server_metrics.borrow_watched().membership_config.log_id() == members.log_id();
        if unchanged && reports.iter().all(|r| r.as_ref().is_some_and(|r| r.identity == Some(identity))) {
            self.adopt_identity(identity).await?;
        }
        Ok(())
    }

    /// Checks that a server is reachable and holds no other cluster's log, before it becomes a member.
    pub(crate) async fn check_newcomer(&self, id: ServerId, peer: &Peer) -> Result<(), AdminError> {
        if faults::on(Fault::ForeignClusterAccepted) || self.newer.refuses(IDENTITY_FORMAT).is_some() {
            return Ok(());
        }
        let members = self.member_ids();
        let call = |request| self.caller.call(id, peer, request, self.confirm_limit);
        let answer = match call(Request::Identify).await {
            // Earlier releases do not support `Identify`, so send `ReadPoint` instead. The leader named in the response shows which cluster
            // the server belongs to.
            Err(TransportError::Unsupported(_)) => call(Request::ReadPoint).await,
            answer => answer,
        };
        let (related, theirs) = match answer.map_err(|error| AdminError::NotAdded(error.to_string()))? {
            Response::Identity(Report { identity, agreed: true, .. }) => {
                (identity == self.cluster.stored.lock().await.map(|s| s.identity), identity)
            }
            Response::Identity(report) => {
                (report.members.is_empty() || report.members.iter().any(|id| members.contains(id)), None)
            }
            Response::NotLeader(leader) => (leader.is_none_or(|(id, _)| members.contains(&id)), None),
            _ => (false, None),
        };
        if related { Ok(()) } else { Err(AdminError::NotAdded(self.cluster.refused(id, theirs))) }
    }

    /// Proposes a cluster identity whenever this server is the leader, until the servers have agreed on one.
    pub(crate) async fn agree_on_identity(self: Arc<Self>, fresh: Identity) {
        if self.newer.refuses(IDENTITY_FORMAT).is_some() {
            return;
        }
        let work = async {
            let (mut metrics, mut backoff) = (self.server_metrics.clone(), RETRY);
            while self.cluster.agreed().is_none() {
                let term = {
                    let metrics = metrics.borrow_watched();
                    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
                };
                let Some(term) = term else {
                    backoff.reset();
                    if metrics.changed().await.is_err() {
                        return;
                    }
                    continue;
                };
                if let Err(error) = self.propose_identity(term, fresh).await {
                    tracing::warn!(%error, "failed to store the cluster ID, trying again");
                }
                tokio::time::sleep(backoff.advance()).await;
            }
        };
        self.stop.race(work).await;
    }
}
