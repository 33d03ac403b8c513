//! Holds the deletions of replication while the primary is another cluster than the expected one.
//!
//! Every replicator writes through [`Guard`]. It asks for the primary's identity after the replicator has read the rows, so a primary that
//! was replaced in between cannot pass as the old one.

use crate::{duties::Settings, status::Status};
use rpc::{Reader, Writer};
use runtime::BoxFuture;
use std::{sync::Arc, time::Duration};
use types::{
    RequestError, SecretToken, Str,
    acl::AclCommand,
    command::{Command, CommandResponse},
    kv_replica::ReplicaOp,
    query::{Query, QueryOptions, QueryResult},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the trust domain of the expected primary, which is empty if it is unknown.
pub type Expected = Arc<dyn Fn() -> Str + Send + Sync>;

pub(crate) struct Guard {
    pub settings: Settings,
    pub query: Arc<dyn Reader>,
    pub submit: Arc<dyn Writer>,
    pub expected: Expected,
    pub status: Status,
}

impl Guard {
    /// Why deletions are held, if they are.
    async fn reason(&self) -> Result<Option<Str>, RequestError> {
        if (self.expected)().is_empty() || faults::on(faults::Fault::ReplacedPrimaryDeletes) {
            return Ok(None);
        }
        let Settings { primary, token, .. } = self.settings.clone();
        let options = QueryOptions { datacenter: Some(primary), token, ..QueryOptions::default() };
        let QueryResult::CaRoots(roots) = self.query.query(Query::CaRoots, options).await?.result else {
            return Err(RequestError::Malformed("roots expected".into()));
        };
        let reason = reason(&(self.expected)(), &roots.trust_domain);
        match (self.status.replace_hold(reason.clone()), &reason) {
            (None, Some(reason)) => tracing::warn!(primary = %self.settings.primary, "{reason}"),
            (Some(_), None) => {
                tracing::info!(primary = %self.settings.primary, "deletions are replicated again");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        Ok(reason)
    }

    /// Keeps the status current while there is nothing to delete, so that an operator can act before a revocation is held.
    pub async fn watch(&self) {
        loop {
            if let Err(error) = self.reason().await {
                tracing::debug!(%error, "failed to identify the primary datacenter");
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

fn reason(expected: &str, found: &str) -> Option<Str> {
    const HELD: &str = "deletions are held, because the primary is another cluster than before";
    if expected.eq_ignore_ascii_case(found) {
        None
    } else if found.is_empty() {
        Some(format!("{HELD}, and has no CA yet").into())
    } else {
        Some(
            format!(
                "{HELD}: restore its backup, or run `praetor operator federation -accept-primary {found}`"
            )
            .into(),
        )
    }
}

impl Writer for Guard {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        let (datacenter, token) = (datacenter.map(Str::new), token.clone());
        Box::pin(async move {
            let held = if deletes(&command) { self.reason().await? } else { None };
            let Some(reason) = held else {
                return self.submit.submit(datacenter.as_deref(), &token, command).await;
            };
            if let Some(rest) = without_deletions(command) {
                self.submit.submit(datacenter.as_deref(), &token, rest).await?;
            }
            // After an error, a replicator compares all rows again.
            Err(RequestError::Refused(reason))
        })
    }
}

/// Whether a replication command deletes users' data. The states of other datacenters do not count.
#[expect(clippy::wildcard_enum_match_arm, reason = "replication deletes with no other command")]
pub(crate) fn deletes(command: &Command) -> bool {
    match command {
        Command::Batch(commands) => commands.iter().any(deletes),
        Command::ReplicateTenancies(changes) => {
            !(changes.removed_namespaces.is_empty() && changes.removed_partitions.is_empty())
        }
        Command::ReplicateConfigEntries { delete, .. } => !delete.is_empty(),
        Command::Acl(change) => matches!(&**change, AclCommand::Replicate(rows) if rows.removals() > 0),
        Command::KvReplica(replica) => {
            matches!(&replica.op, ReplicaOp::Apply { writes, .. } if writes.iter().any(|write| write.content.is_none()))
        }
        _ => false,
    }
}

/// The part of a command that may be applied during a hold. For ACLs there is none: a new row may have the name or secret of a held one.
#[expect(clippy::wildcard_enum_match_arm, reason = "other commands are held whole")]
fn without_deletions(mut command: Command) -> Option<Command> {
    let is_empty = match &mut command {
        Command::ReplicateTenancies(changes) => {
            changes.removed_partitions.clear();
            changes.removed_namespaces.clear();
            changes.partitions.is_empty() && changes.namespaces.is_empty()
        }
        Command::ReplicateConfigEntries { set, delete } => {
            delete.clear();
            set.is_empty()
        }
        Command::KvReplica(replica) => {
            let ReplicaOp::Apply { writes, position, .. } = &mut replica.op else { return None };
            writes.retain(|write| write.content.is_some());
            *position = None;
            writes.is_empty()
        }
        _ => true,
    };
    (!is_empty).then_some(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::acl::AclReplica;

    #[test]
    fn acls_are_held_whole_also_in_a_batch() {
        let acls = |tokens_gone| {
            let rows = AclReplica { tokens_gone, ..AclReplica::default() };
            Command::Acl(Box::new(AclCommand::Replicate(Box::new(rows))))
        };
        let batch = Command::Batch(vec![acls(vec!["accessor".into()]), acls(Vec::new())]);
        assert!(deletes(&batch) && !deletes(&acls(Vec::new())));
        assert_eq!(without_deletions(batch), None);
    }
}
