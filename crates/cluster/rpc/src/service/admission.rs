//! Applies the per-client rate limits to requests on the server port.

use super::Service;
use crate::{
    ServerList,
    envelope::{Body, Envelope},
    facts::{Load, Responder},
    limits::{Call, ClientLimits, Source},
    message::Answer,
    server::{Handler as _, Origin, Standing},
};
use acl::{Level, Permission, Resource};
use runtime::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;
use types::{RequestError, SecretToken, acl::AclQuery, query::Query};

impl Service {
    /// The limits per source address and per token; `None` on a client agent.
    pub fn client_limits(&self) -> Option<&Arc<ClientLimits>> {
        self.client_limits.as_ref()
    }

    /// Counts a request against `limits.request_limits`, unless a `rate-limit` entry replaces them.
    pub(super) fn count_received(&self, writes: bool, now: Instant) -> Result<(), RequestError> {
        match self.client_limits().is_some_and(|limits| limits.replace_configured()) {
            true => Ok(()),
            false => self.limits.takes(writes, now),
        }
    }

    /// Handles a request from `origin` under the per-client rate limits. A request over its limit is rejected after a delay.
    pub(super) fn limited(&self, origin: Origin, envelope: Envelope) -> BoxFuture<'_, Answer> {
        overload::current::name(|| super::callers::name_of(&envelope.body));
        let Some(limits) = self.client_limits().filter(|limits| limits.is_active()) else {
            return self.handle(envelope);
        };
        let call = self.call(origin, &envelope);
        let resolves = matches!(envelope.body, Body::Query { query: Query::Acl(AclQuery::Resolve), .. });
        // An agent resolves a token in order to authorize a client's request. Do not count that against a known token's rate limit, or the
        // resolution would use up the quota for the request itself.
        let token =
            Some(&envelope.token).filter(|token| !resolves || self.token_tenancy_now(token).is_none());
        let Some(Err(refusal)) = call.map(|call| limits.admit(call, token, Instant::now())) else {
            return self.handle(envelope);
        };
        // Delay a rate-limited token resolution instead of rejecting it. On a rejection, an older agent would apply its ACL down policy,
        // which may allow more.
        let delayed = resolves.then_some(envelope);
        Box::pin(async move {
            limits.hold().await;
            match delayed {
                Some(envelope) => self.handle(envelope).await,
                None => Err(refusal),
            }
        })
    }

    /// Classifies a request for rate limiting. Returns `None` if it is exempt.
    fn call(&self, origin: Origin, envelope: &Envelope) -> Option<Call> {
        let (load, area) = (envelope.body.facts().load?, envelope.body.area()?);
        let exempt = self.is_from_server(origin, envelope)
            || (envelope.body.manages_limits() && self.is_operator(&envelope.token));
        (!exempt).then_some(Call {
            source: Source::Connection(origin.address),
            area,
            writes: load == Load::Write,
        })
    }

    /// Whether a server sent the request, either for itself or for a client that it has already rate-limited.
    fn is_from_server(&self, origin: Origin, envelope: &Envelope) -> bool {
        match origin.standing {
            Standing::Server => return true,
            Standing::Client => return false,
            Standing::Unverified => {}
        }
        // The sender is unverified, so a server's IP address is not enough: a client agent may share it. Exempt a request from such an
        // address only if it is of a kind that servers send.
        let sent_by = |servers: &ServerList| {
            servers.all().iter().any(|server| server.ip().to_canonical() == origin.address.to_canonical())
        };
        let facts = envelope.body.facts();
        let own_secret = |server: &super::ServerSide| envelope.token == *server.hub.load().server_secret();
        (!envelope.token.is_empty() && self.server.as_ref().is_some_and(own_secret))
            || (facts.responder == Responder::Leader && !facts.self_routing && sent_by(&self.servers))
            || (envelope.datacenter.is_some()
                && self.datacenters.remotes().iter().any(|remote| sent_by(&remote.servers)))
    }

    fn is_operator(&self, token: &SecretToken) -> bool {
        self.server.as_ref().is_some_and(|server| {
            let caller = self.access.caller(&server.hub.load(), token, server.clock.unix_ms());
            caller
                .is_ok_and(|caller| caller.require(&Permission::of(Resource::Operator, Level::Write)).is_ok())
        })
    }
}

#[cfg(test)]
mod tests;
