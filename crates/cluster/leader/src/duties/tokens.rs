//! ACL initialization and removal of expired tokens.

use super::{Duties, Halt};
use rand::Rng;
use std::time::Duration;
use types::{
    RequestError, SecretToken, Str,
    acl::{AclAnswer, AclCommand, AclQuery, NodeToken},
    command::Command,
    query::{Query, QueryResult},
};

pub(crate) const TOKENS_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of tokens that one pass deletes. It bounds the log entry after a long outage.
const EXPIRED_MAX: usize = 4096;

impl<R: Rng> Duties<'_, R> {
    /// Stores the secret that authenticates servers to each other, and the initial tokens. The write is rejected while a server
    /// runs a version without ACLs, and is retried until all are upgraded.
    pub(super) async fn initialize_acls(&mut self) -> Result<(), Halt> {
        if self.acls_initialized {
            return Ok(());
        }
        let mut secret = [0u8; 32];
        self.rng.fill_bytes(&mut secret);
        let secret = types::text::hex(&secret);
        let mut commands = vec![AclCommand::ServerSecret(SecretToken::new(secret))];
        if !self.config.initial_management.is_empty() {
            let (accessor, secret) = (self.new_id(), self.config.initial_management.clone());
            let initial = self.config.initial_nodes.clone();
            let node = |(node, secret)| NodeToken {
                node,
                datacenter: Str::new(&self.config.datacenter),
                accessor: self.new_id(),
                secret,
            };
            let nodes = initial.into_iter().map(node).collect();
            commands.push(AclCommand::EnsureManagement { accessor, secret, nodes });
        }
        for command in commands {
            match self.write(Command::Acl(Box::new(command))).await {
                Ok(_) => {}
                Err(Halt::Retry(RequestError::Refused(why))) => {
                    tracing::warn!(%why, "failed to initialize ACLs, trying again");
                    return Ok(());
                }
                Err(halt) => return Err(halt),
            }
        }
        self.acls_initialized = true;
        tracing::info!("initialized ACLs");
        Ok(())
    }

    fn new_id(&mut self) -> Str {
        let mut id = [0u8; 16];
        self.rng.fill_bytes(&mut id);
        Str::from(uuid::Builder::from_random_bytes(id).into_uuid().to_string())
    }

    /// Deletes expired tokens. They are already rejected from the moment they expire.
    pub(crate) async fn reap_tokens(&mut self) -> Result<(), Halt> {
        self.initialize_acls().await?;
        let now_ms = self.deletion_clock.now_ms();
        match self.read(Query::Acl(AclQuery::Expired { now_ms })).await? {
            QueryResult::Acl(AclAnswer::Expired(mut accessors)) if !accessors.is_empty() => {
                accessors.truncate(EXPIRED_MAX);
                let expired = AclCommand::TokensExpire { accessors };
                self.write(Command::Acl(Box::new(expired))).await.map(|_| ())
            }
            _ => Ok(()),
        }
    }
}
