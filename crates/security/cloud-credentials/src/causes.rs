//! Messages for the nested errors of cloud providers' libraries.

use std::error::Error;

/// Formats an error with its source chain, without repeating causes that its message already includes.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// The innermost cause of an error, for libraries whose outer messages only describe their retries.
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
