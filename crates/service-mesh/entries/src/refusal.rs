//! The error of entry validation, and the functions that build it.

pub(crate) use api::decode::quote;
use types::{error::text::CONTROLLER_ONLY, validate::error_list};

/// Why an entry, or a value in it, is not accepted. `Display` is the message that clients see.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The entry violates a rule.
    #[error("{0}")]
    Invalid(String),
    /// Users may not write entries of this kind.
    #[error("{CONTROLLER_ONLY}")]
    ControllerOnly,
}

impl From<String> for Refusal {
    fn from(text: String) -> Self {
        Self::Invalid(text)
    }
}

impl From<&str> for Refusal {
    fn from(text: &str) -> Self {
        Self::Invalid(text.to_owned())
    }
}

impl From<Refusal> for String {
    fn from(error: Refusal) -> Self {
        error.to_string()
    }
}

pub(crate) type Checked = Result<(), Refusal>;

/// Returns an error with `text` unless the condition holds.
pub(crate) fn ensure<T: Into<Refusal>>(holds: bool, text: impl FnOnce() -> T) -> Checked {
    if holds { Ok(()) } else { Err(text().into()) }
}

/// Prepends `path.` to an error message that starts with a field name.
pub(crate) fn below(path: &str, checked: Checked) -> Checked {
    checked.map_err(|why| format!("{path}.{why}").into())
}

/// Combines errors into one; succeeds if there are none.
pub(crate) fn all_of(errors: &[String]) -> Checked {
    if errors.is_empty() { Ok(()) } else { Err(error_list(errors.iter()).into()) }
}
