//! Findings about this agent itself.

use super::{PERIODS, state::Counters};
use crate::{agent::Agent, certificates, server::Server};
use acl::{Level, Resource};
use diagnosis::{Finding, Kind, span};
use raft::DiskProblem;
use types::{RequestError, member::MemberStatus};

/// Probes that only TCP answered, from which on UDP counts as blocked if it answered none.
const TCP_ONLY_MIN: u64 = 3;

fn counters(agent: &Agent) -> Counters {
    Counters {
        gossip: agent.gossip.members.pool().counters(),
        refused: agent.service.governor().levels().refused,
    }
}

pub(super) fn start_period(agent: &Agent) {
    let mut history = agent.doctor.counters.lock();
    history.push_back(counters(agent));
    if history.len() > PERIODS - 1 {
        history.pop_front();
    }
}

pub(super) fn has_leader(server: &Server) -> bool {
    server.consensus.has_leader()
}

pub(super) fn findings(agent: &Agent) -> Vec<Finding> {
    let config = agent.base.config.load();
    let mut problems = Vec::from_iter(agent.server.iter().flat_map(|server| of_raft(agent, server)));
    problems.extend(of_counters(agent).into_iter().chain(of_joining(agent)).chain(of_tls(agent)));
    let recursors = agent.doctor.dns.failing_recursors();
    problems.extend(
        recursors.first().map(|first| (Kind::RecursorFailing, format!("{first} gives no usable answer."))),
    );
    let is_secondary = config.server && config.node.datacenter != config.node.primary_datacenter;
    let is_denied = |server: &Server| server.replication.all().iter().any(|(_, one)| !one.is_healthy());
    if is_secondary
        && config.acl.enabled
        && agent.base.tokens.replication().is_empty()
        && agent.server.as_ref().is_some_and(is_denied)
    {
        problems.push((Kind::ReplicationTokenMissing, "acl.tokens.replication is not set.".to_owned()));
    }
    let mut found = agent.doctor.host.lock().findings.clone();
    let (sync, denied) = of_sync(agent);
    found.extend(
        problems
            .into_iter()
            .chain(sync)
            .map(|(kind, evidence)| Finding::new(kind, &config.node.name, evidence)),
    );
    found.iter_mut().for_each(|one| one.tenancy = config.node.tenancy.node_scope());
    found.extend(denied);
    found
}

/// Checks the token of DNS queries. A client agent may have to ask a server, so this is not done in each period.
pub(super) async fn dns_token(agent: &Agent) -> Option<Finding> {
    let (config, token) = (agent.base.config.load_full(), agent.base.tokens.dns());
    let (node, tenancy) = (&config.node.name, config.node.tenancy.node_scope());
    agent.doctor.dns.addrs().first()?;
    let evidence =
        match tokio::time::timeout(rpc::PROBE_TIMEOUT, agent.service.identify(&token)).await.ok()? {
            Err(RequestError::PermissionDenied(_)) if !token.is_empty() => "The token does not exist.",
            Ok(caller)
                if caller.may(Resource::Service, Level::Read, &tenancy, "consul")
                    && !caller.may(Resource::Node, Level::Read, &tenancy, node) =>
            {
                "The token reads services, but lacks node:read."
            }
            _ => return None,
        };
    Some(Finding::new(Kind::DnsTokenDenied, node, evidence).about(&tenancy, ""))
}

fn of_raft(agent: &Agent, server: &Server) -> Vec<(Kind, String)> {
    let (raft, config) = (server.consensus.raft(), agent.base.config.load());
    let disk = *raft.disk().borrow();
    let mut found = Vec::from_iter(disk.problem.map(|problem| {
        let free =
            disk.space.map(|space| format!(", with {} MiB free", space.free >> 20)).unwrap_or_default();
        match problem {
            DiskProblem::Slow => (Kind::DiskSlow, format!("A sync takes {} ms.", disk.sync.as_millis())),
            DiskProblem::NearlyFull => (Kind::DiskFilling, format!("The disk is nearly full{free}.")),
            _ => (Kind::DiskFailing, format!("The disk is {}{free}.", problem.as_str())),
        }
    }));
    found.extend(raft.stopped().map(|why| (Kind::ServerStopped, why.to_owned())));
    let voters = raft.membership().voters().count();
    if voters == 0 {
        let servers = agent.gossip.members.servers(&config.node.datacenter);
        let alive = servers.iter().filter(|server| server.status == MemberStatus::Alive);
        let expecting = Vec::from_iter(alive.map(|server| format!("{} ({})", server.name, server.expect)));
        let evidence = format!(
            "It has no Raft configuration. Live servers, with their bootstrap_expect: {}.",
            expecting.join(", ")
        );
        found.push((Kind::BootstrapWaiting, evidence));
    } else if !has_leader(server) {
        let evidence = format!(
            "{} hears from none. An election needs {} of {voters} voters.",
            config.node.name,
            voters / 2 + 1
        );
        found.push((Kind::NoLeader, evidence));
    }
    found
}

