//! Operator requests, which a datacenter's leader serves.

use super::{Service, unexpected};
use crate::{
    envelope::{Body, Envelope},
    message::{FederationView, RaftConfiguration, Response},
    report::AutopilotReport,
};
use runtime::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use types::{RequestError, SecretToken};

/// How long a stale read of the Raft configuration waits for the leader.
const STALE_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

impl Service {
    /// Returns a datacenter's Raft configuration from its leader.
    ///
    /// # Errors
    /// When there is no leader.
    pub fn raft_configuration<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Result<RaftConfiguration, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(datacenter, token, Body::RaftConfiguration)).await?;
            if let Response::RaftConfiguration(c) = response { Ok(c) } else { Err(unexpected(&response)) }
        })
    }

    /// Returns the leader's Raft configuration, falling back to this server's copy. There is no fallback on client agents or for other
    /// datacenters.
    ///
    /// # Errors
    /// The token lacks `operator:read`, or the request was forwarded and there is no leader.
    pub fn stale_raft_configuration<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Result<RaftConfiguration, RequestError>> {
        Box::pin(async move {
            let Some(server) = self.server.as_ref().filter(|_| self.is_own(datacenter)) else {
                return self.raft_configuration(datacenter, token).await;
            };
            // Only the leader knows how far each server has replicated, so it is asked first.
            if let Ok(Ok(found)) =
                timeout(STALE_LEADER_TIMEOUT, self.raft_configuration(datacenter, token)).await
            {
                return Ok(found);
            }
            let request = Envelope::new(datacenter, token, Body::RaftConfiguration);
            let response = self.answer(server, request, Instant::now() + self.config.hold).await?;
            if let Response::RaftConfiguration(c) = response { Ok(c) } else { Err(unexpected(&response)) }
        })
    }

    /// Returns the federation status from a datacenter's leader, or with `here` from this server.
    ///
    /// # Errors
    /// When there is no leader.
    pub fn federation<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        here: bool,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Result<FederationView, RequestError>> {
        Box::pin(async move {
            if let Some(server) = self.server.as_ref().filter(|_| here && self.is_own(datacenter)) {
                if self.access.config().enabled {
                    self.await_state(server).await?;
                }
                self.permit(server, token, &Body::Federation)?;
                return self.own_view();
            }
            let response = self.ask(Envelope::new(datacenter, token, Body::Federation)).await?;
            if let Response::Federation(view) = response { Ok(view) } else { Err(unexpected(&response)) }
        })
    }

    /// Returns the autopilot health report from a datacenter's leader.
    ///
    /// # Errors
    /// When there is no leader.
    pub fn autopilot<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
    ) -> BoxFuture<'a, Result<AutopilotReport, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(datacenter, token, Body::Autopilot)).await?;
            if let Response::AutopilotUpgrade(both) = response {
                return Ok(AutopilotReport { upgrade: Some(both.1), ..both.0 });
            }
            if let Response::Autopilot(report) = response { Ok(report) } else { Err(unexpected(&response)) }
        })
    }

    pub(super) fn own_view(&self) -> Result<FederationView, RequestError> {
        self.server_tasks()?.federation().ok_or(RequestError::ShuttingDown)
    }

    /// Asks a datacenter's leader to remove a server from the Raft configuration.
    ///
    /// # Errors
    /// When there is no leader, or it refuses.
    pub fn remove_server<'a>(
        &'a self,
        datacenter: Option<&'a str>,
        token: &'a SecretToken,
        id: u128,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            self.ask(Envelope::new(datacenter, token, Body::RemoveServer { id })).await.map(|_ok| ())
        })
    }

    /// Transfers leadership to the voter `to`, or else to the best candidate.
    ///
    /// # Errors
    /// There is no leader, or no voter can take over.
    pub fn transfer_leader<'a>(
        &'a self,
        token: &'a SecretToken,
        to: Option<u128>,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            self.ask(Envelope::new(None, token, Body::TransferLeader { to })).await.map(|_ok| ())
        })
    }
}
