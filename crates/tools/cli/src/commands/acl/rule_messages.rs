//! Adds the file and the quoted line to what the agent says about a policy's rules. `argument` is the value of `-rules`.

use super::Failure;
use crate::text::missing_at_sign;
use api_client::{ClientError, Rejection};

/// Minified JSON has all rules on one line, which is not worth quoting.
const QUOTED_BYTES_MAX: usize = 200;

/// What precedes a line number.
fn origin(argument: &str) -> String {
    argument.strip_prefix('@').map_or_else(|| "line ".to_owned(), |file| format!("{file}:"))
}

/// The failure for a rejected write, which quotes `rules` if they are the reason.
pub(super) fn failure(action: &str, error: ClientError, argument: &str, rules: &str) -> Failure {
    let Some(Rejection::InvalidRules { line, reason }) = error.rejection() else {
        return Failure::request(action)(error);
    };
    let quoted = rules.lines().nth(line.saturating_sub(1)).filter(|text| text.len() <= QUOTED_BYTES_MAX);
    let hint = missing_at_sign(argument).or_else(|| quoted.map(|text| format!("{line:4} | {text}")));
    let message = format!("{action}: Failed to parse ACL rules: {}{line}: {reason}", origin(argument));
    Failure { hint, ..Failure::new(message) }
}

/// The warnings of a response header, one on each line.
pub(super) fn warnings(header: &str, argument: &str) -> String {
    let Some(numbered) = header.strip_prefix("line ") else { return format!("Warning: {header}") };
    let origin = origin(argument);
    numbered
        .split("; line ")
        .map(|warning| format!("Warning: {origin}{warning}"))
        .collect::<Vec<_>>()
        .join("\n")
}
