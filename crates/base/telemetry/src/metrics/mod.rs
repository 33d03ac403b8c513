//! Gauges, counters and samples, aggregated over ten-second intervals as Consul's in-memory sink does.
//!
//! A subsystem asks [`Metrics`] once for its handles and keeps them; recording through a handle never waits for another thread
//! and, but for the first value of a series, never allocates. What may be recorded is listed in [`TABLE`]. [`Metrics::tick`] closes intervals (see [`Metrics::run`]); [`Metrics::display`]
//! answers the last complete one, as `/v1/agent/metrics` shows it, and [`Metrics::prometheus`] the totals since start.

mod aggregate;
mod display;
mod dump;
mod emit;
mod filter;
mod handle;
mod histogram;
mod host;
mod process;
mod prometheus;
mod registry;
mod table;
#[cfg(test)]
mod tests;

pub use display::{DisplayGauge, DisplaySample, Summary};
pub(crate) use emit::{Event, Figure};
pub use filter::{BadRule, PrefixFilter};
pub use handle::{Counter, Gauge, Sample, Timer};
pub use host::HostMetrics;
pub use process::PROCESS;
pub use prometheus::CONTENT_TYPE as PROMETHEUS_CONTENT_TYPE;
pub use registry::{Metrics, MetricsConfig};
pub use table::{Described, Kind, On, TABLE};

/// Length of an interval.
pub const INTERVAL_MS: u64 = 10_000;
