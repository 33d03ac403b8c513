//! Routes each request to the server that handles it, and dispatches it there.

use super::{
    ServerSide, Service, export_resources, failover::Forwarded, older_intentions::Inlining, older_routes,
};
use crate::{
    Reader as _,
    calls::{CallError, IdleTimeout},
    drain::redirection,
    envelope::{Body, Envelope, lists_all_kinds},
    facts::{Load, Needs, Responder, WRITE_TIMEOUT, Wait, is_checker_report},
    message::{Answer, Enrolled, Request, Response, StatusAnswer},
    ports,
};
use overload::{Governor, current};
use runtime::BoxFuture;
use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use types::{
    DatacenterName, RequestError, SecretToken, Str,
    ca::{CaAnswer, CaRequest},
    query::{Query, QueryOptions, QueryResult},
};

/// Minimum delay between retries while there is no leader. A leadership change normally triggers the retry.
const RETRY_PAUSE: Duration = Duration::from_millis(25);

impl Service {
    pub(crate) fn is_own(&self, dc: Option<&str>) -> bool {
        dc.is_none_or(|dc| dc.is_empty() || dc.eq_ignore_ascii_case(&self.config.datacenter))
    }

    pub(super) async fn call_within(&self, to: SocketAddr, request: &Request, deadline: Instant) -> Answer {
        self.call_server(to, None, request, deadline).await
    }

    /// Calls a server of `datacenter` (`None` for the local one). The time left until `deadline` is used as an idle timeout, so a call that
    /// makes progress may take longer.
    pub(super) async fn call_server(
        &self,
        to: SocketAddr,
        datacenter: Option<&str>,
        request: &Request,
        deadline: Instant,
    ) -> Answer {
        let begun = Instant::now();
        let timeout = IdleTimeout { since: begun, limit: deadline.saturating_duration_since(begun) };
        let result = match (self.pool.call_within(to, datacenter, request, timeout).await, request) {
            // An older server cannot decode `ListEntries`. A plain query is equivalent there, since that server stores no newer entry
            // kinds.
            (
                Err(CallError::Failed(RequestError::Malformed(_))),
                Request::ListEntries { query, options, .. },
            ) => {
                Box::pin(async {
                    let older = Request::Query { query: query.clone(), options: options.clone() };
                    self.pool.call_within(to, datacenter, &older, timeout).await
                })
                .await
            }
            (result, _) => result,
        };
        match result {
            Ok(response) => Ok(response),
            Err(CallError::Failed(error)) => Err(error),
            Err(CallError::Timeout) => Err({
                self.pool.stalled(to, begun);
                RequestError::Transport {
                    text: Str::from(format!("timed out waiting for a response from {}", self.pool.shown(to))),
                    sent: true,
                }
            }),
        }
    }

