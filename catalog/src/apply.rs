//! Writes: what concerns more than one table, or more than one command.

use crate::{
    catalog::Edit,
    changes::{ApplyCtx, ChangeSet},
    export_resources::has_exports,
    query::gateways,
    scope::Scope,
    store::{
        Store,
        entries::{EntryCheck, EntryTable},
        kv::KvTable,
        vips::{self, Reason},
    },
    topic::Topic,
};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse, KvOp},
    entry::{ConfigEntry, EntryKey, EntryKind},
};

impl Store {
    /// Applies one command, adds what it touched to `changes`, and answers it. A refused command changes nothing but the
    /// index of the state.
    pub fn apply(&mut self, ctx: &ApplyCtx, command: &Command, changes: &mut ChangeSet) -> CommandResponse {
        let ctx = &self.begin_entry(ctx, changes);
        let before = changes.topics().len();
        let first_key = changes.kv_keys().len();
        let (command, stamp) = if let Command::Stamped { stamp, command } = command {
            (&**command, Some(stamp))
        } else {
            (command, None)
        };
        let answer = self.run_all(ctx, command, changes);
        if !self.catalog.outdated.is_empty() {
            self.begin(ctx, changes).refresh_instances();
        }
        self.record_history(ctx, stamp, changes, first_key);
        self.tell_those_behind_gateways(before, changes);
        answer
    }

    /// Advances to a log entry, and returns its context with the index that rows get.
    pub(crate) fn begin_entry(&mut self, ctx: &ApplyCtx, changes: &mut ChangeSet) -> ApplyCtx {
        self.applied(ctx.index);
        changes.applied(ctx.index);
        ApplyCtx { index: ctx.index + self.lineage.offset, ..*ctx }
    }

    /// Who looks for a service in the mesh sees the gateways that stand for it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only two topics affect gateways")]
    fn tell_those_behind_gateways(&self, before: usize, changes: &mut ChangeSet) {
        let concerned = |topic: &Topic| match topic {
            Topic::Service(..) => true,
            Topic::ConfigEntry(_, key) => key.kind == EntryKind::ServiceDefaults,
            _ => false,
        };
        let touched = || changes.topics().iter().skip(before);
        if !touched().any(concerned) || self.entries.kind_index(EntryKind::TerminatingGateway) == 0 {
            return;
        }
        let (mut services, mut behind) = (BTreeSet::new(), BTreeSet::new());
        for topic in touched() {
            match topic {
                Topic::Service(scope, name) => {
                    services.insert((scope.clone(), name.clone()));
                }
                // Places outside are told of by the defaults of a service alone.
                Topic::ConfigEntry(owner, key) if key.kind == EntryKind::ServiceDefaults => {
                    behind.insert((Scope::local(owner), key.name.clone()));
                }
                _ => {}
            }
        }
        behind.extend(gateways::stood_for(self, &services));
        behind.append(&mut services);
        for (scope, service) in behind {
            changes.touch(Topic::Connect(scope, service));
        }
    }

    fn run_all(&mut self, ctx: &ApplyCtx, command: &Command, changes: &mut ChangeSet) -> CommandResponse {
        let Command::Batch(commands) = command else { return self.run(ctx, command, changes) };
        let one = |command: &Command| {
            // The rest of the batch would apply to a different state.
            if command.committed_restore().is_some() {
                return CommandResponse::Refused("a batch cannot hold a restore".into());
            }
            self.run(ctx, command, changes)
        };
        CommandResponse::Batch(commands.iter().map(one).collect())
    }

    /// A service has a virtual address while there are configuration entries for it, too.
    fn give_vip(&mut self, index: u64, scope: &Scope, key: &EntryKey, changes: &mut ChangeSet) {
        if key.kind == EntryKind::TerminatingGateway {
            return self.update_gateway_vips(index, scope, &key.name, changes);
        }
        if !vips::ENTRY_KINDS.contains(&key.kind) || key.name == "*" {
            return;
        }
        let of = |kind: &EntryKind| EntryKey { kind: *kind, name: key.name.clone() };
        let any = |table: &EntryTable| vips::ENTRY_KINDS.iter().any(|kind| table.get(&of(kind)).is_some());
        let vips = &mut self.vips;
        if self.entries.get(scope).is_some_and(any) {
            vips.hold(index, scope, &key.name, Reason::Entries, changes);
        } else {
            vips.release(index, scope, &key.name, Reason::Entries, changes);
        }
    }

