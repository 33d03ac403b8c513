//! Requests that another datacenter answers.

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

/// Servers of another datacenter that are asked before it counts as out of reach.
const REMOTE_TRIES: usize = 3;
/// Between two measurements of the way to another datacenter that answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// The same for one that has just stopped to answer: soon it is clear whether requests for it are to be refused, or welcome again.
const PROBE_SOON: Duration = Duration::from_secs(1);
/// Failures after which it is probed like the others: it is gone for longer.
const SOON_MAX: u32 = 15;
/// A datacenter that takes longer to say who leads it is not there.
const PROBE_LIMIT: Duration = Duration::from_secs(3);

impl Service {
    /// Where a server gets the answer for `dc`: `None` is here.
    pub(super) fn place(&self, dc: Option<&str>) -> Result<Option<Arc<Remote>>, RequestError> {
        match dc {
            Some(name) if !self.is_own(dc) => {
                self.datacenters.to_ask(name).map(Some).ok_or(RequestError::NoPathToDatacenter)
            }
            _ => Ok(None),
        }
    }

    /// A request as it leaves this datacenter. Others do not know its local tokens, so a request with one becomes anonymous.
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

    /// Asks a server of another datacenter, and others there if it does not answer.
    pub(super) async fn ask_remote(&self, remote: &Remote, envelope: Envelope) -> Answer {
        if !remote.is_open() {
            return Err(RequestError::DatacenterUnreachable);
        }
        let envelope = self.without_local_token(envelope).await?;
        let facts = envelope.body.facts();
        let mut request =
            Forwarded::new(self, envelope, &facts, facts.patience_with_datacenter(&self.config));
        let mut error = Str::new_static("no server of it is alive");
        let (mut tries, mut lacks_leader) = (0, false);
        while tries < REMOTE_TRIES {
            let Some(server) = remote.servers.pick() else { break };
            let answer = request.ask(self, (&remote.servers, Some(&remote.name)), server).await;
            tries += 1;
            if answer.as_ref().is_err_and(|error| request.resumes(error, self.config.hold)) {
                remote.servers.failed(server);
                (tries, lacks_leader) = (0, false);
                continue;
            }
            match answer {
                Err(e @ RequestError::Transport { .. }) => {
                    remote.servers.failed(server);
                    error = Str::from(e.to_string());
                    if !(facts.repeatable || e.outcome() == Outcome::NotApplied) {
                        remote.failed(error);
                        return Err(RequestError::Unknown);
                    }
                    if Instant::now() >= request.answer_by {
                        break;
                    }
                }
                Err(RequestError::ShuttingDown) => remote.servers.failed(server),
                // It has no state yet.
                Err(RequestError::NotLeader) if facts.repeatable => {
                    remote.servers.failed(server);
                    lacks_leader = true;
                }
                answer => {
                    if matches!(answer, Err(RequestError::NoLeader)) {
                        remote.servers.failed(server);
                    }
                    remote.succeeded(None);
                    return answer;
                }
            }
        }
        if lacks_leader {
            return Err(RequestError::NoLeader);
        }
        remote.failed(error);
        Err(RequestError::DatacenterUnreachable)
    }

    /// Measures the way to every other datacenter from time to time, also to those that are not asked any more. Ends with
    /// `shutdown`; only servers run it.
    pub fn probe_datacenters(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut regular = Instant::now() + PROBE_INTERVAL;
            loop {
                tokio::select! {
                    () = shutdown.wait() => return,
                    () = tokio::time::sleep(PROBE_SOON) => {}
                }
                let all = Instant::now() >= regular;
                if all {
                    regular = Instant::now() + PROBE_INTERVAL;
                }
                let mut probes = JoinSet::new();
                for remote in self.datacenters.remotes() {
                    let reach = remote.reach();
                    if all || (1..SOON_MAX).contains(&reach.failures) {
                        let this = self.clone();
                        probes.spawn(async move { this.probe(&remote).await });
                    }
                }
                tokio::select! {
                    () = shutdown.wait() => return,
                    _ = probes.join_all() => {}
                }
            }
        })
    }

    async fn probe(&self, remote: &Remote) {
        let Some(server) = remote.servers.pick() else {
            return remote.failed(Str::new_static("no server of it is alive"));
        };
        let begun = Instant::now();
        let request = Request::Status { datacenter: Some(remote.name.0.clone()) };
        match self.call_there(server, Some(&remote.name), &request, begun + PROBE_LIMIT).await {
            Ok(_) => remote.succeeded(Some(begun.elapsed())),
            Err(e) => {
                remote.servers.failed(server);
                remote.failed(Str::from(e.to_string()));
            }
        }
    }
}
