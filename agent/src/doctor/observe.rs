//! Makes this agent's observation, with only what its reader may see.

use super::{findings, is_older, leader, members, own};
use crate::agent::Agent;
use acl::{Caller, Level, Permission, Resource};
use diagnosis::{Finding, Kind, Observation, Probe, Protocol};
use futures_util::{
    FutureExt as _,
    future::{join, join_all},
};
use rpc::{Consensus as _, PROBE_TIMEOUT};
use runtime::BoxFuture;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use types::{Str, Tenancy, member::MemberStatus};

/// An observation is shared for this long.
const SHARED_FOR: Duration = Duration::from_millis(250);
/// How long a reader waits for one. That leaves time for the probes, and ends before the RPC that asks for it.
const TIMEOUT: Duration = Duration::from_millis(3500);

/// The servers that should run, with their RPC address and, if gossip knows them, their gossip address.
pub(super) fn servers(agent: &Agent) -> BTreeMap<Str, (SocketAddr, Option<SocketAddr>)> {
    let (datacenter, members) =
        (agent.base.config.load().node.datacenter.clone(), agent.gossip.members.pool().servers());
    let known =
        members.iter().filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Failed));
    let own = known
        .filter_map(|member| Some((member.server()?, member.addr)))
        .filter(|(one, _)| one.datacenter == datacenter);
    let mut all = BTreeMap::from_iter(own.map(|(one, gossip)| (one.name, (one.rpc_addr, Some(gossip)))));
    for one in agent.server.iter().flat_map(|server| server.consensus.configuration().servers) {
        if all.values().all(|(address, _)| *address != one.address) {
            let name = if one.name.is_empty() { one.address.to_string().into() } else { one.name };
            all.entry(name).or_insert((one.address, None));
        }
    }
    all
}

async fn probe(agent: &Agent, server: Str, (rpc, gossip): (SocketAddr, Option<SocketAddr>)) -> Vec<Probe> {
    let made = |protocol, address: SocketAddr, error| Probe {
        server: server.clone(),
        protocol,
        address: address.to_string().into(),
        error,
        failing_s: 0,
    };
    let peek = async {
        let (address, pool) = (gossip?, agent.gossip.members.pool());
        let error = match timeout(PROBE_TIMEOUT, pool.peek(&address.to_string(), true)).await {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(_elapsed) => Some(format!("no answer within {} s", PROBE_TIMEOUT.as_secs())),
        };
        Some(made(Protocol::Gossip, address, error))
    };
    let (error, peeked) = join(agent.service.probe_server(rpc), peek).await;
    [made(Protocol::Rpc, rpc, error.map(String::from))].into_iter().chain(peeked).collect()
}

/// Makes the observations, one at a time. A reader that goes away neither ends nor restarts the probes.
pub(super) async fn run(agent: Weak<Agent>, wanted: Arc<Notify>) {
    loop {
        wanted.notified().await;
        let Some(agent) = agent.upgrade() else { return };
        let seen = make(&agent).await;
        let _answered_too = wanted.notified().now_or_never();
        agent.doctor.observed.send_replace(Some((Instant::now(), seen)));
    }
}

/// This agent's whole observation.
pub(super) async fn whole(agent: &Agent) -> Result<Observation, String> {
    let mut observed = agent.doctor.observed.subscribe();
    if observed.borrow_and_update().as_ref().is_none_or(|(at, _)| at.elapsed() >= SHARED_FOR) {
        agent.doctor.wanted.notify_one();
        let late = |_elapsed| "an agent has not examined itself in time".to_owned();
        let _never_closed = timeout(TIMEOUT, observed.changed()).await.map_err(late)?;
    }
    let (_, seen) = observed.borrow().clone().ok_or("an agent has not examined itself")?;
    Ok(Observation { now_ms: agent.base.world.clock.unix_ms(), ..seen })
}

async fn make(agent: &Agent) -> Observation {
    let node = agent.base.config.load().node.name.0.clone();
    let others = servers(agent).into_iter().filter(|(name, _)| agent.server.is_none() || *name != node);
    let (probes, dns) =
        join(join_all(others.map(|(name, addresses)| probe(agent, name, addresses))), own::dns_token(agent))
            .await;
    let mut probes = probes.concat();
    agent.doctor.tracker.lock().update_probes(&mut probes, agent.doctor.uptime_s());
    let mut found = findings(agent).await;
    // A proxy lacks the current configuration for a moment after each change.
    found.findings.retain(|one| one.kind != Kind::ProxyStale || one.age_s > 0);
    found.findings.extend(dns);
    leader::add_unchecked(agent, &mut found).await;
    let clusters = leader::kubernetes_clusters(agent, &mut found).await;
    if agent.gossip.members.all().iter().any(is_older) {
        found.unknown.push(("agents older than 0.4.0".to_owned(), "they report nothing".to_owned()));
    }
    Observation {
        node,
        is_server: agent.server.is_some(),
        has_leader: agent.server.as_ref().is_some_and(own::has_leader),
        is_leader: leader::leading(agent).is_some(),
        now_ms: agent.base.world.clock.unix_ms(),
        uptime_s: agent.doctor.uptime_s(),
        agents: agent
            .gossip
            .members
            .all()
            .iter()
            .filter(|member| member.status == MemberStatus::Alive)
            .count(),
        backup_age_s: agent.service.backup_age_s(),
        probes,
        reaches: members::reached(agent),
        findings: found.findings,
        audits: agent.doctor.audits(),
        clusters,
        totals: Vec::new(),
        unknown: found.unknown,
    }
}

