//! Moves blocking queries away from a server that has stopped, become unresponsive or lost its leader.
//!
//! A blocked query produces no traffic, so the agent periodically asks each server with blocked queries whether it has a leader. The
//! queries of a server without a leader move to a server that has one.
//! While no server has a leader, queries do not move, and stale queries keep waiting.

use super::{Service, freshness::CUT_OFF_AFTER};
use crate::{
    ServerList,
    envelope::{Body, Envelope},
    facts::{Facts, Wait},
    message::{Answer, Request, Response},
};
use runtime::{BoxFuture, Shutdown};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use types::RequestError;

/// A blocking query that fails after at least this long is assumed to have been waiting on its server, rather than refused by it.
const PARKED_AFTER: Duration = Duration::from_secs(1);
/// Minimum wait time of a query that has moved to another server. A wait of zero would select the server's default.
const WAIT_MIN: Duration = Duration::from_millis(25);
/// Interval between leader checks of a server that has blocked queries.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a server checks whether it is itself cut off from the leader.
const OWN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A forwarded request and its retry state across servers.
pub(super) struct Forwarded {
    request: Request,
    /// When the current attempt times out.
    pub(super) attempt_deadline: Instant,
    /// When the current attempt began.
    attempt_started: Instant,
    /// When the wait of a blocking query ends.
    wait_ends: Option<Instant>,
    /// When the request last moved because its server had no leader.
    leader_lost: Option<Instant>,
    /// Whether the current attempt was ended by [`ServerList::replace`].
    replaced: bool,
}

impl Forwarded {
    pub(super) fn new(
        service: &Service,
        envelope: Envelope,
        facts: &Facts,
        attempt_timeout: Duration,
    ) -> Self {
        let attempt_started = Instant::now();
        let wait_ends = match facts.wait {
            Wait::Change(longest) => Some(attempt_started + service.config.wait(longest)),
            Wait::Hold | Wait::Commit | Wait::Consul => None,
        };
        let request = service.wire(envelope);
        Self {
            request,
            attempt_deadline: attempt_started + attempt_timeout,
            attempt_started,
            wait_ends,
            leader_lost: None,
            replaced: false,
        }
    }

    /// Sends the request to `server`, which is one of `servers` in `datacenter`.
    pub(super) async fn ask(
        &mut self,
        service: &Service,
        (servers, datacenter): (&ServerList, Option<&str>),
        server: SocketAddr,
    ) -> Answer {
        (self.attempt_started, self.replaced) = (Instant::now(), false);
        let mut monitor = self.wait_ends.map(|_| servers.monitor(server));
        let answer = tokio::select! {
            biased;
            answer = service.call_server(server, datacenter, &self.request, self.attempt_deadline) => Some(answer),
            Some(()) = async { monitor.as_mut()?.changed().await.ok() } => None,
        };
        self.replaced = answer.is_none();
        if matches!(&answer, Some(Ok(Response::Query(found))) if found.meta.last_contact > CUT_OFF_AFTER) {
            // The responding server has lost contact with its leader. Schedule a check of whether it still has one, so that later reads can
            // move to a server with fresher state.
            drop(servers.monitor(server));
        }
        answer.unwrap_or(Err(RequestError::NotLeader))
    }

    /// Whether a failed blocking query should resume on another server for the rest of its wait.
    pub(super) fn resumes(&mut self, error: &RequestError, hold: Duration) -> bool {
        let now = Instant::now();
        let Some(ends) = self.wait_ends.filter(|ends| self.attempt_started < *ends) else { return false };
        let parked = now - self.attempt_started >= PARKED_AFTER;
        let resumes = if *error == RequestError::NoLeader {
            // Retry on another server once. A second "no leader" error soon afterwards suggests that the whole datacenter has none, so
            // return that error.
            parked && self.leader_lost.replace(now).is_none_or(|at| now - at > 2 * hold)
        } else {
            let lost =
                matches!(error, RequestError::Transport { sent: true, .. } | RequestError::ShuttingDown);
            self.replaced || (parked && lost)
        };
        if resumes {
            let rest = ends.saturating_duration_since(now).max(WAIT_MIN);
            let mut envelope = Envelope::from(std::mem::replace(&mut self.request, Request::Datacenters));
            if let Body::Query { options, .. } = &mut envelope.body {
                options.max_wait = Some(rest);
            }
            self.request = envelope.into();
            self.attempt_deadline = self.attempt_deadline.max(now + rest + hold + hold / 8);
        }
        resumes
    }
}

impl Service {
    /// Periodically checks whether this server, or any server on which our blocking queries are waiting, has lost its leader. Runs until
    /// `shutdown`.
    pub fn check_servers(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            shutdown
                .race(async {
                    tokio::join!(
                        self.check_own_contact(),
                        self.check_link(),
                        self.check_others(),
                        self.track_leader()
                    )
                })
                .await;
        })
    }

    async fn check_own_contact(&self) {
        let Some(server) = &self.server else { return };
        loop {
            sleep(OWN_CHECK_INTERVAL).await;
            if server.is_cut_off() {
                self.doubts.send_replace(());
            }
        }
    }

    async fn check_others(self: &Arc<Self>) {
        if faults::on(faults::Fault::WatchOnSilentServer) {
            return;
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            let mut checks = JoinSet::new();
            for remote in self.datacenters.remotes() {
                let this = self.clone();
                checks.spawn(async move { this.check_list(&remote.servers, Some(&remote.name)).await });
            }
            self.check_list(&self.servers, None).await;
            checks.join_all().await;
        }
    }

    async fn check_list(&self, servers: &ServerList, datacenter: Option<&str>) {
        for server in servers.take_monitored() {
            // Act only if the server reports that it has no leader. The connection's keepalive detects an unresponsive server.
            if self.has_leader(server, datacenter).await != Some(false) {
                continue;
            }
            for other in servers.all().into_iter().filter(|other| *other != server) {
                if self.has_leader(other, datacenter).await == Some(true) {
                    tracing::info!(from = %server, to = %other, "switching from a server that has no leader");
                    servers.replace(server, other);
                    break;
                }
            }
        }
    }

    /// Asks a server whether it has a leader. Returns `None` if it does not respond.
    async fn has_leader(&self, server: SocketAddr, datacenter: Option<&str>) -> Option<bool> {
        let request = Request::Status { datacenter: None };
        let answer = timeout(CHECK_TIMEOUT, self.pool.call(server, datacenter, &request)).await;
        if let Ok(Ok(Response::Status(status))) = answer { Some(status.leader.is_some()) } else { None }
    }
}

#[cfg(test)]
mod tests;