    /// Stores an entry of the configuration.
    pub(crate) fn set_entry(
        &mut self,
        index: u64,
        entry: &ConfigEntry,
        cas: Option<u64>,
        check: EntryCheck,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let owner = &entry.tenancy;
        if has_exports(owner, &entry.key()) && !self.export_resources.get(owner.partition()).is_empty() {
            return self.rewrite_exports(index, entry, cas, check, changes);
        }
        self.store_entry(index, entry, cas, check, changes)
    }

    /// As [`Self::set_entry`], without regard to export resources.
    pub(crate) fn store_entry(
        &mut self,
        index: u64,
        entry: &ConfigEntry,
        cas: Option<u64>,
        check: EntryCheck,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let scope = Scope::local(&entry.tenancy);
        let mut table = self.entries.get(&scope).cloned().unwrap_or_default();
        let answer = table.set(index, entry, cas, check.against(&self.entries), changes);
        // A refused entry makes no table.
        if table.index() == index {
            *self.entries.get_mut(&scope) = table;
        }
        self.give_vip(index, &scope, &entry.key(), changes);
        answer
    }

    /// Removes an entry of the configuration.
    pub(crate) fn delete_entry(
        &mut self,
        index: u64,
        tenancy: &Tenancy,
        key: EntryKey,
        cas: Option<u64>,
        check: EntryCheck,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let scope = Scope::local(tenancy);
        let Some(mut table) = self.entries.get(&scope).cloned() else { return CommandResponse::Bool(true) };
        let answer = table.delete(index, tenancy, key.clone(), cas, check.against(&self.entries), changes);
        *self.entries.get_mut(&scope) = table;
        if answer == CommandResponse::Bool(true) && has_exports(tenancy, &key) {
            self.export_resources.replace(tenancy.partition(), Vec::new());
        }
        self.give_vip(index, &scope, &key, changes);
        answer
    }

    /// Takes over entries as the primary datacenter has them.
    pub(crate) fn replicate_entries(
        &mut self,
        index: u64,
        set: &[ConfigEntry],
        delete: &[(Tenancy, EntryKey)],
        changes: &mut ChangeSet,
    ) {
        for entry in set {
            let scope = Scope::local(&entry.tenancy);
            self.entries.get_mut(&scope).put(index, entry, changes);
            self.give_vip(index, &scope, &entry.key(), changes);
        }
        for (tenancy, key) in delete {
            let scope = Scope::local(tenancy);
            if self.entries.get(&scope).is_some() {
                self.entries.get_mut(&scope).remove(index, tenancy, key, changes);
                self.give_vip(index, &scope, key, changes);
            }
        }
    }

    /// Removes keys whose time to live is over.
    pub(crate) fn expire_keys(&mut self, index: u64, keys: &[(Tenancy, Str, u64)], changes: &mut ChangeSet) {
        for (tenancy, key, at) in keys {
            if self.kv_table(tenancy).is_some() {
                self.kv.get_mut(&Scope::local(tenancy)).expire(index, tenancy, key, *at, changes);
            }
        }
    }

    /// Begins to change the catalog.
    pub(crate) fn begin<'a>(&'a mut self, ctx: &ApplyCtx, changes: &'a mut ChangeSet) -> Edit<'a> {
        Edit {
            catalog: &mut self.catalog,
            vips: &mut self.vips,
            coordinates: &mut self.coordinates,
            index: ctx.index,
            now_ms: ctx.proposed_at_ms,
            changes,
            broken: Vec::new(),
        }
    }

    /// Changes the catalog, and ends the sessions that depended on what broke.
    pub(crate) fn edit<T>(
        &mut self,
        ctx: &ApplyCtx,
        changes: &mut ChangeSet,
        f: impl FnOnce(&mut Edit<'_>) -> T,
    ) -> T {
        let mut edit = self.begin(ctx, changes);
        let out = f(&mut edit);
        let broken = edit.broken;
        self.end_broken_sessions(ctx, broken, changes);
        out
    }

    /// Changes keys.
    pub(crate) fn apply_kv(
        &mut self,
        ctx: &ApplyCtx,
        tenancy: &Tenancy,
        op: &KvOp,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        if let Some((session, takes)) = op.session()
            && let Err(why) = self.may_lock(tenancy, session, takes)
        {
            return CommandResponse::Refused(why);
        }
        if op.written_key().is_none() && self.kv_table(tenancy).is_none() {
            // Nothing was ever stored there: no table is made for the asking.
            return KvTable::default().apply(ctx, tenancy, op, &mut ChangeSet::new());
        }
        self.kv.get_mut(&Scope::local(tenancy)).apply(ctx, tenancy, op, changes)
    }
}
