//! Findings that only the leader makes: about its followers, the CA, peers and the catalog.

use super::{own::has_leader, state::Found};
use crate::{agent::Agent, autopilot, server::Server};
use catalog::Store;
use diagnosis::{Finding, Kind, pods::CLUSTER_META, span};
use std::collections::BTreeSet;
use tokio::time::timeout;
use types::{
    Str, Tenancy,
    external::{ExternalQuery, ExternalRows},
    member::MemberStatus,
    peering::{PeeringAnswer, PeeringOp, PeeringRequest, PeeringState},
    query::{Query, QueryResult},
    record::{SERF_HEALTH, ServiceKind},
};

/// A CA expires soon once it has this many seconds left, and less than a fifth of its lifetime.
const CA_NOTICE_S: i64 = 30 * 86_400;

pub(super) fn leading(agent: &Agent) -> Option<&Server> {
    agent
        .server
        .as_ref()
        .filter(|server| server.consensus.raft().status_now().is_leader() && has_leader(server))
}

fn read(store: &Store, query: &Query) -> QueryResult {
    catalog::run_query(store, query, &[]).0
}

fn partitions(store: &Store) -> Vec<std::sync::Arc<types::record::Partition>> {
    if let QueryResult::Partitions(all) = read(store, &Query::Partitions { name: None }) {
        all
    } else {
        Vec::new()
    }
}

/// Runs a scan of the catalog beside the runtime's workers, which a simulated agent cannot.
async fn scanned<T: Send + 'static>(
    agent: &Agent,
    subject: &str,
    find: fn(&Store) -> Vec<T>,
    found: &mut Found,
) -> Vec<T> {
    let Some(server) = leading(agent) else { return Vec::new() };
    let store = Store::clone(&server.hub.load());
    let scanned = match agent.base.world.control {
        Some(_) => tokio::task::spawn_blocking(move || find(&store)).await,
        None => Ok(find(&store)),
    };
    scanned.map_err(|error| found.unknown.push((subject.to_owned(), error.to_string()))).unwrap_or_default()
}

async fn scan(agent: &Agent, subject: &str, find: fn(&Store) -> Vec<Finding>, found: &mut Found) {
    let findings = scanned(agent, subject, find, found).await;
    found.findings.extend(findings);
}

/// The partition and ID of each Kubernetes cluster that has nodes in the catalog. This visits every node.
pub(super) async fn kubernetes_clusters(agent: &Agent, found: &mut Found) -> Vec<(Str, Str)> {
    let find = |store: &Store| {
        let mut clusters = BTreeSet::new();
        for partition in partitions(store) {
            let tenancy = Tenancy::new(&partition.name, "");
            let query = Query::Nodes { tenancy: tenancy.clone(), peer: types::PeerName::default() };
            let QueryResult::Nodes(nodes) = read(store, &query) else { continue };
            let ids = nodes.iter().filter_map(|node| node.meta.as_ref()?.get(CLUSTER_META));
            clusters.extend(ids.map(|id| (Str::new(tenancy.partition()), id.clone())));
        }
        Vec::from_iter(clusters)
    };
    scanned(agent, "Kubernetes clusters", find, found).await
}

pub(super) async fn add_findings(agent: &Agent, found: &mut Found) {
    let Some(server) = leading(agent) else { return };
    let store = Store::clone(&server.hub.load());
    found
        .findings
        .extend([of_servers(agent, server), of_ca(agent, &store), of_bridge(agent, &store)].concat());
    scan(agent, "gateways and services", |store| [of_gateways(store), below_minimum(store)].concat(), found)
        .await;
    add_peers(agent, &store, found).await;
}

/// Adds the nodes whose checks nobody runs. This visits every node, so it is not done in each period.
pub(super) async fn add_unchecked(agent: &Agent, found: &mut Found) {
    scan(agent, "external nodes", unchecked, found).await;
    if !agent.base.config.load().gossip.unknown_node_grace_period.is_zero() {
        scan(agent, "restored nodes", awaited, found).await;
    }
}

/// The problems of `config check`, unless the check fails.
pub(super) async fn config_problems(agent: &Agent) -> Option<Vec<Finding>> {
    let query = Box::new(Query::ConfigEntries { tenancy: Tenancy::default(), kind: None });
    let all = Query::AllNamespaces { partition: Tenancy::default().partition().into(), query };
    if matches!(read(&leading(agent)?.hub.load(), &all), QueryResult::ConfigEntries(rows) if rows.is_empty())
    {
        return Some(Vec::new());
    }
    agent.http.get()?.server.config_findings(agent.service.server_token()).await
}

