//! Turns the problems of pods that are outside the mesh or out of date into events and metrics.

use super::{Finding, Severity};
use crate::{
    install::Install,
    registration::{Notice, PodRef},
    sidecar::report::Cause,
};
use exposition::{Family, Labels};
use serde_json::{Value, json};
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
/// The problems of each kind that the report to the servers lists, and the characters of each message.
const REPORTED_MAX: usize = 10;
const MESSAGE_CHARS_MAX: usize = 600;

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
    /// The proxy is disconnected from the servers, or cannot log in.
    Disconnected,
    /// The proxy reaches the servers, but gets no updates.
    ConfigStale,
    /// The proxy has rejected a part of its configuration.
    ConfigRejected,
    /// The pod was created with settings with which its proxy no longer follows its configuration.
    SettingsOutdated,
    /// The pod was created with settings with which its proxy follows only for now.
    RecreationDue,
    /// The sidecar's CA bundle differs from the release's.
    CaOutdated,
}

impl Reason {
    const ALL: [Self; 11] = [
        Self::SidecarMissing,
        Self::RegistrationFailed,
        Self::PortsOutdated,
        Self::PortUnreachable,
        Self::SidecarOutdated,
        Self::Disconnected,
        Self::ConfigStale,
        Self::ConfigRejected,
        Self::SettingsOutdated,
        Self::RecreationDue,
        Self::CaOutdated,
    ];

    pub(super) fn of(cause: Cause) -> Self {
        match cause {
            Cause::Unreachable | Cause::Login | Cause::LoginRefused => Self::Disconnected,
            Cause::Unregistered | Cause::Denied | Cause::Unconfigured => Self::ConfigStale,
            Cause::Rejected => Self::ConfigRejected,
        }
    }

    /// Whether the proxy does not follow its configuration.
    fn is_stale(self) -> bool {
        matches!(self, Self::Disconnected | Self::ConfigStale | Self::ConfigRejected | Self::SettingsOutdated)
    }

    /// The name used as the event reason and as the metric label.
    fn name(self) -> &'static str {
        match self {
            Self::SidecarMissing => "MeshSidecarMissing",
            Self::RegistrationFailed => "MeshRegistrationFailed",
            Self::PortsOutdated => "MeshPortsOutdated",
            Self::PortUnreachable => "MeshPortUnreachable",
            Self::SidecarOutdated => "MeshSidecarOutdated",
            Self::Disconnected => "MeshDisconnected",
            Self::ConfigStale => "MeshConfigStale",
            Self::ConfigRejected => "MeshConfigRejected",
            Self::SettingsOutdated => "MeshSettingsOutdated",
            Self::RecreationDue => "MeshRecreationDue",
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
    /// Records a finding. Only the first finding per pod and reason is kept. A brief outage is ignored, because a server restart causes one.
    pub fn add(&mut self, pod: &PodRef, reason: Reason, finding: &Finding) {
        if reason.is_stale() && finding.severity == Severity::Warning {
            return;
        }
        self.problems.entry((pod.uid.clone(), reason)).or_insert_with(|| Notice {
            pod: pod.clone(),
            warning: true,
            reason: reason.name(),
            message: finding.message(),
        });
    }

    /// Records a finding of [`super::pods::Diagnoser::outdated_settings`].
    pub fn add_outdated_settings(&mut self, pod: &PodRef, finding: &Finding) {
        let reason = match finding.severity {
            Severity::Error => Reason::SettingsOutdated,
            Severity::Warning => Reason::RecreationDue,
        };
        self.add(pod, reason, finding);
    }

    /// The body of `PUT /v1/operator/doctor/pods`. A pod counts once, with its first problem, or the one that makes its proxy stale.
    pub fn report(&self, cluster: &str, install: &Install) -> Value {
        let mut pods = BTreeMap::new();
        for ((uid, reason), notice) in &self.problems {
            let rank = (*reason == Reason::SettingsOutdated, reason.is_stale());
            let kept = pods.entry(uid).or_insert((rank, notice));
            if rank > kept.0 {
                *kept = (rank, notice);
            }
        }
        let list = |is_stale: bool| {
            let all = pods.values().filter(|((_, stale), _)| *stale == is_stale);
            let listed = all.clone().take(REPORTED_MAX).map(|(_, Notice { pod, message, .. })| {
                json!({
                    "Pod": format!("{}/{}", pod.namespace, pod.name),
                    "Namespace": install.namespaces.of(&pod.namespace),
                    "Message": String::from_iter(message.chars().take(MESSAGE_CHARS_MAX)),
                })
            });
            json!({ "Count": all.count(), "Pods": Vec::from_iter(listed) })
        };
        json!({
            "Cluster": cluster,
            "Release": format!("{}/{}", install.namespace, install.release),
            "Stale": list(true),
            "Other": list(false),
            "Unreachable": self.unreachable,
        })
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
    fn the_report_lists_some_pods_and_counts_each_once() {
        let mut audit = audit(REPORTED_MAX + 5);
        let pod = PodRef { namespace: "shop".into(), name: "web-0".into(), uid: "0".into() };
        audit.add(&pod, Reason::Disconnected, &Finding::error("", "No connection.", ""));
        audit.add_outdated_settings(&pod, &Finding::error("", "No TLS.", "Recreate it."));
        let brief = PodRef { uid: "brief".into(), ..pod };
        audit.add(&brief, Reason::ConfigStale, &Finding::warning("", "For 2 s.", ""));
        let namespaces = crate::install::NamespaceMapping::Mirror { prefix: "k-".to_owned() };
        let report = audit.report("c", &Install { namespaces, ..Install::default() });
        let stale = json!({ "Pod": "shop/web-0", "Namespace": "k-shop", "Message": "No TLS. Recreate it." });
        assert_eq!(report["Stale"], json!({ "Count": 1, "Pods": [stale] }));
        assert_eq!(report["Other"]["Count"], REPORTED_MAX + 4);
        assert_eq!(report["Other"]["Pods"].as_array().unwrap().len(), REPORTED_MAX);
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
