//! The settings that all system tests share.

use anyhow::{Result, ensure};
use std::{env, io, sync::LazyLock, time::Duration};
use tempfile::TempDir;

/// The variable that names the temporary directory of a run of `tests/run`.
pub const SCRATCH_VARIABLE: &str = "PRAETOR_TEST_SCRATCH";

/// The deadline of every wait: `PRAETOR_TEST_TIMEOUT` seconds, or 120. It detects a hang, and says nothing about speed.
pub static WAIT_TIMEOUT: LazyLock<Duration> =
    LazyLock::new(|| Duration::from_secs(number("PRAETOR_TEST_TIMEOUT", 120)));

/// Reads a number from the environment.
///
/// # Panics
/// The variable is set to something else.
pub fn number(variable: &str, default: u64) -> u64 {
    let Ok(text) = env::var(variable) else { return default };
    let number = text.parse();
    assert!(number.is_ok(), "{variable} must be a number, not {text:?}");
    number.unwrap_or(default)
}

/// The seed of a randomized test: `PRAETOR_SEED`, or 1.
pub fn seed() -> u64 {
    number("PRAETOR_SEED", 1)
}

/// Checks a bound on latency if `PRAETOR_TEST_LATENCY` is set. Only the soak sets it, because a busy machine exceeds any bound.
///
/// # Errors
/// The bound is checked, and exceeded.
pub fn check_latency(what: &str, took: Duration, bound: Duration) -> Result<()> {
    ensure!(took < bound || env::var_os("PRAETOR_TEST_LATENCY").is_none(), "{what} took {took:?}");
    Ok(())
}

/// Creates a temporary directory for agents. Under `tests/run` it outlasts the test, so that the logs of a failed test can be kept.
///
/// # Errors
/// The directory cannot be created.
pub fn scratch(prefix: &str) -> io::Result<TempDir> {
    tempfile::Builder::new().prefix(prefix).disable_cleanup(env::var_os(SCRATCH_VARIABLE).is_some()).tempdir()
}