fn below_minimum(store: &Store) -> Vec<Finding> {
    Vec::from_iter(store.below_minimum(None).into_iter().map(|one| {
        let evidence =
            format!("{} has {} healthy instances of {}.", one.service, one.share.healthy, one.share.counted);
        Finding::new(Kind::BelowMinimum, "", evidence).about(&one.tenancy, &one.service)
    }))
}

fn of_servers(agent: &Agent, server: &Server) -> Vec<Finding> {
    let Some(report) = autopilot::of(&agent.base, &agent.gossip.members, server) else { return Vec::new() };
    let config = agent.base.config.load();
    let last = report.servers.iter().map(|one| one.last_index).max().unwrap_or(0);
    let mut found =
        Vec::from_iter(report.servers.iter().filter(|one| !one.healthy && !one.leader).map(|one| {
            let silent_s =
                Some(one.last_contact.as_secs()).filter(|seconds| *seconds < agent.doctor.uptime_s());
            let contact = silent_s.map_or_else(
                || "has not answered this leader".to_owned(),
                |s| format!("answered {} ago", span(s)),
            );
            let evidence = format!(
                "Autopilot finds it unhealthy. It {contact}, and lacks {} entries.",
                last - one.last_index
            );
            Finding { age_s: silent_s.unwrap_or(0), ..Finding::new(Kind::ServerLagging, &one.name, evidence) }
        }));
    let known = agent.gossip.members.servers(&config.node.datacenter);
    let outside = || known.iter().filter(|one| report.servers.iter().all(|member| member.id != one.id));
    let alive = outside().filter(|one| one.status == MemberStatus::Alive);
    found.extend(
        alive.map(|one| Finding::new(Kind::ServerLagging, &one.name, "It is not in the Raft configuration.")),
    );
    let voters = report.servers.iter().filter(|one| one.voter).count();
    let expected = usize::try_from(config.bootstrap_expect).unwrap_or(usize::MAX).min(3);
    if voters == 2 || voters < expected {
        let gone = Vec::from_iter(
            outside().filter(|one| one.status != MemberStatus::Alive).map(|one| one.name.as_str()),
        );
        let gone = if gone.is_empty() { String::new() } else { format!(" Removed: {}.", gone.join(", ")) };
        found.push(Finding::new(Kind::TooFewServers, "", format!("Voters: {voters}.{gone}")));
    }
    found
}

fn of_ca(agent: &Agent, store: &Store) -> Vec<Finding> {
    let config = agent.base.config.load();
    let missing = (config.connect.enabled && store.ca().is_none())
        .then(|| "There is no CA yet. The leader's log has the reason.".to_owned());
    let failure = agent.doctor.authority.as_ref().and_then(|authority| authority.failure()).or(missing);
    let mut found = Vec::from_iter(failure.map(|why| Finding::new(Kind::CaFailing, &config.node.name, why)));
    let now_s = i64::try_from(agent.base.world.clock.unix_ms() / 1000).unwrap_or(i64::MAX);
    let roots = store.ca().into_iter().flat_map(|(_, roots)| roots);
    let root = roots.filter(|root| root.active).map(|root| ("root", root.not_before, root.not_after));
    let signing =
        store.ca_provider_state().and_then(|state| connect_ca::CertFacts::read_pem(&state.root_pem).ok());
    let soon = root
        .chain(signing.map(|facts| ("signing", facts.not_before, facts.not_after)))
        .find(|(_, start, end)| end - now_s < CA_NOTICE_S.min((end - start) / 5));
    found.extend(soon.map(|(name, _, end)| {
        let (time, is_critical) = (span(end.abs_diff(now_s)), end <= now_s);
        let when = if is_critical { format!("expired {time} ago") } else { format!("expires in {time}") };
        Finding {
            is_critical,
            ..Finding::new(Kind::CaExpiring, "", format!("The {name} certificate {when}."))
        }
    }));
    found
}

fn of_bridge(agent: &Agent, store: &Store) -> Vec<Finding> {
    let is_current = || {
        let all = read(store, &Query::Sessions { tenancy: Tenancy::default() });
        matches!(all, QueryResult::Sessions(all) if all.iter().any(|session| session.name == api::bridge::HEARTBEAT))
    };
    let is_failing = !agent.base.config.load().acl.tokens.migration_bridge.is_empty()
        && store.finish() != Some(&types::migration::Finish::Done)
        && !is_current();
    let evidence = "No bridge has renewed its session, which it does only while it is current.";
    Vec::from_iter(is_failing.then(|| Finding::new(Kind::BridgeFailing, "", evidence)))
}

