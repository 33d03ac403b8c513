//! `migrate check`: what would differ or not work in Praetor. Verdicts come from the validators that an agent uses.

mod files;
mod live;
mod objects;

pub use files::{Machine, files};
pub use live::cluster;

use crate::{cluster::one_line, copy::report::plural};
use serde::Serialize;

/// How much a finding matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// It does not work, or could not be checked.
    Error,
    /// It works differently.
    Warning,
    /// A fact to plan for.
    Info,
}

/// One result of a check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// The configuration file, if it concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The line in that file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The configuration key or the object.
    pub subject: String,
    /// What differs.
    pub message: String,
}

impl Finding {
    /// A finding that concerns no file.
    pub fn new(severity: Severity, subject: impl ToString, message: impl ToString) -> Self {
        let (subject, message) = (subject.to_string(), one_line(&message.to_string()));
        Self { severity, file: None, line: None, subject, message }
    }
}

/// The findings of a check, the most severe first.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    /// How many findings are errors.
    pub errors: usize,
    /// How many are warnings.
    pub warnings: usize,
    /// All of them.
    pub findings: Vec<Finding>,
}

impl Summary {
    /// Sorts and counts findings.
    pub fn new(mut findings: Vec<Finding>) -> Self {
        findings.sort_by_key(|finding| finding.severity);
        let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count();
        Self { errors: count(Severity::Error), warnings: count(Severity::Warning), findings }
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for Finding { severity, file, line, subject, message } in &self.findings {
            let severity = match severity {
                Severity::Error => "error",
                Severity::Warning => "warning",
                Severity::Info => "info",
            };
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            let place = file.as_ref().map(|file| format!("{file}{line}: ")).unwrap_or_default();
            writeln!(f, "{severity:8}{place}{subject}: {message}")?;
        }
        write!(f, "{}, {}", plural(self.errors, "error"), plural(self.warnings, "warning"))
    }
}
