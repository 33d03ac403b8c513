//! A client's ACL token, which can be reloaded from its file.

use crate::{
    setup_error::SetupError,
    text::{TextError, text_file},
};
use http::HeaderValue;
use std::sync::{Mutex, MutexGuard, PoisonError};
use thiserror::Error;
use types::SecretToken;

/// Why a token file has no usable token.
#[derive(Debug, Error)]
pub enum TokenFileError {
    /// The file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] TextError),
    /// The file at this path is empty.
    #[error("{0} is empty")]
    Empty(String),
    /// The token file at this path contains characters that are not valid in an HTTP header.
    #[error("{0} has invalid characters")]
    Invalid(String),
}

/// A token, and the path of its file if it has one.
#[derive(Debug)]
pub(crate) struct Token {
    secret: Mutex<SecretToken>,
    file: Option<String>,
}

impl Token {
    pub(crate) fn fixed(secret: &str) -> Self {
        Self { secret: Mutex::new(SecretToken::new(secret)), file: None }
    }

    pub(crate) fn from_file(path: &str) -> Result<Self, SetupError> {
        let text = text_file(path).map_err(|error| SetupError::TokenFile { path: path.to_owned(), error })?;
        Ok(Self { file: Some(path.to_owned()), ..Self::fixed(text.trim()) })
    }

    fn secret(&self) -> MutexGuard<'_, SecretToken> {
        self.secret.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self) -> SecretToken {
        self.secret().clone()
    }

    /// Whether the token is empty and has no file to be reloaded from.
    pub(crate) fn is_absent(&self) -> bool {
        self.file.is_none() && self.secret().is_empty()
    }

    /// Reloads the token file and returns whether the token changed. On error, the previous token stays in use.
    pub(crate) fn reload(&self) -> Result<bool, TokenFileError> {
        let Some(path) = &self.file else { return Ok(false) };
        let new = SecretToken::new(text_file(path)?.trim());
        let mut secret = self.secret();
        if new == *secret {
            Ok(false)
        } else if new.is_empty() {
            Err(TokenFileError::Empty(path.clone()))
        } else if HeaderValue::from_str(new.expose()).is_err() {
            Err(TokenFileError::Invalid(path.clone()))
        } else {
            *secret = new;
            Ok(true)
        }
    }
}
