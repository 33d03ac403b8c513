//! Why a client cannot be created.

use crate::{
    address::AddressError,
    text::{TextError, os_words},
};
use rustls_pki_types::pem;
use std::{io, path::PathBuf};
use thiserror::Error;

/// A connection setting that cannot be used. No request was sent.
#[derive(Debug, Error)]
pub enum SetupError {
    /// The agent's address is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// The token file cannot be read.
    #[error("Error loading token file {path} : {error}")]
    TokenFile {
        /// The file.
        path: String,
        /// The underlying error.
        error: TextError,
    },
    /// `-ca-file` cannot be used.
    #[error("Error loading CA File: {0}")]
    CaFile(PemError),
    /// `-ca-path` cannot be used.
    #[error("Error loading CA Path: {0}")]
    CaPath(PemError),
    /// `-client-cert` cannot be used, or does not match the key.
    #[error("Error loading client certificate: {0}")]
    ClientCertificate(PemError),
    /// `-client-key` cannot be used.
    #[error("Error loading client key: {0}")]
    ClientKey(PemError),
    /// Only one of `-client-cert` and `-client-key` is set.
    #[error("Both client cert and client key must be provided")]
    IncompleteKeyPair,
    /// rustls rejects the configuration.
    #[error("TLS cannot be set up: {0}")]
    Tls(rustls::Error),
    /// The runtime of the blocking client cannot start.
    #[error("cannot start: {0}")]
    Runtime(io::Error),
}

/// Why certificates or a key cannot be loaded.
#[derive(Debug, Error)]
pub enum PemError {
    /// A file or directory cannot be opened.
    #[error("open {}: {}", .path.display(), os_words(.error))]
    Open {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        error: io::Error,
    },
    /// Listing a directory failed midway.
    #[error("{0}")]
    List(io::Error),
    /// This file contains no certificate.
    #[error("{} holds no PEM certificate", .0.display())]
    Empty(PathBuf),
    /// A file is not valid PEM.
    #[error("{}: {error}", .path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        error: pem::Error,
    },
    /// rustls rejects a certificate or key.
    #[error("{0}")]
    Rejected(rustls::Error),
    /// rustls rejects a certificate of this file.
    #[error("{}: {error}", .path.display())]
    RejectedFile {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        error: rustls::Error,
    },
}
