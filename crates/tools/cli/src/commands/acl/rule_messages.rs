//! Adds the file name and source line to the agent's errors and warnings about policy rules. `argument` is the value of `-rules`.

use super::Failure;
use crate::text::missing_at_sign;
use api_client::{ClientError, Rejection};

/// The maximum length of a quoted line. Minified JSON has all rules on one line, which is not worth quoting.
const QUOTED_BYTES_MAX: usize = 200;

/// Returns the prefix for a line number: `FILE:` or `line `.
fn origin(argument: &str) -> String {
    argument.strip_prefix('@').map_or_else(|| "line ".to_owned(), |file| format!("{file}:"))
}

/// Builds the failure for a rejected write, quoting the offending line if the rules are invalid.
pub(super) fn failure(action: &str, error: ClientError, argument: &str, rules: &str) -> Failure {
    let Some(Rejection::InvalidRules { line, reason }) = error.rejection() else {
        return Failure::request(action)(error);
    };
    let quoted = rules.lines().nth(line.saturating_sub(1)).filter(|text| text.len() <= QUOTED_BYTES_MAX);
    let hint = missing_at_sign(argument).or_else(|| quoted.map(|text| format!("{line:4} | {text}")));
    let message = format!("{action}: Failed to parse ACL rules: {}{line}: {reason}", origin(argument));
    Failure { hint, ..Failure::new(message) }
}

/// Formats the warnings in a response header, one per line.
pub(super) fn warnings(header: &str, argument: &str) -> String {
    let Some(numbered) = header.strip_prefix("line ") else { return format!("Warning: {header}") };
    let origin = origin(argument);
    numbered
        .split("; line ")
        .map(|warning| format!("Warning: {origin}{warning}"))
        .collect::<Vec<_>>()
        .join("\n")
}