fn of_counters(agent: &Agent) -> Vec<(Kind, String)> {
    let before = agent.doctor.counters.lock().front().copied().unwrap_or_default();
    let now = counters(agent);
    let grown = |of: fn(&gossip::Counters) -> u64| of(&now.gossip).saturating_sub(of(&before.gossip));
    let (mut found, strangers) = (Vec::new(), agent.gossip.members.pool().strangers());
    let last = |sender: Option<std::net::IpAddr>| {
        sender.map(|ip| format!(", the last from {ip}")).unwrap_or_default()
    };
    if grown(|c| c.probes_tcp_only) >= TCP_ONLY_MIN && grown(|c| c.probes_udp) == 0 {
        let port = agent.gossip.members.pool().local_addr().port();
        let evidence = match grown(|c| c.packets_in) {
            0 => format!("Inbound: no UDP packet reaches its port {port}."),
            _ => format!("Outbound: it receives UDP packets on port {port}, but nobody answers its own."),
        };
        found.push((Kind::UdpBlocked, evidence));
    }
    if let dropped @ 1.. = grown(|c| c.dropped_no_key + c.dropped_mode) {
        found.push((
            Kind::GossipKeyMismatch,
            format!("Recently dropped packets: {dropped}{}.", last(strangers.other_key)),
        ));
    }
    if let refused @ 1.. = grown(|c| c.clusters_refused) {
        found.push((
            Kind::ForeignCluster,
            format!("Recently refused exchanges: {refused}{}.", last(strangers.other_cluster)),
        ));
    }
    if let refused @ 1.. = now.refused.saturating_sub(before.refused) {
        let top = agent.service.governor().top();
        let source = top.sources.iter().rev().max_by_key(|(_, usage)| usage.refused);
        let heaviest = source.zip(top.routes.iter().rev().max_by_key(|(_, usage)| usage.refused));
        let heaviest = heaviest.map(|((source, _), (route, _))| {
            format!(" The most refused caller is {source}, and the most refused route {route}.")
        });
        found.push((
            Kind::Overloaded,
            format!("Recently refused requests: {refused}.{}", heaviest.unwrap_or_default()),
        ));
    }
    found
}

fn of_joining(agent: &Agent) -> Option<(Kind, String)> {
    let (members, config) = (&agent.gossip.members, agent.base.config.load());
    let servers = members.servers(&config.node.datacenter);
    let is_alone =
        servers.iter().all(|server| server.name == config.node.name.0 || server.status == MemberStatus::Left);
    let evidence = match (members.pool().join_failure(), &agent.server) {
        (Some(failure), None) => failure,
        (Some(failure), Some(server)) if !has_leader(server) => failure,
        (None, None) => format!("It knows no server of {}.", config.node.datacenter),
        (_, Some(_)) => return None,
    };
    is_alone.then_some((Kind::NotJoined, evidence))
}

fn of_tls(agent: &Agent) -> Vec<(Kind, String)> {
    let now_s = i64::try_from(agent.base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let first = agent.base.tls.own().into_iter().min_by_key(|certificate| certificate.not_after);
    let expiry = first.and_then(|certificate| {
        let issuer = certificate
            .expiring_issuer
            .as_ref()
            .map(|issuer| format!("The CA {issuer} of "))
            .unwrap_or_default();
        let (file, time) = (certificate.file.display(), span(certificate.not_after.abs_diff(now_s)));
        match certificates::end(&certificate, now_s) {
            certificates::Expiry::Far => None,
            certificates::Expiry::Near => {
                Some((Kind::CertificateExpiring, format!("{issuer}{file} expires in {time}.")))
            }
            certificates::Expiry::Past => {
                Some((Kind::CertificateExpired, format!("{issuer}{file} expired {time} ago.")))
            }
        }
    });
    expiry
        .into_iter()
        .chain(agent.base.tls_failure.lock().clone().map(|why| (Kind::TlsFilesUnusable, why)))
        .collect()
}

/// The problems of anti-entropy: those of the node, and those of its services.
fn of_sync(agent: &Agent) -> (Vec<(Kind, String)>, Vec<Finding>) {
    let (problems, config) = (agent.local.problems(), agent.base.config.load());
    let mut found = Vec::from_iter(
        problems.twin.map(|twin| (Kind::DuplicateNodeId, format!("{twin} is registered with its ID."))),
    );
    if problems.is_unsaved {
        found.push((Kind::DiskFailing, "It cannot save its services and checks.".to_owned()));
    }
    found.extend(problems.error.and_then(|error| match error {
        // The text of a denial names the token.
        RequestError::PermissionDenied(_) => {
            Some((Kind::AgentTokenDenied, "The servers do not accept it.".to_owned()))
        }
        // Other findings have these causes.
        RequestError::NoLeader | RequestError::NotLeader | RequestError::NoServers => None,
        error => Some((Kind::SyncFailing, error.to_string())),
    }));
    let mut denied = Vec::new();
    for (tenancy, service) in problems.denied {
        if service.is_empty() {
            found.push((Kind::AgentTokenDenied, "It may not write its node.".to_owned()));
        } else {
            let evidence = format!("The token of {service} is missing, invalid or lacks service:write.");
            denied.push(
                Finding::new(Kind::ServiceTokenDenied, &config.node.name, evidence).about(&tenancy, &service),
            );
        }
    }
    (found, denied)
}
