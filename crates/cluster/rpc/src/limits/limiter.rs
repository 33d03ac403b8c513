//! The token buckets of one `control-plane-request-limit` entry. Callers pass the current time.

use super::Bucket;
use ahash::AHashMap;
use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};
use tokio::time::Instant;
use types::{
    Str,
    acl::ANONYMOUS,
    entry::{Decimal, RequestArea, RequestLimit, RequestRates},
};

/// Maximum number of token buckets per table.
/// Each limit entry has three tables, keyed by ACL token, TCP source address and UDP source address.
const BUCKETS_MAX: usize = 32_768;
/// Capacity of the overflow table, which takes new clients while the main table is full. It is cleared when it fills up.
const OVERFLOW_MAX: usize = 4096;
/// The minimum number of token buckets in a table before idle buckets are swept from it.
const SWEEP_MIN: usize = 1024;
/// Minimum interval between two sweeps of a table for idle token buckets.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Where a request came from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The remote address of a connection.
    Connection(IpAddr),
    /// The source address of a datagram. It can be spoofed, so it is limited separately from connections from the same address.
    Datagram(IpAddr),
    /// A Unix socket or the agent itself, which have no address.
    Local,
}

/// The attributes of a request that rate limits use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    /// Where it came from.
    pub source: Source,
    /// The group of API endpoints that the request belongs to.
    pub area: RequestArea,
    /// Whether the request counts against the write rate instead of the read rate.
    pub writes: bool,
}

/// The token identity that a request is counted against.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Holder {
    /// Per-token rate limits do not apply to the request.
    Unchecked,
    /// The token does not exist.
    Unknown,
    /// The accessor ID of a stored token.
    Token(Str),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LimitType {
    Address,
    Token,
}

impl LimitType {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Address => "address",
            Self::Token => "token",
        }
    }
}

/// An exceeded limit, and the time until the request would be allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Excess {
    pub(super) limit: LimitType,
    pub(super) wait: Duration,
}

/// The key of a bucket. Reads and writes have separate buckets.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum Key {
    /// Requests from one address. `Some` is an API area with its own rate; `None` covers all other areas together.
    Address(IpAddr, Option<RequestArea>),
    Token(Str),
    /// Requests without a token. They are counted per address, so that one client cannot block all logins.
    Anonymous(IpAddr),
    /// Requests with a nonexistent token. They are counted per address, so that a client cannot get new buckets by inventing tokens.
    Unknown(IpAddr),
}

#[derive(Default)]
struct Table {
    buckets: AHashMap<(Key, bool), Bucket>,
    /// The token buckets used for clients that arrive while `buckets` is full.
    overflow: AHashMap<(Key, bool), Bucket>,
    /// Whether a bucket has been added to `overflow` since the last call to [`Limiter::take_overflowed`].
    overflowed: bool,
    /// The number of buckets after the last sweep, and the time of that sweep.
    swept: Option<(usize, Instant)>,
}

impl Table {
    /// Returns the token bucket for `key`. The main table evicts only fully refilled buckets, so eviction loses no state.
    ///
    /// While the main table is full, new clients get buckets in the overflow table, where a flood of clients can reset them. That is better
    /// than one shared overflow bucket, which a flood could drain to lock out all other new clients.
    fn bucket(&mut self, key: (Key, bool), rate: f64, now: Instant) -> &mut Bucket {
        let len = self.buckets.len();
        let due = |(left, at): (usize, Instant)| {
            len >= (2 * left).min(BUCKETS_MAX) && now.saturating_duration_since(at) >= SWEEP_INTERVAL
        };
        if len >= SWEEP_MIN && self.swept.is_none_or(due) {
            self.buckets.retain(|_, bucket| !bucket.is_full(now));
            self.swept = Some((self.buckets.len(), now));
        }
        if self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&key) {
            let bucket =
                |key: &(Key, bool)| self.overflow.remove(key).unwrap_or_else(|| Bucket::new(rate, rate));
            return self.buckets.entry(key).or_insert_with_key(bucket);
        }
        if !self.overflow.contains_key(&key) {
            self.overflowed = true;
            if self.overflow.len() >= OVERFLOW_MAX {
                self.overflow.clear();
            }
        }
        self.overflow.entry(key).or_insert_with(|| Bucket::new(rate, rate))
    }
}

