//! Errors of the snapshot agent.

use api_client::{ClientError, SetupError, text::TextError};
use std::{io, path::PathBuf};
use thiserror::Error;

/// Why backups cannot start.
#[derive(Debug, Error)]
pub enum StartError {
    /// No file can be created in the scratch directory.
    #[error("cannot use {} as local_scratch_path: {error}", .path.display())]
    Scratch {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// The storage client of a destination rejects its settings.
    #[error("{label}: {reason}")]
    Destination {
        /// The destination's name in logs.
        label: String,
        /// The storage client's error message.
        reason: String,
    },
}

/// An error creating the API client.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// A connection setting cannot be used.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// The bearer token file cannot be read.
    #[error(transparent)]
    BearerToken(TextError),
    /// The login request failed.
    #[error("cannot log in: {0}")]
    Login(ClientError),
    /// The login succeeded without returning a token.
    #[error("cannot log in: the response has no token")]
    NoToken,
}

/// The error of the last attempt at one destination.
#[derive(Debug, Error)]
pub enum DestinationError {
    /// No verified backup was stored.
    #[error("{label}: {reason}")]
    Backup {
        /// The destination's name in logs.
        label: String,
        /// The error message.
        reason: String,
    },
    /// The new backup was stored, but expired backups could not be deleted.
    #[error("{label}: cannot delete old backups: {reason}")]
    Retention {
        /// The destination's name in logs.
        label: String,
        /// The error message.
        reason: String,
    },
}

/// The destinations that failed in a single run. The message has one line for each.
#[derive(Debug, Error)]
#[error("{}", .failures.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct BackupError {
    /// The error of each failed destination. Never empty.
    pub failures: Vec<DestinationError>,
}
