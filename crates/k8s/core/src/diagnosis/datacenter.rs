//! The findings of `praetor doctor`, as the controller passes them on to `status`.

use super::{Finding, release::Component};
use serde::{Deserialize, Serialize};

/// The controller endpoint that returns a [`Summary`].
pub const PATH: &str = "/praetor/doctor";
/// The start of the subjects under which the doctor lists the pods that it knows nothing of. `status` examines those itself.
const PODS: &str = "the pods of ";

/// A report of `/v1/operator/doctor` without names and evidence, because the controller's port is unauthenticated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    findings: Vec<Group>,
    /// Whether the doctor has examined all of the datacenter.
    is_complete: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Group {
    kind: String,
    severity: String,
    summary: String,
    count: usize,
    affects: String,
    next_step: String,
}

/// The response of `/v1/operator/doctor`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    findings: Vec<Located>,
    unknown: Vec<Unknown>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Located {
    datacenter: String,
    #[serde(flatten)]
    group: Group,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Unknown {
    datacenter: String,
    subject: String,
}

impl Report {
    /// Keeps what needs action in `datacenter`, and its failures to reach another one.
    pub fn summary(self, datacenter: &str) -> Summary {
        let is_own = |name: &str| name.eq_ignore_ascii_case(datacenter);
        let is_wanted = |Located { datacenter, group }: &Located| {
            (is_own(datacenter) || group.kind == "datacenter-unreachable")
                && group.severity != "notice"
                && !group.kind.starts_with("pod-")
        };
        Summary {
            findings: self.findings.into_iter().filter(is_wanted).map(|one| one.group).collect(),
            is_complete: self
                .unknown
                .iter()
                .all(|one| !is_own(&one.datacenter) || one.subject.starts_with(PODS)),
        }
    }
}

impl Summary {
    /// Whether the doctor has examined all of the datacenter.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }
}

/// Converts the summary to findings. Without one, warns if the release runs servers and a controller, which could have asked them.
/// `knows_disks` leaves out what [`super::disks`] has reported.
pub fn findings(
    summary: Option<&Summary>,
    datacenter: &str,
    components: &[Component],
    knows_disks: bool,
) -> Vec<Finding> {
    let object = format!("Datacenter {datacenter}");
    let Some(summary) = summary else {
        let is_running = |role: &str| components.iter().any(|one| one.component == role && one.ready > 0);
        let problem =
            "Its state is unknown, because no controller has reported the findings of `praetor doctor`.";
        let remedy = "Run `praetor doctor` in a server's pod. Check the controller's log, and that you may port-forward to it.";
        let could_ask = is_running("server") && is_running("connect-injector");
        return Vec::from_iter(could_ask.then(|| Finding::warning(&object, problem, remedy)));
    };
    let is_known = |one: &&Group| knows_disks && matches!(one.kind.as_str(), "disk-failing" | "disk-filling");
    let finding = |Group { kind, severity, summary, count, affects, next_step }: &Group| {
        let problem = format!("{summary} {affects} ({kind}: {count})");
        let remedy = format!("{next_step} `praetor doctor` has the names and the evidence.");
        match severity.as_str() {
            "critical" => Finding::error(&object, problem, remedy),
            _ => Finding::warning(&object, problem, remedy),
        }
    };
    summary.findings.iter().filter(|one| !is_known(one)).map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnosis::Severity;
    use serde_json::{from_value, json};

    #[test]
    fn the_summary_has_the_datacenters_own_problems_and_no_names() {
        let group = |kind, severity, datacenter| {
            json!({
                "Kind": kind, "Severity": severity, "Datacenter": datacenter, "Summary": "Wrong.", "Count": 2,
                "Occurrences": [{ "Node": "secret", "Evidence": "secret" }], "Affects": "All.", "NextStep": "Repair it.",
            })
        };
        let groups = [
            group("no-leader", "critical", "dc1"),
            group("datacenter-unreachable", "warning", "secret"),
            group("server-down", "critical", "secret"),
            group("server-down", "notice", "dc1"),
            group("pod-stale", "warning", "dc1"),
        ];
        let summary = |subject| {
            let report =
                json!({ "Findings": groups, "Unknown": [{ "Datacenter": "dc1", "Subject": subject }] });
            from_value::<Report>(report).unwrap().summary("DC1")
        };
        let (whole, partial) = (summary("the pods of cluster secret"), summary("the state of secret"));
        assert!(whole.is_complete() && !partial.is_complete());
        assert!(!json!([whole, partial]).to_string().contains("secret"));
        let found = findings(Some(&whole), "dc1", &[], true);
        assert_eq!(
            Vec::from_iter(found.iter().map(|one| one.severity)),
            [Severity::Error, Severity::Warning]
        );
        assert!(found[0].message().starts_with("Wrong. All. (no-leader: 2) Repair it."));
    }

    #[test]
    fn a_missing_summary_is_a_warning_if_the_release_could_have_one() {
        let components = ["server", "connect-injector"].map(|role| {
            let metadata = json!({ "labels": { "component": role } });
            Component::new("Deployment", &json!({ "metadata": metadata, "status": { "readyReplicas": 1 } }))
        });
        assert!(findings(None, "dc1", &components, true)[0].problem.contains("unknown"));
        assert!(findings(None, "dc1", &components[1..], true).is_empty());
    }
}