fn of_gateways(store: &Store) -> Vec<Finding> {
    let mut found = Vec::new();
    for partition in partitions(store) {
        let query =
            Query::KindHealth { tenancy: Tenancy::new(&partition.name, ""), kind: ServiceKind::MeshGateway };
        let QueryResult::ServiceHealth(rows) = read(store, &query) else { continue };
        let failing = Vec::from_iter(
            rows.iter()
                .filter_map(|row| Some((row, row.checks.iter().find(|check| check.status == "critical")?))),
        );
        found.extend(failing.iter().map(|(row, check)| {
            let evidence = format!(
                "{} fails the check {:?}. {}",
                row.service.id,
                check.name,
                check.output.lines().next().unwrap_or_default()
            );
            let finding = Finding::new(Kind::GatewayDown, &row.node.name, evidence).keyed(&row.service.id);
            Finding {
                is_critical: failing.len() == rows.len(),
                ..finding.about(&row.service.tenancy, &row.service.service)
            }
        }));
    }
    found
}

async fn add_peers(agent: &Agent, store: &Store, found: &mut Found) {
    let Some(peerings) = &agent.peerings else { return };
    for partition in BTreeSet::from_iter(store.peerings().map(|peering| peering.partition.clone())) {
        let request = PeeringRequest { partition: partition.clone(), op: PeeringOp::Streams };
        let answer = timeout(rpc::PROBE_TIMEOUT, peerings.handle(request)).await;
        let Ok(Ok(PeeringAnswer::Streams(streams))) = answer else {
            found.unknown.push(("peers".to_owned(), "the leader cannot list its streams".to_owned()));
            return;
        };
        let is_open =
            |state| matches!(state, PeeringState::Active | PeeringState::Pending | PeeringState::Deleting);
        for stream in streams.iter().filter(|stream| !is_open(stream.state) || stream.last_error.is_some()) {
            let Some(peering) = store.peerings().find(|peering| peering.id == stream.id) else { continue };
            let error =
                stream.last_error.as_ref().map(|error| format!(": {}", error.message)).unwrap_or_default();
            let finding = Finding::new(
                Kind::PeeringFailing,
                "",
                format!("{} is {}{error}", peering.name, stream.state.as_str()),
            );
            found.findings.push(finding.about(&Tenancy::new(&partition, ""), "").keyed(&peering.name));
        }
    }
}

fn unchecked(store: &Store) -> Vec<Finding> {
    let mut found = Vec::new();
    for partition in partitions(store) {
        let query = Query::External(ExternalQuery::Unmarked { partition: partition.name.clone() });
        let QueryResult::External(ExternalRows::Unmarked(nodes)) = read(store, &query) else { continue };
        let unmarked = |node: &types::NodeName| {
            Finding::new(
                Kind::UncheckedNodes,
                node,
                "It has neither an agent nor the metadata of an external node.",
            )
        };
        found.extend(nodes.iter().map(|node| unmarked(node).about(&Tenancy::new(&partition.name, ""), "")));
    }
    if let QueryResult::External(ExternalRows::Partitions(rows)) =
        read(store, &Query::External(ExternalQuery::Partitions { count_checks: false }))
    {
        found.extend(rows.iter().filter(|row| row.has_stale_results).map(|row| {
            let evidence = format!("No checker is left in the partition {}.", row.partition);
            Finding::new(Kind::UncheckedNodes, "", evidence).about(&Tenancy::new(&row.partition, ""), "")
        }));
    }
    found
}

fn awaited(store: &Store) -> Vec<Finding> {
    let mut found = Vec::new();
    for partition in partitions(store) {
        let tenancy = Tenancy::new(&partition.name, "");
        let query =
            Query::ChecksInState { tenancy, peer: types::PeerName::default(), state: "passing".into() };
        let QueryResult::Checks(checks) = read(store, &query) else { continue };
        let marked = checks
            .iter()
            .filter(|one| one.check_id.as_str() == SERF_HEALTH && api::awaited::is_output(&one.output));
        found.extend(marked.map(|one| {
            Finding::new(Kind::NodeAwaited, &one.node, one.output.as_str()).about(&one.tenancy, "")
        }));
    }
    found
}
