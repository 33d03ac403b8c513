//! Decides when a starting server begins to report its leader.
//!
//! Scripts poll `/v1/status/leader` and continue at once, so the management token, the CA and the server's own node must exist by then.

use crate::{base::Base, server::Server};
use rpc::{
    Consensus as _, Pool, Readiness,
    message::{Request, Response},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use types::query::{Query, QueryResult};

/// Once a leader has been known for this long, it is reported even if initialization is incomplete.
const INITIALIZATION_WAIT: Duration = Duration::from_secs(15);
/// How long a new datacenter waits for its CA to be signed by the primary datacenter or by Vault.
const PRIMARY_WAIT: Duration = Duration::from_secs(3);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between requests to the leader.
const POLL: Duration = Duration::from_millis(10);

/// Spawns the task that tracks the server's startup. The task ends once the server is ready.
pub(crate) fn start(base: &Arc<Base>, server: &Server, pool: &Pool, readiness: Arc<Readiness>) {
    let startup = Startup { base: base.clone(), server: server.clone(), pool: pool.clone(), readiness };
    base.tasks.spawn("readiness", async move {
        tokio::select! {
            () = startup.base.tasks.shutdown().wait() => return,
            () = startup.as_leader() => {}
            () = startup.as_follower() => {}
        }
        startup.readiness.set_ready();
    });
}

struct Startup {
    base: Arc<Base>,
    server: Server,
    pool: Pool,
    readiness: Arc<Readiness>,
}

impl Startup {
    async fn as_leader(&self) {
        self.readiness.initialized_after(0).await;
        let (config, hub) = (self.base.config.load_full(), &self.server.hub);
        let joins_primary = !config.join.wan.is_empty() || self.server.dialer.is_some();
        let is_primary = config.node.datacenter == config.node.primary_datacenter;
        let is_signed_elsewhere =
            if is_primary { config.connect.ca_provider == types::ca::VAULT } else { joins_primary };
        if config.connect.enabled && is_signed_elsewhere {
            let signed = async {
                let mut applied = hub.applied();
                while hub.load().ca().is_none() {
                    applied += 1;
                    hub.wait_applied(applied).await;
                }
            };
            // Report readiness even if the mesh CA is not signed in time, because nothing except the service mesh needs it.
            let _ = timeout(PRIMARY_WAIT, signed).await;
        }
    }

    /// Waits until this server has caught up with a ready leader, or until [`INITIALIZATION_WAIT`] has passed.
    async fn as_follower(&self) {
        // Ignore the error of the wait, which only means that the agent is shutting down.
        let _ = self.server.consensus.leadership_changes().wait_for(|l| l.leader.is_some()).await;
        let caught_up = async {
            while timeout(REQUEST_TIMEOUT, self.follows_ready_leader()).await != Ok(true) {
                sleep(POLL).await;
            }
        };
        if timeout(INITIALIZATION_WAIT, caught_up).await.is_err() {
            tracing::warn!(
                "this server's state is not initialized yet; it reports the cluster leader regardless"
            );
        }
    }

    /// Whether another server is a ready leader, and this server has applied that leader's writes.
    async fn follows_ready_leader(&self) -> bool {
        let consensus = &self.server.consensus;
        let leadership = consensus.leadership();
        let Some(leader) = leadership.leader.filter(|_| !leadership.is_leader) else { return false };
        let status = self.pool.call(leader, None, &Request::Status { datacenter: None }).await;
        matches!(status, Ok(Response::Status(status)) if status.leader.is_some())
            && (consensus.is_stopped() || (self.is_registered() && consensus.read_point().await.is_ok()))
    }

    fn is_registered(&self) -> bool {
        let config = self.base.config.load();
        let query = Query::NodeState { tenancy: config.node.tenancy.clone(), node: config.node.name.clone() };
        let (rows, _) = catalog::run_query(&self.server.hub.load(), &query, &[]);
        matches!(rows, QueryResult::NodeState(rows) if rows.checks.iter().any(|c| c.check_id.as_str() == types::record::SERF_HEALTH))
    }
}
