//! Referential integrity for partitions and namespaces: a row's owner must exist, and an owner with rows cannot be deleted.

use crate::{
    catalog::row_tenancy,
    changes::{ApplyCtx, ChangeSet},
    scope::Scope,
    store::{
        Store,
        tenancies::{Held, check_namespace_delete},
    },
};
use types::{
    Str, Tenancy,
    acl::AclCommand,
    command::{Command, EntryChange, TenancyChanges},
    entry::ConfigEntry,
    names::DEFAULT,
};

impl Store {
    pub(crate) fn owner_exists(&self, owner: &Tenancy) -> Result<(), Str> {
        if owner.is_default() || self.tenancies.namespace(owner.partition(), owner.namespace()).is_some() {
            return Ok(());
        }
        Err(owner.missing(self.tenancies.partition(owner.partition()).is_some()))
    }

    fn entry_owner_exists(&self, entry: &ConfigEntry) -> Result<(), Str> {
        match entry.is_for_all_namespaces() {
            true => self.owner_exists(&entry.tenancy.node_scope()),
            false => self.owner_exists(&entry.tenancy),
        }
    }

    /// The namespaces of a partition, including the default one.
    pub fn namespaces_of(&self, partition: &str) -> Vec<Tenancy> {
        self.tenancies.namespaces(partition).iter().map(|row| Tenancy::new(partition, &row.name)).collect()
    }

    /// Checks that `command` creates rows only in existing partitions and namespaces. Deletes, replication and restores are exempt.
    pub(crate) fn owners_exist(&self, command: &Command) -> Result<(), Str> {
        match command {
            Command::Revised(command) | Command::Stamped { command, .. } => self.owners_exist(command),
            Command::Register(request) => {
                let service = request.service.iter().map(|s| &s.tenancy);
                let given = service.chain(request.checks.iter().map(|c| &c.tenancy));
                let mut rows = given.map(|given| row_tenancy(request, given));
                self.owner_exists(&request.tenancy)?;
                rows.try_for_each(|owner| self.owner_exists(&owner))
            }
            Command::Kv { tenancy, op } if op.written_key().is_some() => self.owner_exists(tenancy),
            Command::ConfigEntrySet { entry, .. } => self.entry_owner_exists(entry),
            Command::EntryChange(_) | Command::EntryChanges(_) => {
                let mut entries = command.entry_changes().iter().filter_map(EntryChange::entry);
                entries.try_for_each(|entry| self.entry_owner_exists(entry))
            }
            Command::Export(command) => self.owner_exists(&command.tenancy()),
            Command::ManualVips { tenancy, .. } => self.owner_exists(tenancy),
            Command::SessionCreate(session) => self.owner_exists(&session.tenancy),
            Command::Acl(command) => match &**command {
                AclCommand::TokenSet(write) => self.owner_exists(&write.token.tenancy),
                AclCommand::PolicySet { policy, .. } => self.owner_exists(&policy.tenancy),
                AclCommand::RoleSet { role, .. } => self.owner_exists(&role.tenancy),
                AclCommand::AuthMethodSet { method } => self.owner_exists(&method.tenancy),
                AclCommand::BindingRuleSet { rule, .. } => self.owner_exists(&rule.tenancy),
                AclCommand::Bootstrap { .. }
                | AclCommand::EnsureManagement { .. }
                | AclCommand::ServerSecret(_)
                | AclCommand::TokenDelete { .. }
                | AclCommand::Logout { .. }
                | AclCommand::TokensExpire { .. }
                | AclCommand::PolicyDelete { .. }
                | AclCommand::RoleDelete { .. }
                | AclCommand::AuthMethodDelete { .. }
                | AclCommand::BindingRuleDelete { .. }
                | AclCommand::Replicate(_) => Ok(()),
            },
            Command::Noop
            | Command::Deregister(_)
            | Command::Kv { .. }
            | Command::CaSet { .. }
            | Command::AutopilotSet { .. }
            | Command::ReapTombstones { .. }
            | Command::Batch(_)
            | Command::ConfigEntryDelete { .. }
            | Command::FederationStateSet { .. }
            | Command::FederationStateDelete { .. }
            | Command::ReplicateConfigEntries { .. }
            | Command::ReplicateFederationStates { .. }
            | Command::CaSerial
            | Command::SessionDestroy { .. }
            | Command::Txn { .. }
            | Command::ExpireKeys { .. }
            | Command::RestoreChunk { .. }
            | Command::RestoreCommit { .. }
            | Command::RestoreAbort
            | Command::CoordinateUpdates(_)
            | Command::PartitionSet(_)
            | Command::PartitionDelete { .. }
            | Command::NamespaceSet(_)
            | Command::NamespaceDelete { .. }
            | Command::PreparedQuerySet { .. }
            | Command::PreparedQueryDelete { .. }
            | Command::PartitionWithoutGossipSet(_)
            | Command::Peering(_)
            | Command::KvHistory(_)
            | Command::KvReplica(_)
            | Command::External(_)
            | Command::Primary(_)
            | Command::Migration(_)
            | Command::CheckStatus(_)
            | Command::ReplicateTenancies(_)
            | Command::EnableGatewayVips
            | Command::PreparedQueryRe2Set { .. } => Ok(()),
        }
    }

