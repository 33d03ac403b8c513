//! ACL enforcement for RPC requests.

use super::{ServerSide, Service};
use crate::{
    envelope::{Body, Envelope},
    facts::Needs,
    message::{DeskRequest, Request},
};
use acl::{Caller, Level, Permission, Resource, denied, needs, objects, registrations, writes::Refused};
use catalog::Store;
use types::{
    Denial, PeerName, RequestError, SecretToken, Str, Tenancy,
    acl::AclCommand,
    ca::CaRequest,
    command::Command,
    error::text::bootstrap_closed,
    login::LoginRequest,
    peering::PeeringOp,
    query::{Query, QueryOptions},
};

impl Service {
    /// Resolves the caller of a query. A prepared query runs with its stored token, if it has one.
    pub(super) fn caller(
        &self,
        server: &ServerSide,
        store: &Store,
        query: &Query,
        options: &QueryOptions,
    ) -> Result<Caller, RequestError> {
        self.check_reader(store, &options.token, query)?;
        if !self.access.config().enabled {
            return Ok(self.access.trusted());
        }
        if let Query::Execute(execute) = query
            && !execute.explain
        {
            let stored = store.token_of(execute);
            if !stored.is_empty() {
                return self.access.caller(store, &stored, server.clock.unix_ms());
            }
        }
        self.access.caller(store, &options.token, server.clock.unix_ms())
    }

    /// Authorizes a command. Returns it in the form to propose, together with its caller.
    pub(super) fn permitted(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        mut command: Command,
    ) -> Result<(Command, Option<Caller>), Refused> {
        let access = &self.access;
        let acl = matches!(command, Command::Acl(_));
        if !access.config().enabled {
            return if acl { Err(acl_disabled().into()) } else { Ok((command, None)) };
        }
        // Authorize nothing until this new leader has caught up, because it may not yet know that a token was revoked.
        if !server.consensus.has_taken_over() {
            return Err(RequestError::NotLeader.into());
        }
        let (store, now) = (server.hub.load(), server.clock.unix_ms());
        let mut is_bootstrap = false;
        if let Command::Acl(change) = &mut command
            && let AclCommand::Bootstrap { reset, .. } = &mut **change
        {
            is_bootstrap = true;
            *reset = self.permit_bootstrap(server, &store)?;
        }
        if let Command::Acl(change) = &mut command {
            objects::pin_tenancy(&store, change);
        }
        let mut authorized = None;
        if !is_bootstrap {
            let caller = access.caller(&store, token, now)?;
            registrations::preserve_nodes(&store, &caller, &mut command);
            needs::check(&store, &caller, &command)?;
            authorized = Some(caller);
        }
        if let Command::Acl(change) = &mut command {
            objects::prepare(change, now)?;
        }
        if let Command::NamespaceSet(row) = &mut command {
            store.pin_defaults(row).map_err(RequestError::Refused)?;
        }
        Ok((command, authorized))
    }

    /// Decides whether ACLs may be bootstrapped, and returns the reset index that an operator supplied.
    fn permit_bootstrap(&self, server: &ServerSide, store: &Store) -> Result<Option<u64>, RequestError> {
        if self.access.secondary {
            return Err(RequestError::Refused(Str::from(format!(
                "ACL support disabled: ACLs can be bootstrapped only in the primary datacenter, {}",
                self.config.primary
            ))));
        }
        let done = store.bootstrapped_at();
        if done == 0 && server.initial_management {
            // The leader is about to store the configured management token.
            // Return `NoLeader`, so that the caller retries and finds ACLs bootstrapped.
            return Err(RequestError::NoLeader);
        }
        match self.server_tasks.get().and_then(|tasks| tasks.take_reset_index(done)) {
            // Reject a repeated ACL bootstrap here instead of proposing it. If proposed, it could succeed after a concurrent snapshot
            // restore.
            None if done > 0 => Err(RequestError::Refused(Str::from(bootstrap_closed(done)))),
            reset => Ok(reset),
        }
    }

