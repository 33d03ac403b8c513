//! Request logging: failures at WARN with a rate limit, and every request at DEBUG.

use crate::{error::elide, heads::Target, redact};
use http::{StatusCode, request::Parts};
use parking_lot::Mutex;
use std::{net::IpAddr, time::Duration};
use tokio::time::Instant;

/// The window for rate-limiting the log of failed requests. An identical failure is logged once per window.
const FAILURE_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of failed requests logged per `FAILURE_WINDOW`.
const FAILURES_MAX: usize = 200;
/// Maximum failures logged per period and client address, so that one client cannot crowd out other clients' failures.
const FAILURES_PER_CLIENT_MAX: usize = 50;
/// Logged HTTP methods are truncated to this size, because a client can send an arbitrary method.
const METHOD_BYTES_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct RequestLog {
    hasher: ahash::RandomState,
    limiter: Mutex<Limiter>,
}

impl RequestLog {
    /// Logs a finished request. `error` is the error message if it failed.
    pub(crate) fn record(
        &self,
        request: &Parts,
        peer: Option<IpAddr>,
        started: Instant,
        status: StatusCode,
        error: Option<&[u8]>,
    ) {
        let method = || elide(request.method.as_str(), METHOD_BYTES_MAX);
        let from = || peer.map_or_else(|| "local".to_owned(), |ip| ip.to_string());
        let url = || {
            let (path, query) = Target::of(request);
            redact::url(path, query)
        };
        if let Some(error) = error {
            let target = Target::of(request);
            let failure = self.hasher.hash_one((&request.method, target, error));
            let admitted = self.limiter.lock().admit(peer, failure, Instant::now());
            if let Some(suppressed) = admitted {
                let error = match String::from_utf8_lossy(error).trim() {
                    "" => status.canonical_reason().unwrap_or_default().to_owned(),
                    message => redact::error(target.0, message),
                };
                let (status, suppressed) = (status.as_u16(), (suppressed > 0).then_some(suppressed));
                tracing::warn!(method = %method(), url = url(), from = from(), status, error, suppressed, "Request error");
            }
        }
        let status = status.as_u16();
        tracing::debug!(method = %method(), url = url(), from = from(), status, latency = ?started.elapsed(), "Request finished");
    }
}

#[derive(Default)]
struct Limiter {
    window_end: Option<Instant>,
    /// Client and hash of each failure logged in this window.
    logged: Vec<(Option<IpAddr>, u64)>,
    suppressed: u64,
}

impl Limiter {
    /// Returns `None` to suppress this failure, or else the number of failures suppressed since the last logged one.
    fn admit(&mut self, peer: Option<IpAddr>, failure: u64, now: Instant) -> Option<u64> {
        if self.window_end.is_none_or(|end| now >= end) {
            self.window_end = Some(now + FAILURE_WINDOW);
            self.logged.clear();
        }
        if self.logged.len() >= FAILURES_MAX
            || self.logged.contains(&(peer, failure))
            || self.logged.iter().filter(|(client, _)| *client == peer).count() >= FAILURES_PER_CLIENT_MAX
        {
            self.suppressed += 1;
            return None;
        }
        self.logged.push((peer, failure));
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_are_limited_and_counted() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let client = |n: u8| Some(IpAddr::from([10, 0, 0, n]));
        assert_eq!(limiter.admit(client(1), 0, now), Some(0));
        assert_eq!(limiter.admit(client(1), 0, now), None, "a repetition");
        assert_eq!((1..100).filter_map(|n| limiter.admit(client(1), n, now)).count(), 49);
        assert_eq!(limiter.admit(client(2), 0, now), Some(50), "another client");
        assert_eq!((3..203).filter_map(|n| limiter.admit(client(n), 0, now)).count(), 149);
        assert_eq!(limiter.admit(client(1), 0, now + FAILURE_WINDOW), Some(51));
    }
}
