//! Findings about the proxies that this agent configures.

use crate::agent::Agent;
use checks::Key;
use diagnosis::{Finding, Kind};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn findings(agent: &Agent) -> Vec<Finding> {
    let node = agent.base.config.load().node.name.clone();
    let connected = agent.xds.get().map(xds::Xds::proxies).unwrap_or_default();
    let mut found = Vec::from_iter(connected.iter().filter_map(|proxy| {
        let (kind, evidence) = match proxy.refused.first() {
            Some(part) => {
                (Kind::ProxyRejected, format!("{}: {} {}: {}", proxy.id, part.kind, part.name, part.why))
            }
            None if proxy.current => return None,
            None => {
                (Kind::ProxyStale, format!("{} is connected, but lacks its current configuration.", proxy.id))
            }
        };
        let service = if proxy.service.is_empty() { &proxy.id } else { &proxy.service };
        Some(Finding::new(kind, &proxy.node, evidence).about(&proxy.tenancy, service).keyed(&proxy.id))
    }));
    // A proxy that has lost its stream goes on serving, so its checks pass. One that never had a stream may have another control plane.
    let now = BTreeSet::from_iter(connected.iter().map(|proxy| (proxy.tenancy.clone(), proxy.id.clone())));
    let mut known = agent.doctor.proxies.lock();
    known.extend(now.iter().cloned());
    known.retain(|(tenancy, id)| agent.local.service(&Key::new(tenancy, id)).is_some());
    let lost = BTreeSet::from_iter(known.difference(&now).cloned());
    let mut health = BTreeMap::new();
    for tenancy in BTreeSet::from_iter(lost.iter().map(|(tenancy, _)| tenancy)) {
        for check in agent.local.checks_in(tenancy).values() {
            if let Some(proxy) = lost.get(&(tenancy.clone(), check.service_id.0.clone())) {
                let (_, passes) = health.entry(proxy).or_insert((check.service_name.clone(), true));
                *passes &= check.status == "passing";
            }
        }
    }
    for ((tenancy, id), (service, _)) in health.into_iter().filter(|(_, (_, passes))| *passes) {
        let evidence = format!("{id} passes its checks, but is no longer connected to its agent.");
        found.push(Finding::new(Kind::ProxyStale, &node, evidence).about(tenancy, &service).keyed(id));
    }
    found
}
