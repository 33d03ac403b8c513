//! Plans that follow from configuration entries alone, and the conversion of their units.

pub(crate) mod access;
pub(crate) mod clusters;
pub(crate) mod precedence;
pub(crate) mod routes;

use proxy_plan::Ppm;
use std::time::Duration;
use types::entry::Decimal;

/// A negative time is zero.
pub(crate) fn nanos(ns: i64) -> Duration {
    Duration::from_nanos(ns.try_into().unwrap_or(0))
}

/// A negative time is zero.
pub(crate) fn millis(ms: i64) -> Duration {
    nanos(ms.saturating_mul(1_000_000))
}

/// `None` unless the time is positive.
pub(crate) fn positive_nanos(ns: i64) -> Option<Duration> {
    (ns > 0).then(|| nanos(ns))
}

/// The nearest 32-bit count.
pub(crate) fn clamped(n: i64) -> u32 {
    n.max(0).try_into().unwrap_or(u32::MAX)
}

/// A percentage as a share.
pub(crate) fn ppm(percent: Decimal) -> Ppm {
    Ppm(clamped(percent.0))
}
