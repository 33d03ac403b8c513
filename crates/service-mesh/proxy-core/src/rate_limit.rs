//! Token buckets.

use lru::LruCache;
use parking_lot::Mutex;
use proxy_plan::{RateLimit, Str};
use std::{collections::BTreeMap, time::Duration};

/// Identifies a rate limit by the index of its virtual host, and by the index of its route if it is a per-route limit.
pub(crate) type Scope = (usize, Option<usize>);

/// The rate limit token buckets of one route table, by caller. Callers without an identity share the bucket named "".
#[derive(Default)]
pub(crate) struct Limiters(Mutex<BTreeMap<Scope, LruCache<Str, Bucket>>>);

struct Bucket {
    tokens: f64,
    at: Duration,
}

impl Limiters {
    /// Takes a token from the bucket for this request. Returns false if the rate limit is exceeded.
    pub(crate) fn take(&self, scope: Scope, limit: RateLimit, caller: Option<&str>, now: Duration) -> bool {
        let mut all = self.0.lock();
        let buckets = all.entry(scope).or_insert_with(LruCache::unbounded);
        let (caller, burst) =
            (caller.filter(|_| limit.per_caller).unwrap_or_default(), f64::from(limit.burst));
        if !buckets.contains(caller) {
            if buckets.len() >= RateLimit::CALLERS_MAX as usize {
                buckets.pop_lru();
            }
            buckets.put(caller.into(), Bucket { tokens: burst, at: now });
        }
        let Some(bucket) = buckets.get_mut(caller) else { return false };
        let earned = now.saturating_sub(bucket.at).as_secs_f64() * f64::from(limit.per_second);
        (bucket.tokens, bucket.at) = (burst.min(bucket.tokens + earned), now.max(bucket.at));
        let granted = bucket.tokens >= 1.0;
        bucket.tokens -= f64::from(u8::from(granted));
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_refills_up_to_its_burst_for_each_caller() {
        let (limiters, limit) =
            (Limiters::default(), RateLimit { per_second: 10, burst: 3, per_caller: true });
        let granted = |caller, ms| {
            (0..9)
                .filter(|_| limiters.take((0, None), limit, Some(caller), Duration::from_millis(ms)))
                .count()
        };
        assert_eq!([granted("a", 0), granted("b", 0), granted("a", 250), granted("a", 9_000)], [3, 3, 2, 3]);
    }
}
