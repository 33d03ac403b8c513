//! The output of the `serfHealth` check of a node whose agent has not joined since a restore.

use crate::time::{parse_rfc3339, rfc3339};

const TEXT: &str = "Agent has not joined, so this is its last known health. The node is removed after ";

/// The output for a node that is kept until `deadline_ms`, in Unix milliseconds.
pub fn output(deadline_ms: u64) -> String {
    format!("{TEXT}{}", rfc3339(i64::try_from(deadline_ms - deadline_ms % 1000).unwrap_or(i64::MAX)))
}

/// Whether `output` was made by [`output`].
pub fn is_output(output: &str) -> bool {
    output.starts_with(TEXT)
}

/// The deadline that `output` names.
pub fn deadline_ms(output: &str) -> Option<u64> {
    parse_rfc3339(output.strip_prefix(TEXT)?)?.try_into().ok()
}
