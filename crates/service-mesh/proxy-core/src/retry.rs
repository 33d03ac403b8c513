//! Retry conditions, backoff and budgets.

use crate::reply::grpc_status;
use http::{HeaderMap, StatusCode};
use proxy_plan::{BackOff, Breakers, Ppm, Retry, RetryOn, defaults};
use rand::{Rng, RngExt as _};
use std::time::Duration;

/// The outcome of one attempt.
#[derive(Clone, Copy, Debug)]
pub enum Outcome<'a> {
    /// The upstream responded.
    Response(StatusCode, &'a HeaderMap),
    /// The connection attempt failed.
    ConnectFailure,
    /// The upstream refused the stream.
    RefusedStream,
    /// The connection or stream ended early, or the try timed out.
    Reset,
}

/// Whether the outcome of an upstream attempt meets one of the policy's retry conditions.
pub fn is_retriable(policy: &Retry, outcome: Outcome<'_>) -> bool {
    let Outcome::Response(status, headers) = outcome else {
        return policy.on.iter().any(|on| match on {
            RetryOn::ServerError | RetryOn::GatewayError | RetryOn::Reset => true,
            RetryOn::ConnectFailure | RetryOn::ResetBeforeRequest => {
                matches!(outcome, Outcome::ConnectFailure)
            }
            RetryOn::RefusedStream => matches!(outcome, Outcome::RefusedStream),
            _ => false,
        });
    };
    if headers.contains_key("x-envoy-ratelimited") {
        return policy.on.contains(&RetryOn::EnvoyRatelimited);
    }
    let is_grpc = |code| grpc_status(headers) == Some(code);
    policy.on.iter().any(|on| match on {
        RetryOn::ServerError => status.is_server_error(),
        RetryOn::GatewayError => (502..=504).contains(&status.as_u16()),
        RetryOn::Retriable4xx => status == StatusCode::CONFLICT,
        RetryOn::RetriableStatusCodes => policy.status_codes.contains(&status.as_u16().into()),
        RetryOn::Cancelled => is_grpc(1),
        RetryOn::DeadlineExceeded => is_grpc(4),
        RetryOn::ResourceExhausted => is_grpc(8),
        RetryOn::Internal => is_grpc(13),
        RetryOn::Unavailable => is_grpc(14),
        RetryOn::Reset
        | RetryOn::ResetBeforeRequest
        | RetryOn::ConnectFailure
        | RetryOn::RefusedStream
        | RetryOn::EnvoyRatelimited => false,
    })
}

/// Returns the delay after `retries` earlier retries: exponential backoff with full jitter.
pub fn pause(back_off: Option<BackOff>, default: Duration, retries: u32, rng: &mut dyn Rng) -> Duration {
    let BackOff { base, max } = back_off.unwrap_or_default();
    let base = base.unwrap_or(default);
    let bound = poll::Backoff::new(base, max.unwrap_or(base.saturating_mul(10))).nth(retries);
    bound.mul_f64(rng.random_range(0.0..0.999))
}

/// How many retries may be in flight at a cluster that has `requests` pending or in flight.
pub fn concurrent_max(breakers: &Breakers, requests: u64) -> u64 {
    let Some(budget) = breakers.retry_budget else {
        return breakers.retries.unwrap_or(defaults::CONCURRENT_RETRIES).into();
    };
    let share = requests.saturating_mul(budget.share.unwrap_or(defaults::RETRY_BUDGET).0.into())
        / u64::from(Ppm::ALL.0);
    share.max(budget.min.unwrap_or(defaults::CONCURRENT_RETRIES).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{plan, rng};
    use serde_json::json;

    #[test]
    fn each_condition_has_its_outcomes() {
        let grpc = HeaderMap::from_iter([(crate::reply::GRPC_STATUS, 14.into())]);
        let none = HeaderMap::new();
        let status = |code| Outcome::Response(StatusCode::from_u16(code).unwrap(), &none);
        let outcomes = [
            status(409),
            status(500),
            status(503),
            Outcome::Response(StatusCode::OK, &grpc),
            Outcome::ConnectFailure,
            Outcome::Reset,
        ];
        for (on, expected) in [
            ("5xx", [0, 1, 1, 0, 1, 1]),
            ("gateway-error", [0, 0, 1, 0, 1, 1]),
            ("connect-failure", [0, 0, 0, 0, 1, 0]),
            ("retriable-4xx", [1, 0, 0, 0, 0, 0]),
            ("retriable-status-codes", [0, 1, 0, 0, 0, 0]),
            ("unavailable", [0, 0, 0, 1, 0, 0]),
        ] {
            let policy = plan(json!({ "on": [on], "status_codes": [500] }));
            assert_eq!(outcomes.map(|outcome| u8::from(is_retriable(&policy, outcome))), expected, "{on}");
        }
    }

    #[test]
    fn pauses_stop_growing_at_ten_times_the_base() {
        let (base, mut rng) = (Duration::from_millis(25), rng());
        let mut longest =
            |retries| (0..200).map(|_| pause(None, base, retries, &mut rng)).max().unwrap().as_millis();
        assert!(
            (20..25).contains(&longest(0))
                && (90..100).contains(&longest(2))
                && (230..250).contains(&longest(99))
        );
    }
}
