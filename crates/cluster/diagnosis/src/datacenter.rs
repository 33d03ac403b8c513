//! Combines the observations of one datacenter.

use crate::{Examined, Finding, Kind, Observation, Unknown, pods, reachability, span};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

const BACKUP_AGE_MAX_S: u64 = 2 * 86_400;

/// The result of asking one agent.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its observation, or why there is none.
    pub result: Result<Observation, String>,
    /// When it was asked, in Unix milliseconds on the asker's clock.
    pub sent_ms: u64,
    /// When the result was known.
    pub received_ms: u64,
}

/// The answers from one datacenter.
#[derive(Clone, Debug)]
pub struct Datacenter {
    /// Its name.
    pub name: Str,
    /// One for each server, and for a client agent that asks.
    pub answers: Vec<Answer>,
}

impl Datacenter {
    fn observations(&self) -> Vec<&Observation> {
        self.answers.iter().filter_map(|answer| answer.result.as_ref().ok()).collect()
    }

    /// The names of its servers, whether they have answered or not.
    fn servers(&self) -> BTreeSet<&Str> {
        let all = self.observations();
        let probed = all.iter().flat_map(|one| &one.probes).map(|probe| &probe.server);
        probed.chain(all.iter().filter(|one| one.is_server).map(|one| &one.node)).collect()
    }

    pub(crate) fn examined(&self) -> Examined {
        let all = self.observations();
        Examined {
            name: self.name.clone(),
            servers: self.servers().len(),
            agents: all.iter().map(|one| one.agents).max().unwrap_or(0),
            last_backup_seconds: all.iter().filter_map(|one| one.backup_age_s).min(),
        }
    }

    /// The most findings of `kind` that an agent has counted without listing them all.
    pub(crate) fn total(&self, kind: Kind) -> usize {
        let totals = self.observations().into_iter().flat_map(|one| &one.totals);
        totals.filter(|(its, _)| *its == kind).map(|(_, total)| *total).max().unwrap_or(0)
    }

    pub(crate) fn unknown(&self) -> Vec<Unknown> {
        let all = self.observations();
        let mut unknown = BTreeSet::from_iter(all.iter().flat_map(|one| one.unknown.iter().cloned()));
        unknown.extend(pods::unknown(&all));
        let down = reachability::down(&all);
        let mut errors = BTreeSet::from_iter(
            self.answers.iter().filter_map(|one| one.result.as_ref().err().map(String::as_str)),
        );
        // The error of a server that is down says nothing about the others.
        for probe in all.iter().flat_map(|one| &one.probes).filter(|probe| down.contains(&probe.server)) {
            if errors.len() > 1 {
                errors.remove(probe.error.as_deref().unwrap_or_default());
            }
        }
        let reason = if errors.is_empty() {
            "no server is known, or the token may ask none".to_owned()
        } else {
            Vec::from_iter(errors).join("; ")
        };
        let is_missing = |server: &&Str| !down.contains(server) && all.iter().all(|one| one.node != **server);
        let missing = Vec::from_iter(self.servers().into_iter().filter(is_missing).map(Str::as_str));
        if !all.iter().any(|one| one.is_server) {
            unknown.insert(("the datacenter".to_owned(), reason));
        } else if !missing.is_empty() {
            unknown.insert((format!("the state of {}", missing.join(", ")), reason));
        } else if !all.iter().any(|one| one.is_leader) {
            unknown.insert((
                "replication, the CA, gateways and peers".to_owned(),
                "no leader has answered".to_owned(),
            ));
        }
        unknown
            .into_iter()
            .map(|(subject, reason)| Unknown { datacenter: self.name.clone(), subject, reason })
            .collect()
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let all = self.observations();
        let mut found = reachability::findings(&all);
        let (down, has_leader) = (reachability::down(&all), all.iter().any(|one| one.has_leader));
        for seen in &all {
            // An agent's own observation is newer and fuller than its gossip tag.
            let is_rumor = |one: &Finding| {
                one.key == crate::tag::NAME
                    && (down.contains(&one.node) || all.iter().any(|other| other.node == one.node))
            };
            let own = seen.findings.iter().filter(|one| !is_rumor(one));
            found.extend(own.map(|one| blamed_on_observer(one, seen, &all).unwrap_or_else(|| one.clone())));
        }
        let uptime_s = |node: &Str| all.iter().find(|one| one.node == *node).map(|one| one.uptime_s);
        let are_probed = self.servers();
        for one in &mut found {
            if one.kind == Kind::ServerDown && are_probed.contains(&one.node) && !down.contains(&one.node) {
                one.age_s = one.age_s.min(uptime_s(&one.node).unwrap_or(u64::MAX));
                one.kind = Kind::GossipUnreachable;
            } else if matches!(one.kind, Kind::NoLeader | Kind::BootstrapWaiting) && has_leader {
                one.kind = Kind::ServerLagging;
            } else if one.kind == Kind::NoLeader {
                one.node = Str::default();
            }
        }
        let mut found = merged(found);
        blame_missing_keys(&mut found);
        let are_all_down = !down.is_empty() && down == are_probed;
        let outage = if are_all_down { Kind::ServerDown } else { Kind::NoLeader };
        let outage_s = found.iter().filter(|one| one.kind == outage).map(|one| one.age_s).min();
        let leader_misses = |node: &Str| {
            found
                .iter()
                .find(|one| one.kind == Kind::ServerLagging && one.node == *node)
                .map_or(0, |one| one.age_s)
        };
        let missed =
            BTreeMap::from_iter(are_probed.iter().map(|node| ((*node).clone(), leader_misses(node))));
        for one in
            found.iter_mut().filter(|one| matches!(one.kind, Kind::ServerDown | Kind::ServerUnreachable))
        {
            one.age_s =
                outage_s.unwrap_or_else(|| one.age_s.max(missed.get(&one.node).copied().unwrap_or(0)));
            one.is_critical = outage_s.is_some();
        }
        found.retain(|one| one.kind != Kind::ServerLagging || !down.contains(&one.node));
        found.extend(pods::findings(&all));
        found.extend(self.old_backup());
        found
            .iter_mut()
            .filter(|one| one.datacenter.is_empty())
            .for_each(|one| one.datacenter = self.name.clone());
        found
    }

