//! Dispatches commands to the tables.

use crate::{
    catalog,
    changes::{ApplyCtx, ChangeSet},
    revised::is_revisable,
    scope::Scope,
    snapshot::Loader,
    store::{
        Store,
        entries::{EntryCheck, EntryScope},
    },
};
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse, EntryChange},
    entry::EntryKey,
    format::Rules,
    migration::{Finish, MigrationCommand},
};

impl Store {
    pub(crate) fn run(
        &mut self,
        ctx: &ApplyCtx,
        command: &Command,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let index = ctx.index;
        let (command, rules) = if let Command::Revised(command) = command
            && is_revisable(command)
        {
            (&**command, Rules::Revised)
        } else {
            (command, Rules::Original)
        };
        let within = |scope| EntryCheck { scope, rules };
        let answer = |r: Result<(), Str>| r.map_or_else(CommandResponse::Refused, |()| CommandResponse::Ok);
        if let Err(why) = self.owners_exist(command).and_then(|()| self.check_writable(command)) {
            return CommandResponse::Refused(why);
        }
        match command {
            Command::Noop => CommandResponse::Ok,
            Command::Register(request) => {
                answer(self.edit(ctx, changes, |edit| catalog::register(edit, request, rules)))
            }
            Command::Deregister(request) => {
                answer(self.edit(ctx, changes, |edit| catalog::deregister(edit, request)))
            }
            Command::Kv { tenancy, op } => self.apply_kv(ctx, tenancy, op, changes),
            Command::CaSet { expect_index, config, state, roots } => {
                let response = self.authority.set(index, *expect_index, config, state, roots, changes);
                self.forget_implied_primary();
                response
            }
            Command::Acl(command) => answer(self.acl.apply(ctx, command, rules, changes)),
            Command::CaSerial => CommandResponse::Number(self.authority.next_serial()),
            Command::AutopilotSet { config, cas } => self.autopilot.set(index, config, *cas, changes),
            Command::ReapTombstones { up_to } => {
                let up_to = up_to.saturating_add(self.lineage.offset);
                self.kv.each_mut(|table| table.reap(up_to));
                self.catalog.journal.reap(up_to);
                CommandResponse::Ok
            }
            Command::ConfigEntrySet { entry, cas } => {
                self.set_entry(index, entry, *cas, within(EntryScope::Own), changes)
            }
            Command::ConfigEntryDelete { tenancy, kind, name, cas } => self.delete_entry(
                index,
                tenancy,
                EntryKey::new(*kind, name),
                *cas,
                within(EntryScope::Own),
                changes,
            ),
            Command::EntryChange(change) => match &**change {
                EntryChange::Set { entry, cas } => {
                    self.set_entry(index, entry, *cas, within(EntryScope::All), changes)
                }
                EntryChange::Delete { tenancy, kind, name, cas } => self.delete_entry(
                    index,
                    tenancy,
                    EntryKey::new(*kind, name),
                    *cas,
                    within(EntryScope::All),
                    changes,
                ),
            },
            Command::EntryChanges(all) => self
                .change_entries(index, all, changes)
                .map_or_else(CommandResponse::Refused, |()| CommandResponse::Bool(true)),
            Command::ReplicateConfigEntries { set, delete } => {
                self.replicate_entries(index, set, delete, changes);
                CommandResponse::Ok
            }
            Command::FederationStateSet { state } => {
                self.federation.set(index, state, changes);
                CommandResponse::Ok
            }
            Command::FederationStateDelete { datacenter } => {
                self.federation.delete(index, datacenter, changes);
                CommandResponse::Ok
            }
            Command::ReplicateFederationStates { set, delete } => {
                self.federation.replicate(index, set, delete, changes);
                CommandResponse::Ok
            }
            Command::ManualVips { tenancy, service, addresses } => {
                self.vips.give(index, &Scope::local(tenancy), service, addresses, changes)
            }
            Command::EnableGatewayVips => {
                self.enable_gateway_vips(index, changes);
                CommandResponse::Ok
            }
            Command::SessionCreate(session) => answer(self.create_session(ctx, session, changes)),
            Command::SessionDestroy { tenancy, id } => {
                self.end_session(ctx, tenancy, id, changes);
                CommandResponse::Ok
            }
            Command::Txn { datacenter, ops } => {
                CommandResponse::Txn(Box::new(self.apply_txn(ctx, datacenter, ops, rules, changes)))
            }
            Command::ExpireKeys { keys } => {
                self.expire_keys(index, keys, changes);
                CommandResponse::Ok
            }
            Command::PartitionSet(row) => answer(self.tenancies.set_partition(index, row, false, changes)),
            Command::PartitionWithoutGossipSet(row) => {
                answer(self.tenancies.set_partition(index, row, true, changes))
            }
            Command::PartitionDelete { name } => {
                let held = self.held_by(|t| t.partition() == name.as_str());
                let outcome = self.tenancies.delete_partition(index, name, held, changes);
                self.prune_checkers(name);
                answer(outcome)
            }
            Command::NamespaceSet(row) => answer(self.tenancies.set_namespace(index, row, changes)),
            Command::NamespaceDelete { partition, name } => {
                let owner = (partition.as_str(), name.as_str());
                let held = self.held_by(|t| (t.partition(), t.namespace()) == owner);
                answer(self.tenancies.delete_namespace(index, partition, name, &held, changes))
            }
            Command::RestoreChunk { id, at, data } => answer(self.stage(id, *at, data)),
            Command::RestoreCommit { .. } | Command::Migration(MigrationCommand::TakeOver { .. }) => {
                answer(self.commit_restore(ctx, command, Loader::default(), changes))
            }
            Command::Migration(MigrationCommand::Begin { allow_loss }) => {
                answer(self.set_finish(Finish::Running { allow_loss: *allow_loss }))
            }
            Command::Migration(MigrationCommand::Fail(why)) => {
                answer(self.set_finish(Finish::Failed(why.clone())))
            }
            Command::Migration(MigrationCommand::Seal(restore)) => answer(self.seal(restore)),
            Command::Migration(MigrationCommand::Unseal) => answer(self.unseal()),
            Command::RestoreAbort => {
                self.staging = None;
                CommandResponse::Ok
            }
            Command::CoordinateUpdates(rows) => {
                let nodes = &self.catalog.nodes;
                let exists = |scope: &Scope, node: &Str| {
                    nodes.get(scope).is_some_and(|table| table.rows.contains_key(node))
                };
                self.coordinates.update(index, rows, exists, changes);
                CommandResponse::Ok
            }
            Command::PreparedQuerySet { query, create } | Command::PreparedQueryRe2Set { query, create } => {
                let re2_only = matches!(command, Command::PreparedQueryRe2Set { .. });
                let sessions = &self.sessions;
                let session_exists = |id: &Str| sessions.read(&Tenancy::default(), |t| t.get(id).is_some());
                answer(self.queries.set(index, query, *create, re2_only, session_exists, changes))
            }
            Command::PreparedQueryDelete { id } => answer(self.queries.delete(index, id, changes)),
            Command::Peering(command) => self.apply_peering(ctx, command, changes),
            Command::ReplicateTenancies(diff) => answer(self.replicate_tenancies(ctx, diff, changes)),
            Command::Export(command) => self
                .change_export(index, command, changes)
                .map_or_else(CommandResponse::Refused, CommandResponse::Export),
            Command::External(command) => answer(self.apply_external(ctx, command, changes)),
            Command::KvReplica(command) => self.apply_replica(ctx, command, changes),
            Command::CheckStatus(_) => {
                CommandResponse::Refused("a status is logged as a registration".into())
            }
            Command::Primary(command) => {
                self.apply_primary(command);
                CommandResponse::Ok
            }
            Command::KvHistory(command) => self.apply_history(index, command),
            Command::Stamped { .. } => CommandResponse::Refused("only a whole log entry has a stamp".into()),
            Command::Revised(_) => CommandResponse::Refused("the command has no revised form".into()),
            Command::Batch(_) => CommandResponse::Refused("a batch cannot hold another batch".into()),
        }
    }
}
