//! Handling of entries and snapshots in a format that is newer than this release supports.
//!
//! Once its log holds such an entry, a server stops campaigning, because it could not apply the entry as leader. When the entry is
//! committed, the server stops applying. It keeps appending and voting, with its state frozen, until it is upgraded.

use crate::type_config::Data;
use openraft::EntryPayload;
use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};
use types::format::{needs, of_message};

/// Tracks whether this server has encountered an unsupported format.
pub(crate) struct Newer {
    supported: u8,
    in_log: AtomicBool,
    stopped: OnceLock<String>,
}

impl Newer {
    pub(crate) fn new(supported: u8) -> Self {
        Self { supported, in_log: AtomicBool::new(false), stopped: OnceLock::new() }
    }

    /// Returns an error message if `format` is newer than this server supports.
    pub(crate) fn refuses(&self, format: u8) -> Option<String> {
        (format > self.supported).then(|| needs(format, self.supported))
    }

    /// Returns whether any of `entries`, which are about to be appended, has a newer format than this server supports. If so, records that
    /// the log holds such an entry.
    pub(crate) fn is_in(&self, entries: &[crate::type_config::Entry]) -> bool {
        let newer = |data: &Data| of_message(&data.0) > self.supported;
        let found = entries.iter().any(|e| matches!(&e.payload, EntryPayload::Normal(data) if newer(data)));
        if found {
            self.in_log.store(true, Ordering::Release);
        }
        found
    }

    /// Marks the state machine as stopped, and logs the reason once.
    pub(crate) fn stop(&self, what: &str, reason: &str) {
        self.in_log.store(true, Ordering::Release);
        if self.stopped.set(format!("{what} {reason}")).is_ok() {
            tracing::error!(
                "{what} {reason}: this server stops applying entries and keeps its current state; it votes, but never leads; start a newer version on its data"
            );
        }
    }

    /// Whether an unsupported format prevents this server from leading.
    pub(crate) fn bars_from_leading(&self) -> bool {
        self.in_log.load(Ordering::Acquire)
    }

    /// The reason why this server stopped applying entries, if it has.
    pub(crate) fn stopped(&self) -> Option<&str> {
        self.stopped.get().map(String::as_str)
    }
}
