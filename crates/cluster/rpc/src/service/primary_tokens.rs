//! Lets the servers of a secondary datacenter resolve ACL tokens in the primary datacenter until token replication has run.
//!
//! Without this, an operator could not use the primary's management token to set the secondary's first replication token.

use super::{ServerSide, Service, routing::unexpected};
use crate::{
    access::{DownPolicy, PrimaryToken},
    envelope::Envelope,
    message::Response,
};
use acl::{Caller, not_found};
use catalog::{AclTopic, Topic};
use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    acl::{AclAnswer, AclQuery},
    query::{Query, QueryOptions, QueryResponse, QueryResult},
};

/// Minimum interval for re-resolving a blocked query's token in the primary, in case the cache TTL is zero.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);

impl Service {
    /// Whether [`Self::resolve_in_primary`] has to run before a request with this token is authorized.
    pub(super) fn needs_primary(&self, server: &ServerSide, token: &SecretToken) -> bool {
        self.access.secondary && self.access.needs_primary(&server.hub.load(), token)
    }

    /// Resolves a token in the primary datacenter and caches its permissions. A token that the primary has never confirmed is refused,
    /// whatever the ACL down policy says.
    pub(super) async fn resolve_in_primary(&self, token: &SecretToken) {
        let (config, cache, secret) = (self.access.config(), &self.access.primary_tokens, token.expose());
        if cache.lock().get(secret).is_some_and(|known| known.resolved_at.elapsed() < config.ttl) {
            return;
        }
        let resolved_at = Instant::now();
        let answer = self.ask_primary(Query::Acl(AclQuery::Resolve), token).await;
        let answered = matches!(answer, Ok(_) | Err(RequestError::PermissionDenied(_)));
        self.access.primary_unreachable.store(!answered, Ordering::Relaxed);
        let resolved = match answer.map(|answer| answer.result) {
            Ok(QueryResult::Acl(AclAnswer::Resolved(Some(resolved)))) if !resolved.token.local => {
                Some(resolved)
            }
            Ok(_) | Err(RequestError::PermissionDenied(_)) => None,
            Err(error) => {
                tracing::debug!(%error, "failed to resolve a token in the primary datacenter");
                if config.down_policy != DownPolicy::Deny {
                    return;
                }
                None
            }
        };
        if let Some(known) = cache.lock().get_mut(secret)
            && Some(&*known.resolved) == resolved.as_deref()
        {
            known.resolved_at = resolved_at;
            return;
        }
        let outdated = match resolved {
            Some(resolved) => {
                let caller = Caller::of(&resolved.token, Arc::new(self.access.authorizer(&resolved)));
                let known = PrimaryToken { resolved: resolved.into(), caller, resolved_at };
                cache.lock().put(Str::new(secret), known)
            }
            None => cache.lock().pop(secret),
        };
        if let (Some(outdated), Some(server)) = (outdated, &self.server) {
            server.hub.invalidate(&Topic::Acl(AclTopic::token(&outdated.caller.accessor)));
        }
    }

    /// Periodically resolves a token again in the primary datacenter while a blocking query with that token waits.
    async fn keep_resolved(&self, server: &ServerSide, token: &SecretToken) -> Infallible {
        loop {
            tokio::time::sleep(self.access.config().ttl.max(REFRESH_INTERVAL_MIN)).await;
            if self.needs_primary(server, token) {
                self.resolve_in_primary(token).await;
            }
        }
    }

    /// Answers a read whose token has to be resolved in the primary.
    pub(super) async fn query_with_primary_token(
        &self,
        server: &ServerSide,
        query: Query,
        options: QueryOptions,
    ) -> Result<QueryResponse, RequestError> {
        // Without state, this server cannot tell whether the token is local.
        if !server.has_state() {
            self.await_state(server).await?;
            if !self.needs_primary(server, &options.token) {
                return self.read_with_retry(server, query, options).await;
            }
        }
        // Another datacenter is asking this secondary to resolve a token, so it believes that we are the primary. Do not forward the
        // request: two datacenters that name each other as primary would loop.
        if options.datacenter.is_some() && matches!(query, Query::Acl(AclQuery::Resolve)) {
            return Err(not_found());
        }
        let (token, blocks) = (options.token.clone(), options.min_index > 0);
        let check = || self.access.caller(&server.hub.load(), &token, server.clock.unix_ms());
        self.resolve_in_primary(&token).await;
        if matches!(query, Query::Acl(AclQuery::Own | AclQuery::Resolve)) {
            check()?;
            return self.ask_primary(query, &token).await;
        }
        // Return the full listing instead of a delta, because changes to this token's permissions cannot be detected locally.
        let query = if let Query::Changes(query) = query { query.listing } else { query };
        let response = tokio::select! {
            biased;
            response = self.read_with_retry(server, query, options) => response?,
            never = self.keep_resolved(server, &token) => match never {},
        };
        // Check the token again, because it may have been deleted while the query was blocking.
        if blocks && self.needs_primary(server, &token) {
            self.resolve_in_primary(&token).await;
            check()?;
        }
        Ok(response)
    }

    async fn ask_primary(&self, query: Query, token: &SecretToken) -> Result<QueryResponse, RequestError> {
        let primary = &self.config.primary;
        let remote = self.remote_for(Some(primary))?.ok_or(RequestError::NoPathToDatacenter)?;
        let options = QueryOptions {
            datacenter: Some(primary.clone()),
            token: token.clone(),
            ..QueryOptions::default()
        };
        let answer = self.call_remote(&remote, Envelope::read(query, options)).await?;
        if let Response::Query(response) = answer { Ok(response) } else { Err(unexpected(&answer)) }
    }
}
