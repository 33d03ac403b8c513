//! The ranked findings, as the API returns them.

use crate::{Datacenter, Finding, Kind, Severity, clocks, datacenter::merged};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};
use types::Str;

/// The occurrences that are listed for one kind in one datacenter.
const OCCURRENCES_MAX: usize = 10;

/// The verdict of a report.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Everything was examined, and no finding is more than a notice.
    Passing,
    /// The worst finding is a warning.
    Warning,
    /// A finding is critical.
    Critical,
    /// No finding is more than a notice, but something was not examined.
    Unknown,
}

/// One place that has a problem.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Occurrence {
    /// The node; empty for a whole datacenter.
    pub node: Str,
    /// The partition of the node.
    pub partition: Str,
    /// What was seen.
    pub evidence: String,
    /// How long it is known to have lasted.
    pub seconds: u64,
}

/// The findings of one kind in one datacenter.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "fields are those of the API")]
pub struct Group {
    pub kind: Str,
    pub severity: Severity,
    pub datacenter: Str,
    pub summary: Str,
    pub count: usize,
    pub occurrences: Vec<Occurrence>,
    pub affects: Str,
    pub next_step: Str,
}

/// Something that was not examined.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "fields are those of the API")]
pub struct Unknown {
    pub datacenter: Str,
    pub subject: String,
    pub reason: String,
}

/// A datacenter that the report covers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "fields are those of the API")]
pub struct Examined {
    pub name: Str,
    pub servers: usize,
    pub agents: usize,
    pub last_backup_seconds: Option<u64>,
}

/// All findings, the likely root cause first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(missing_docs, reason = "fields are those of the API")]
pub struct Report {
    pub status: Status,
    pub findings: Vec<Group>,
    pub unknown: Vec<Unknown>,
    pub datacenters: Vec<Examined>,
}

impl Report {
    /// Applies the rules. `further` and `unknown` come from the asker's own examination.
    pub fn new(datacenters: &[Datacenter], further: Vec<Finding>, mut unknown: Vec<Unknown>) -> Self {
        unknown.extend(datacenters.iter().flat_map(Datacenter::unknown));
        let all = datacenters
            .iter()
            .flat_map(Datacenter::findings)
            .chain(clocks::findings(datacenters))
            .chain(further);
        let mut by_kind = BTreeMap::<_, Vec<_>>::new();
        for finding in merged(all.collect()) {
            by_kind.entry((finding.kind, finding.datacenter.clone())).or_default().push(finding);
        }
        let mut ranked = Vec::from_iter(by_kind);
        ranked.sort_by_key(|(_, all)| Reverse(all.iter().map(Finding::eventual_severity).max()));
        let findings = Vec::from_iter(ranked.into_iter().map(|((kind, name), all)| {
            let total = datacenters.iter().find(|one| one.name == name).map_or(0, |one| one.total(kind));
            group(kind, name, all, total)
        }));
        let status = match findings.iter().map(|group| group.severity).max() {
            Some(Severity::Critical) => Status::Critical,
            Some(Severity::Warning) => Status::Warning,
            _ if unknown.is_empty() => Status::Passing,
            _ => Status::Unknown,
        };
        Self {
            status,
            findings,
            unknown,
            datacenters: datacenters.iter().map(Datacenter::examined).collect(),
        }
    }
}

fn group(kind: Kind, datacenter: Str, mut all: Vec<Finding>, total: usize) -> Group {
    all.sort_by_key(|one| Reverse(one.severity()));
    let described = kind.described();
    let occurrence = |one: &Finding| Occurrence {
        node: one.node.clone(),
        partition: Str::new(one.tenancy.partition()),
        evidence: one.evidence.clone(),
        seconds: one.age_s,
    };
    Group {
        kind: Str::new_static(described.name),
        severity: all.first().map_or(Severity::Notice, Finding::severity),
        datacenter,
        summary: Str::new_static(described.summary),
        count: all.iter().map(Finding::count).fold(0, usize::saturating_add).max(total),
        occurrences: all.iter().take(OCCURRENCES_MAX).map(occurrence).collect(),
        affects: Str::new_static(described.affects),
        next_step: Str::new_static(described.next_step),
    }
}
