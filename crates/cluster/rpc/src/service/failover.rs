//! Moves blocking queries away from a server that has ended, fallen silent or lost its leader.
//!
//! A query that waits sends nothing, so the servers that have some are asked for their leader from time to time. If one has none
//! and another has, the queries move. While no server has a leader they stay, and stale ones go on waiting.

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

/// A blocking query that fails later than this had been accepted by its server.
const PARKED_AFTER: Duration = Duration::from_secs(1);
/// The shortest wait of a query that has moved. Zero would mean the default.
const WAIT_MIN: Duration = Duration::from_millis(25);
/// Time between two checks of a server in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How long a server may take to name its leader.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a server looks whether it is cut off itself.
const OWN_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A request that one server after another is asked.
pub(super) struct Forwarded {
    request: Request,
    /// When the current attempt times out.
    pub(super) answer_by: Instant,
    /// When the current attempt began.
    asked: Instant,
    /// When the wait of a blocking query ends.
    wait_ends: Option<Instant>,
    /// When it last moved because its server had no leader.
    leader_lost: Option<Instant>,
    /// Whether the current attempt was ended by [`ServerList::replace`].
    replaced: bool,
}

impl Forwarded {
    pub(super) fn new(service: &Service, envelope: Envelope, facts: &Facts, patience: Duration) -> Self {
        let asked = Instant::now();
        let wait_ends = match facts.wait {
            Wait::Change(longest) => Some(asked + service.config.wait(longest)),
            Wait::Hold | Wait::Commit => None,
        };
        let request = service.wire(envelope);
        Self { request, answer_by: asked + patience, asked, wait_ends, leader_lost: None, replaced: false }
    }

    /// Asks `server`, which is one of `servers` in `datacenter`.
    pub(super) async fn ask(
        &mut self,
        service: &Service,
        (servers, datacenter): (&ServerList, Option<&str>),
        server: SocketAddr,
    ) -> Answer {
        (self.asked, self.replaced) = (Instant::now(), false);
        let mut monitor = self.wait_ends.map(|_| servers.monitor(server));
        let answer = tokio::select! {
            biased;
            answer = service.call_there(server, datacenter, &self.request, self.answer_by) => Some(answer),
            Some(()) = async { monitor.as_mut()?.changed().await.ok() } => None,
        };
        self.replaced = answer.is_none();
        if matches!(&answer, Some(Ok(Response::Query(found))) if found.meta.last_contact > CUT_OFF_AFTER) {
            // Later reads go to a server with newer data, if there is one.
            drop(servers.monitor(server));
        }
        answer.unwrap_or(Err(RequestError::NotLeader))
    }

    /// Whether a blocking query whose attempt has failed goes on at another server, for the rest of its wait.
    pub(super) fn resumes(&mut self, error: &RequestError, hold: Duration) -> bool {
        let now = Instant::now();
        let Some(ends) = self.wait_ends.filter(|ends| self.asked < *ends) else { return false };
        let parked = now - self.asked >= PARKED_AFTER;
        let resumes = if *error == RequestError::NoLeader {
            // If the next server has none either, the datacenter has none, and the caller must learn of it.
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
            self.answer_by = self.answer_by.max(now + rest + hold + hold / 8);
        }
        resumes
    }
}

impl Service {
    /// Checks the servers on which queries wait, and this server itself. Ends with `shutdown`.
    pub fn check_servers(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = shutdown.wait() => {}
                _ = async { tokio::join!(self.check_own_contact(), self.check_others()) } => {}
            }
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
            // One that does not answer is left to the keepalive of its connection.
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

    /// `None` if the server does not say.
    async fn has_leader(&self, server: SocketAddr, datacenter: Option<&str>) -> Option<bool> {
        let request = Request::Status { datacenter: None };
        let answer = timeout(CHECK_TIMEOUT, self.pool.call(server, datacenter, &request)).await;
        if let Ok(Ok(Response::Status(status))) = answer { Some(status.leader.is_some()) } else { None }
    }
}

#[cfg(test)]
mod tests;