    /// Rejects a request whose token lacks the required permissions. Queries and commands are authorized on their own paths.
    #[expect(clippy::wildcard_enum_match_arm, reason = "an unlisted request is denied")]
    pub(super) fn permit(
        &self,
        server: &ServerSide,
        token: &SecretToken,
        body: &Body,
    ) -> Result<(), RequestError> {
        if !self.access.config().enabled {
            return Ok(());
        }
        let store = server.hub.load();
        let need = |permission: Permission| {
            self.access.caller(&store, token, server.clock.unix_ms())?.require(&permission)
        };
        let acl_write = |tenancy: &Tenancy| {
            need(Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Acl, Level::Write) })
        };
        let fire = |partition: &str, name: &str| {
            need(Permission::named(Resource::Event, Level::Write, &Tenancy::new(partition, ""), name))
                .map_err(|e| if Denial::of(&e) == Some(Denial::MissingPermission) { denied() } else { e })
        };
        match body.facts().needs {
            Needs::Open | Needs::Command | Needs::Rows => Ok(()),
            Needs::Server => {
                let caller = self.access.caller(&store, token, server.clock.unix_ms())?;
                if caller.rights.allows_everything() { Ok(()) } else { Err(denied()) }
            }
            Needs::One(resource, level) => need(Permission::of(resource, level)),
            Needs::Content => match body {
                Body::RenewSession { tenancy, id } => match store.session(tenancy, id) {
                    Some(s) => need(Permission::named(Resource::Session, Level::Write, tenancy, &s.node)),
                    None => Ok(()),
                },
                Body::Desk(DeskRequest::Fire(event)) => fire("", &event.name),
                // Also accept the default partition's event rules, because they applied to all partitions in earlier releases.
                Body::Desk(DeskRequest::FireInPartition { partition, event }) => {
                    fire(partition, &event.name).or_else(|_| fire("", &event.name))
                }
                Body::Desk(DeskRequest::Coordinate(row)) => need(Permission::named(
                    Resource::Node,
                    Level::Write,
                    &row.tenancy.node_scope(),
                    store.node_name(&row.tenancy, &PeerName::default(), &row.node),
                )),
                Body::Authority(CaRequest::Sign { csr })
                | Body::Enroll { csr }
                | Body::RenewCertificate { csr } => server.authority.needs(csr).and_then(need),
                Body::Peering(request) => {
                    let level = if request.op == PeeringOp::Streams { Level::Read } else { Level::Write };
                    let tenancy = Tenancy::new(&request.partition, "");
                    need(Permission { tenancy, ..Permission::of(Resource::Peering, level) })
                }
                Body::Login(LoginRequest::SetMethod(method)) => acl_write(&method.tenancy),
                Body::Login(LoginRequest::SetRule { rule, .. }) => acl_write(&rule.tenancy),
                // Fail closed: deny a request that has no permission defined here.
                _ => Err(denied()),
            },
        }
    }

    /// Requires `acl:write`, the permission for reading snapshots.
    pub(super) fn permit_snapshot(
        &self,
        server: &ServerSide,
        token: &SecretToken,
    ) -> Result<(), RequestError> {
        if !self.access.config().enabled {
            return Ok(());
        }
        let caller = self.access.caller(&server.hub.load(), token, server.clock.unix_ms())?;
        caller.require(&Permission::of(Resource::Acl, Level::Write))
    }

    /// Converts a request to its wire form. The internal token is replaced with the server secret within this datacenter, and with the
    /// replication token for other datacenters.
    pub(super) fn wire(&self, mut envelope: Envelope) -> Request {
        if envelope.token == *self.access.own_token() {
            envelope.token = match &self.server {
                Some(server) if self.is_own(envelope.datacenter.as_deref()) => {
                    server.hub.load().server_secret().clone()
                }
                _ => self.replication.load().as_ref().clone(),
            };
        }
        if !self.access.config().enabled && !envelope.body.carries_token() {
            envelope.token = SecretToken::default();
        }
        envelope.into()
    }

    /// Returns the token that identifies this server's internal requests.
    pub fn server_token(&self) -> &SecretToken {
        self.access.own_token()
    }

    /// Sets the token for this server's requests to other datacenters.
    pub fn set_replication_token(&self, token: SecretToken) {
        self.replication.store(std::sync::Arc::new(token));
    }
}

pub(super) fn acl_disabled() -> RequestError {
    RequestError::Refused(Str::new_static("ACL support disabled"))
}

#[cfg(test)]
mod tests;
