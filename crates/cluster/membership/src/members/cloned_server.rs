//! Detects that this server is a clone. Two Raft servers with one ID could lose acknowledged writes, so the clone shuts down and
//! refuses to restart until an operator intervenes.

use super::{Members, duplicate_node_id};
use crate::Settings;
use rpc::{AsServer, Reader as _};
use runtime::Tasks;
use std::{io, time::Duration};
use tokio::time::Instant;
use types::{
    NodeName, Tenancy,
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// Interval for rechecking which node owns the ID in the catalog.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Whether the catalog lists this server's node ID under the name `twin`. If so, `twin` is the original and this server is the clone.
async fn is_registered(own: &AsServer, twin: &NodeName, id: &str) -> bool {
    let query = Query::NodeState { tenancy: Tenancy::default(), node: twin.clone() };
    let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
    match own.query(query, options).await.map(|response| response.result) {
        Ok(QueryResult::NodeState(found)) => found.node.is_some_and(|node| node.id.eq_ignore_ascii_case(id)),
        _ => false,
    }
}

/// Shuts this server down if another live server registered the same node ID first.
///
/// `mark_copied` persists the other server's name, which prevents this server from starting again.
pub fn watch(
    settings: &Settings,
    members: &Members,
    own: AsServer,
    mark_copied: impl Fn(&NodeName) -> io::Result<()> + Send + 'static,
    tasks: &Tasks,
) {
    let (name, node_id) = (settings.node_name.clone(), settings.node_id.clone());
    let (members, shutdown) = (members.clone(), tasks.shutdown().clone());
    tasks.spawn_critical("clone detection", async move {
        let mut changes = members.changes();
        let mut since = None;
        loop {
            changes.mark_unchanged();
            let twins = duplicate_node_id::names(&members.local(), &name, &node_id);
            if twins.is_empty() {
                since = None;
            } else if since.get_or_insert_with(Instant::now).elapsed() >= duplicate_node_id::REPORT_AFTER {
                for twin in &twins {
                    if !is_registered(&own, twin, &node_id).await {
                        continue;
                    }
                    if let Err(error) = mark_copied(twin) {
                        tracing::warn!(%error, "failed to mark this server as a copy, so a restart will not be refused");
                    }
                    tracing::error!(
                        "this server is a copy of {twin}, which is alive and has the same node id {}: shutting down, because two servers with one id could lose acknowledged writes. Empty its data directory, and start it again to add it as a new server",
                        node_id
                    );
                    return;
                }
            }
            // Wake when the grace period for a duplicate node ID ends. After that, wake periodically, because the catalog may still assign
            // the ID to the other node.
            let now = Instant::now();
            let due = since.map(|at| at + duplicate_node_id::REPORT_AFTER);
            let next = due.map(|due| if due > now { due } else { now + RECHECK_INTERVAL });
            tokio::select! {
                () = shutdown.wait() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    });
}
