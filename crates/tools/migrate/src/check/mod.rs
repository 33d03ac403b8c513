//! `migrate check`: reports what would differ or fail in Praetor, using the agent's own validators.

mod files;
mod live;
mod objects;

pub use files::{Machine, files};
pub use live::cluster;

use crate::{Cluster, cluster::one_line, copy::report::plural};
use serde::Serialize;

/// Lists what stands in the way of `migrate bridge` to the cluster, and the policy that it needs.
pub async fn bridge(cluster: &Cluster) -> Vec<Finding> {
    let unchecked = |error| vec![Finding::new(Severity::Error, "bridge", format!("not checked: {error}"))];
    crate::bridge::setup::obstacles(cluster).await.unwrap_or_else(unchecked)
}

/// The severity of a finding.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The setting or object does not work, or could not be checked.
    Error,
    /// The setting or object behaves differently in Praetor than in Consul.
    Warning,
    /// Information for planning the migration.
    Info,
}

/// One result of a check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The configuration file, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The line in the configuration file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The configuration key or cluster object that the finding is about.
    pub subject: String,
    /// A description of the difference.
    pub message: String,
}

impl Finding {
    /// Creates a finding without a file location.
    pub fn new(severity: Severity, subject: impl ToString, message: impl ToString) -> Self {
        let (subject, message) = (subject.to_string(), one_line(&message.to_string()));
        Self { severity, file: None, line: None, subject, message }
    }
}

/// The findings of a check, the most severe first.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    /// The number of errors.
    pub errors: usize,
    /// The number of warnings.
    pub warnings: usize,
    /// All findings.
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
            let location = file.as_ref().map(|file| format!("{file}{line}: ")).unwrap_or_default();
            writeln!(f, "{severity:8}{location}{subject}: {message}")?;
        }
        write!(f, "{}, {}", plural(self.errors, "error"), plural(self.warnings, "warning"))
    }
}
