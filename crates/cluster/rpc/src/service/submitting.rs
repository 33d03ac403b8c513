//! The write path. [`route`] chooses the datacenter, and the write is forwarded to its leader. There, [`leading`] authorizes and proposes
//! it, after [`prepare`] has rewritten it for the Raft log.

mod cost;
mod leading;
mod prepare;
mod route;

use super::{ServerSide, Service, callers, formats, routing::unexpected};
use crate::{
    envelope::{Body, Envelope},
    facts::WRITE_TIMEOUT,
    message::Response,
    ports, txn_reads,
};
use overload::current;
use route::Route;
use runtime::BoxFuture;
use std::{net::SocketAddr, time::Duration};
use tokio::time::{Instant, timeout};
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    names::fold,
};

/// Maximum number of times that a write is forwarded along leader hints.
const HOPS_MAX: u8 = 3;
/// How long a large write holds its place on the follower that forwarded it, until that has applied it.
const APPLY_WAIT: Duration = Duration::from_millis(500);

/// A write on its way to a leader.
#[derive(Clone)]
struct Write {
    datacenter: Option<Str>,
    token: SecretToken,
    command: Command,
    /// How many times servers of this datacenter have forwarded the write.
    hops: u8,
}

impl From<Write> for Envelope {
    fn from(Write { datacenter, token, command, hops }: Write) -> Self {
        Self { datacenter, token, body: Body::submit(command, hops) }
    }
}

impl Service {
    /// Whether a write must wait for this server to finish starting, because clients take an acknowledged write as a sign of readiness. The
    /// server's own writes are exempt, because they perform the initialization.
    fn is_starting(&self, server: &ServerSide, token: &SecretToken) -> bool {
        !server.readiness.is_ready() && token != self.access.own_token()
    }

    fn leads(&self, datacenter: Option<&str>) -> bool {
        self.is_own(datacenter)
            && self.server.as_ref().is_some_and(|server| server.consensus.leadership().is_leader)
    }

    /// Routes and submits a write. An attempt is retried only if it is known not to have been applied, and only within the RPC hold
    /// timeout.
    pub(super) async fn submit_inner(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        command: Command,
        hops: u8,
    ) -> Result<(u64, CommandResponse), RequestError> {
        current::name(|| callers::name_of_command(&command));
        if let Some(server) = &self.server {
            current::check_headroom(|| server.consensus.adds_data(&command))?;
        }
        let _places = match txn_reads::values(cost::operations(&command)) {
            values @ 1.. if !self.leads(datacenter.as_deref()) => {
                let remote = datacenter.as_deref().filter(|name| !self.is_own(Some(name))).map(fold);
                Box::pin(current::admit_forwarded(remote.as_deref(), values)).await?.map(Box::new)
            }
            _ => None,
        };
        current::exempt();
        let deadline = Instant::now() + self.config.hold;
        let mut write = Write { datacenter, token, command, hops };
        let Some(server) = &self.server else {
            return submit_answer(Box::pin(self.call_any_server(write.into())).await?);
        };
        prepare::before_routing(self, server, &mut write.command).await?;
        match self.route(server, &mut write)? {
            Route::Local => {}
            Route::Remote(remote) => {
                return submit_answer(Box::pin(self.call_remote(&remote, write.into())).await?);
            }
            Route::PrimaryFirst => {
                if let Some(done) =
                    Box::pin(self.write_in_primary(server, &write.token, &write.command)).await?
                {
                    return Ok(done);
                }
            }
        }
        loop {
            let leadership = server.consensus.leadership();
            let attempt = match leadership.leader {
                _ if leadership.is_leader && self.is_starting(server, &write.token) => {
                    Box::pin(started(server, deadline)).await?;
                    continue;
                }
                _ if leadership.is_leader => self.lead(server, &write, deadline).await,
                Some(leader) if hops < HOPS_MAX => Box::pin(self.forward(server, leader, &write)).await,
                Some(_) => return Err(RequestError::NotLeader),
                None => Err(RequestError::NoLeader),
            };
            match attempt {
                Ok(done) => return Ok(done),
                Err(e) if e.outcome() == types::Outcome::Unknown => return Err(RequestError::Unknown),
                Err(e) if e.is_transient() => Box::pin(self.wait_for_leader(deadline)).await?,
                Err(e) => return Err(e),
            }
        }
    }

    /// Makes one attempt on a follower, by forwarding the write to the leader.
    async fn forward(
        &self,
        server: &ServerSide,
        leader: SocketAddr,
        write: &Write,
    ) -> Result<(u64, CommandResponse), RequestError> {
        // The leader admits writes at its own pace. This server is slower while it decodes them, and its reads wait for its backlog.
        let is_large =
            current::request_bytes() > 0 && !server.consensus.is_stalled() && !server.consensus.is_stopped();
        let admitted = match cost::class_of(&write.command) {
            Some(class @ overload::Write::Other) if is_large => current::admit_write(class).await?,
            _ => None,
        };
        let mut write = write.clone();
        prepare::before_forwarding(server, &mut write.command);
        write.hops += 1;
        let (request, deadline) = (self.wire(write.into()), Instant::now() + WRITE_TIMEOUT);
        let (index, response) = submit_answer(self.call_towards(server, leader, &request, deadline).await?)?;
        if admitted.is_some() && timeout(APPLY_WAIT, server.consensus.wait_applied(index)).await == Ok(true) {
            current::charge(server.consensus.apply_time(index));
        }
        Ok((index, response))
    }
}

/// Waits until this server has finished starting up, which is when it begins to report its leader.
async fn started(server: &ServerSide, deadline: Instant) -> Result<(), RequestError> {
    tokio::time::timeout_at(deadline, server.readiness.ready())
        .await
        .map_err(|_elapsed| RequestError::NoLeader)
}

pub(super) fn submit_answer(response: Response) -> Result<(u64, CommandResponse), RequestError> {
    let Response::Submit(index, result) = response else { return Err(unexpected(&response)) };
    if let CommandResponse::Refused(text) = result {
        Err(RequestError::Refused(text))
    } else {
        Ok((index, result))
    }
}

impl ports::Writer for Service {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        // A starting follower delays only writes from its own API. Writes from other agents are forwarded to the leader.
        let starting = self.server.as_ref().filter(|s| self.is_starting(s, token) && self.is_own(datacenter));
        let (datacenter, token) = (datacenter.map(Str::new), token.clone());
        let write: BoxFuture<'_, _> = if formats::is_supported_by_all(&command) {
            Box::pin(self.submit_inner(datacenter, token, command, 0))
        } else if let Command::Export(command) = command {
            Box::pin(self.submit_export(datacenter, token, command))
        } else {
            Box::pin(self.submit_new(datacenter, token, command))
        };
        let Some(server) = starting else { return write };
        Box::pin(async move {
            started(server, Instant::now() + self.config.hold).await?;
            write.await
        })
    }
}

#[cfg(test)]
mod tests;
