//! Forwards requests to other datacenters.

use super::{Service, failover::Forwarded};
use crate::{
    datacenters::Remote,
    envelope::Envelope,
    message::{Answer, Request},
};
use runtime::{BoxFuture, Shutdown};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::Instant};
use types::{Outcome, RequestError, SecretToken, Str};

/// Number of remote servers tried before a datacenter counts as unreachable.
const REMOTE_TRIES: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Probe interval after a recent failure, so that an outage or a recovery is detected quickly.
const FAST_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failures after which probing returns to the normal interval.
const FAST_PROBES_MAX: u32 = 15;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Service {
    /// Returns the remote datacenter `dc`, or `None` if it is the local one.
    pub(super) fn remote_for(&self, dc: Option<&str>) -> Result<Option<Arc<Remote>>, RequestError> {
        match dc {
            Some(name) if !self.is_own(dc) => {
                self.datacenters.for_request(name).map(Some).ok_or(RequestError::NoPathToDatacenter)
            }
            _ => Ok(None),
        }
    }

    /// Strips a local token from a request to another datacenter, which would not know the token. The request becomes anonymous.
    ///
    /// # Errors
    /// This server has no state yet, so it cannot tell whether the token is local.
    pub(super) async fn without_local_token(&self, mut envelope: Envelope) -> Result<Envelope, RequestError> {
        let Some(server) =
            self.server.as_ref().filter(|_| self.access.config.enabled && !envelope.token.is_empty())
        else {
            return Ok(envelope);
        };
        if envelope.token != *self.server_token() {
            self.await_state(server).await?;
        }
        if server.hub.load().acl_token_by_secret(envelope.token.expose()).is_some_and(|token| token.local) {
            envelope.token = SecretToken::default();
        }
        Ok(envelope)
    }

    /// Sends a request to another datacenter, trying further servers if one does not respond.
    pub(super) async fn call_remote(&self, remote: &Remote, envelope: Envelope) -> Answer {
        if !remote.is_reachable() {
            return Err(RequestError::DatacenterUnreachable);
        }
        let envelope = self.without_local_token(envelope).await?;
        let facts = envelope.body.facts();
        let mut request = Forwarded::new(self, envelope, &facts, facts.remote_timeout(&self.config));
        let mut error = Str::new_static("the datacenter has no live servers");
        let (mut tries, mut lacks_leader) = (0, false);
        while tries < REMOTE_TRIES {
            let Some(server) = remote.servers.pick() else { break };
            let result = request.ask(self, (&remote.servers, Some(&remote.name)), server).await;
            tries += 1;
            if result.as_ref().is_err_and(|error| request.resumes(error, self.config.hold)) {
                remote.servers.failed(server);
                (tries, lacks_leader) = (0, false);
                continue;
            }
            match result {
                Err(e @ RequestError::Transport { .. }) => {
                    remote.servers.failed(server);
                    error = Str::from(e.to_string());
                    if !(facts.repeatable || e.outcome() == Outcome::NotApplied) {
                        remote.failed(error);
                        return Err(RequestError::Unknown);
                    }
                    if Instant::now() >= request.attempt_deadline {
                        break;
                    }
                }
                Err(RequestError::ShuttingDown) => remote.servers.failed(server),
                // `NotLeader` means that the remote server has no state yet, so try another one.
                Err(RequestError::NotLeader) if facts.repeatable => {
                    remote.servers.failed(server);
                    lacks_leader = true;
                }
                result => {
                    if matches!(result, Err(RequestError::NoLeader)) {
                        remote.servers.failed(server);
                    }
                    remote.succeeded(None);
                    return result;
                }
            }
        }
        if lacks_leader {
            return Err(RequestError::NoLeader);
        }
        remote.failed(error);
        Err(RequestError::DatacenterUnreachable)
    }

    /// Periodically probes every other datacenter, including unreachable ones, until `shutdown`. Runs only on servers.
    pub fn probe_datacenters(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut regular = Instant::now() + PROBE_INTERVAL;
            while shutdown.sleep(FAST_PROBE_INTERVAL).await {
                let all = Instant::now() >= regular;
                if all {
                    regular = Instant::now() + PROBE_INTERVAL;
                }
                let mut probes = JoinSet::new();
                for remote in self.datacenters.remotes() {
                    let reach = remote.reach();
                    if all || (1..FAST_PROBES_MAX).contains(&reach.failures) {
                        let this = self.clone();
                        probes.spawn(async move { this.probe(&remote).await });
                    }
                }
                shutdown.race(probes.join_all()).await;
            }
        })
    }

    async fn probe(&self, remote: &Remote) {
        let Some(server) = remote.servers.pick() else {
            return remote.failed(Str::new_static("the datacenter has no live servers"));
        };
        let begun = Instant::now();
        let request = Request::Status { datacenter: Some(remote.name.0.clone()) };
        match self.call_server(server, Some(&remote.name), &request, begun + PROBE_TIMEOUT).await {
            Ok(_) => remote.succeeded(Some(begun.elapsed())),
            Err(e) => {
                remote.servers.failed(server);
                remote.failed(Str::from(e.to_string()));
            }
        }
    }
}
