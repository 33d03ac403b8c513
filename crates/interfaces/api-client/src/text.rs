//! Reads text files, and formats OS errors in Go's wording, which scripts match.

use std::{borrow::Cow, io};
use types::text::NotText;

pub use types::text::os_words;

/// Why text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// A file or directory cannot be read.
    #[error("open {path}: {}", os_words(.error))]
    Open {
        /// The file or directory.
        path: String,
        /// The underlying error.
        error: io::Error,
    },
    /// The encoding is not supported.
    #[error("{origin}: {error}")]
    Encoding {
        /// The file's path, or a description of the input if it is not a file.
        origin: String,
        /// The position and cause of the decoding error.
        error: NotText,
    },
}

/// Formats an OS error as Go does: `open x: no such file or directory`.
pub fn os_error(action: &str, error: &io::Error) -> String {
    format!("{action}: {}", os_words(error))
}

/// Reads a text file in any supported encoding.
///
/// # Errors
/// The file cannot be read or decoded.
pub fn text_file(path: &str) -> Result<String, TextError> {
    let bytes = std::fs::read(path).map_err(|error| TextError::Open { path: path.to_owned(), error })?;
    as_text(path, &bytes)
}

/// Decodes text in any encoding that editors commonly write. `origin` names the input in errors.
///
/// # Errors
/// The encoding is not supported.
pub fn as_text(origin: &str, bytes: &[u8]) -> Result<String, TextError> {
    types::text::decode(bytes)
        .map(Cow::into_owned)
        .map_err(|error| TextError::Encoding { origin: origin.to_owned(), error })
}
