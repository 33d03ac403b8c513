//! Services on Linux and macOS, which are ordinary processes.

use super::{Severity, State};
use std::{io, os::fd::AsFd};

/// Runs the program, and returns its exit status.
pub fn run(_may_be_service: bool, main: fn() -> i32) -> i32 {
    main()
}

/// Does nothing, because only the Windows service manager needs this call to learn that the service has started.
pub fn report_started() {}

/// Does nothing: the service manager reads stdout and stderr.
pub fn log_event(_severity: Severity, _text: &str) {}

/// Always fails, because a service's state can be queried only on Windows.
pub fn state(_name: &str) -> io::Result<State> {
    Err(crate::Feature::OsServiceChecks.missing())
}

/// Whether `stream` is connected to journald. `JOURNAL_STREAM` is inherited even when output is redirected, so the variable must match the
/// stream's device and inode.
pub fn is_journal(stream: impl AsFd) -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(stream).is_ok_and(|stat| journal == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// Reads the monotonic clock that systemd uses, in microseconds.
pub fn monotonic_usec() -> Option<u64> {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    u64::try_from(now.tv_sec * 1_000_000 + now.tv_nsec / 1000).ok()
}
