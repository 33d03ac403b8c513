//! What one agent knows. It travels as JSON, so that releases can add fields.

use crate::{Kind, Severity, pods};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeMap};
use types::{Str, Tenancy};

/// The patience of a finding that its circumstances make critical.
const CRITICAL_PATIENCE_S: u64 = 15;
/// The findings of one kind that an observation lists when it is sent.
const LISTED_MAX: usize = 50;

/// One problem in one place.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// What is wrong.
    pub kind: Kind,
    /// The datacenter that has the problem, if it is not the observer's.
    pub datacenter: Str,
    /// The node that has it; empty for a whole datacenter.
    pub node: Str,
    /// The partition of the node, and the namespace of the service.
    pub tenancy: Tenancy,
    /// The service that the evidence is about, if any. A reader needs `service:read` on it.
    pub service: Str,
    /// Distinguishes findings that are otherwise in the same place.
    pub key: Str,
    /// What was seen.
    pub evidence: String,
    /// For how many seconds it is known to have lasted.
    pub age_s: u64,
    /// Whether it is critical, whatever its kind.
    pub is_critical: bool,
    /// How many further findings of its kind and node it stands for.
    pub more: usize,
}

/// What stays the same while a finding lasts.
pub(crate) type Identity = (Kind, Str, Str, Tenancy, Str, Str);

impl Finding {
    /// A finding about a node, or with an empty name about the observer's datacenter.
    pub fn new(kind: Kind, node: &str, evidence: impl Into<String>) -> Self {
        Self {
            kind,
            datacenter: Str::default(),
            node: Str::new(node),
            tenancy: Tenancy::default(),
            service: Str::default(),
            key: Str::default(),
            evidence: evidence.into(),
            age_s: 0,
            is_critical: false,
            more: 0,
        }
    }

    /// Sets [`Self::tenancy`] and [`Self::service`].
    pub fn about(self, tenancy: &Tenancy, service: &str) -> Self {
        Self { tenancy: tenancy.clone(), service: Str::new(service), ..self }
    }

    /// Sets [`Self::key`].
    pub fn keyed(self, key: &str) -> Self {
        Self { key: Str::new(key), ..self }
    }

    pub(crate) fn count(&self) -> usize {
        self.more.saturating_add(1)
    }

    pub(crate) fn identity(&self) -> Identity {
        let Self { kind, datacenter, node, tenancy, service, key, .. } = self.clone();
        (kind, datacenter, node, tenancy, service, key)
    }

    /// The severity that it has if it lasts.
    pub(crate) fn eventual_severity(&self) -> Severity {
        if self.is_critical { Severity::Critical } else { self.kind.described().severity }
    }

    pub(crate) fn severity(&self) -> Severity {
        let patience_s = self.kind.described().patience_s;
        let patience_s = if self.is_critical { patience_s.min(CRITICAL_PATIENCE_S) } else { patience_s };
        if self.age_s < patience_s { Severity::Notice } else { self.eventual_severity() }
    }
}

/// One of a server's TCP ports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Protocol {
    Rpc,
    Gossip,
}

/// One attempt to reach a server.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Probe {
    /// The server's name.
    pub server: Str,
    /// The port's purpose.
    pub protocol: Protocol,
    /// The address that was dialed.
    pub address: Str,
    /// Why it has failed, if it has.
    pub error: Option<String>,
    /// For how many seconds such probes have failed without a pause.
    pub failing_s: u64,
}

/// What one agent knows.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Observation {
    /// The agent's name.
    pub node: Str,
    /// Whether it is a server.
    pub is_server: bool,
    /// Whether it leads with a quorum, or hears from a leader.
    pub has_leader: bool,
    /// Whether it has made the findings that only a leader can.
    pub is_leader: bool,
    /// Its wall clock, in Unix milliseconds.
    pub now_ms: u64,
    /// Seconds since it started.
    pub uptime_s: u64,
    /// The live agents that it knows.
    pub agents: usize,
    /// Seconds since it last served a whole snapshot.
    pub backup_age_s: Option<u64>,
    /// Its attempts to reach the other servers.
    pub probes: Vec<Probe>,
    /// The other datacenters that it reaches.
    pub reaches: Vec<Str>,
    /// What its own state shows.
    pub findings: Vec<Finding>,
    /// What the controllers of Kubernetes releases have reported to it.
    pub audits: Vec<pods::Held>,
    /// The partition and ID of each Kubernetes cluster that has nodes in the catalog. Only the leader lists them.
    pub clusters: Vec<(Str, Str)>,
    /// The number of findings of each kind about its datacenter, where not all are listed.
    pub totals: Vec<(Kind, usize)>,
    /// What it could not examine, or the reader may not see: the subject and the reason.
    pub unknown: Vec<(String, String)>,
}

impl Observation {
    /// Keeps the most severe findings of each kind, and counts the others, so that a wide failure does not make the observation large.
    pub fn shorten(&mut self) {
        pods::shorten(&mut self.audits, LISTED_MAX);
        self.findings.sort_by_cached_key(|one| (Reverse(one.severity()), one.identity()));
        let mut counts = BTreeMap::<Kind, (usize, usize)>::new();
        self.findings.retain(|one| {
            !one.datacenter.is_empty() || {
                let (findings, total) = counts.entry(one.kind).or_default();
                (*findings, *total) = (*findings + 1, total.saturating_add(one.count()));
                *findings <= LISTED_MAX
            }
        });
        let shortened = counts.into_iter().filter(|(_, (findings, _))| *findings > LISTED_MAX);
        self.totals = shortened.map(|(kind, (_, total))| (kind, total)).collect();
    }
}
