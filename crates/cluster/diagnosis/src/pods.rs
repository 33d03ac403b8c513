//! The problems of pods, which the controller of each Kubernetes release reports to any server every 15 s.
//!
//! A server keeps a report in memory for a minute, and the youngest one among the servers counts. A cluster that has nodes in the
//! catalog but no report is unknown.

use crate::{Finding, Kind, Observation};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};
use types::{Str, Tenancy};

/// The node metadata with which a controller marks the nodes of its cluster.
pub const CLUSTER_META: &str = "k8s-cluster-id";
const LIFETIME_MS: u64 = 60_000;
/// The releases whose reports a server keeps.
const RELEASES_MAX: usize = 256;
/// The pods that are kept of each list of a report.
const PODS_MAX: usize = 10;
const NAME_CHARS_MAX: usize = 320;
const MESSAGE_CHARS_MAX: usize = 600;

/// The body of `PUT /v1/operator/doctor/pods`.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Audit {
    /// The cluster's ID, as in [`CLUSTER_META`].
    pub cluster: String,
    /// The Helm release, as `namespace/name`.
    pub release: String,
    /// The pods whose proxy does not follow its configuration.
    pub stale: Pods,
    /// The pods with another problem.
    pub other: Pods,
    /// The number of sidecars that did not answer the controller.
    pub unreachable: usize,
}

/// Some pods, and how many there are in all.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(missing_docs, reason = "fields are those of the API")]
pub struct Pods {
    pub count: usize,
    pub pods: Vec<Pod>,
}

/// A pod with a problem.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Pod {
    /// Its Kubernetes namespace and name.
    pub pod: String,
    /// Its Consul namespace.
    pub namespace: String,
    /// The problem and its remedy.
    pub message: String,
}

/// An audit that a server holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Held {
    /// The partition of the release.
    pub partition: Str,
    /// Milliseconds since it arrived.
    pub age_ms: u64,
    /// The audit.
    pub audit: Audit,
}

/// The audits that one server has received. Times are milliseconds on a monotonic clock.
#[derive(Default, Debug)]
pub struct Audits(BTreeMap<(Str, String, String), (u64, Audit)>);

fn clip(text: &mut String, chars_max: usize) {
    *text = text.chars().take(chars_max).map(|c| if c.is_control() { ' ' } else { c }).collect();
}

impl Audits {
    /// Replaces the audit of a release. Returns false if too many other releases report.
    #[must_use]
    pub fn insert(&mut self, partition: &str, mut audit: Audit, now_ms: u64) -> bool {
        clip(&mut audit.cluster, NAME_CHARS_MAX);
        clip(&mut audit.release, NAME_CHARS_MAX);
        for list in [&mut audit.stale, &mut audit.other] {
            list.count = list.count.max(list.pods.len());
            list.pods = Vec::from_iter(list.pods.iter().take(PODS_MAX).cloned());
            for pod in &mut list.pods {
                clip(&mut pod.pod, NAME_CHARS_MAX);
                clip(&mut pod.namespace, NAME_CHARS_MAX);
                clip(&mut pod.message, MESSAGE_CHARS_MAX);
            }
        }
        self.expire(now_ms);
        let key = (Str::new(partition), audit.cluster.clone(), audit.release.clone());
        let has_room = self.0.len() < RELEASES_MAX || self.0.contains_key(&key);
        if has_room {
            self.0.insert(key, (now_ms, audit));
        }
        has_room
    }

    /// The audits that have not expired.
    pub fn current(&mut self, now_ms: u64) -> Vec<Held> {
        self.expire(now_ms);
        Vec::from_iter(self.0.iter().map(|((partition, ..), (arrived_ms, audit))| Held {
            partition: partition.clone(),
            age_ms: now_ms.saturating_sub(*arrived_ms),
            audit: audit.clone(),
        }))
    }

    fn expire(&mut self, now_ms: u64) {
        self.0.retain(|_, (arrived_ms, _)| now_ms.saturating_sub(*arrived_ms) < LIFETIME_MS);
    }
}

impl Held {
    /// Removes the pods of the namespaces that are not `readable`, and then the count of unlisted pods. Returns whether any were removed.
    pub fn restrict(&mut self, readable: impl Fn(&Tenancy) -> bool) -> bool {
        let mut has_hidden = false;
        for list in [&mut self.audit.stale, &mut self.audit.other] {
            let listed = list.pods.len();
            list.pods.retain(|pod| readable(&Tenancy::new(&self.partition, &pod.namespace)));
            if list.pods.len() < listed {
                (list.count, has_hidden) = (list.pods.len(), true);
            }
        }
        has_hidden
    }

    fn findings(&self, kind: Kind, list: &Pods) -> Vec<Finding> {
        let Audit { cluster, release, .. } = &self.audit;
        let finding = |name: &str, evidence: String| {
            let key = format!("{cluster} {release} {name}");
            Finding::new(kind, "", evidence).about(&Tenancy::new(&self.partition, ""), "").keyed(&key)
        };
        let listed =
            list.pods.iter().map(|one| finding(&one.pod, format!("Pod {}: {}", one.pod, one.message)));
        let mut found = Vec::from_iter(listed);
        let unlisted = list.count.saturating_sub(found.len());
        match found.last_mut() {
            Some(last) => last.more = unlisted,
            None if unlisted > 0 => {
                let evidence = format!("{unlisted} pods of the release {release} in the cluster {cluster}.");
                found.push(Finding { more: unlisted - 1, ..finding("", evidence) });
            }
            None => {}
        }
        found
    }
}

/// Lists at most `pods_max` pods in all, and only counts the others.
pub(crate) fn shorten(all: &mut [Held], mut pods_max: usize) {
    for list in all.iter_mut().flat_map(|held| [&mut held.audit.stale, &mut held.audit.other]) {
        list.pods.truncate(pods_max);
        pods_max -= list.pods.len();
    }
}

/// The youngest audit of each release.
fn youngest<'a>(all: &[&'a Observation]) -> Vec<&'a Held> {
    let mut held = Vec::from_iter(all.iter().flat_map(|one| &one.audits));
    held.sort_by_key(|one| Reverse(one.age_ms));
    let by_release =
        held.into_iter().map(|one| ((&one.partition, &one.audit.cluster, &one.audit.release), one));
    BTreeMap::from_iter(by_release).into_values().collect()
}

pub(crate) fn findings(all: &[&Observation]) -> Vec<Finding> {
    let of = |held: &Held| {
        [held.findings(Kind::PodStale, &held.audit.stale), held.findings(Kind::PodProblem, &held.audit.other)]
            .concat()
    };
    youngest(all).into_iter().flat_map(of).collect()
}

/// The clusters whose pods were not all examined: the subject and the reason.
pub(crate) fn unknown(all: &[&Observation]) -> Vec<(String, String)> {
    let subject = |cluster: &str| format!("the pods of the Kubernetes cluster {cluster}");
    let held = youngest(all);
    let is_silent = |(partition, cluster): &&(Str, Str)| {
        held.iter().all(|one| one.partition != *partition || one.audit.cluster != cluster.as_str())
    };
    let reason = "its controller has not reported in the last minute; run `praetor k8s status`";
    let silent = all.iter().flat_map(|one| &one.clusters).filter(is_silent);
    let partial = held.iter().filter(|one| one.audit.unreachable > 0).map(|one| {
        (
            subject(&one.audit.cluster),
            format!("{} sidecars do not answer the controller", one.audit.unreachable),
        )
    });
    silent.map(|(_, cluster)| (subject(cluster), reason.to_owned())).chain(partial).collect()
}
