//! Priorities for journald, which reads them from a `<N>` prefix on each line (sd-daemon(3)).

use super::Level;
use platform::service::{Severity, is_journal, log_event};
use std::io::{self, Write as _};

/// `text` with a priority before each line.
pub(super) fn prefixed(level: Level, text: &str) -> String {
    let prefix = format!("<{}>", level.severity());
    text.split_inclusive('\n').flat_map(|line| [prefix.as_str(), line]).collect()
}

/// Prints an error on stderr, for failures that occur before logging has started.
pub fn print_error(text: &str) {
    log_event(Severity::Error, text);
    let text = if is_journal(io::stderr()) { &prefixed(Level::Error, text) } else { text };
    // There is nowhere else to report a failure.
    let _ = writeln!(io::stderr(), "{text}");
}