    /// Routes a request according to its `Facts`. Each path is boxed separately, to keep long-lived futures small.
    pub(super) fn ask(&self, envelope: Envelope) -> BoxFuture<'_, Answer> {
        let Some(server) = &self.server else { return Box::pin(self.call_any_server(envelope)) };
        let facts = envelope.body.facts();
        let deadline = Instant::now() + self.config.hold;
        if facts.self_routing {
            return self.answer(server, envelope, deadline);
        }
        match self.remote_for(envelope.datacenter.as_deref()) {
            Err(e) => Box::pin(std::future::ready(Err(e))),
            Ok(Some(remote)) => Box::pin(async move { self.call_remote(&remote, envelope).await }),
            Ok(None) if facts.responder == Responder::Leader => {
                Box::pin(self.call_leader(server, envelope, deadline))
            }
            Ok(None) => self.answer(server, envelope, deadline),
        }
    }

    /// Tries servers in turn until one returns a response or a non-transient error.
    pub(super) async fn call_any_server(&self, envelope: Envelope) -> Answer {
        let facts = envelope.body.facts();
        let lacks_fallback = matches!(
            envelope.body,
            Body::Query {
                query: Query::External(_)
                    | Query::KvHistory(_)
                    | Query::KvReplicas(_)
                    | Query::BelowMinimum(_),
                ..
            }
        ) || matches!(&envelope.body, Body::Submit { command, .. } if is_checker_report(command));
        let timeout = facts.server_timeout(&self.config, !self.is_own(envelope.datacenter.as_deref()));
        let mut leader = self.leader_for(&envelope);
        let mut request = Forwarded::new(self, envelope, &facts, timeout);
        let mut deadline = Instant::now() + self.config.hold;
        let mut failures = 0;
        loop {
            self.ensure_running()?;
            let Some(server) = leader.or_else(|| self.servers.pick()) else {
                if Instant::now() + RETRY_PAUSE >= deadline || self.servers.is_settled_empty() {
                    return Err(RequestError::NoServers);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            let result = request.ask(self, (&self.servers, None), server).await;
            if leader.take().is_some()
                && result
                    .as_ref()
                    .is_err_and(|error| error.is_transient() || error.outcome() == types::Outcome::Unknown)
            {
                *self.leader_route.leader.lock() = None;
            }
            if result.as_ref().is_err_and(|error| request.resumes(error, self.config.hold)) {
                (deadline, failures) = (Instant::now() + self.config.hold, 0);
            }
            match result {
                Err(e @ RequestError::Transport { .. }) => {
                    tracing::debug!(%server, error = %e, "server did not respond, trying another");
                    self.servers.failed(server);
                    if !(facts.repeatable || e.outcome() == types::Outcome::NotApplied) {
                        return Err(RequestError::Unknown);
                    }
                    if Instant::now() + RETRY_PAUSE >= deadline {
                        return Err(e);
                    }
                }
                Err(e @ (RequestError::ShuttingDown | RequestError::NotLeader | RequestError::NoLeader)) => {
                    self.servers.failed(server);
                    // Do not retry: a login may have consumed its single-use credential before failing with `NoLeader`.
                    let is_final = e == RequestError::NoLeader && !facts.repeatable;
                    if is_final || Instant::now() + RETRY_PAUSE >= deadline {
                        return Err(if e == RequestError::NotLeader { RequestError::NoLeader } else { e });
                    }
                }
                // This server is too old to decode the request, so try another. Writes that need every server to be upgraded are not
                // retried, because no other server could accept them.
                Err(RequestError::Malformed(_))
                    if lacks_fallback && failures + 1 < self.servers.all().len() =>
                {
                    self.servers.failed(server);
                }
                other => return other,
            }
            failures += 1;
            let retry_at = Instant::now() + self.servers.retry_delay(failures);
            self.pool.shutdown().race(tokio::time::sleep_until(retry_at.min(deadline))).await;
        }
    }

    /// Sends a request to the local leader, waiting until `deadline` for one to be elected.
    async fn call_leader(&self, server: &ServerSide, envelope: Envelope, deadline: Instant) -> Answer {
        let attempt_deadline = match envelope.body.facts().wait {
            Wait::Commit => deadline.max(Instant::now() + WRITE_TIMEOUT),
            Wait::Hold | Wait::Consul | Wait::Change(_) => deadline,
        };
        loop {
            let leadership = server.consensus.leadership();
            let attempt = match leadership.leader {
                _ if leadership.is_leader => self.answer(server, envelope.clone(), deadline).await,
                Some(leader) => {
                    self.call_towards(server, leader, &self.wire(envelope.clone()), attempt_deadline).await
                }
                None => Err(RequestError::NoLeader),
            };
            match attempt {
                Err(e) if e.is_transient() && e.outcome() == types::Outcome::NotApplied => {
                    self.wait_for_leader(deadline).await?;
                }
                other => return other,
            }
        }
    }

    /// Fails once the agent is shutting down. Raft and the connections to servers have stopped by then, so no retry can succeed.
    fn ensure_running(&self) -> Result<(), RequestError> {
        if self.pool.shutdown().is_triggered() { Err(RequestError::ShuttingDown) } else { Ok(()) }
    }

    /// Sleeps until leadership changes or a short pause is over; fails once the deadline has passed, or at shutdown.
    pub(super) async fn wait_for_leader(&self, deadline: Instant) -> Result<(), RequestError> {
        self.ensure_running()?;
        if Instant::now() + RETRY_PAUSE >= deadline {
            return Err(RequestError::NoLeader);
        }
        match &self.server {
            Some(s) => {
                let mut rx = s.consensus.leadership_changes();
                tokio::select! {
                    // Wake on a leadership change or after a pause. The caller rechecks leadership in either case.
                    _ = rx.changed() => {}
                    () = tokio::time::sleep(RETRY_PAUSE * 4) => {}
                }
            }
            None => tokio::time::sleep(RETRY_PAUSE).await,
        }
        Ok(())
    }

    /// Handles a request on this server, once its token can be resolved. Queries and commands resolve their own tokens.
    pub(super) fn answer<'a>(
        &'a self,
        server: &'a ServerSide,
        envelope: Envelope,
        deadline: Instant,
    ) -> BoxFuture<'a, Answer> {
        let uses_token = self.access.config().enabled
            && !matches!(envelope.body.facts().needs, Needs::Open | Needs::Command | Needs::Rows);
        if !uses_token || (server.has_state() && !self.needs_primary(server, &envelope.token)) {
            return self.dispatch(server, envelope, deadline);
        }
        Box::pin(async move {
            self.await_state(server).await?;
            if self.needs_primary(server, &envelope.token) {
                self.resolve_in_primary(&envelope.token).await;
            }
            self.dispatch(server, envelope, deadline).await
        })
    }

    /// Authorizes a request and runs its handler. Each handler is boxed separately, to keep futures small.
    fn dispatch<'a>(
        &'a self,
        server: &'a ServerSide,
        Envelope { datacenter, token, body }: Envelope,
        deadline: Instant,
    ) -> BoxFuture<'a, Answer> {
        let consensus = &server.consensus;
        let now = |result: Answer| -> BoxFuture<'a, Answer> { Box::pin(std::future::ready(result)) };
        if let Err(refused) = self.permit(server, &token, &body) {
            return now(Err(refused));
        }
        match body {
            Body::Submit { command, hops, format } => {
                let written = self.on_arrival(datacenter, token, command, hops, format);
                Box::pin(async move { written.await.map(|(index, result)| Response::Submit(index, result)) })
            }
            Body::Query { query, options, format } => {
                let options = QueryOptions { datacenter: datacenter.map(DatacenterName), token, ..options };
                if let Some(partition) = export_resources::read_by_older_agent(&query, format) {
                    return Box::pin(self.entry_with_resources(partition, options));
                }
                let all_kinds = lists_all_kinds(&query);
                let inlining = Inlining::of(&query, format).map(Box::new);
                let lists_routes = older_routes::are_listed(&query, format);
                let found = self.query(query, options);
                Box::pin(async move {
                    let mut found = found.await?;
                    // Drop config entry kinds that the caller's format lacks, because a single such entry would make the whole list
                    // undecodable.
                    if all_kinds && let QueryResult::ConfigEntries(rows) = &mut found.result {
                        rows.retain(|entry| entry.kind().format() <= format);
                    }
                    if let Some(inlining) = inlining {
                        inlining.apply(&server.hub.load(), &mut found.result);
                    }
                    if lists_routes {
                        older_routes::close(&server.hub.load(), &mut found.result);
                    }
                    Ok(Response::Query(found))
                })
            }
            Body::ReadPoint => Box::pin(async move {
                let point = tokio::time::timeout_at(deadline, consensus.read_point()).await;
                point.map_err(|_elapsed| RequestError::NoLeader)?.map(Response::ReadPoint)
            }),
            Body::Status => {
                // Report no leader while cut off. A server that cannot reach a quorum could otherwise keep naming the old leader forever.
                let leader = consensus.leadership().leader;
                let leader = leader.filter(|_| !server.is_cut_off() && server.readiness.is_ready());
                now(Ok(Response::Status(StatusAnswer { leader, peers: consensus.peers() })))
            }
            Body::Datacenters => now(Ok(Response::Datacenters(self.datacenters.by_distance()))),
            Body::RemoveServer { id } => {
                Box::pin(async move { consensus.remove_server(id).await.map(|()| Response::Ok) })
            }
            Body::TransferLeader { to } => {
                Box::pin(async move { consensus.transfer_leader(to).await.map(|()| Response::Ok) })
            }
            Body::RaftConfiguration => now(Ok(Response::RaftConfiguration(consensus.configuration()))),
            Body::Federation => now(self.own_view().map(Response::Federation)),
            Body::Autopilot => {
                let report = self.server_tasks.get().and_then(|tasks| tasks.autopilot());
                let response = report.map(|mut report| match report.upgrade.take() {
                    Some(upgrade) => Response::AutopilotUpgrade(Box::new((report, upgrade))),
                    None => Response::Autopilot(report),
                });
                now(response.ok_or(RequestError::NotLeader))
            }
            Body::PromiseBootstrap { servers } => {
                now(Ok(Response::Promise(consensus.promise_bootstrap(&servers))))
            }
            Body::Authority(request) => Box::pin(async move {
                server.authority.authority(None, &token, request).await.map(Response::Authority)
            }),
            Body::Enroll { csr } => Box::pin(async move { self.enroll(csr).await.map(Response::Enrolled) }),
            Body::AutoConfig(request) => Box::pin(async move {
                let configured = self.server_tasks()?.auto_config(self, *request).await?;
                Ok(Response::AutoConfig(Box::new(configured)))
            }),
            Body::RenewCertificate { csr } => Box::pin(async move {
                self.server_tasks()?.renew_certificate(self, csr).await.map(Response::Enrolled)
            }),
            Body::RenewSession { tenancy, id } => Box::pin(async move {
                let renewed =
                    tokio::time::timeout_at(deadline, self.renew_here(server, &token, &tenancy, &id));
                renewed.await.map_err(|_elapsed| RequestError::NoLeader)?.map(Response::Session)
            }),
            Body::SnapshotOpen { stale } => Box::pin(async move {
                self.open_snapshot(datacenter, stale, token).await.map(Response::SnapshotOpened)
            }),
            Body::SnapshotNext { id } => {
                Box::pin(async move { self.snapshot_piece(id).await.map(Response::SnapshotPiece) })
            }
            Body::Login(request) => self.login_here(token, request),
            Body::Peering(request) => {
                Box::pin(async move { self.server_tasks()?.peering(request).await.map(Response::Peering) })
            }
            Body::Formats { local } => {
                Box::pin(
                    async move { self.format_report(server, &token, local).await.map(Response::Formats) },
                )
            }
            Body::Top { local } => {
                Box::pin(async move { self.top_report(server, &token, local).await.map(Response::Top) })
            }
            Body::Observe { remote } => {
                Box::pin(
                    async move { self.observed(server, token, remote).await.map(Response::Observations) },
                )
            }
            Body::Migration(request) => {
                Box::pin(
                    async move { self.migrate_here(server, &token, request).await.map(Response::Migration) },
                )
            }
            Body::Desk(request) => {
                Box::pin(async move { self.server_tasks()?.gossip(request).await.map(Response::Desk) })
            }
        }
    }

    /// Asks a server for a new certificate, over a connection authenticated with the current certificate.
    ///
    /// # Errors
    /// No server answers, or `token` lacks `node:write`.
    pub fn renew_certificate<'a>(
        &'a self,
        token: &'a SecretToken,
        csr: Str,
    ) -> BoxFuture<'a, Result<Enrolled, RequestError>> {
        Box::pin(async move {
            let response = self.ask(Envelope::new(None, token, Body::RenewCertificate { csr })).await;
            if let (Err(_), Some(server)) = (&response, self.servers.pick()) {
                // Try another server next time: this one may run an older release or have `auto_config` disabled.
                self.servers.failed(server);
            }
            let response = response?;
            if let Response::Enrolled(enrolled) = response {
                Ok(enrolled)
            } else {
                Err(unexpected(&response))
            }
        })
    }

    /// Issues an agent's first certificate.
    async fn enroll(&self, csr: Str) -> Result<Enrolled, RequestError> {
        let trust = self.pool.enrollment().ok_or_else(|| {
            RequestError::Refused(Str::new_static("auto_encrypt.allow_tls is not set on this server"))
        })?;
        self.sign_for_agent(csr, trust).await
    }

    /// Asks the CA to sign a client agent's certificate. The caller must have authorized the request.
    ///
    /// # Errors
    /// The CA is not ready, or refuses the request.
    pub fn sign_for_agent(
        &self,
        csr: Str,
        trust: tls::Enrollment,
    ) -> BoxFuture<'_, Result<Enrolled, RequestError>> {
        Box::pin(async move {
            let request = CaRequest::Enroll { csr };
            let response = ports::Authority::authority(self, None, self.access.own_token(), request);
            let CaAnswer::Leaf(cert) = response.await? else {
                return Err(RequestError::Malformed("certificate expected".into()));
            };
            let tls::Enrollment { authorities, verify_server_hostname } = trust;
            Ok(Enrolled { cert, authorities, verify_server_hostname })
        })
    }
}

