//! Builds the autopilot health report.

use crate::{
    autopilot::{MembershipView, Votes, seen, votes, zones_of},
    membership::ServerId,
    stability::{Stability, is_healthy},
};
use rpc::report::{AutopilotReport, ServerReport, ServerRole, UpgradeReport, UpgradeStatus, ZoneReport};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use types::{
    API_LEVEL, Str,
    member::{Member, MemberStatus},
};

/// A server's state in Raft and the catalog.
#[derive(Clone, Debug)]
pub struct ServerFacts {
    /// Raft id.
    pub id: ServerId,
    /// Name that the Raft configuration holds.
    pub name: Str,
    /// RPC address that the Raft configuration holds.
    pub address: SocketAddr,
    /// Term of the last entry known to be in the server's log.
    pub last_term: u64,
    /// Index of the last entry known to be in the server's log.
    pub last_index: u64,
}

/// Evaluates server health as the next autopilot pass would. `now_ms` is the current time on the monotonic clock that `stability` uses, and
/// `unix_ms` is the wall-clock time.
pub fn report(
    view: &MembershipView<'_>,
    mut facts: Vec<ServerFacts>,
    stability: &Stability,
    now_ms: u64,
    unix_ms: u64,
) -> AutopilotReport {
    let gossip = seen(view);
    let mut out = AutopilotReport { healthy: true, ..AutopilotReport::default() };
    let mut zones: BTreeMap<Str, ZoneReport> = BTreeMap::new();
    let mut zones_with_voter: BTreeSet<Str> = BTreeSet::new();
    let zone_of = zones_of(view);
    // The first voter seen in each zone is reported as that zone's voter. Sort so that the leader is preferred, then healthy servers.
    facts.sort_by_key(|f| (f.id != view.own_id, !is_healthy(view, &gossip, f.id)));
    for server in facts {
        let id = Str::from(uuid::Uuid::from_u128(server.id).to_string());
        let member = gossip.get(&server.id);
        let voter = view.servers.iter().any(|s| s.id == server.id && s.voter);
        let keeps_up = is_healthy(view, &gossip, server.id);
        // A disk problem makes a server unhealthy in the report, but does not reset its stabilization time.
        let healthy = keeps_up && !member.is_some_and(|s| s.has_disk_problem);
        let zone = zone_of.get(&server.id).cloned().unwrap_or_default();
        let role = match (member.is_some_and(|s| s.read_replica), zone.is_empty(), voter) {
            (true, ..) => ServerRole::ReadReplica,
            (false, true, _) => ServerRole::Voter,
            (false, false, false) => ServerRole::ZoneStandby,
            (false, false, true) if zones_with_voter.insert(zone.clone()) => ServerRole::ZoneVoter,
            (false, false, true) => ServerRole::ZoneExtraVoter,
        };
        if !zone.is_empty() && role != ServerRole::ReadReplica {
            let entry = zones
                .entry(zone.clone())
                .or_insert_with(|| ZoneReport { name: zone.clone(), ..ZoneReport::default() });
            entry.servers.push(id.clone());
            entry.voters.extend(voter.then(|| id.clone()));
            entry.failure_tolerance += u64::from(healthy);
        }
        let name = member_of(view.members, &id).map_or(server.name, |m| m.name.clone());
        out.healthy &= healthy;
        out.servers.push(ServerReport {
            address: server.address,
            status: member.map_or(MemberStatus::None, |s| s.status),
            version: Str::new_static(API_LEVEL),
            leader: server.id == view.own_id,
            voter,
            role,
            zone,
            last_contact: view.health.get(&server.id).map_or(Duration::MAX, |h| h.last_contact),
            last_term: server.last_term,
            last_index: server.last_index,
            healthy,
            stable_since_ms: unix_ms
                .saturating_sub(stability.unchanged_for(server.id, keeps_up, now_ms).as_millis() as u64),
            meta: view.metadata.get(&name).cloned().unwrap_or_default(),
            name,
            id,
        });
    }
    out.zones = zones
        .into_values()
        .map(|zone| ZoneReport { failure_tolerance: zone.failure_tolerance.saturating_sub(1), ..zone })
        .collect();
    let Votes { status, target, .. } = votes(view, &gossip, stability, now_ms);
    if status != UpgradeStatus::Idle || !view.config.upgrade_version_tag.is_empty() {
        let versions = gossip.iter().map(|(id, seen)| {
            (uuid::Uuid::from_u128(*id).to_string().into(), seen.version.to_string().into())
        });
        out.upgrade =
            Some(UpgradeReport { status, target: target.to_string().into(), versions: versions.collect() });
    }
    tolerances(&mut out);
    out
}

fn tolerances(out: &mut AutopilotReport) {
    let voters = || out.servers.iter().filter(|s| s.voter);
    let healthy = voters().filter(|s| s.healthy).count();
    out.failure_tolerance = healthy.saturating_sub(voters().count() / 2 + 1) as u64;
    let alive = voters().filter(|s| s.status == MemberStatus::Alive).count();
    let standbys = out.servers.iter().filter(|s| s.role == ServerRole::ZoneStandby && s.healthy).count();
    out.optimistic_failure_tolerance = (alive.saturating_sub(1) / 2 + standbys) as u64;
}

/// Finds the member with a node ID, preferring a live one in case the node was renamed.
fn member_of<'a>(members: &'a [Member], id: &str) -> Option<&'a Member> {
    let mut found = members.iter().filter(|m| m.tag("id") == id);
    let first = found.next()?;
    Some(if first.status == MemberStatus::Alive {
        first
    } else {
        found.find(|m| m.status == MemberStatus::Alive).unwrap_or(first)
    })
}
