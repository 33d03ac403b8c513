//! Resolves a request's ACL token to its permissions.
//!
//! A server resolves tokens from its own state, and its caches are never stale. Tokens with the same policies share one compiled
//! authorizer, which also lets them share cached responses ([`types::query::QueryMeta::rights`]).

use acl::{Authorizer, Caller, Defaults, not_found, resolve};
use ahash::AHashMap;
use catalog::{AclTopic, Store, TableTopic, Topic};
use lru::LruCache;
use parking_lot::Mutex;
use rand::Rng as _;
use runtime::RngSeed;
use std::{
    num::NonZeroUsize,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use telemetry::{Counter, Sample};
use types::{
    RequestError, SecretToken, Str, Tenancy,
    acl::{ANONYMOUS, ANONYMOUS_SECRET, AclGrants, AclLink, AclToken, Resolved},
    error::text::{NOT_BOOTSTRAPPED, NOT_REPLICATED},
};

/// Capacity of each token cache shard. Every node and every proxy may have its own token.
const SHARD_CAPACITY: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
/// Number of cache shards, to reduce lock contention.
const SHARDS: usize = 8;
/// Accessor ID of a server's internal requests.
const SERVER: &str = "server";

/// How an agent treats tokens while the servers are unreachable.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum DownPolicy {
    /// Keeps using cached results.
    #[default]
    ExtendCache,
    /// Behaves like `ExtendCache`.
    AsyncCache,
    /// Denies the request.
    Deny,
    /// Allows the request.
    Allow,
}

/// ACL settings.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AccessConfig {
    /// Whether ACLs are enforced. If not, every request is allowed.
    pub enabled: bool,
    /// Whether requests that match no rule are allowed.
    pub default_allow: bool,
    /// Whether recursive KV reads need the `list` permission.
    pub lists_keys: bool,
    /// The policy while the servers are unreachable.
    pub down_policy: DownPolicy,
    /// How long a client agent caches a resolved token.
    pub ttl: Duration,
}

/// The key of the authorizer cache: what a token grants, and the Raft indexes of the policy, role and namespace tables.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Grants {
    own: AclGrants,
    roles: Vec<AclLink>,
    tenancy: Tenancy,
    /// Whether this is the anonymous token. The cache key includes this flag because a namespace's default policies do not apply to that
    /// token.
    anonymous: bool,
    changed: [u64; 3],
}

/// Metrics of token resolution.
#[derive(Clone)]
pub struct AccessMeter {
    /// Token cache hits.
    pub hits: Counter,
    /// Token cache misses.
    pub misses: Counter,
    /// Time to resolve a token on a cache miss.
    pub resolve: Sample,
}

struct CachedToken {
    token: Arc<AclToken>,
    /// Whether the token has an expiration time. Most tokens have none, so this flag usually avoids dereferencing `token`.
    expires: bool,
    /// Indexes of the token, policy, role and namespace tables at caching time. The cache entry is valid until any index changes.
    changed: [u64; 4],
    caller: Caller,
}

/// A token that the primary datacenter resolved for this server.
#[derive(Clone)]
pub(crate) struct PrimaryToken {
    pub resolved: Arc<Resolved>,
    pub caller: Caller,
    pub resolved_at: tokio::time::Instant,
}

/// An agent's ACL token resolver.
pub struct Access {
    pub(crate) config: AccessConfig,
    datacenter: Str,
    pub(crate) secondary: bool,
    /// Tokens resolved by the primary, keyed by secret. Used only until tokens have been replicated.
    pub(crate) primary_tokens: Mutex<LruCache<Str, PrimaryToken>>,
    /// Whether the last attempt to resolve a token in the primary got no response.
    pub(crate) primary_unreachable: AtomicBool,
    /// The token of this server's internal requests. It never leaves the process.
    own: SecretToken,
    everything: Arc<Authorizer>,
    cached: [Mutex<LruCache<Str, CachedToken>>; SHARDS],
    /// Compiled authorizers. Each lives as long as a cached token or a request references it.
    rules: Mutex<AHashMap<Grants, Weak<Authorizer>>>,
    meter: Option<AccessMeter>,
}

impl Access {
    pub(crate) fn new(
        config: AccessConfig,
        datacenter: &str,
        primary: &str,
        seed: RngSeed,
        meter: Option<AccessMeter>,
    ) -> Self {
        let mut own = [0u8; 32];
        seed.fork("own token").fill_bytes(&mut own);
        let own = types::text::hex(&own);
        Self {
            config,
            datacenter: Str::new(datacenter),
            secondary: !primary.is_empty() && !primary.eq_ignore_ascii_case(datacenter),
            primary_tokens: Mutex::new(LruCache::sparse(SHARD_CAPACITY)),
            primary_unreachable: AtomicBool::new(false),
            own: SecretToken::new(own),
            everything: Arc::new(Authorizer::allow_all()),
            cached: std::array::from_fn(|_| Mutex::new(LruCache::sparse(SHARD_CAPACITY))),
            rules: Mutex::default(),
            meter,
        }
    }