pub(super) fn unexpected(response: &Response) -> RequestError {
    let what = match response {
        Response::Submit(..) => "submit",
        Response::Query(_) => "query",
        Response::ReadPoint(_) => "read point",
        Response::Status(_) => "status",
        Response::Datacenters(_) => "datacenters",
        Response::Ok => "ok",
        Response::RaftConfiguration(_) => "raft configuration",
        Response::Promise(_) => "promise",
        Response::Federation(_) => "federation",
        Response::Authority(_) => "authority",
        Response::Enrolled(_) => "enrolled",
        Response::Session(_) => "session",
        Response::SnapshotOpened(_) => "snapshot",
        Response::SnapshotPiece(_) => "snapshot chunk",
        Response::Desk(_) => "gossip",
        Response::Autopilot(_) | Response::AutopilotUpgrade(_) => "autopilot",
        Response::Login(_) => "login",
        Response::Peering(_) => "peering",
        Response::AutoConfig(_) => "auto_config",
        Response::Formats(_) => "formats",
        Response::Top(_) => "top",
        Response::Observations(_) => "observations",
        Response::Migration(_) => "migration",
    };
    RequestError::Malformed(Str::from(format!("unexpected answer of kind {what}")))
}

impl crate::server::Handler for Service {
    fn handle(&self, envelope: Envelope) -> BoxFuture<'_, Answer> {
        let admitted = match (&self.server, envelope.body.facts().load) {
            (None, _) => Err(RequestError::NoServers),
            // Reject with `NotLeader`, because agents of every release respond to that error by trying another server.
            (Some(server), _) if self.rejects_without_state(server, &envelope) => {
                Err(RequestError::NotLeader)
            }
            (Some(server), _) if self.rejects_without_link(server, &envelope) => Err(redirection(&envelope)),
            (Some(_), Some(load)) => {
                current::within_limit(self.count_received(load == Load::Write, Instant::now()))
            }
            (Some(_), None) => Ok(()),
        };
        match admitted {
            Ok(()) => self.ask_until_drained(envelope),
            Err(e) => Box::pin(std::future::ready(Err(e))),
        }
    }

    fn handle_from(&self, origin: crate::server::Origin, envelope: Envelope) -> BoxFuture<'_, Answer> {
        self.limited(origin, envelope)
    }

    fn governor(&self) -> &Arc<Governor> {
        &self.governor
    }

    fn describe(
        &self,
        from: IpAddr,
        relayed: Option<overload::Origin>,
        envelope: &Envelope,
    ) -> overload::Request {
        self.request_of(from, relayed, envelope)
    }

    fn has_server_at(&self, address: IpAddr) -> bool {
        self.servers.all().iter().any(|server| server.ip().to_canonical() == address.to_canonical())
    }

    fn handle_raft(&self, request: bytes::Bytes) -> BoxFuture<'_, bytes::Bytes> {
        match &self.server {
            Some(server) => server.consensus.handle_raft(request),
            None => Box::pin(std::future::ready(bytes::Bytes::new())),
        }
    }
}

#[cfg(test)]
mod tests;
