//! Texts of files, and errors of the system in the words that scripts know.

use std::{borrow::Cow, io};
use types::text::NotText;

/// Why text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// A file or directory cannot be read.
    #[error("open {path}: {}", os_words(.error))]
    Open {
        /// The file or directory.
        path: String,
        /// Why.
        error: io::Error,
    },
    /// The encoding is not supported.
    #[error("{origin}: {error}")]
    Encoding {
        /// The file, or another name for the input.
        origin: String,
        /// Where and why.
        error: NotText,
    },
}

/// An operating system error in the words that scripts know: `open x: no such file or directory`.
pub fn os_error(action: &str, error: &io::Error) -> String {
    format!("{action}: {}", os_words(error))
}

/// The bare words, in lower case and without the number.
pub fn os_words(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut chars = text.chars();
    chars.next().map_or_else(String::new, |first| first.to_lowercase().chain(chars).collect())
}

/// The text of a file, however it was saved.
///
/// # Errors
/// The file, and why it cannot be read.
pub fn text_file(path: &str) -> Result<String, TextError> {
    let bytes = std::fs::read(path).map_err(|error| TextError::Open { path: path.to_owned(), error })?;
    as_text(path, &bytes)
}

/// Text in any of the encodings that editors write; `shown` says where it is from.
///
/// # Errors
/// It is in none of them.
pub fn as_text(shown: &str, bytes: &[u8]) -> Result<String, TextError> {
    types::text::decode(bytes)
        .map(Cow::into_owned)
        .map_err(|error| TextError::Encoding { origin: shown.to_owned(), error })
}