    /// The settings.
    pub fn config(&self) -> &AccessConfig {
        &self.config
    }
    /// Returns the token that identifies this server's internal requests.
    pub(crate) fn own_token(&self) -> &SecretToken {
        &self.own
    }
    pub(crate) fn trusted(&self) -> Caller {
        Caller::named(Str::new_static(SERVER), self.everything.clone())
    }

    /// Whether only the primary datacenter can resolve this token, because tokens have not been replicated yet.
    pub(crate) fn needs_primary(&self, store: &Store, token: &SecretToken) -> bool {
        self.secondary
            && self.config.enabled
            && !store.has_global_tokens()
            && *token != self.own
            && token != store.server_secret()
            && store.acl_token_by_secret(token.expose()).is_none()
    }

    /// Resolves a token to a caller, using the local state.
    ///
    /// # Errors
    /// [`RequestError::PermissionDenied`] if the token does not exist or has expired.
    pub(crate) fn caller(
        &self,
        store: &Store,
        token: &SecretToken,
        now_ms: u64,
    ) -> Result<Caller, RequestError> {
        if !self.config.enabled || *token == self.own {
            return Ok(self.trusted());
        }
        let secret = token.expose();
        if !secret.is_empty() && token == store.server_secret() {
            return Ok(self.trusted());
        }
        let index = |topic| store.topic_index(&Topic::Acl(topic));
        let (policies, roles) = (index(AclTopic::Policies), index(AclTopic::Roles));
        let namespaces = store.topic_index(&TableTopic::Tenancies.into());
        let changed = [index(AclTopic::Tokens), policies, roles, namespaces];
        let key = if secret.is_empty() { ANONYMOUS_SECRET } else { secret };
        let shard = self.shard(key);
        // Use `peek`, which makes eviction FIFO. Updating the LRU order on every request would cost more than the extra cache misses.
        if let Some(cached) = shard.lock().peek(key)
            && cached.changed == changed
            && !(cached.expires && cached.token.is_expired(now_ms))
        {
            if let Some(meter) = &self.meter {
                meter.hits.incr();
            }
            return Ok(cached.caller.clone());
        }
        let _timer = self.meter.as_ref().map(|meter| {
            meter.misses.incr();
            meter.resolve.start()
        });
        let Some(row) = store.acl_token_by_secret(secret).filter(|row| !row.is_expired(now_ms)) else {
            if self.needs_primary(store, token)
                && let Some(cached) = self.primary_tokens.lock().get(secret)
                && !cached.resolved.token.is_expired(now_ms)
            {
                return Ok(cached.caller.clone());
            }
            if self.needs_primary(store, token) && self.primary_unreachable.load(Ordering::Relaxed) {
                return Err(RequestError::PermissionDenied(Str::new_static(NOT_REPLICATED)));
            }
            return Err(if self.secondary || store.bootstrapped_at() > 0 {
                not_found()
            } else {
                not_bootstrapped()
            });
        };
        let caller = Caller::of(&row, self.rules_of(store, &row, [policies, roles, namespaces]));
        let expires = row.is_expired(u64::MAX);
        let mut shard = shard.lock();
        drop_deleted(&mut shard, store);
        shard.put(Str::new(key), CachedToken { token: row, expires, changed, caller: caller.clone() });
        Ok(caller)
    }

    /// Returns the tenancy of a stored token, from the cache if possible.
    pub(crate) fn tenancy_of(&self, store: &Store, secret: &str) -> Option<Tenancy> {
        let tokens = store.topic_index(&Topic::Acl(AclTopic::Tokens));
        match self.shard(secret).lock().peek(secret) {
            Some(cached) if cached.changed[0] == tokens => return Some(cached.caller.tenancy.clone()),
            Some(_) | None => {}
        }
        store.acl_token_by_secret(secret).map(|stored| stored.tenancy.clone())
    }

    fn shard(&self, secret: &str) -> &Mutex<LruCache<Str, CachedToken>> {
        &self.cached[secret.bytes().fold(0, |sum, byte| sum + usize::from(byte)) % SHARDS]
    }

