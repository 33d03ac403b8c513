//! Serves the RPC requests that need parts of the agent other than the replicated state.

use crate::{
    auto_config, autopilot,
    base::Base,
    coordinates::{self, Gathered},
    data_dir::read_text,
    events, federation_view,
    logins::ServerState,
    server::Server,
};
use auth_methods::Logins;
use membership::{Addresses, GossipPools};
use peering_driver::Peerings;
use rpc::{
    Datacenters, ServerTasks, Service,
    message::{AutoConfigRequest, AutoConfigured, DeskAnswer, DeskRequest, Enrolled, FederationView},
    report::AutopilotReport,
};
use runtime::BoxFuture;
use std::sync::{Arc, Weak};
use types::{
    RequestError, SecretToken, Str, Tenancy,
    login::{LoginAnswer, LoginRequest},
    peering::{PeeringAnswer, PeeringRequest},
};

/// File in the data directory to which an operator writes the reset index, to bootstrap ACLs again.
const RESET_FILE: &str = "acl-bootstrap-reset";

/// The parts of the agent that the RPC service calls.
pub(crate) struct AgentServerTasks {
    pub(crate) base: Arc<Base>,
    pub(crate) gossip: GossipPools,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) datacenters: Arc<Datacenters>,
    pub(crate) coordinate_updates: Arc<Gathered>,
    /// The server's components; `None` on a client agent.
    pub(crate) server: Option<Server>,
    /// Weak to avoid a cycle: `Peerings` holds the RPC service, which holds this struct.
    pub(crate) peerings: Weak<Peerings>,
    /// Handles ACL logins; `None` on a client agent.
    pub(crate) logins: Option<Logins>,
    /// Serves `auto_config` requests; `None` unless `auto_config.authorization` is enabled.
    pub(crate) auto_config: Option<auto_config::Issuer>,
}

impl AgentServerTasks {
    fn issuer(&self) -> Result<&auto_config::Issuer, RequestError> {
        let disabled =
            || RequestError::Refused("auto_config.authorization is not enabled on this server".into());
        self.auto_config.as_ref().ok_or_else(disabled)
    }
}

impl ServerTasks for AgentServerTasks {
    fn gossip(&self, request: DeskRequest) -> BoxFuture<'_, Result<DeskAnswer, RequestError>> {
        Box::pin(async move {
            match request {
                DeskRequest::Fire(event) => {
                    events::fire(&self.gossip.members.pool(), &event)
                        .map_err(|text| RequestError::Refused(Str::from(text)))?;
                    Ok(DeskAnswer::Ok)
                }
                DeskRequest::Coordinate(row) => {
                    if !row.coordinate.is_valid() {
                        return Err(RequestError::Refused(Str::new_static("invalid coordinate")));
                    }
                    self.coordinate_updates.add(row);
                    Ok(DeskAnswer::Ok)
                }
                DeskRequest::WanCoordinates => {
                    Ok(DeskAnswer::WanCoordinates(coordinates::wan(&self.gossip, &self.datacenters)))
                }
                DeskRequest::Keyring { op, wan } => {
                    Ok(DeskAnswer::Keyring(self.gossip.keyring(self.datacenters.own(), &op, wan, None).await))
                }
                DeskRequest::PartitionKeyring { partition, op, wan } => {
                    let only = Tenancy::new(&partition, "");
                    Ok(DeskAnswer::Keyring(
                        self.gossip.keyring(self.datacenters.own(), &op, wan, Some(&only)).await,
                    ))
                }
                DeskRequest::FireInPartition { partition, event } => {
                    let pool = self.gossip.members.pool_of(&Tenancy::new(&partition, ""));
                    let pool = pool.ok_or_else(|| format!("partition {partition:?} has no gossip pool"));
                    pool.and_then(|pool| events::fire(&pool, &event))
                        .map_err(|text| RequestError::Refused(Str::from(text)))?;
                    Ok(DeskAnswer::Ok)
                }
            }
        })
    }

    fn login<'a>(
        &'a self,
        service: &'a Service,
        token: SecretToken,
        request: LoginRequest,
    ) -> BoxFuture<'a, Result<LoginAnswer, RequestError>> {
        Box::pin(async move {
            let logins = self.logins.as_ref().ok_or(RequestError::NoServers)?;
            logins.handle(&ServerState(service), &token, request).await
        })
    }

    fn peering(&self, request: PeeringRequest) -> BoxFuture<'_, Result<PeeringAnswer, RequestError>> {
        Box::pin(
            async move { self.peerings.upgrade().ok_or(RequestError::ShuttingDown)?.handle(request).await },
        )
    }

    fn auto_config<'a>(
        &'a self,
        service: &'a Service,
        request: AutoConfigRequest,
    ) -> BoxFuture<'a, Result<AutoConfigured, RequestError>> {
        Box::pin(async move {
            let logins = self.logins.as_ref().ok_or(RequestError::NoServers)?;
            self.issuer()?.configure(service, logins, request).await
        })
    }

    fn renew_certificate<'a>(
        &'a self,
        service: &'a Service,
        csr: Str,
    ) -> BoxFuture<'a, Result<Enrolled, RequestError>> {
        Box::pin(async move { self.issuer()?.sign(service, csr, None).await })
    }

    fn federation(&self) -> Option<FederationView> {
        Some(federation_view::view(&self.base, &self.gossip, self.server.as_ref()?, &self.datacenters))
    }

    fn autopilot(&self) -> Option<AutopilotReport> {
        autopilot::of(&self.base, &self.gossip.members, self.server.as_ref()?)
    }

    fn format_refusal(&self, format: u8) -> Option<Str> {
        if self
            .server
            .as_ref()
            .is_some_and(|server| server.consensus.raft().state().format_in_use() >= format)
        {
            return None;
        }
        self.addresses.formats.refuse_now(format)
    }

    fn take_reset_index(&self, expected: u64) -> Option<u64> {
        let file = self.base.data.as_ref()?.path(RESET_FILE);
        let given = read_text(&file).ok()?.trim().parse().ok()?;
        if given == expected
            && let Err(error) = std::fs::remove_file(&file)
        {
            tracing::error!(path = %file.display(), %error, "cannot remove the file, so ACLs are not reset");
            return None;
        }
        Some(given)
    }
}
