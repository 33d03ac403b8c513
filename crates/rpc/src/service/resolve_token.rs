//! Who sends a request to this agent itself. A client agent asks the servers and keeps what it learned for a while.

use super::Service;
use crate::{access::DownPolicy, ports::Reader as _};
use acl::{Authorizer, Caller, Defaults, not_found};
use lru::LruCache;
use parking_lot::Mutex;
use std::{num::NonZeroUsize, sync::Arc};
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    acl::{AclAnswer, AclQuery},
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// Tokens that a client agent remembers.
const KEPT: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
/// Accessor of whoever asks while no server answers.
const DOWN: &str = "primary-dc-down";

/// What a client agent learned of tokens, and when.
pub(super) struct Learned(Mutex<LruCache<Str, (Caller, Instant)>>);

impl Default for Learned {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(KEPT)))
    }
}

impl Service {
    /// Who sends requests with this token, for what this agent answers by itself.
    ///
    /// # Errors
    /// [`RequestError::PermissionDenied`] for a token that nobody knows, and a server's rate limit for one that is not cached.
    pub async fn identify(&self, token: &SecretToken) -> Result<Caller, RequestError> {
        let access = &self.access;
        if !access.config().enabled {
            return Ok(access.trusted());
        }
        if let Some(server) = &self.server {
            if self.needs_primary(server, token) {
                Box::pin(self.resolve_in_primary(token)).await;
            }
            return access.caller(&server.hub.load(), token, server.clock.unix_ms());
        }
        let known = self.learned.0.lock().get(token.expose()).cloned();
        if let Some((caller, at)) = &known
            && at.elapsed() < access.config().ttl
        {
            return Ok(caller.clone());
        }
        let options =
            QueryOptions { token: token.clone(), consistency: Consistency::Stale, ..QueryOptions::default() };
        let asked = Instant::now();
        match self.query(Query::Acl(AclQuery::Resolve), options).await.map(|answer| answer.result) {
            Ok(QueryResult::Acl(AclAnswer::Resolved(Some(resolved)))) => {
                let rights = Arc::new(access.authorizer(&resolved));
                let caller = Caller::of(&resolved.token, rights);
                self.learned.0.lock().put(Str::new(token.expose()), (caller.clone(), asked));
                Ok(caller)
            }
            Ok(_) => Err(not_found()),
            Err(error @ RequestError::PermissionDenied(_)) => {
                self.learned.0.lock().pop(token.expose());
                Err(error)
            }
            // The servers are up, so a flood of requests must not gain what the down policy allows.
            Err(error @ (RequestError::Overloaded | RequestError::RateLimited(_))) => {
                let cached = known.filter(|_| access.config().down_policy != DownPolicy::Deny);
                cached.map(|(caller, _)| caller).ok_or(error)
            }
            Err(error) => {
                tracing::debug!(%error, "no server answers about a token, the down policy decides");
                Ok(self.while_down(known.map(|(caller, _)| caller)))
            }
        }
    }

    fn while_down(&self, known: Option<Caller>) -> Caller {
        let config = self.access.config();
        let with = |rights| Caller::named(Str::new_static(DOWN), Arc::new(rights));
        match (config.down_policy, known) {
            (DownPolicy::ExtendCache | DownPolicy::AsyncCache, Some(caller)) => caller,
            (DownPolicy::ExtendCache | DownPolicy::AsyncCache, None) => with(Authorizer::new(
                [],
                Defaults { allow: config.default_allow, lists_keys: config.lists_keys },
            )),
            (DownPolicy::Deny, _) => with(Authorizer::new([], Defaults::default())),
            (DownPolicy::Allow, _) => with(Authorizer::allow_all()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        AccessConfig,
        limits::{Mode, Rates},
        service::world::World,
    };

    #[tokio::test(start_paused = true)]
    async fn a_rate_limit_does_not_trigger_the_down_policy() {
        let access =
            AccessConfig { enabled: true, down_policy: DownPolicy::Allow, ..AccessConfig::default() };
        let world = World::start_with(access).await;
        let (client, token) = (world.client([0, 1, 2]), SecretToken::new("invented"));
        for server in &world.servers["dc1"] {
            server.service.limits().set(Rates { mode: Mode::Enforcing, read: Some(0.0), ..Rates::default() });
        }
        assert_eq!(client.identify(&token).await.err(), Some(RequestError::Overloaded));
        world.servers["dc1"].iter().for_each(|server| world.kill(server));
        assert!(client.identify(&token).await.unwrap().rights.allows_everything());
    }
}
