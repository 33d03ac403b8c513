//! Decides which datacenter applies a write.

use super::Write;
use crate::{
    datacenters::Remote,
    service::{ServerSide, Service, tenancies},
};
use std::sync::Arc;
use types::{RequestError, acl::AclCommand, command::Command};

pub(super) enum Route {
    /// Apply the write in this datacenter.
    Local,
    /// Another datacenter.
    Remote(Arc<Remote>),
    /// Try the primary datacenter first. [`Service::write_in_primary`] lists the cases in which this secondary applies the write.
    PrimaryFirst,
}

impl Service {
    /// Decides which datacenter applies a write. A write of global data is readdressed to the primary datacenter.
    pub(super) fn route(&self, server: &ServerSide, write: &mut Write) -> Result<Route, RequestError> {
        let datacenter = write.datacenter.as_deref().unwrap_or(&self.config.datacenter);
        if write.command.entry_changes().iter().any(|change| !change.kind().is_shared())
            && write.command.is_global()
            && !datacenter.eq_ignore_ascii_case(&self.config.primary)
        {
            return Err(RequestError::Refused(types::error::text::TWO_DATACENTERS.into()));
        }
        if write.command.is_global() && !is_local_token(server, &write.command) {
            write.datacenter = Some(self.config.primary.0.clone());
        }
        if let Some(remote) = self.remote_for(write.datacenter.as_deref())? {
            return Ok(Route::Remote(remote));
        }
        let primary_first =
            self.access.secondary && write.hops == 0 && tenancies::written(&write.command).is_some();
        Ok(if primary_first { Route::PrimaryFirst } else { Route::Local })
    }
}

/// Whether a command writes a local token. This requires looking up the stored token.
fn is_local_token(server: &ServerSide, command: &Command) -> bool {
    let Command::Acl(change) = command else { return false };
    let accessor = match &**change {
        AclCommand::TokenDelete { accessor } | AclCommand::Logout { accessor } => accessor,
        AclCommand::TokenSet(write) => &write.token.accessor,
        AclCommand::Bootstrap { .. }
        | AclCommand::EnsureManagement { .. }
        | AclCommand::ServerSecret(_)
        | AclCommand::TokensExpire { .. }
        | AclCommand::PolicySet { .. }
        | AclCommand::PolicyDelete { .. }
        | AclCommand::RoleSet { .. }
        | AclCommand::RoleDelete { .. }
        | AclCommand::AuthMethodSet { .. }
        | AclCommand::AuthMethodDelete { .. }
        | AclCommand::BindingRuleSet { .. }
        | AclCommand::BindingRuleDelete { .. }
        | AclCommand::Replicate(_) => return false,
    };
    server.hub.load().acl_token(accessor).is_some_and(|token| token.local)
}
