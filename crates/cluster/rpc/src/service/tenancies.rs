//! Writes of partitions and namespaces in a secondary datacenter.

use super::{ServerSide, Service, routing::unexpected, submitting::submit_answer};
use crate::{
    envelope::{Body, Envelope},
    message::Response,
};
use acl::{needs, writes::Refused};
use std::time::Duration;
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    query::{Query, QueryOptions, QueryResult},
    record::{Namespace, Partition, RaftIndex},
};

/// The format that replication of partitions and namespaces needs.
const FORMAT: u8 = 3;
/// How long the write of a partition or namespace waits to be replicated back from the primary datacenter, so that the client can use it at
/// once.
const REPLICATION_WAIT: Duration = Duration::from_secs(3);

/// Returns the partition and namespace that a command writes. The namespace is empty if it writes the partition itself.
#[expect(clippy::wildcard_enum_match_arm, reason = "only these commands write partitions and namespaces")]
pub(super) fn written(command: &Command) -> Option<(&str, &str)> {
    match command {
        Command::PartitionSet(row) | Command::PartitionWithoutGossipSet(row) => Some((&row.name, "")),
        Command::PartitionDelete { name } => Some((name, "")),
        Command::NamespaceSet(row) => Some((&row.partition, &row.name)),
        Command::NamespaceDelete { partition, name } => Some((partition, name)),
        _ => None,
    }
}

/// A stored partition or namespace without its Raft indexes.
#[derive(PartialEq)]
enum Row {
    Partition(Partition, bool),
    Namespace(Namespace),
}

fn find(result: &QueryResult, (partition, namespace): (&str, &str)) -> Option<Row> {
    let QueryResult::Tenancies { partitions, namespaces, .. } = result else { return None };
    let index = RaftIndex::default();
    if namespace.is_empty() {
        let found = partitions.iter().find(|p| p.row.name == partition)?;
        return Some(Row::Partition(
            Partition { index, ..Partition::clone(&found.row) },
            found.disable_gossip,
        ));
    }
    let found = namespaces.iter().find(|n| n.partition == partition && n.name == namespace)?;
    Some(Row::Namespace(Namespace { index, ..Namespace::clone(found) }))
}

impl Service {
    /// Sends a partition or namespace write to the primary datacenter. Returns `None` if this datacenter must apply the write itself:
    ///
    /// - while either datacenter runs a release that does not replicate partitions and namespaces;
    /// - if the caller uses a local token, which the primary does not know, and the row does not exist in the primary;
    /// - after the primary has applied a deletion, because replication does not remove rows that were created here.
    pub(super) async fn write_in_primary(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        command: &Command,
    ) -> Result<Option<(u64, CommandResponse)>, RequestError> {
        let Some(key) = written(command) else { return Ok(None) };
        if self.server_tasks.get().is_some_and(|tasks| tasks.format_refusal(FORMAT).is_some()) {
            return Ok(None);
        }
        let caller = self.identify(token).await?;
        let store = server.hub.load().clone();
        let is_local = store.acl_token(&caller.accessor).is_some_and(|token| token.local);
        let deletes = matches!(command, Command::PartitionDelete { .. } | Command::NamespaceDelete { .. });
        if (is_local || deletes)
            && let Err(Refused::Error(error)) = needs::check(&store, &caller, command)
        {
            return Err(error);
        }
        if deletes {
            store.may_delete_tenancy(key.0, key.1).map_err(RequestError::Refused)?;
        }
        drop(store);
        let primary = match self.primary_tenancies().await {
            Ok(rows) => Some(rows),
            Err(RequestError::Malformed(_)) => return Ok(None),
            // The primary denies this read if this datacenter has no replication token yet. Treat its partitions and namespaces as unknown.
            Err(RequestError::PermissionDenied(_)) => None,
            Err(error) => return Err(error),
        };
        if is_local {
            if primary.is_none_or(|rows| find(&rows, key).is_none()) {
                return Ok(None);
            }
            return Err(RequestError::PermissionDenied(Str::new_static(
                "Permission denied: a local token cannot change a partition or namespace of the primary datacenter",
            )));
        }
        // Reset the hop count, because the primary accepts a nonzero count only from its own servers.
        let body = Body::submit(command.clone(), 0);
        let write = Envelope { datacenter: Some(self.config.primary.0.clone()), token: token.clone(), body };
        let done = submit_answer(self.send_to_primary(write).await?)?;
        if deletes {
            return Ok(None);
        }
        // Ignore a timeout: the write is committed even if it has not replicated here yet.
        let _ = tokio::time::timeout(REPLICATION_WAIT, self.wait_replicated(server, key)).await;
        Ok(Some(done))
    }

    async fn wait_replicated(&self, server: &ServerSide, key: (&str, &str)) -> Result<(), RequestError> {
        let wanted = find(&self.primary_tenancies().await?, key);
        let mut options = QueryOptions { token: self.server_token().clone(), ..QueryOptions::default() };
        let deadline = Instant::now() + REPLICATION_WAIT;
        while Instant::now() < deadline {
            let local =
                self.read_local(server, &Query::Tenancies, &options, deadline, deadline).await?.into_owned();
            if find(&local.result, key) == wanted {
                break;
            }
            options.min_index = local.meta.index;
        }
        Ok(())
    }

    /// The primary's partitions and namespaces, read with the replication token.
    async fn primary_tenancies(&self) -> Result<QueryResult, RequestError> {
        let (datacenter, token) = (Some(self.config.primary.clone()), self.server_token().clone());
        let options = QueryOptions { datacenter, token, ..QueryOptions::default() };
        let answer = self.send_to_primary(Envelope::read(Query::Tenancies, options)).await?;
        if let Response::Query(response) = answer { Ok(response.result) } else { Err(unexpected(&answer)) }
    }

    async fn send_to_primary(&self, envelope: Envelope) -> Result<Response, RequestError> {
        let remote = self.remote_for(Some(&self.config.primary))?.ok_or(RequestError::NoPathToDatacenter)?;
        self.call_remote(&remote, envelope).await
    }
}