    fn rules_of(&self, store: &Store, token: &Arc<AclToken>, changed: [u64; 3]) -> Arc<Authorizer> {
        let grants = Grants {
            own: token.grants.clone(),
            roles: token.roles.clone(),
            tenancy: token.tenancy.clone(),
            anonymous: token.accessor == ANONYMOUS,
            changed,
        };
        if let Some(rights) = self.rules.lock().get(&grants).and_then(Weak::upgrade) {
            return rights;
        }
        let rights = Arc::new(self.authorizer(&store.resolve_token(token.clone())));
        let mut rules = self.rules.lock();
        if rules.len() == rules.capacity() {
            rules.retain(|_, rights| rights.strong_count() > 0);
            // Grow to twice the number of live authorizers, so that removing the dropped ones above takes amortized constant time.
            let used = rules.len();
            rules.reserve(used);
        }
        // If another thread compiled the same rules first, use its authorizer, so that equivalent tokens share cached responses.
        let shared = rules.entry(grants).or_default();
        shared.upgrade().unwrap_or_else(|| {
            *shared = Arc::downgrade(&rights);
            rights
        })
    }

    /// Compiles a token's permissions for this datacenter.
    pub(crate) fn authorizer(&self, resolved: &Resolved) -> Authorizer {
        let defaults = Defaults { allow: self.config.default_allow, lists_keys: self.config.lists_keys };
        resolve::authorizer(resolved, &self.datacenter, defaults, |policy, error| {
            tracing::warn!(%policy, %error, "a policy has rules that grant nothing");
        })
    }
}

/// Examines the two oldest entries, so that deleted tokens leave faster than new ones arrive.
///
/// A stored token stays even if its entry is outdated, because the entry keeps its compiled rules alive.
fn drop_deleted(shard: &mut LruCache<Str, CachedToken>, store: &Store) {
    for _ in 0..2 {
        if let Some((secret, oldest)) = shard.pop_lru()
            && store.acl_token(&oldest.token.accessor).is_some()
        {
            shard.put(secret, oldest);
        }
    }
}

fn not_bootstrapped() -> RequestError {
    RequestError::PermissionDenied(Str::new_static(NOT_BOOTSTRAPPED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{ApplyCtx, ChangeSet};
    use types::{
        acl::{AclCommand, NodeIdentity, TokenWrite},
        command::{Command, CommandResponse},
    };

    fn secret(n: u64) -> SecretToken {
        SecretToken::new(format!("b0000000-0000-4000-8000-{n:012x}"))
    }

    fn add_token(store: &mut Store, n: u64, node: u64) {
        let nodes = vec![NodeIdentity { node: format!("node-{node}").into(), datacenter: "dc1".into() }];
        let token = AclToken {
            accessor: format!("a0000000-0000-4000-8000-{n:012x}").into(),
            secret: secret(n),
            grants: AclGrants { nodes, ..AclGrants::default() },
            ..AclToken::default()
        };
        let set = AclCommand::TokenSet(Box::new(TokenWrite { token, ..TokenWrite::default() }));
        let ctx = ApplyCtx { index: store.index() + 1, proposed_at_ms: 0 };
        assert_eq!(
            store.apply(&ctx, &Command::Acl(Box::new(set)), &mut ChangeSet::new()),
            CommandResponse::Ok
        );
    }

    #[test]
    fn deleted_tokens_do_not_accumulate_behind_idle_ones() {
        const IDLE: u64 = 100;
        let config = AccessConfig { enabled: true, ..AccessConfig::default() };
        let (access, mut store) = (Access::new(config, "dc1", "", RngSeed::fixed(1), None), Store::new());
        for n in 1..=5_000 {
            add_token(&mut store, n, n);
            let accessor = access.caller(&store, &secret(n), 0).unwrap().accessor;
            if n > IDLE {
                let delete = Command::Acl(Box::new(AclCommand::TokenDelete { accessor }));
                store.simulate(&delete);
            }
        }
        let cached: usize = access.cached.iter().map(|shard| shard.lock().len()).sum();
        assert!(cached as u64 <= 3 * IDLE, "{cached}");
        assert!(
            (1..=IDLE).map(secret).all(|idle| access.shard(idle.expose()).lock().contains(idle.expose()))
        );
    }

    #[test]
    fn the_permissions_of_thousands_of_nodes_are_compiled_once() {
        const NODES: u64 = 5_000;
        let config = AccessConfig { enabled: true, ..AccessConfig::default() };
        let (access, mut store) = (Access::new(config, "dc1", "", RngSeed::fixed(1), None), Store::new());
        (1..=NODES).for_each(|n| add_token(&mut store, n, n));
        let id = |store: &Store, n| access.caller(store, &secret(n), 0).unwrap().rights.id();
        let first: Vec<u64> = (1..=NODES).map(|n| id(&store, n)).collect();
        add_token(&mut store, NODES + 1, 1);
        assert_eq!(id(&store, NODES + 1), first[0]);
        assert!((1..=NODES).map(|n| id(&store, n)).eq(first));
    }
}
