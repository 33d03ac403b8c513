//! The errors of the process.

use crate::hot_restart::TAKEOVER_TIMEOUT;
use api_client::{ClientError, SetupError};
use std::{io, net::SocketAddr, path::PathBuf};
use telemetry::logs::LogError;
use thiserror::Error;

/// Why the proxy could not start, or ended.
#[derive(Debug, Error)]
pub enum RunError {
    /// Starting threads or installing signal handlers failed.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    /// Logging could not be set up.
    #[error("cannot write logs: {0}")]
    Log(#[from] LogError),
    /// The HTTP client settings are invalid.
    #[error(transparent)]
    Client(#[from] SetupError),
    /// The admin address cannot be bound.
    #[error("cannot listen for the admin API on {0}: {1}")]
    Admin(SocketAddr, io::Error),
    /// The hot restart socket or the handover failed.
    #[error("cannot use the hot restart socket {path}: {1}", path = .0.display())]
    HotRestart(PathBuf, io::Error),
    /// The new process of a hot restart did not become ready in time, for the given reason.
    #[error(
        "the previous process keeps serving, because this one is not ready after {TAKEOVER_TIMEOUT:?}: {0}"
    )]
    Takeover(String),
    /// Registering the proxy failed.
    #[error("Error registering the proxy: {0}")]
    Register(ClientError),
    /// The agent rejected the proxy's initial configuration request.
    #[error(transparent)]
    Refused(ClientError),
    /// A listener in the initial configuration cannot be bound.
    #[error("{0}")]
    Listen(String),
    /// The initial configuration has no listener, for the given reasons.
    #[error("There is nothing to do for this proxy. {0}")]
    NothingToDo(String),
    /// No source of proxy configuration is set.
    #[error("the proxy has no agent to connect to")]
    NoSource,
    /// A task panicked.
    #[error("the proxy failed; see the log")]
    Failed,
}
