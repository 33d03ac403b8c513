//! Replication of partitions and namespaces.
//!
//! The secondary stores each of the primary's rows and marks the row as replicated. Only marked rows are ever removed, so rows that the
//! secondary created itself under an earlier release are preserved.

use crate::{guard::deletes, replicate::batches};
use rpc::{Reader, Writer};
use runtime::BoxFuture;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::Mutex;
use types::{
    DatacenterName, RequestError, SecretToken, Str, Tenancy,
    acl::AclCommand,
    command::{Command, CommandResponse, TenancyChanges},
    query::{PartitionDetails, Query, QueryOptions, QueryResult},
    record::{Namespace, Partition, RaftIndex},
};

/// A (partition, namespace) pair. A partition's own key has an empty namespace, so it sorts before its namespaces.
type Key = (Str, Str);

/// A partition or namespace without its Raft indexes, which differ between datacenters.
#[derive(Clone, PartialEq, Serialize)]
enum Row {
    Partition(PartitionDetails),
    Namespace(Namespace),
}

/// The result of [`Query::Tenancies`].
struct Table {
    rows: BTreeMap<Key, Row>,
    replicated: BTreeSet<Key>,
}

impl Table {
    fn of(result: &QueryResult) -> Option<Self> {
        let QueryResult::Tenancies { partitions, namespaces, replicated } = result else { return None };
        let index = RaftIndex::default();
        let partitions = partitions.iter().map(|details| {
            let mut details = details.clone();
            details.row = Partition { index, ..Partition::clone(&details.row) }.into();
            ((details.row.name.clone(), Str::default()), Row::Partition(details))
        });
        let namespaces = namespaces.iter().map(|row| {
            let key = (row.partition.clone(), row.name.clone());
            (key, Row::Namespace(Namespace { index, ..Namespace::clone(row) }))
        });
        Some(Self {
            rows: partitions.chain(namespaces).collect(),
            replicated: replicated.iter().cloned().collect(),
        })
    }

    fn has(&self, tenancy: &Tenancy) -> bool {
        let namespace = if *tenancy == tenancy.node_scope() { "" } else { tenancy.namespace() };
        self.rows.contains_key(&(Str::new(tenancy.partition()), Str::new(namespace)))
    }
}

/// Returns the commands that make `local` equal to `remote`; `None` if either is not a result of [`Query::Tenancies`].
fn plan(local: &QueryResult, remote: &QueryResult) -> Option<Vec<Command>> {
    let (ours, theirs) = (Table::of(local)?, Table::of(remote)?);
    let is_current = |key: &Key, row: &Row| ours.replicated.contains(key) && ours.rows.get(key) == Some(row);
    let set = theirs.rows.iter().filter(|(key, row)| !is_current(key, row)).map(|(_, row)| row.clone());
    // Iterate in reverse, so that namespaces are removed before their partition.
    let removed = ours.replicated.iter().rev().filter(|key| !theirs.rows.contains_key(*key)).cloned();
    Some(batches(set.collect(), removed.collect(), |set, removed| {
        let mut changes = TenancyChanges::default();
        for row in set {
            match row {
                Row::Partition(row) => changes.partitions.push(row),
                Row::Namespace(row) => changes.namespaces.push(row),
            }
        }
        for (partition, name) in removed {
            match name.is_empty() {
                true => changes.removed_partitions.push(partition),
                false => changes.removed_namespaces.push((partition, name)),
            }
        }
        Command::ReplicateTenancies(Box::new(changes))
    }))
}

/// Replicates partitions and namespaces from the primary datacenter. The other replicators write through it, as their [`Writer`], so that
/// it can create a missing namespace before they write into that namespace.
pub(crate) struct TenancyReplicator {
    query: Arc<dyn Reader>,
    submit: Arc<dyn Writer>,
    primary: DatacenterName,
    token: SecretToken,
    /// Whether the last replication round started deleting a partition or namespace. Such a deletion finishes only once the partition or
    /// namespace is empty.
    ///
    /// The mutex also serializes the rounds, so that a stale response cannot undo a newer one.
    removing: Mutex<bool>,
}

impl TenancyReplicator {
    pub fn new(
        query: Arc<dyn Reader>,
        submit: Arc<dyn Writer>,
        primary: DatacenterName,
        token: SecretToken,
    ) -> Self {
        Self { query, submit, primary, token, removing: Mutex::new(false) }
    }

    /// Reconciles this datacenter's partitions and namespaces with the primary's.
    pub async fn sync(&self) -> Result<(), RequestError> {
        let mut removing = self.removing.lock().await;
        let (remote, local) = (self.read(Some(&self.primary)).await?, self.read(None).await?);
        let commands = plan(&local, &remote)
            .ok_or_else(|| RequestError::Malformed("partitions and namespaces expected".into()))?;
        *removing = commands.iter().any(deletes);
        for command in commands {
            self.submit.submit(None, &self.token, command).await?;
        }
        Ok(())
    }

    async fn read(&self, datacenter: Option<&DatacenterName>) -> Result<QueryResult, RequestError> {
        let (datacenter, token) = (datacenter.cloned(), self.token.clone());
        let options = QueryOptions { datacenter, token, ..QueryOptions::default() };
        Ok(self.query.query(Query::Tenancies, options).await?.result)
    }

    async fn lacks_any(&self, tenancies: BTreeSet<&Tenancy>) -> bool {
        if tenancies.is_empty() {
            return false;
        }
        let local = self.read(None).await.ok().and_then(|result| Table::of(&result));
        local.is_none_or(|local| !tenancies.iter().all(|tenancy| local.has(tenancy)))
    }

    /// Like `sync`, but only logs errors, so that they cannot hold up other replication such as a token revocation.
    /// The regular replication round reports them.
    async fn try_sync(&self) {
        if let Err(error) = self.sync().await {
            tracing::debug!(%error, "failed to replicate partitions and namespaces along with their contents");
        }
    }
}

impl Writer for TenancyReplicator {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        let (datacenter, token) = (datacenter.map(Str::new), token.clone());
        Box::pin(async move {
            if self.lacks_any(tenancies(&command)).await {
                self.try_sync().await;
            }
            let may_empty = deletes(&command);
            let done = self.submit.submit(datacenter.as_deref(), &token, command).await?;
            if may_empty && *self.removing.lock().await {
                self.try_sync().await;
            }
            Ok(done)
        })
    }
}

/// The non-default tenancies into which a replication command writes rows.
fn tenancies(command: &Command) -> BTreeSet<&Tenancy> {
    let mut all = BTreeSet::new();
    if let Command::ReplicateConfigEntries { set, .. } = command {
        all.extend(set.iter().map(|entry| &entry.tenancy));
    } else if let Command::Acl(change) = command
        && let AclCommand::Replicate(rows) = &**change
    {
        all.extend(rows.policies.iter().map(|row| &row.tenancy));
        all.extend(rows.roles.iter().map(|row| &row.tenancy));
        all.extend(rows.tokens.iter().map(|row| &row.tenancy));
    }
    all.retain(|tenancy| !tenancy.is_default());
    all
}

#[cfg(test)]
mod tests;
