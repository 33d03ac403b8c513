//! Default values for unset plan fields. Unless noted, they match Envoy's.

use std::time::Duration;

/// The default for [`Forward::timeout`](crate::Forward::timeout).
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The default for [`Forward::idle_timeout`](crate::Forward::idle_timeout).
pub const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The default for [`Cluster::connect_timeout`](crate::Cluster::connect_timeout).
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The [limits](crate::Breakers) of an HTTP cluster's connections, pending requests and requests. TCP connections have no default limit.
pub const BREAKER: u32 = 1024;
/// The default for [`Breakers::retries`](crate::Breakers::retries), and the floor of a retry budget.
pub const CONCURRENT_RETRIES: u32 = 3;
/// The default for [`RetryBudget::share`](crate::RetryBudget::share).
pub const RETRY_BUDGET: crate::Ppm = crate::Ppm(200_000);
/// The default for [`Retry::retries`](crate::Retry::retries).
pub const RETRIES: u32 = 1;
/// The default for [`BackOff::base`](crate::BackOff::base) of a request. The maximum is ten times the base.
pub const RETRY_BACK_OFF: Duration = Duration::from_millis(25);
/// The default for [`Cluster::panic_percent`](crate::Cluster::panic_percent).
pub const PANIC_PERCENT: u32 = 50;
/// The default for [`Ejection::interval`](crate::Ejection::interval).
pub const EJECTION_INTERVAL: Duration = Duration::from_secs(10);
/// The default for [`Ejection::base_time`](crate::Ejection::base_time). Repeated ejections last up to ten times the default.
pub const EJECTION_TIME: Duration = Duration::from_secs(30);
/// The default for [`Ejection::failures`](crate::Ejection::failures).
pub const EJECTION_FAILURES: u32 = 5;
/// The default for [`Ejection::max_percent`](crate::Ejection::max_percent).
pub const EJECTION_PERCENT: u32 = 10;
/// The default for [`WarmUp::min_share`](crate::WarmUp::min_share).
pub const WARM_UP_MIN_SHARE: crate::Ppm = crate::Ppm(100_000);
/// The default for [`Provider::clock_skew_seconds`](crate::Provider::clock_skew_seconds).
pub const CLOCK_SKEW_SECONDS: u32 = 60;
/// The default for [`RemoteKeys::cache_duration`](crate::RemoteKeys::cache_duration).
pub const JWKS_CACHE: Duration = Duration::from_secs(600);
