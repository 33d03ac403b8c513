//! Translates config entries into proxy-independent settings (the `proxy_plan` types), and provides the unit conversions for that.

pub(crate) mod access;
pub(crate) mod clusters;
pub(crate) mod precedence;
pub(crate) mod routes;

use proxy_plan::Ppm;
use std::time::Duration;
use types::entry::Decimal;

/// Converts nanoseconds, clamping negative values to zero.
pub(crate) fn nanos(ns: i64) -> Duration {
    Duration::from_nanos(ns.try_into().unwrap_or(0))
}

/// Converts milliseconds, clamping negative values to zero.
pub(crate) fn millis(ms: i64) -> Duration {
    nanos(ms.saturating_mul(1_000_000))
}

/// Converts nanoseconds, or returns `None` unless they are positive.
pub(crate) fn positive_nanos(ns: i64) -> Option<Duration> {
    (ns > 0).then(|| nanos(ns))
}

pub(crate) fn clamped(n: i64) -> u32 {
    n.max(0).try_into().unwrap_or(u32::MAX)
}

/// Converts a percentage to parts per million.
pub(crate) fn ppm(percent: Decimal) -> Ppm {
    Ppm(clamped(percent.0))
}
