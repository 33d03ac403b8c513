//! Turns the problems of pods that are outside the mesh or out of date into events and metrics.

use super::Finding;
use crate::registration::{Notice, PodRef};
use exposition::{Family, Labels};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use types::Str;

/// The controller endpoint that returns a JSON array with the UIDs of the pods that cannot be registered.
pub const REFUSED_PATH: &str = "/praetor/refused";
/// The interval at which an event is reposted. Kubernetes retains events for an hour by default.
const REPEAT: Duration = Duration::from_secs(30 * 60);
/// The maximum number of events per audit. The rest are posted by later audits.
pub const EVENTS_MAX: usize = 256;
/// The maximum number of per-pod metric series.
const SERIES_MAX: usize = 10_000;

/// The kind of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The pod should have a sidecar, and has none.
    SidecarMissing,
    /// The controller or the servers refuse to register the pod.
    RegistrationFailed,
    /// The ports that bypass the proxy differ from the ports that Services currently expose.
    PortsOutdated,
    /// The application does not listen on the address that the proxy connects to.
    PortUnreachable,
    /// The sidecar is too old to report its state.
    SidecarOutdated,
    /// The proxy is disconnected from the servers.
    Disconnected,
    /// The sidecar's CA bundle differs from the release's.
    CaOutdated,
}

impl Reason {
    const ALL: [Self; 7] = [
        Self::SidecarMissing,
        Self::RegistrationFailed,
        Self::PortsOutdated,
        Self::PortUnreachable,
        Self::SidecarOutdated,
        Self::Disconnected,
        Self::CaOutdated,
    ];

    /// The name used as the event reason and as the metric label.
    fn name(self) -> &'static str {
        match self {
            Self::SidecarMissing => "MeshSidecarMissing",
            Self::RegistrationFailed => "MeshRegistrationFailed",
            Self::PortsOutdated => "MeshPortsOutdated",
            Self::PortUnreachable => "MeshPortUnreachable",
            Self::SidecarOutdated => "MeshSidecarOutdated",
            Self::Disconnected => "MeshDisconnected",
            Self::CaOutdated => "MeshCaOutdated",
        }
    }
}

/// The result of one pass over all pods.
#[derive(Debug, Default)]
pub struct Audit {
    /// Keyed by pod UID and reason.
    problems: BTreeMap<(Str, Reason), Notice>,
    /// The number of sidecars that did not respond, and whose state is therefore unknown.
    pub unreachable: usize,
    /// Whether the controller reported which pods it refuses to register. If not, the number of refused pods is unknown rather than zero.
    pub knows_refusals: bool,
}

impl Audit {
    /// Records a finding. Only the first finding per pod and reason is kept.
    pub fn add(&mut self, pod: &PodRef, reason: Reason, finding: &Finding) {
        self.problems.entry((pod.uid.clone(), reason)).or_insert_with(|| Notice {
            pod: pod.clone(),
            warning: true,
            reason: reason.name(),
            message: finding.message(),
        });
    }

    /// Records the registration controller's event for a rejected pod.
    pub fn add_refusal(&mut self, notice: &Notice) {
        self.problems.insert((notice.pod.uid.clone(), Reason::RegistrationFailed), notice.clone());
    }

    /// Renders the result in the Prometheus text format.
    pub fn metrics(&self, unix_seconds: u64) -> String {
        let mut out = String::new();
        let labels = |notice: &Notice| {
            let PodRef { namespace, name, .. } = &notice.pod;
            Labels::new(&[("namespace", namespace), ("pod", name), ("reason", notice.reason)])
        };
        let mut family = gauge(&mut out, "pod_problem", "A pod is outside the mesh or out of date.");
        // Deduplicate the series: a pod that is recreated during the audit can be listed twice.
        for labels in self.problems.values().take(SERIES_MAX).map(labels).collect::<BTreeSet<_>>() {
            family.series(&labels, 1);
        }
        let mut family = gauge(&mut out, "problem_pods", "Pods that are outside the mesh or out of date.");
        for reason in Reason::ALL {
            if self.knows_refusals || reason != Reason::RegistrationFailed {
                let pods = self.problems.keys().filter(|(_, found)| *found == reason).count();
                family.series(&Labels::new(&[("reason", reason.name())]), pods);
            }
        }
        gauge(&mut out, "unreachable_sidecars", "Sidecars whose state is unknown.").value(self.unreachable);
        gauge(&mut out, "audit_timestamp_seconds", "When all pods were last checked.").value(unix_seconds);
        out
    }
}

fn gauge<'a>(out: &'a mut String, name: &str, help: &str) -> Family<'a> {
    Family::new(out, format!("praetor_k8s_{name}"), "gauge", help)
}

/// The time of the last event posted for each current problem.
#[derive(Debug, Default)]
pub struct Posted(BTreeMap<(Str, Reason), Duration>);

impl Posted {
    /// Returns up to `room` events to post at the monotonic time `now`: new problems first, then repeats.
    pub fn due(&mut self, audit: &Audit, now: Duration, room: usize) -> Vec<Notice> {
        self.0.retain(|key, _| audit.problems.contains_key(key));
        let mut due: Vec<_> =
            audit.problems.iter().map(|problem| (self.0.get(problem.0).copied(), problem)).collect();
        due.retain(|(posted, _)| posted.is_none_or(|posted| now.saturating_sub(posted) >= REPEAT));
        due.sort_by_key(|(posted, _)| *posted);
        due.truncate(room);
        self.0.extend(due.iter().map(|(_, (key, _))| ((*key).clone(), now)));
        due.into_iter().map(|(_, (_, notice))| notice.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn audit(pods: usize) -> Audit {
        let mut audit = Audit::default();
        for n in 0..pods {
            let pod = PodRef {
                namespace: "shop".into(),
                name: format!("web-{n}").into(),
                uid: n.to_string().into(),
            };
            audit.add(&pod, Reason::SidecarMissing, &Finding::error("", "No sidecar.", "Recreate it."));
        }
        audit
    }

    #[test]
    fn a_problem_has_one_event_until_that_expires_or_the_problem_returns() {
        let mut posted = Posted::default();
        let mut due =
            |pods, seconds| posted.due(&audit(pods), Duration::from_secs(seconds), EVENTS_MAX).len();
        let many = EVENTS_MAX + 3;
        assert_eq!([due(many, 0), due(many, 60), due(many, 120)], [EVENTS_MAX, 3, 0]);
        assert_eq!([due(1, 180), due(2, 240), due(2, 1800), due(2, 1860)], [0, 1, 1, 0]);
    }

    #[test]
    fn the_metrics_name_a_bounded_number_of_pods_and_count_all() {
        let text = audit(SERIES_MAX + 1).metrics(7);
        assert_eq!(text.matches("praetor_k8s_pod_problem{").count(), SERIES_MAX);
        assert!(!text.contains("MeshRegistrationFailed"));
        for line in [
            "praetor_k8s_pod_problem{namespace=\"shop\",pod=\"web-0\",reason=\"MeshSidecarMissing\"} 1",
            "praetor_k8s_problem_pods{reason=\"MeshSidecarMissing\"} 10001",
            "praetor_k8s_problem_pods{reason=\"MeshDisconnected\"} 0",
            "praetor_k8s_audit_timestamp_seconds 7",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}");
        }
    }
}
