//! Findings that gossip shows: failed members, their own findings, their releases, and other datacenters.

use crate::{agent::Agent, federation_view};
use diagnosis::{Finding, Kind, tag};
use membership::members::partitions::node_name;
use std::collections::{BTreeMap, BTreeSet};
use types::member::MemberStatus;

pub(super) fn findings(agent: &Agent) -> Vec<Finding> {
    let (config, all) = (agent.base.config.load(), agent.gossip.members.all());
    let (mut found, mut builds) = (Vec::new(), BTreeMap::<_, usize>::new());
    let has_failed = all.iter().any(|member| member.status == MemberStatus::Failed);
    let alive = all.iter().filter(|member| has_failed && member.status == MemberStatus::Alive);
    let live = BTreeSet::from_iter(alive.map(|member| member.addr));
    // Client agents leave each other to the servers.
    for member in all.iter().filter(|member| config.server || member.server().is_some()) {
        let (name, tenancy) = (node_name(member), member.tenancy());
        if member.status == MemberStatus::Failed {
            let twin =
                live.get(&member.addr).map(|address| format!("A live agent advertises {address} too."));
            found.extend(
                twin.map(|evidence| Finding::new(Kind::DuplicateAddress, name, evidence).about(&tenancy, "")),
            );
            let kind = if member.server().is_some() { Kind::ServerDown } else { Kind::NodeFailed };
            found.push(
                Finding::new(kind, name, format!("Gossip lists {} as failed.", member.addr))
                    .about(&tenancy, ""),
            );
        } else if member.status == MemberStatus::Alive {
            *builds.entry(member.tag("build")).or_default() += 1;
            if config.server && (name != config.node.name.as_str() || !tenancy.is_default()) {
                found.extend(tag::decode(member.tag(tag::NAME), name, tenancy.partition()));
            }
        }
    }
    if builds.len() > 1 && config.server {
        let counts =
            Vec::from_iter(builds.iter().map(|(build, count)| format!("{count} with {}", release(build))));
        found.push(Finding::new(Kind::MixedVersions, "", format!("{}.", counts.join(", "))));
    }
    found.extend(of_federation(agent));
    found
}

/// The release in a `build` tag, which has its three digits without dots.
fn release(build: &str) -> String {
    let digits = build.split_once(":praetor").map(|(_, digits)| digits.as_bytes());
    match digits {
        Some(&[major, minor, patch]) => [major, b'.', minor, b'.', patch].map(char::from).iter().collect(),
        _ => build.to_owned(),
    }
}

/// The other datacenters that this server reaches.
pub(super) fn reached(agent: &Agent) -> Vec<types::Str> {
    let Some(server) = &agent.server else { return Vec::new() };
    let view = federation_view::view(&agent.base, &agent.gossip, server, &agent.doctor.datacenters);
    view.datacenters.iter().filter(|one| one.reachable).map(|one| one.name.clone()).collect()
}

fn of_federation(agent: &Agent) -> Vec<Finding> {
    let Some(server) = &agent.server else { return Vec::new() };
    let view = federation_view::view(&agent.base, &agent.gossip, server, &agent.doctor.datacenters);
    let wan = agent.gossip.wan.as_ref();
    let members = wan.map(gossip_driver::GossipHandle::members).unwrap_or_default();
    // A secondary whose servers have all left was removed on purpose.
    let lost =
        view.datacenters.iter().filter(|one| !one.reachable && (one.servers > 0 || one.name == view.primary));
    let mut found = Vec::from_iter(lost.map(|one| {
        let its = members.iter().filter(|member| member.tag("dc").eq_ignore_ascii_case(&one.name));
        let servers =
            Vec::from_iter(its.map(|member| format!("{} ({})", member.name, member.status.as_str())));
        let failing = one.gateways.iter().filter(|gateway| gateway.failures > 0);
        let mut parts = vec![format!("{} does not reach it: {}", view.datacenter, one.last_error)];
        parts.extend((!servers.is_empty()).then(|| format!("Its servers: {}", servers.join(", "))));
        parts.extend(wan.and_then(gossip_driver::GossipHandle::join_failure).filter(|_| servers.is_empty()));
        parts.extend(failing.map(|gateway| format!("Gateway {}: {}", gateway.address, gateway.last_error)));
        let finding = Finding::new(Kind::DatacenterUnreachable, "", parts.join(". ")).keyed(&view.datacenter);
        Finding { datacenter: one.name.clone(), ..finding }
    }));
    for one in view.replication.iter().filter(|one| !one.healthy) {
        let kind = if one.kind == "deletions" { Kind::ReplicationHeld } else { Kind::ReplicationFailing };
        let error = if one.last_error.is_empty() { "it has not succeeded yet" } else { &one.last_error };
        found.push(Finding::new(kind, &view.node, format!("{}: {error}", one.kind)).keyed(&one.kind));
    }
    found
}
