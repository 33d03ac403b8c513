//! A server's limits per source address and per token, from the `control-plane-request-limit` entries in its state, and
//! its limit for all clients together, from the `rate-limit` entry.

use super::{
    Bucket, LOG_INTERVAL,
    hold::Holds,
    limiter::{Call, Excess, Holder, LimitType, Limiter},
};
use crate::hub::ViewHub;
use catalog::Store;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use telemetry::{Counter, Metrics};
use tokio::time::Instant;
use types::{
    RequestError, SecretToken, Str,
    entry::{Decimal, EntryBody, RequestArea, RequestLimit, ServerRates},
    error::text::client_limited,
};

/// A `control-plane-request-limit` entry in enforcing or permissive mode.
struct Entry {
    name: Str,
    limiter: Limiter,
    logged: Option<Instant>,
    /// When a full bucket table was last reported in the log.
    logged_full: Option<Instant>,
}

/// The buckets of a `rate-limit` entry with `Priority`, which all clients share.
struct Shared {
    rates: ServerRates,
    /// For reads and for writes; `None` is unlimited.
    buckets: [Option<Bucket>; 2],
    /// The groups of requests that `ExcludeEndpoints` names.
    excluded: Vec<(RequestArea, bool)>,
    logged: Option<Instant>,
}

impl Shared {
    /// The longest wait that a rejection suggests. With a rate of 0, the bucket never fills.
    const RETRY_SECONDS_MAX: u64 = 60;

    fn new(rates: &ServerRates) -> Self {
        let bucket = |rate: Decimal| Bucket::new(rate.as_f64(), rate.as_f64());
        let buckets = [rates.read_rate.map(bucket), rates.write_rate.map(bucket)];
        let is_named = |(area, writes): &(RequestArea, bool)| {
            rates.exclude_endpoints.contains(&area.method(*writes).into())
        };
        let excluded = RequestArea::limited().filter(is_named).collect();
        Self { rates: rates.clone(), buckets, excluded, logged: None }
    }

    fn count(&mut self, call: Call, now: Instant) -> Result<(), RequestError> {
        let Some(bucket) = &mut self.buckets[usize::from(call.writes)] else { return Ok(()) };
        // The entry replaces `limits.request_limits`, which does not count DNS queries either.
        if call.area == RequestArea::Dns
            || self.excluded.contains(&(call.area, call.writes))
            || bucket.take(now)
        {
            return Ok(());
        }
        if self.logged.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL) {
            self.logged = Some(now);
            let op = if call.writes { "write" } else { "read" };
            tracing::warn!(op, "more requests than the rate-limit entry allows");
        }
        let seconds = bucket.wait(now).unwrap_or_default().as_secs().clamp(1, Self::RETRY_SECONDS_MAX);
        Err(RequestError::RateLimited(client_limited("server", seconds).into()))
    }
}

/// The `rpc.rate_limit.client_exceeded` counters, indexed by limit type, then read/write, then permissive/enforcing.
type Counters = [[[Counter; 2]; 2]; 2];

/// One server's per-client rate limits, shared by all of the server's interfaces.
pub struct ClientLimits {
    hub: Arc<ViewHub>,
    acls_enabled: bool,
    /// The value of [`Store::request_limits_index`] when `entries` was last loaded.
    loaded: AtomicU64,
    /// Whether `entries` or `shared` holds a limit. Lets requests skip the lock when no limit is configured.
    active: AtomicBool,
    entries: Mutex<Vec<Entry>>,
    shared: Mutex<Option<Shared>>,
    holds: Holds,
    counters: OnceLock<Counters>,
}

impl ClientLimits {
    /// Reads the limit entries from `hub`. Rejections are delayed by at most `delay_max`.
    pub(crate) fn new(hub: Arc<ViewHub>, acls_enabled: bool, delay_max: Duration) -> Self {
        Self {
            hub,
            acls_enabled,
            loaded: AtomicU64::new(0),
            active: AtomicBool::new(false),
            entries: Mutex::default(),
            shared: Mutex::default(),
            holds: Holds::new(delay_max),
            counters: OnceLock::new(),
        }
    }

    /// Registers the `rpc.rate_limit.client_exceeded` counters. Only the first call has an effect.
    pub fn measure(&self, metrics: &Metrics) {
        let counter = |limit: LimitType, op, mode| {
            let labels = [("limit_type", limit.as_str()), ("op", op), ("mode", mode)];
            metrics.counter("rpc.rate_limit.client_exceeded", &labels)
        };
        let modes = [RequestLimit::PERMISSIVE, RequestLimit::ENFORCING];
        self.counters.get_or_init(|| {
            [LimitType::Address, LimitType::Token]
                .map(|limit| ["read", "write"].map(|op| modes.map(|mode| counter(limit, op, mode))))
        });
    }

    /// Reloads the entries if they changed, and returns whether any is active. Call it before [`Self::admit`].
    pub fn is_active(&self) -> bool {
        if self.hub.load().request_limits_index() != self.loaded.load(Ordering::Acquire) {
            self.reload();
        }
        self.active.load(Ordering::Relaxed)
    }

