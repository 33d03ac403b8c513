//! A server whose machine was copied. Two servers that vote and store under one id could lose what was acknowledged, so the copy ends
//! itself, and does not start again before somebody has decided what it shall be.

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

/// How long to wait before the catalog is asked once more whose the node id is.
const AGAIN: Duration = Duration::from_secs(10);

/// Whether the catalog has the node id of this server under another name: then it is the other one's.
async fn is_registered(own: &AsServer, twin: &NodeName, id: &str) -> bool {
    let query = Query::NodeState { tenancy: Tenancy::default(), node: twin.clone() };
    let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
    match own.query(query, options).await.map(|answer| answer.result) {
        Ok(QueryResult::NodeState(found)) => found.node.is_some_and(|node| node.id.eq_ignore_ascii_case(id)),
        _ => false,
    }
}

/// Ends this server when another one lives that has its id, and was there first.
///
/// `mark_copied` records the other server's name, so that this one refuses to start again.
pub fn watch(
    settings: &Settings,
    members: &Members,
    own: AsServer,
    mark_copied: impl Fn(&NodeName) -> io::Result<()> + Send + 'static,
    tasks: &Tasks,
) {
    let (name, node_id) = (settings.node_name.clone(), settings.node_id.clone());
    let (members, shutdown) = (members.clone(), tasks.shutdown().clone());
    tasks.spawn_critical("guard against copies", async move {
        let mut changes = members.changes();
        let mut since = None;
        loop {
            changes.mark_unchanged();
            let twins = duplicate_node_id::names(&members.local(), &name, &node_id);
            if twins.is_empty() {
                since = None;
            } else if since.get_or_insert_with(Instant::now).elapsed() >= duplicate_node_id::TELL_AFTER {
                for twin in &twins {
                    if !is_registered(&own, twin, &node_id).await {
                        continue;
                    }
                    if let Err(error) = mark_copied(twin) {
                        tracing::warn!(%error, "a restart of this server will not know that it is a copy");
                    }
                    tracing::error!(
                        "this server is a copy of {twin}, which lives and has the same node id {}: it ends, since two servers with one id could lose acknowledged writes. Empty its data directory, and start it again to add it as a server of its own",
                        node_id
                    );
                    return;
                }
            }
            // Once both have lived for long enough; after that, the catalog may still change its mind.
            let now = Instant::now();
            let due = since.map(|at| at + duplicate_node_id::TELL_AFTER);
            let next = due.map(|due| if due > now { due } else { now + AGAIN });
            tokio::select! {
                () = shutdown.wait() => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep_until(next.unwrap_or(now)), if next.is_some() => {}
            }
        }
    });
}
