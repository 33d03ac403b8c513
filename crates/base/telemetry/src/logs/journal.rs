//! Priorities for journald, which reads them from a `<N>` prefix on each line (sd-daemon(3)).

use super::Level;
use std::{
    io::{self, Write as _},
    os::fd::AsFd,
};

/// Whether `stream` leads to the journal. `JOURNAL_STREAM` is inherited by processes whose output is redirected, so its device
/// and inode must match.
pub(super) fn is_connected(stream: impl AsFd) -> bool {
    let Ok(journal) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(stream).is_ok_and(|stat| journal == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// `text` with a priority before each line.
pub(super) fn prefixed(level: Level, text: &str) -> String {
    let prefix = format!("<{}>", level.severity());
    text.split_inclusive('\n').flat_map(|line| [prefix.as_str(), line]).collect()
}

/// Prints an error on stderr, for failures that occur before logging has started.
pub fn print_error(text: &str) {
    let text = if is_connected(io::stderr()) { &prefixed(Level::Error, text) } else { text };
    // There is nowhere else to report a failure.
    let _ = writeln!(io::stderr(), "{text}");
}
