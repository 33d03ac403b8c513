//! Fixtures for the code under test. Each input gets fresh fixtures, so that a finding can be reproduced from that input alone.

#[path = "../../crates/interfaces/http-api/tests/it/common/agent.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "shared with the tests of http-api")]
pub(crate) mod agent;
pub(crate) mod net;
pub(crate) mod server;
pub(crate) mod state;

use runtime::TestClock;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The fixed current time that all fuzz targets use, in Unix seconds.
pub(crate) const NOW_SECONDS: u64 = 1_800_000_000;

pub(crate) fn clock() -> Arc<TestClock> {
    Arc::new(TestClock::at(NOW_SECONDS * 1000))
}

pub(crate) fn from_json<T: DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).expect("a valid fixture")
}

/// Runs `work` without an I/O driver and on a paused clock, so that timeouts take no time.
pub(crate) fn simulate<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(work)
}
