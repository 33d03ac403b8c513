//! Decides from all agents' probes which server is down, and whose port is blocked in which direction.

use crate::{Finding, Kind, Observation, Probe, Protocol};
use std::collections::{BTreeMap, BTreeSet};
use types::Str;

type Attempt<'a> = (&'a Observation, &'a Probe);

fn attempts<'a>(all: &[&'a Observation]) -> impl Iterator<Item = Attempt<'a>> {
    all.iter().flat_map(|from| from.probes.iter().map(move |probe| (*from, probe)))
}

/// The servers that neither reported nor answered any probe.
pub(crate) fn down<'a>(all: &[&'a Observation]) -> BTreeSet<&'a Str> {
    let is_up = |server: &Str| {
        all.iter().any(|one| one.node == *server)
            || attempts(all).any(|(_, probe)| probe.server == *server && probe.error.is_none())
    };
    attempts(all).map(|(_, probe)| &probe.server).filter(|server| !is_up(server)).collect()
}

fn names<'a>(all: impl Iterator<Item = &'a Str>) -> String {
    Vec::from_iter(BTreeSet::from_iter(all.map(Str::as_str))).join(", ")
}

fn longest(failed: &[Attempt<'_>]) -> u64 {
    failed.iter().map(|(_, probe)| probe.failing_s).max().unwrap_or(0)
}

fn cause(failed: &[Attempt<'_>]) -> String {
    let first = failed.first().map(|(_, probe)| probe);
    first
        .map(|probe| format!("{}: {}", probe.address, probe.error.as_deref().unwrap_or_default()))
        .unwrap_or_default()
}

pub(crate) fn findings(all: &[&Observation]) -> Vec<Finding> {
    let down = down(all);
    let doubt = if all.len() == 1 {
        ". Only this agent has answered, so it may be the one that is cut off: ask another."
    } else {
        ""
    };
    let mut found = Vec::from_iter(down.iter().map(|server| {
        let failed = Vec::from_iter(attempts(all).filter(|(_, probe)| probe.server == **server));
        let observers = names(failed.iter().map(|(from, _)| &from.node));
        Finding {
            age_s: longest(&failed),
            ..Finding::new(
                Kind::ServerDown,
                server,
                format!("None of its ports answers {observers}. {}{doubt}", cause(&failed)),
            )
        }
    }));
    for (protocol, kind) in
        [(Protocol::Rpc, Kind::ServerUnreachable), (Protocol::Gossip, Kind::GossipUnreachable)]
    {
        let made =
            attempts(all).filter(|(_, probe)| probe.protocol == protocol && !down.contains(&probe.server));
        found.extend(blocked(all, &Vec::from_iter(made), kind));
    }
    found
}

/// Blames an agent that reaches none of several servers, or a client that alone fails, and otherwise the server that is not reached.
fn blocked(all: &[&Observation], made: &[Attempt<'_>], kind: Kind) -> Vec<Finding> {
    let (mut found, mut by_server) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for from in all {
        let own = || made.iter().copied().filter(|(other, _)| other.node == from.node);
        let failed = Vec::from_iter(own().filter(|(_, probe)| probe.error.is_some()));
        let others_fail = |server| {
            made.iter()
                .any(|(other, probe)| other.is_server && probe.server == server && probe.error.is_some())
        };
        let is_only_client =
            !from.is_server && failed.iter().all(|(_, probe)| !others_fail(probe.server.clone()));
        let is_witnessed = all.iter().any(|other| other.is_server);
        if (failed.len() > 1 && failed.len() == own().count())
            || (is_only_client && is_witnessed && !failed.is_empty())
        {
            let servers = names(failed.iter().map(|(_, probe)| &probe.server));
            let evidence = format!("Outbound: it does not reach {servers}. {}", cause(&failed));
            found.push(Finding {
                age_s: longest(&failed),
                ..Finding::new(kind, &from.node, evidence).keyed("outbound")
            });
        } else {
            failed
                .into_iter()
                .for_each(|attempt| by_server.entry(&attempt.1.server).or_default().push(attempt));
        }
    }
    found.extend(by_server.into_iter().map(|(server, failed)| {
        let observers = names(failed.iter().map(|(from, _)| &from.node));
        let evidence = format!("Inbound: it is not reached from {observers}. {}", cause(&failed));
        Finding { age_s: longest(&failed), ..Finding::new(kind, server, evidence) }
    }));
    found
}
