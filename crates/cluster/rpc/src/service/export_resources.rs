//! Compatibility with agents of format 3, which embed export resources in the `exported-services` entry.

use super::Service;
use crate::{
    message::{Answer, Response},
    ports::Reader,
};
use std::sync::Arc;
use types::{
    DatacenterName, RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryKey, EntryKind},
    export_resource::{ExportCommand, ExportOutcome, ExportSet, StoredExports},
    format::TAGGED,
    legacy::export_resources::{insert_empty, is_in, packed},
    query::{Query, QueryMeta, QueryOptions, QueryResponse, QueryResult},
    validate::METADATA_PAIRS_MAX,
};

/// Maximum check-and-set attempts when the entry changes concurrently.
const ATTEMPTS_MAX: usize = 16;

fn refused(why: impl ToString) -> RequestError {
    RequestError::Refused(why.to_string().into())
}

/// If an agent older than format 4 is reading an `exported-services` entry, returns that entry's partition.
pub(super) fn read_by_older_agent(query: &Query, format: u8) -> Option<Str> {
    let Query::ConfigEntry { tenancy, kind: EntryKind::ExportedServices, name } = query else { return None };
    let is_own = *tenancy == tenancy.node_scope() && name.eq_ignore_ascii_case(tenancy.partition());
    (format < TAGGED && is_own).then(|| Str::new(tenancy.partition()))
}

/// Whether `entry` is an `exported-services` entry without embedded export resources, written by an agent below format 4.
pub(super) fn is_written_without_resources(entry: &ConfigEntry, format: u8) -> bool {
    format < TAGGED && entry.kind() == EntryKind::ExportedServices && !is_in(entry)
}

impl Service {
    /// Adds an explicit, empty list of export resources to `entry`, if an older agent is using this write to delete the last export
    /// resource.
    pub(super) async fn mark_last_deletion(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        entry: &mut ConfigEntry,
    ) -> Result<(), RequestError> {
        let options =
            QueryOptions { datacenter: datacenter.map(DatacenterName), token, ..Default::default() };
        let stored = match self.stored_exports(Str::new(entry.tenancy.partition()), options).await {
            Ok((stored, _)) => stored,
            // Ignore a denied read. The write is authorized separately, and reports its own error.
            Err(error) if types::Denial::of(&error).is_some() => return Ok(()),
            Err(error) => return Err(error),
        };
        let is_emptied = |set: ExportSet| set.is_emptied_by(entry);
        if !stored.rows.is_empty() && ExportSet::open(&entry.tenancy, &stored).is_ok_and(is_emptied) {
            insert_empty(entry);
        }
        Ok(())
    }

    async fn stored_exports(
        &self,
        partition: Str,
        options: QueryOptions,
    ) -> Result<(StoredExports, QueryMeta), RequestError> {
        let QueryResponse { meta, result } =
            self.query(Query::ExportResources { partition }, options).await?;
        let QueryResult::ExportResources(stored) = result else {
            return Err(refused("unexpected answer to a read of export resources"));
        };
        Ok((stored, meta))
    }

    /// Reads a partition's `exported-services` entry with its resources embedded.
    pub(super) async fn entry_with_resources(&self, partition: Str, options: QueryOptions) -> Answer {
        let (stored, meta) = self.stored_exports(partition, options).await?;
        let entry = match &stored.entry {
            Some(entry) if !stored.rows.is_empty() => {
                let set = ExportSet::open(&entry.tenancy, &stored).map_err(refused)?;
                Some(Arc::new(packed(set).ok_or_else(|| {
                    refused("the export resources are too large for this agent: upgrade it")
                })?))
            }
            _ => stored.entry,
        };
        Ok(Response::Query(QueryResponse { meta, result: QueryResult::ConfigEntry(entry) }))
    }

    /// Submits an export command. If the leader refuses it, falls back to a check-and-set write of the `exported-services` entry, which is
    /// validated in the same way. The leader refuses if a server lacks format 4, or if the command changes nothing.
    pub(super) async fn submit_export(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        command: Box<ExportCommand>,
    ) -> Result<(u64, CommandResponse), RequestError> {
        match self.submit_new(datacenter.clone(), token.clone(), Command::Export(command.clone())).await {
            Err(RequestError::Refused(_)) => {}
            done => return done,
        }
        let owner = command.tenancy();
        let options = QueryOptions {
            datacenter: datacenter.clone().map(DatacenterName),
            token: token.clone(),
            ..QueryOptions::default()
        };
        for _ in 0..ATTEMPTS_MAX {
            let (stored, meta) = self.stored_exports(command.partition.clone(), options.clone()).await?;
            let mut set = ExportSet::open(&owner, &stored).map_err(refused)?;
            // Derive the resource version from the config entry's index. Every write raises that index, so no version is reused.
            let outcome = set.apply(&command, meta.index + 1);
            if !matches!(outcome, ExportOutcome::Stored(_) | ExportOutcome::Deleted) {
                return Ok((meta.index, CommandResponse::Export(outcome)));
            }
            let cas = Some(stored.entry.map_or(0, |entry| entry.index.modify));
            let write = if set.entry().is_none() {
                let EntryKey { kind, name } = EntryKey::new(EntryKind::ExportedServices, owner.partition());
                Command::ConfigEntryDelete { tenancy: owner.clone(), kind, name, cas }
            } else if let Some(entry) = packed(set) {
                if entry.meta.len() > METADATA_PAIRS_MAX {
                    return Err(refused(format!(
                        "the Meta of the exported-services entry would exceed {METADATA_PAIRS_MAX} keys: it holds the resources until all servers are upgraded"
                    )));
                }
                Command::ConfigEntrySet { entry: Box::new(entry), cas }
            } else {
                return Ok((meta.index, CommandResponse::Export(ExportOutcome::TooLarge)));
            };
            match Box::pin(self.submit_inner(datacenter.clone(), token.clone(), write, 0)).await? {
                (_, CommandResponse::Bool(false)) => {}
                (index, _) => return Ok((index, CommandResponse::Export(outcome))),
            }
        }
        Ok((0, CommandResponse::Export(ExportOutcome::Contended)))
    }
}
