//! Errors of configuration resolution.

use crate::{decode, text};
use types::validate::error_list;

/// Why a configuration is rejected. `Display` is the user-facing message.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// A source has a syntax error.
    #[error("failed to parse {name}: {error}")]
    Syntax {
        /// The file path or command-line flag that contains the error.
        name: String,
        /// The syntax error.
        error: text::SyntaxError,
    },
    /// A source has wrong types or unknown keys.
    #[error("failed to parse {name}: {error}")]
    Decode {
        /// The file path or command-line flag that contains the error.
        name: String,
        /// The decoding error.
        error: decode::DecodeError,
    },
    /// A validation rule is violated.
    #[error("{0}")]
    Rule(String),
    /// Some settings have invalid values. Holds a message for each.
    #[error("{}", error_list(.0.iter()))]
    Values(Vec<String>),
}

pub(super) fn rule(text: impl Into<String>) -> ConfigError {
    ConfigError::Rule(text.into())
}