    /// Whether a `rate-limit` entry replaces `limits.request_limits`.
    pub(crate) fn replace_configured(&self) -> bool {
        self.is_active() && self.shared.lock().is_some()
    }

    /// Reloads the limit entries from the state. An entry whose limits are unchanged keeps its token buckets.
    fn reload(&self) {
        let mut entries = self.entries.lock();
        // Load the state while holding the `entries` lock, so that a concurrent reload cannot install older limits over newer ones.
        let store = self.hub.load();
        let mut before = std::mem::take(&mut *entries);
        let mut shared = self.shared.lock();
        let mut shared_before = shared.take();
        for entry in store.request_limits() {
            if let EntryBody::RateLimit(limit) = &entry.body {
                *shared = limit.config.as_ref().filter(|rates| rates.priority).map(|rates| {
                    shared_before
                        .take()
                        .filter(|old| old.rates == *rates)
                        .unwrap_or_else(|| Shared::new(rates))
                });
            }
            let EntryBody::RequestLimit(limit) = &entry.body else { continue };
            let same = |old: &Entry| old.name == entry.name && *old.limiter.limit() == **limit;
            if let Some(at) = before.iter().position(same) {
                entries.push(before.swap_remove(at));
            } else if limit.mode != RequestLimit::DISABLED {
                if limit.tokens.is_some() && !self.acls_enabled {
                    tracing::warn!(entry = %entry.name, "Tokens of a control-plane-request-limit has no effect while ACLs are disabled");
                }
                let limiter = Limiter::new(RequestLimit::clone(limit));
                entries.push(Entry { name: entry.name.clone(), limiter, logged: None, logged_full: None });
            }
        }
        // Check permissive limits last, so that they count only the requests that the enforcing limits admitted.
        entries.sort_by_key(|entry| entry.limiter.limit().mode != RequestLimit::ENFORCING);
        self.active.store(!entries.is_empty() || shared.is_some(), Ordering::Relaxed);
        self.loaded.store(store.request_limits_index(), Ordering::Release);
    }

    /// Counts a request against the address and token limits. Without a `token`, only the address limits apply.
    ///
    /// # Errors
    /// [`RequestError::RateLimited`], which the caller sends after [`Self::hold`].
    pub fn admit(&self, call: Call, token: Option<&SecretToken>, now: Instant) -> Result<(), RequestError> {
        overload::current::within_limit(self.count(call, token, now))
    }

    fn count(&self, call: Call, token: Option<&SecretToken>, now: Instant) -> Result<(), RequestError> {
        let holder = match token.filter(|_| self.acls_enabled) {
            Some(token) => holder(&self.hub.load(), token),
            None => Holder::Unchecked,
        };
        for entry in self.entries.lock().iter_mut() {
            let counted = entry.limiter.count(call, &holder, now);
            if entry.limiter.take_overflowed()
                && entry.logged_full.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL)
            {
                entry.logged_full = Some(now);
                tracing::warn!(entry = %entry.name, "the client table of a control-plane-request-limit is full, so further clients may exceed their rates");
            }
            let Err(Excess { limit, wait }) = counted else { continue };
            let enforced = entry.limiter.limit().mode == RequestLimit::ENFORCING;
            if let Some(counters) = self.counters.get() {
                counters[limit as usize][usize::from(call.writes)][usize::from(enforced)].incr();
            }
            if entry.logged.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL) {
                entry.logged = Some(now);
                let accessor = if let Holder::Token(accessor) = &holder { accessor.as_str() } else { "" };
                tracing::warn!(
                    entry = %entry.name,
                    limit_type = limit.as_str(),
                    source = ?call.source,
                    accessor,
                    area = call.area.as_str(),
                    op = if call.writes { "write" } else { "read" },
                    enforced,
                    "a client exceeds a control-plane-request-limit"
                );
            }
            if enforced {
                let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
                return Err(RequestError::RateLimited(client_limited(limit.as_str(), seconds.max(1)).into()));
            }
        }
        self.shared.lock().as_mut().map_or(Ok(()), |shared| shared.count(call, now))
    }

    /// Sleeps before a rate limit rejection is sent. The delay grows with the number of pending rejections. Cancel safe.
    pub async fn hold(&self) {
        self.holds.wait().await;
    }
}

fn holder(store: &Store, token: &SecretToken) -> Holder {
    match store.acl_token_by_secret(token.expose()) {
        Some(row) => Holder::Token(types::names::fold(&row.accessor)),
        None => Holder::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::Source;

    #[test]
    fn excluded_requests_pass_and_use_no_quota() {
        let exclude_endpoints = vec!["KV.Read".into(), "Health.Check".into()];
        let (read_rate, write_rate) = (Some(Decimal::ONE), Some(Decimal(0)));
        let mut shared =
            Shared::new(&ServerRates { read_rate, write_rate, exclude_endpoints, ..Default::default() });
        let now = Instant::now();
        let mut admitted = |area, writes| {
            (0..5).filter(|_| shared.count(Call { source: Source::Local, area, writes }, now).is_ok()).count()
        };
        assert_eq!(admitted(RequestArea::Kv, false), 5);
        assert_eq!(admitted(RequestArea::Health, false), 1);
        assert_eq!(admitted(RequestArea::Kv, true), 0);
    }
}
