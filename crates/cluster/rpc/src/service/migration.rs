//! Leaves to Consul the data that it owns during a migration. Otherwise both clusters could grant one lock, and the bridge would undo an
//! acknowledged write.
//!
//! A server refuses commands and queries for that data. If it knows Consul's servers, the agent then sends it the client's HTTP request to
//! forward. That ends with the log entry that takes the data over, before which Consul is frozen.

mod nodes;

use super::{ServerSide, Service, routing::unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::Response,
    migration::{
        COPY_TIMEOUT, Effect, HELD_WRITE_INTERVAL, HELD_WRITE_TIMEOUT, HttpCall, HttpReply, MigrationAnswer,
        MigrationRequest, Phase, RESTORE_PREFIX, is_rate_limited,
    },
    ports::{Migration, Writer as _},
};
use catalog::Store;
use runtime::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use types::{
    Outcome, RequestError, SecretToken, Str,
    acl::{AclCommand, TokenPurpose},
    command::Command,
    error::text::owned_by_consul,
    migration::{Finish, MigrationCommand},
    query::Query,
    txn::TxnOp,
};

/// `migrate bridge` recognises the refusal by its beginning.
const REFUSAL: &str = "Consul owns this data during the migration: send the write to a Consul agent. \
                       The servers refuse it while acl.tokens.migration_bridge is set without migration.consul_addresses";
const RESTORE_REFUSAL: &str = "migrate finish has begun, and a restore could hand the data back to a frozen Consul. \
                               Once it has ended, remove acl.tokens.migration_bridge and migration from the servers, and reload them";
const BRIDGE_REFUSAL: &str = "the bridge may not write once migrate finish has begun";
const RESTORING: &str = "a snapshot is being restored: run migrate finish once that has ended";