    /// Servers do not remember snapshots across a restart, so all of them must have answered and run for long enough.
    fn old_backup(&self) -> Option<Finding> {
        let all = self.observations();
        let ages = Vec::from_iter(
            all.iter().filter(|one| one.is_server).map(|one| one.backup_age_s.unwrap_or(one.uptime_s)),
        );
        let age_s = ages
            .iter()
            .copied()
            .min()
            .filter(|age| *age > BACKUP_AGE_MAX_S && ages.len() == self.servers().len())?;
        Some(Finding::new(
            Kind::BackupOld,
            "",
            format!("No server has served a snapshot in the last {}.", span(age_s)),
        ))
    }
}

/// An agent that cannot decrypt gossip and also reaches no server's gossip port lacks the key. Otherwise it is the sender that does.
fn blame_missing_keys(found: &mut Vec<Finding>) {
    let is_effect = |one: &Finding| {
        one.kind == Kind::NotJoined || (one.kind == Kind::GossipUnreachable && one.key == "outbound")
    };
    let nodes = |is_meant: &dyn Fn(&Finding) -> bool| {
        BTreeSet::from_iter(found.iter().filter(|one| is_meant(one)).map(|one| one.node.clone()))
    };
    let keyless = &nodes(&is_effect) & &nodes(&|one| one.kind == Kind::GossipKeyMismatch);
    found.retain(|one| !(is_effect(one) && keyless.contains(&one.node)));
    for one in
        found.iter_mut().filter(|one| one.kind == Kind::GossipKeyMismatch && keyless.contains(&one.node))
    {
        one.is_critical = true;
        one.evidence += " It cannot gossip with the servers, so its own key is the wrong one.";
    }
}

/// A datacenter is not unreachable while another server reaches it.
fn blamed_on_observer(one: &Finding, observer: &Observation, all: &[&Observation]) -> Option<Finding> {
    let is_reached = || all.iter().any(|other| other.reaches.contains(&one.datacenter));
    (one.kind == Kind::DatacenterUnreachable && is_reached()).then(|| {
        let evidence = format!("Outbound to {}, which other servers reach. {}", one.datacenter, one.evidence);
        Finding {
            age_s: one.age_s,
            ..Finding::new(Kind::ServerUnreachable, &observer.node, evidence).keyed(&one.datacenter)
        }
    })
}

/// Merges the findings that several agents have made. The first evidence and the highest age stay.
pub(crate) fn merged(findings: Vec<Finding>) -> Vec<Finding> {
    let mut by_identity = BTreeMap::<_, Finding>::new();
    for finding in findings {
        let age_s = finding.age_s;
        let kept = by_identity.entry(finding.identity()).or_insert(finding);
        kept.age_s = kept.age_s.max(age_s);
    }
    by_identity.into_values().collect()
}