pub(super) fn is_operator(reader: &Caller) -> bool {
    reader.rights.has(&Permission::of(Resource::Operator, Level::Read))
}

/// Whether `reader` may see this agent's observation.
pub(super) fn may_observe(agent: &Agent, reader: &Caller) -> bool {
    let node = &agent.base.config.load().node;
    let may = |resource| reader.may(resource, Level::Read, &node.tenancy.node_scope(), &node.name);
    may(Resource::Agent) || is_operator(reader) && (agent.server.is_some() || may(Resource::Node))
}

/// This agent's observation for `reader`. One who may not see it starts no probe.
pub(super) async fn for_reader(agent: &Agent, reader: &Caller) -> Result<Observation, String> {
    if !may_observe(agent, reader) {
        return Err("the token lacks operator:read or agent:read".to_owned());
    }
    let mut seen = restrict(agent, whole(agent).await?, reader);
    seen.shorten();
    Ok(seen)
}

/// Removes what `reader` may not see. Without `operator:read`, that is all but this agent itself and the state of readable members.
fn restrict(agent: &Agent, mut seen: Observation, reader: &Caller) -> Observation {
    let may = |resource, tenancy: &Tenancy, name: &str| reader.may(resource, Level::Read, tenancy, name);
    let (is_operator, servers) = (is_operator(reader), servers(agent));
    let tenancy = agent.base.config.load().node.tenancy.node_scope();
    let is_visible = |one: &Finding| {
        let reads_node = may(Resource::Node, &one.tenancy.node_scope(), &one.node);
        let is_server = servers.contains_key(&one.node) && one.tenancy.node_scope().is_default();
        let reads_place = match one.kind {
            _ if one.node == seen.node
                && one.tenancy.node_scope() == tenancy
                && one.key != diagnosis::tag::NAME =>
            {
                is_operator
                    || !matches!(
                        one.kind,
                        Kind::ReplicationFailing | Kind::ReplicationHeld | Kind::CaFailing | Kind::Overloaded
                    )
            }
            Kind::ServerDown | Kind::NodeFailed if reads_node => true,
            Kind::PeeringFailing => is_operator && may(Resource::Peering, &one.tenancy, ""),
            _ => is_operator && (one.node.is_empty() || is_server || reads_node),
        };
        // The evidence of a gateway is a check's output.
        let reads_output = one.kind != Kind::GatewayDown || reads_node;
        reads_place
            && reads_output
            && (one.service.is_empty() || may(Resource::Service, &one.tenancy, &one.service))
    };
    let (visible, hidden): (Vec<_>, Vec<_>) =
        std::mem::take(&mut seen.findings).into_iter().partition(is_visible);
    if restrict_pods(&mut seen, reader) || !hidden.is_empty() {
        let needs = "the token lacks operator:read, peering:read, or node:read or service:read for them";
        seen.unknown.push(("some findings".to_owned(), needs.to_owned()));
    }
    seen.findings = visible;
    // The further findings that one stands for are about other services.
    let counts_others =
        |one: &&mut Finding| !one.service.is_empty() && !may(Resource::Service, &one.tenancy, "");
    seen.findings.iter_mut().filter(counts_others).for_each(|one| one.more = 0);
    if !is_operator {
        seen.probes.retain(|probe| may(Resource::Node, &Tenancy::default(), &probe.server));
        (seen.agents, seen.backup_age_s, seen.reaches) = (0, None, Vec::new());
    }
    seen
}

/// A cluster needs `operator:read` and all nodes of its partition, and a pod all services of its namespace. Returns whether any was removed.
fn restrict_pods(seen: &mut Observation, reader: &Caller) -> bool {
    let reads_all =
        |resource, tenancy: &Tenancy| reader.rights.allows_prefix(resource, Level::Read, tenancy, "");
    let reads =
        |partition: &str| is_operator(reader) && reads_all(Resource::Node, &Tenancy::new(partition, ""));
    let before = seen.audits.len() + seen.clusters.len();
    seen.audits.retain(|held| reads(&held.partition));
    seen.clusters.retain(|(partition, _)| reads(partition));
    let mut has_hidden = seen.audits.len() + seen.clusters.len() < before;
    for held in &mut seen.audits {
        has_hidden |= held.restrict(|tenancy| reads_all(Resource::Service, tenancy));
    }
    has_hidden
}

impl rpc::Observer for Agent {
    fn observe<'a>(&'a self, reader: &'a Caller) -> BoxFuture<'a, Str> {
        Box::pin(async move {
            let seen = for_reader(self, reader).await;
            serde_json::to_string(&seen).unwrap_or_default().into()
        })
    }
}
