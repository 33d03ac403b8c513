//! Agent startup errors.

use crate::data_dir::DataDirError;
use std::io;

/// A startup failure. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is unusable.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A listener could not be bound.
    #[error("Failed to start {what} listener on {addr}: {source}{}", hint(.source))]
    Listen {
        /// The listener's protocol.
        what: &'static str,
        /// The bind address.
        addr: String,
        /// The OS error.
        source: io::Error,
    },
    /// Raft failed to start.
    #[error("Failed to start Raft: {0}")]
    Raft(#[from] raft::StartError),
    /// A gossip pool failed to start.
    #[error("Failed to start {pool} Serf: {source}")]
    Gossip {
        /// The pool's name.
        pool: &'static str,
        /// The cause.
        source: gossip_driver::StartError,
    },
    /// A certificate, key or CA could not be loaded.
    #[error(transparent)]
    Tls(#[from] tls::LoadError),
    /// An invalid definition in a configuration file, or an invalid setting that is detected only at startup.
    #[error("{0}")]
    Setting(String),
}

fn hint(e: &io::Error) -> &'static str {
    match e.kind() {
        io::ErrorKind::AddrInUse => " (another process listens there: stop it, or choose another port)",
        io::ErrorKind::PermissionDenied => " (ports below 1024 need the capability CAP_NET_BIND_SERVICE)",
        io::ErrorKind::AddrNotAvailable => " (no interface of this machine has that address)",
        _ => "",
    }
}
