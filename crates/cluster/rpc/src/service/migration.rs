//! Refuses writes to the data that Consul owns during a migration. Otherwise both clusters could grant one lock, and the bridge would undo an
//! acknowledged write.

use super::{ServerSide, Service};
use std::sync::Arc;
use types::{
    RequestError, SecretToken,
    acl::{AclCommand, TokenPurpose},
    command::Command,
    txn::TxnOp,
};

/// `migrate bridge` recognises the refusal by its beginning.
const REFUSAL: &str = "Consul owns this data during the migration: send the write to a Consul agent. \
                       The servers refuse it while acl.tokens.migration_bridge is set";

#[expect(clippy::wildcard_enum_match_arm, reason = "the bridge copies only the listed data")]
fn is_owned_by_consul(command: &Command) -> bool {
    match command.unwrapped() {
        Command::Batch(all) => all.iter().any(is_owned_by_consul),
        Command::Txn { ops, .. } => ops.iter().any(|op| matches!(op, TxnOp::Kv { .. }) && op.writes()),
        // The restore needs a bootstrap, and a login's token belongs to the cluster that issued it.
        Command::Acl(change) => match &**change {
            AclCommand::Bootstrap { .. } | AclCommand::Logout { .. } => false,
            AclCommand::TokenSet(write) => write.purpose != TokenPurpose::Login,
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

impl Service {
    /// Sets the token that alone may write what Consul owns. With an empty one, there is no migration.
    pub fn set_bridge_token(&self, token: SecretToken) {
        self.bridge.store(Arc::new(token));
    }

    pub(super) fn check_owner(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        command: &Command,
    ) -> Result<(), RequestError> {
        let bridge = self.bridge.load();
        if bridge.is_empty() || !is_owned_by_consul(command) {
            return Ok(());
        }
        let store = server.hub.load();
        let writers = [&**bridge, self.access.own_token(), store.server_secret()];
        match !token.is_empty() && writers.contains(&token) {
            true => Ok(()),
            false => Err(RequestError::Refused(REFUSAL.into())),
        }
    }
}
