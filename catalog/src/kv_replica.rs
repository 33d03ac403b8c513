//! Replicated KV prefixes. Their keys are in the KV table, and only replication writes them.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{Store, kv::Put},
};
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse},
    kv_replica::{ReplicaCommand, ReplicaOp, ReplicaPrefix, ReplicaWrite},
};

impl Store {
    /// Refuses a client's write that could change a replicated key.
    pub(crate) fn check_writable(&self, command: &Command) -> Result<(), Str> {
        if self.replicas.0.is_empty() {
            return Ok(());
        }
        match command.key_writes().iter().find_map(|keys| self.replicas.overlapping(keys).next()) {
            Some(((_, prefix), _)) => Err(types::error::text::read_only_replica(prefix).into()),
            None => Ok(()),
        }
    }

    pub(crate) fn admit_replica(&self, command: &ReplicaCommand) -> Result<(), Str> {
        if matches!(command.op, ReplicaOp::Enable { .. }) {
            self.replicas.admit(&command.tenancy, &command.prefix)?;
        }
        self.check_replica(command)
    }

    fn check_replica(&self, ReplicaCommand { tenancy, prefix, op }: &ReplicaCommand) -> Result<(), Str> {
        match (op, self.replicas.0.get(&(tenancy.clone(), prefix.clone()))) {
            (ReplicaOp::Enable { overwrite }, None) => self.check_new_replica(tenancy, prefix, *overwrite),
            (_, None) => Err(format!("prefix {prefix:?} is not replicated").into()),
            (ReplicaOp::Apply { revision, .. }, Some(stored)) if *revision != stored.revision => {
                Err("the replica has changed meanwhile".into())
            }
            (ReplicaOp::Apply { writes, .. }, _)
                if writes.iter().any(|write| !write.key.starts_with(prefix.as_str())) =>
            {
                Err("a replicated key is outside its prefix".into())
            }
            (_, Some(_)) => Ok(()),
        }
    }

    fn check_new_replica(&self, tenancy: &Tenancy, prefix: &Str, overwrite: bool) -> Result<(), Str> {
        self.owner_exists(tenancy)?;
        self.replicas.check_disjoint(tenancy, prefix)?;
        let Some(table) = self.kv_table(tenancy) else { return Ok(()) };
        // Refuse to replicate over a key that has a lock or TTL,
        // because releasing the lock or expiring the key would modify the read-only replica.
        match table
            .list(prefix)
            .find(|entry| !overwrite || entry.session.is_some() || table.has_ttl(&entry.key))
        {
            None => Ok(()),
            Some(entry) if overwrite => {
                Err(format!("local key {:?} has a lock or a TTL: delete it first", entry.key).into())
            }
            Some(entry) => Err(format!(
                "replication would replace or delete local keys such as {:?}: confirm that with overwrite",
                entry.key
            )
            .into()),
        }
    }

    pub(crate) fn apply_replica(
        &mut self,
        ctx: &ApplyCtx,
        command: &ReplicaCommand,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        if let Err(why) = self.check_replica(command) {
            return CommandResponse::Refused(why);
        }
        let ReplicaCommand { tenancy, prefix, op } = command;
        let replica_key = (tenancy.clone(), prefix.clone());
        match op {
            ReplicaOp::Enable { .. } => {
                let (tenancy, prefix) = replica_key.clone();
                let row = ReplicaPrefix {
                    tenancy,
                    prefix,
                    created: ctx.index,
                    revision: ctx.index,
                    position: None,
                };
                self.replicas.0.entry(replica_key).or_insert(row);
            }
            ReplicaOp::Disable => drop(self.replicas.0.remove(&replica_key)),
            ReplicaOp::Apply { writes, position, .. } => {
                let table = self.kv.get_mut(&Scope::local(tenancy));
                for ReplicaWrite { key, content } in writes {
                    match content {
                        Some((value, flags)) => {
                            table.set(ctx, Put { tenancy, key, value, flags: *flags }, changes);
                        }
                        None => table.delete(ctx.index, tenancy, key, changes),
                    }
                }
                if let Some(row) = self.replicas.0.get_mut(&replica_key) {
                    (row.revision, row.position) = (ctx.index, position.or(row.position));
                }
                return CommandResponse::Number(ctx.index);
            }
        }
        CommandResponse::Ok
    }
}