impl Migration {
    fn phase(&self, store: &Store) -> Phase {
        match store.finish() {
            Some(Finish::Done) => Phase::Finished,
            _ if self.bridge.is_empty() => Phase::None,
            _ if self.consul.is_none() => Phase::Refusing,
            None => Phase::Forwarding,
            Some(Finish::Running { .. } | Finish::Sealed { .. }) => Phase::Finishing,
            Some(Finish::Failed(why)) => Phase::Failed(why.clone()),
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the bridge copies only the listed data")]
fn is_owned_by_consul(command: &Command, forwards: bool) -> bool {
    match command.unwrapped() {
        Command::Batch(all) => all.iter().any(|command| is_owned_by_consul(command, forwards)),
        Command::Txn { ops, .. } => {
            ops.iter().any(|op| matches!(op, TxnOp::Kv { .. }) && (forwards || op.writes()))
        }
        // The restore needs a bootstrap, and without forwarding a login's token belongs to the cluster that issued it.
        Command::Acl(change) => match &**change {
            AclCommand::Bootstrap { .. } => false,
            AclCommand::Logout { .. } => forwards,
            AclCommand::TokenSet(write) => forwards || write.purpose != TokenPurpose::Login,
            _ => true,
        },
        Command::Kv { .. }
        | Command::KvHistory(_)
        | Command::KvReplica(_)
        | Command::SessionCreate(_)
        | Command::SessionDestroy { .. }
        | Command::ConfigEntrySet { .. }
        | Command::ConfigEntryDelete { .. }
        | Command::EntryChange(_)
        | Command::EntryChanges(_)
        | Command::Export(_)
        | Command::PreparedQuerySet { .. }
        | Command::PreparedQueryRe2Set { .. }
        | Command::PreparedQueryDelete { .. }
        | Command::PartitionSet(_)
        | Command::PartitionWithoutGossipSet(_)
        | Command::NamespaceSet(_) => true,
        _ => false,
    }
}

/// ACLs, config entries and prepared queries are read from the bridge's copy.
#[expect(clippy::wildcard_enum_match_arm, reason = "only keys and sessions are read in Consul")]
fn is_read_in_consul(query: &Query) -> bool {
    match query {
        Query::KvGet { .. }
        | Query::KvList { .. }
        | Query::KvKeys { .. }
        | Query::Session { .. }
        | Query::Sessions { .. }
        | Query::NodeSessions { .. } => true,
        Query::Txn(read) => read.0.iter().any(|op| matches!(op, TxnOp::Kv { .. })),
        Query::Changes(changes) => is_read_in_consul(&changes.listing),
        Query::Merged(query) | Query::AllNamespaces { query, .. } => is_read_in_consul(query),
        _ => false,
    }
}

fn is_finished(server: &ServerSide) -> bool {
    server.hub.load().finish() == Some(&Finish::Done)
}

/// Completes once this server has applied the take-over.
async fn finished(server: &ServerSide) {
    let mut replaced = server.hub.replacements();
    while !is_finished(server) && replaced.changed().await.is_ok() {}
}

impl Service {
    /// Replaces the settings for a migration.
    pub fn set_migration(&self, migration: Migration) {
        self.migration.store(Arc::new(migration));
    }

    /// Changes whenever this server, as the leader, sees that `migrate finish` has begun.
    pub fn finish_began(&self) -> watch::Receiver<()> {
        self.finish_began.subscribe()
    }

    /// Tells those who ask for the phase why the take-over is not done yet.
    pub fn set_finish_delay(&self, why: Option<Str>) {
        *self.finish_delay.lock() = why;
    }

    /// Asks the servers of `datacenter` (`None` for the local one).
    ///
    /// # Errors
    /// They refuse, or they or Consul's cannot be reached.
    pub fn migrate<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        request: MigrationRequest,
    ) -> BoxFuture<'a, Result<MigrationAnswer, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(datacenter, token, Body::Migration(request))).await?;
            if let Response::Migration(answer) = response { Ok(answer) } else { Err(unexpected(&response)) }
        })
    }

    fn is_server(&self, store: &Store, token: &SecretToken) -> bool {
        !token.is_empty() && [self.access.own_token(), store.server_secret()].contains(&token)
    }

    fn forwarded(&self) -> RequestError {
        RequestError::Refused(owned_by_consul(&self.config.datacenter).into())
    }

    pub(super) fn check_owner(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        command: &Command,
    ) -> Result<(), RequestError> {
        let migration = self.migration.load();
        if migration.bridge.is_empty() {
            return Ok(());
        }
        let (store, forwards) = (server.hub.load(), migration.consul.is_some());
        match migration.phase(&store) {
            // The bridge would delete what Consul lacks.
            Phase::Finishing | Phase::Finished if *token == migration.bridge => {
                Err(RequestError::Refused(BRIDGE_REFUSAL.into()))
            }
            Phase::Finishing | Phase::Finished
                if matches!(command, Command::RestoreChunk { .. } | Command::RestoreCommit { .. })
                    && !self.is_server(&store, token) =>
            {
                Err(RequestError::Refused(RESTORE_REFUSAL.into()))
            }
            Phase::None | Phase::Finished => Ok(()),
            _ if *token == migration.bridge || self.is_server(&store, token) => Ok(()),
            _ if !is_owned_by_consul(command, forwards)
                && !nodes::are_consuls(&store, command, forwards)? =>
            {
                Ok(())
            }
            Phase::Refusing => Err(RequestError::Refused(REFUSAL.into())),
            Phase::Forwarding | Phase::Finishing | Phase::Failed(_) => Err(self.forwarded()),
        }
    }

    /// Refuses a read that Consul must answer. So is a renewal, which `query` then describes.
    pub(super) fn check_reader(
        &self,
        store: &Store,
        token: &SecretToken,
        query: &Query,
    ) -> Result<(), RequestError> {
        if !is_read_in_consul(query) {
            return Ok(());
        }
        let migration = self.migration.load();
        match migration.phase(store) {
            Phase::None | Phase::Refusing | Phase::Finished => Ok(()),
            _ if *token == migration.bridge || self.is_server(store, token) => Ok(()),
            Phase::Forwarding | Phase::Finishing | Phase::Failed(_) => Err(self.forwarded()),
        }
    }

    pub(super) async fn migrate_here(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        request: MigrationRequest,
    ) -> Result<MigrationAnswer, RequestError> {
        let phase = || self.migration.load().phase(&server.hub.load());
        let allow_loss = match request {
            MigrationRequest::Forward(call) => return self.forward_to_consul(server, token, &call).await,
            MigrationRequest::Phase => None,
            MigrationRequest::Finish { allow_loss } => Some(allow_loss),
        };
        self.catch_up(server, Instant::now() + self.config.hold).await?;
        match (allow_loss, phase()) {
            (Some(allow_loss), Phase::Forwarding | Phase::Failed(_)) => {
                if server.hub.load().restore_progress().is_some_and(|(id, _)| !id.starts_with(RESTORE_PREFIX))
                {
                    return Err(RequestError::Refused(RESTORING.into()));
                }
                let begin = Command::Migration(MigrationCommand::Begin { allow_loss });
                self.submit(None, self.access.own_token(), begin).await?;
            }
            (None, _) | (_, Phase::None | Phase::Refusing | Phase::Finishing | Phase::Finished) => {}
        }
        // Also for a mere question, in case that the request which began it was cancelled.
        if phase() == Phase::Finishing {
            self.finish_began.send_replace(());
            if let Some(why) = self.finish_delay.lock().clone() {
                return Ok(MigrationAnswer::Retrying(why));
            }
        }
        Ok(MigrationAnswer::Phase(phase()))
    }

    /// Consul's answer counts only if this cluster has not taken over by the time that it arrives, and a write only if the take-over will have it.
    async fn forward_to_consul(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        call: &HttpCall,
    ) -> Result<MigrationAnswer, RequestError> {
        let migration = self.migration.load_full();
        let Some(consul) = migration.consul.as_ref().filter(|_| !is_finished(server)) else {
            return Ok(MigrationAnswer::NotForwarded);
        };
        let (wait, is_stale) = match call.effect {
            Effect::Read { is_stale, blocks } => {
                (blocks.map(|wait| self.config.wait(wait)).unwrap_or_default(), is_stale)
            }
            Effect::Write | Effect::Renewal => (Duration::ZERO, false),
        };
        let (is_write, give_up) = (call.effect == Effect::Write, Instant::now() + HELD_WRITE_TIMEOUT);
        loop {
            let before = is_write.then(|| Store::clone(&server.hub.load()));
            let sent = tokio::select! {
                biased;
                sent = consul.send(token, call, wait) => sent,
                () = finished(server), if !is_write => return Ok(MigrationAnswer::NotForwarded),
            };
            let is_limited = sent.as_ref().is_ok_and(|reply| is_rate_limited(reply.status, &reply.body));
            let may_be_applied = is_write
                && match &sent {
                    Ok(reply) => !is_limited && !(400..500).contains(&reply.status),
                    Err(error) => error.outcome() == Outcome::Unknown,
                };
            let current = if is_stale {
                Ok(())
            } else {
                self.catch_up(server, Instant::now() + self.config.hold).await
            };
            let (phase, is_sealed) = {
                let store = server.hub.load();
                (migration.phase(&store), matches!(store.finish(), Some(Finish::Sealed { .. })))
            };
            if may_be_applied && (current.is_err() || phase == Phase::Finished) {
                return Err(RequestError::Unknown);
            }
            if let (Some(before), Ok(reply @ HttpReply { status: 200, .. })) = (before, &sent) {
                if is_sealed {
                    // It had passed Consul's limit before the freeze, and the snapshot may lack it.
                    let unseal = Command::Migration(MigrationCommand::Unseal);
                    let submitted =
                        timeout(self.config.hold, self.submit(None, self.access.own_token(), unseal));
                    submitted.await.ok().and_then(Result::ok).ok_or(RequestError::Unknown)?;
                }
                let _late = timeout(COPY_TIMEOUT, consul.copied(token, call, reply, &before)).await;
            }
            match phase {
                Phase::Finished => return Ok(MigrationAnswer::NotForwarded),
                Phase::Finishing if is_limited && Instant::now() < give_up => {}
                Phase::None | Phase::Refusing | Phase::Forwarding | Phase::Finishing | Phase::Failed(_) => {
                    return current.and(sent).map(MigrationAnswer::Forwarded);
                }
            }
            if timeout(HELD_WRITE_INTERVAL, finished(server)).await.is_ok() {
                return Ok(MigrationAnswer::NotForwarded);
            }
        }
    }
}

#[cfg(test)]
mod tests;
