//! Formats the output of `connect explain`.

use super::step::{Severity, Step};
use crate::table::{columns, row};

pub(super) fn table(steps: &[Step]) -> String {
    let rows: Vec<_> = steps.iter().map(|step| row([mark(step), step.about, &step.text])).collect();
    columns(&rows)
}

/// The last line of the output, which names the first step that blocks the request. `None` if no step does.
pub(super) fn blocker(steps: &[Step], source: &str, destination: &str) -> Option<String> {
    let first = steps.iter().find(|step| step.stops())?;
    Some(format!("\n{source} does not reach {destination}: {}", first.text))
}

pub(super) fn mark(step: &Step) -> &'static str {
    match step.severity {
        Severity::Ok => "ok",
        Severity::Note => "note",
        Severity::Warning => "warn",
        Severity::Blocked => "NO",
    }
}
