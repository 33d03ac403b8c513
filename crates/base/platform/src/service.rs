//! Running under the system's service manager. `runtime::ServiceManager` speaks the protocol of systemd.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
pub(crate) mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::{is_journal, log_event, monotonic_usec, report_started, run, state};

/// The type of an entry in the Windows event log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Severity {
    Warning,
    Error,
}

/// The state of a Windows service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum State {
    Running,
    Stopped,
    Paused,
    /// In transition between two states.
    Pending,
}
