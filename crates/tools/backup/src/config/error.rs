//! Configuration errors.

use api_client::text::TextError;
use std::io;
use syntax::SyntaxError;

/// The first error in a configuration. The message contains no secrets.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file or directory cannot be read.
    #[error(transparent)]
    Read(#[from] TextError),
    /// The listed directories contain no configuration file, and no file was given directly.
    #[error("no .hcl or .json file in {}", .0.join(", "))]
    NoFiles(Vec<String>),
    /// A file is neither HCL nor JSON.
    #[error("{file}: {error}")]
    Syntax {
        /// The file.
        file: String,
        /// The syntax error and its position.
        error: SyntaxError,
    },
    /// Files were given, but none configures the snapshot agent.
    #[error("no configuration file has a snapshot_agent block")]
    NoAgentBlock,
    /// A key has a plain value in place of a block.
    #[error("{file}:{line}: {name} must be a block")]
    NotABlock {
        /// The file.
        file: String,
        /// The 1-based line number.
        line: u32,
        /// The key.
        name: String,
    },
    /// A key is not recognized.
    #[error("{origin}: unknown key")]
    UnknownKey {
        /// Where the setting was given, as `file:line: key`.
        origin: String,
    },
    /// A value is invalid, alone or together with another.
    #[error("{origin}: {reason}")]
    Invalid {
        /// Where the value was given: `file:line: key`, a flag or an environment variable.
        origin: String,
        /// Why the value is invalid.
        reason: String,
    },
    /// `backup_destinations` lists this destination twice.
    #[error("backup_destinations lists {0} twice")]
    DuplicateDestination(String),
    /// All entries of `backup_destinations` are empty.
    #[error("backup_destinations has no entry with a bucket, container or path")]
    NoDestination,
    /// A local destination cannot be made an absolute path.
    #[error("cannot resolve {path}: {error}")]
    Directory {
        /// The path as it was given.
        path: String,
        /// The underlying error.
        error: io::Error,
    },
    /// No valid S3 endpoint can be derived from the AWS region. Holds the reason.
    #[error("{0}")]
    RegionEndpoint(String),
}

impl ConfigError {
    pub(super) fn invalid(origin: &str, reason: impl ToString) -> Self {
        Self::Invalid { origin: origin.to_owned(), reason: reason.to_string() }
    }
}