/// The limits of one config entry, with their token buckets.
pub(super) struct Limiter {
    limit: RequestLimit,
    /// Rate limit overrides for individual tokens, by accessor ID.
    overrides: AHashMap<Str, RequestRates>,
    tokens: Table,
    connections: Table,
    datagrams: Table,
}

/// A rate in requests per second, unless it is unset or unlimited.
fn per_second(rate: Option<Decimal>) -> Option<f64> {
    rate.filter(|rate| rate.0 > 0).map(Decimal::as_f64)
}

impl Limiter {
    pub(super) fn new(limit: RequestLimit) -> Self {
        let overrides = limit.tokens.iter().flat_map(|tokens| &tokens.overrides);
        Self {
            overrides: overrides.map(|o| (o.accessor.to_ascii_lowercase().into(), o.rates.clone())).collect(),
            limit,
            tokens: Table::default(),
            connections: Table::default(),
            datagrams: Table::default(),
        }
    }

    pub(super) fn limit(&self) -> &RequestLimit {
        &self.limit
    }

    /// Returns whether any bucket table has been too full for a new client since the last call, and resets that flag.
    pub(super) fn take_overflowed(&mut self) -> bool {
        let tables = [&mut self.tokens, &mut self.connections, &mut self.datagrams];
        tables.map(|table| std::mem::take(&mut table.overflowed)).contains(&true)
    }

    fn address_rate(&self, call: Call) -> Option<(Option<RequestArea>, f64)> {
        match self.limit.block(call.area).and_then(|rates| rates.get(call.writes)) {
            None => Some((None, per_second(self.limit.rates.get(call.writes))?)),
            own => Some((Some(call.area), per_second(own)?)),
        }
    }

    fn token_rate(&self, holder: &Holder, writes: bool) -> Option<f64> {
        let tokens = self.limit.tokens.as_ref()?;
        let own = match holder {
            Holder::Unchecked => return None,
            Holder::Unknown => None,
            Holder::Token(accessor) => self.overrides.get(accessor).and_then(|rates| rates.get(writes)),
        };
        per_second(own.or_else(|| tokens.rates.get(writes)))
    }

