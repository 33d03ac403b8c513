//! Diagnoses the state of a Helm release, and explains why a pod is not in the mesh.

pub mod audit;
pub mod datacenter;
pub mod disks;
mod documents;
mod drift;
pub mod envoy;
mod fields;
pub mod manifests;
pub mod objects;
pub mod pods;
pub mod release;
pub mod services;
pub mod sidecars;
#[cfg(test)]
mod tests;

use serde::Serialize;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Something works, but probably not as intended.
    Warning,
}

/// A problem with one object.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The severity.
    pub severity: Severity,
    /// The object, as `Kind namespace/name`.
    pub object: String,
    /// A description of the problem.
    pub problem: String,
    /// The suggested fix.
    pub remedy: String,
    /// The last line of [`Self::log`], filled in by the caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_log_line: Option<String>,
    /// The log that is likely to give the cause.
    #[serde(skip)]
    pub log: Option<Log>,
}

/// The log of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod.
    pub pod: String,
    /// The container.
    pub container: String,
}

impl Finding {
    /// The problem and its remedy on one line.
    pub fn message(&self) -> String {
        format!("{} {}", self.problem, self.remedy)
    }

    fn error(object: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            object: object.to_owned(),
            problem: problem.into(),
            remedy: remedy.into(),
            last_log_line: None,
            log: None,
        }
    }

    fn warning(object: &str, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(object, problem, remedy) }
    }
}