    /// Applies [`Command::ReplicateTenancies`]. A partition or namespace that still holds rows is not removed.
    ///
    /// # Errors
    /// A row has an invalid name or no partition.
    pub(crate) fn replicate_tenancies(
        &mut self,
        ctx: &ApplyCtx,
        diff: &TenancyChanges,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        self.tenancies.store_replicas(ctx.index, diff, changes)?;
        let namespaces = diff.removed_namespaces.iter().cloned();
        for key in namespaces.chain(diff.removed_partitions.iter().map(|name| (name.clone(), Str::default())))
        {
            // Remove a replicated namespace or partition only if it is empty. The `default` namespace is exempt, because its row holds only
            // settings.
            if key.1 == DEFAULT || self.may_delete_tenancy(&key.0, &key.1).is_ok() {
                self.tenancies.remove_replica(ctx.index, &key, changes);
                self.prune_checkers(&key.0);
            }
        }
        Ok(())
    }

    /// Checks that a namespace (or the partition, if `namespace` is empty) holds no rows.
    ///
    /// # Errors
    /// The message for the client, which lists the remaining contents.
    pub fn may_delete_tenancy(&self, partition: &str, namespace: &str) -> Result<(), Str> {
        if namespace.is_empty() {
            return self
                .tenancies
                .check_partition_delete(partition, self.held_by(|t| t.partition() == partition));
        }
        let held = self.held_by(|t| (t.partition(), t.namespace()) == (partition, namespace));
        check_namespace_delete(namespace, &held)
    }

    /// Counts the rows of each kind in the tenancies that match `owner`.
    pub(crate) fn held_by(&self, owner: impl Fn(&Tenancy) -> bool) -> Held {
        let catalog = &self.catalog;
        // Count rows under a peer name only if that peering does not exist. Earlier releases let clients register such orphaned rows.
        let holds = |scope: &Scope| {
            owner(&scope.tenancy)
                && (scope.peer.is_local()
                    || self.peering_named(scope.tenancy.partition(), scope.peer.as_str()).is_none())
        };
        let nodes = catalog.nodes.iter().filter(|(s, _)| holds(s)).map(|(_, t)| t.rows.len());
        let services = catalog.services.iter().filter(|(s, _)| holds(s)).map(|(_, t)| t.groups.len());
        let peerings = self.peerings().filter(|p| owner(&Tenancy::new(&p.partition, "")));
        let keys = self.kv.iter().filter(|(s, _)| owner(&s.tenancy)).map(|(_, t)| t.entries().len());
        let sessions = self.sessions.iter().filter(|(s, _)| owner(&s.tenancy)).map(|(_, t)| t.rows().len());
        let entries = self.entries.iter().filter(|(s, _)| owner(&s.tenancy));
        let entries = entries.map(|(_, t)| t.list(None).count());
        let mut held = vec![
            ("nodes", nodes.sum()),
            ("services", services.sum()),
            ("keys", keys.sum()),
            ("replicated prefixes", self.replicas.0.keys().filter(|(t, _)| owner(t)).count()),
            ("prefixes with a history", self.histories.0.keys().filter(|(t, _)| owner(t)).count()),
            ("sessions", sessions.sum()),
            ("configuration entries", entries.sum()),
            ("peerings", peerings.count()),
        ];
        held.extend(self.acl.held_by(owner));
        held
    }
}