    /// Counts a request against the address and token limits. A rejected request is charged to neither, so that a noisy token cannot use up
    /// the address quota of other clients behind the same agent.
    pub(super) fn count(&mut self, call: Call, holder: &Holder, now: Instant) -> Result<(), Excess> {
        let (by_address, by_token) = (self.address_rate(call), self.token_rate(holder, call.writes));
        let (table, address) = match call.source {
            Source::Connection(ip) => (&mut self.connections, Some(ip.to_canonical())),
            Source::Datagram(ip) => (&mut self.datagrams, Some(ip.to_canonical())),
            Source::Local => (&mut self.connections, None),
        };
        let of_address = address
            .zip(by_address)
            .map(|(ip, (area, rate))| table.bucket((Key::Address(ip, area), call.writes), rate, now));
        let of_token = by_token.map(|rate| {
            let ip = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
            let key = match holder {
                Holder::Token(accessor) if accessor == ANONYMOUS => Key::Anonymous(ip),
                Holder::Token(accessor) => Key::Token(accessor.clone()),
                Holder::Unknown | Holder::Unchecked => Key::Unknown(ip),
            };
            self.tokens.bucket((key, call.writes), rate, now)
        });
        let buckets = [(LimitType::Token, of_token), (LimitType::Address, of_address)];
        let excess = buckets
            .iter()
            .filter_map(|(limit, bucket)| Some(Excess { limit: *limit, wait: bucket.as_ref()?.wait(now)? }));
        if let Some(excess) = excess.max_by_key(|excess| excess.wait) {
            return Err(excess);
        }
        for bucket in buckets.into_iter().filter_map(|(_, bucket)| bucket) {
            bucket.take(now);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::entry::{TokenLimits, TokenOverride};

    fn rates(read: i64, write: i64) -> RequestRates {
        RequestRates {
            read_rate: Decimal(read * Decimal::ONE.0),
            write_rate: Decimal(write * Decimal::ONE.0),
            ..Default::default()
        }
    }

    fn read(address: u32, area: RequestArea) -> Call {
        Call { source: Source::Connection(Ipv4Addr::from(address).into()), area, writes: false }
    }

    /// Returns how many requests of a burst of 20 are admitted.
    fn admitted(limiter: &mut Limiter, call: Call, holder: &Holder, now: Instant) -> usize {
        (0..20).filter(|_| limiter.count(call, holder, now).is_ok()).count()
    }

    #[test]
    fn addresses_areas_and_operations_have_their_own_buckets() {
        let (kv, dns) = (Some(rates(5, 0)), Some(rates(-1, 0)));
        let mut limiter = Limiter::new(RequestLimit { rates: rates(3, 2), kv, dns, ..Default::default() });
        let now = Instant::now();
        let health = read(1, RequestArea::Health);
        let mapped = Source::Connection(Ipv4Addr::from(1).to_ipv6_mapped().into());
        for (call, expected) in [
            (Call { source: Source::Datagram(Ipv4Addr::from(1).into()), ..health }, 3),
            (health, 3),
            (read(1, RequestArea::Catalog), 0),
            (Call { source: mapped, ..health }, 0),
            (read(2, RequestArea::Catalog), 3),
            (read(1, RequestArea::Kv), 5),
            (read(1, RequestArea::Dns), 20),
            (Call { writes: true, ..read(1, RequestArea::Kv) }, 2),
            (Call { writes: true, ..health }, 0),
            (Call { source: Source::Local, ..health }, 20),
        ] {
            assert_eq!(admitted(&mut limiter, call, &Holder::Unchecked, now), expected, "{call:?}");
        }
        assert_eq!(admitted(&mut limiter, health, &Holder::Unchecked, now + Duration::from_millis(700)), 2);
    }

    #[test]
    fn a_noisy_token_leaves_the_rest_of_its_address_to_others() {
        let overrides =
            vec![TokenOverride { accessor: "FREE".into(), rates: rates(-1, 0), ..Default::default() }];
        let tokens = Some(TokenLimits { rates: rates(2, 0), overrides, ..Default::default() });
        let mut limiter = Limiter::new(RequestLimit { rates: rates(15, 0), tokens, ..Default::default() });
        let (now, token) = (Instant::now(), |accessor: &str| Holder::Token(accessor.into()));
        for (address, holder, expected) in [
            (1, token("noisy"), 2),
            (2, token("noisy"), 0),
            (1, token("quiet"), 2),
            (1, Holder::Unknown, 2),
            (1, token(ANONYMOUS), 2),
            (1, token("free"), 7),
            (2, Holder::Unknown, 2),
            (2, token(ANONYMOUS), 2),
        ] {
            let call = read(address, RequestArea::Kv);
            assert_eq!(admitted(&mut limiter, call, &holder, now), expected, "{address} {holder:?}");
        }
        let excess = limiter.count(read(3, RequestArea::Kv), &token("noisy"), now);
        assert_eq!(excess, Err(Excess { limit: LimitType::Token, wait: Duration::from_millis(500) }));
    }

    #[test]
    fn a_flood_of_addresses_resets_no_bucket_and_locks_nobody_out() {
        let slow = RequestRates { read_rate: Decimal(100), ..RequestRates::default() };
        let mut limiter = Limiter::new(RequestLimit { rates: slow, ..Default::default() });
        let (start, call) = (Instant::now(), |address| read(address, RequestArea::Kv));
        for address in 0..40_000 {
            let now = start + Duration::from_millis(address.into());
            assert_eq!(limiter.count(call(address), &Holder::Unchecked, now), Ok(()));
        }
        assert_eq!(limiter.connections.buckets.len(), BUCKETS_MAX);
        assert_eq!(admitted(&mut limiter, call(0), &Holder::Unchecked, start + Duration::from_secs(50)), 0);
        assert!(limiter.connections.overflow.len() <= OVERFLOW_MAX);
        assert_eq!(
            admitted(&mut limiter, call(45_000), &Holder::Unchecked, start + Duration::from_secs(50)),
            1
        );
        assert_eq!([limiter.take_overflowed(), limiter.take_overflowed()], [true, false]);
        let later = start + Duration::from_secs(200);
        assert_eq!(admitted(&mut limiter, call(50_000), &Holder::Unchecked, later), 1);
        assert_eq!(limiter.connections.buckets.len(), 1, "refilled buckets are dropped");
    }
}
