use crate::{
    Action, MembershipView, RaftServer, RemoveReason, ServerHealth, ServerId, Stability, plan_membership,
};
use std::{collections::BTreeMap, net::SocketAddr, time::Duration};
use types::{
    DatacenterName, Str,
    command::AutopilotConfig,
    member::{Member, MemberStatus},
};

mod doubts;
mod isolation;
mod nodes;
mod succession;
mod upgrade;
mod zones;

fn member(n: u8, status: MemberStatus, server: bool) -> Member {
    let mut tags = BTreeMap::from([
        ("role".into(), if server { "consul" } else { "node" }.into()),
        ("dc".into(), "dc1".into()),
        ("id".into(), format!("00000000-0000-4000-8000-0000000000{n:02x}").into()),
        ("build".into(), "1.21.4:abc".into()),
    ]);
    if server {
        tags.insert("port".into(), "8300".into());
        tags.insert("grpc_port".into(), "8502".into());
    }
    Member { name: format!("n{n}").into(), addr: format!("10.0.0.{n}:8301").parse().unwrap(), tags, status }
}

fn id(n: u8) -> ServerId {
    crate::server_id(&format!("00000000-0000-4000-8000-0000000000{n:02x}")).unwrap()
}

fn raft(n: u8, voter: bool) -> RaftServer {
    RaftServer { id: id(n), name: format!("n{n}").into(), addr: addr(n), voter }
}

fn addr(n: u8) -> SocketAddr {
    format!("10.0.0.{n}:8300").parse().unwrap()
}

struct World {
    members: Vec<Member>,
    servers: Vec<RaftServer>,
    config: AutopilotConfig,
    expect: u32,
    leader: ServerId,
    stability: Stability,
    metadata: BTreeMap<Str, BTreeMap<Str, Str>>,
    /// How long servers have not answered the leader. By default, those answer that gossip lists as live servers.
    silences: BTreeMap<ServerId, Duration>,
}

impl World {
    fn new(members: Vec<Member>, servers: Vec<RaftServer>) -> Self {
        Self {
            members,
            servers,
            config: AutopilotConfig::default(),
            expect: 0,
            leader: id(1),
            stability: Stability::default(),
            metadata: BTreeMap::new(),
            silences: BTreeMap::new(),
        }
    }
    fn at(&mut self, now_ms: u64) -> Vec<Action> {
        let health_of = |id| {
            let mut live = self.members.iter().filter(|m| m.status == Alive).filter_map(Member::server);
            let usual_ms = if live.any(|s| crate::server_id(&s.id) == Some(id)) { 10 } else { 5000 };
            let last_contact = self.silences.get(&id).copied().unwrap_or(Duration::from_millis(usual_ms));
            ServerHealth { last_contact, lag: 0, is_detached: false }
        };
        let health = self.servers.iter().map(|s| (s.id, health_of(s.id))).collect();
        self.with_view(&health, |view, stability| plan_membership(view, stability, now_ms))
    }
    fn with_view<T>(
        &mut self,
        health: &BTreeMap<ServerId, ServerHealth>,
        act: impl FnOnce(&MembershipView<'_>, &mut Stability) -> T,
    ) -> T {
        let view = MembershipView {
            members: &self.members,
            servers: &self.servers,
            health,
            own_id: self.leader,
            datacenter: &DatacenterName::new("dc1"),
            config: &self.config,
            bootstrap_expect: self.expect,
            metadata: &self.metadata,
        };
        act(&view, &mut self.stability)
    }
}

use MemberStatus::{Alive, Failed, Left};

#[test]
fn a_new_server_follows_first_and_votes_when_stable() {
    let mut w = World::new(vec![member(1, Alive, true), member(2, Alive, true)], vec![raft(1, true)]);
    assert_eq!(w.at(0), [Action::AddLearner(id(2), addr(2))]);
    w.servers.push(raft(2, false));
    assert_eq!(w.at(0), []);
    assert_eq!(w.at(9_999), []);
    assert_eq!(w.at(10_000), [Action::Promote(id(2))]);
    // A failure resets the stabilization time.
    w.members[1].status = Failed;
    w.config.cleanup_dead_servers = false;
    assert_eq!(w.at(11_000), []);
    w.members[1].status = Alive;
    assert_eq!(w.at(12_000), []);
}

#[test]
fn an_operators_removal_is_not_undone_at_once() {
    let add = || vec![Action::AddLearner(id(2), addr(2))];
    for (before, next_pass) in [(Alive, vec![]), (Left, add()), (Failed, add())] {
        let mut w = World::new(
            vec![member(1, Alive, true), member(2, before, true)],
            vec![raft(1, true), raft(2, true)],
        );
        w.at(0);
        w.servers.pop();
        w.members[1].status = Alive;
        assert_eq!(w.at(2000), next_pass, "{before:?}");
        assert_eq!(w.at(4000), add());
    }
}

#[test]
fn bootstrap_does_not_wait() {
    let mut w =
        World::new(vec![member(1, Alive, true), member(2, Alive, true)], vec![raft(1, true), raft(2, false)]);
    w.expect = 3;
    assert_eq!(w.at(0), [Action::Promote(id(2))]);
}

#[test]
fn a_server_without_the_log_is_not_promoted_however_short_that_is() {
    let mut w =
        World::new(vec![member(1, Alive, true), member(2, Alive, true)], vec![raft(1, true), raft(2, false)]);
    w.expect = 3;
    let health = |is_detached| ServerHealth { last_contact: Duration::ZERO, lag: 5, is_detached };
    let health = [(id(1), health(false)), (id(2), health(true))].into();
    for now_ms in [0, 60_000] {
        assert_eq!(w.with_view(&health, |view, stability| plan_membership(view, stability, now_ms)), []);
    }
}

#[test]
fn one_bootstrap_server_never_takes_another_in() {
    let mut w = World::new(vec![member(1, Alive, true), member(2, Alive, true)], vec![raft(1, true)]);
    for member in &mut w.members {
        member.tags.insert("bootstrap".into(), "1".into());
    }
    assert_eq!(w.at(0), []);
    // Once only one server is in bootstrap mode, autopilot adds the second server.
    w.members[0].tags.remove("bootstrap");
    assert_eq!(w.at(0), [Action::AddLearner(id(2), addr(2))]);
}

/// Builds voters 1 to `count`. The servers in `failed` are observed as failed at time 0.
fn voters_of_which_failed(count: u8, failed: &[u8]) -> World {
    let status = |n| if failed.contains(&n) { Failed } else { Alive };
    let members = (1..=count).map(|n| member(n, status(n), true)).collect();
    let mut w = World::new(members, (1..=count).map(|n| raft(n, true)).collect());
    assert_eq!(w.at(0), [], "whoever failed a moment ago may only be restarting");
    w
}

#[test]
fn a_dead_server_is_removed_but_a_restarting_one_is_not() {
    let mut w = voters_of_which_failed(3, &[3]);
    assert_eq!(w.at(19_999), []);
    assert_eq!(w.at(20_000), [Action::Remove(id(3), RemoveReason::Dead)]);
    // A brief recovery resets the grace period.
    w.members[2].status = Alive;
    assert_eq!(w.at(21_000), []);
    w.members[2].status = Failed;
    assert_eq!(w.at(22_000), []);
    assert_eq!(w.at(41_000), []);
    assert_eq!(w.at(42_000), [Action::Remove(id(3), RemoveReason::Dead)]);
    w.config.min_quorum = 3;
    assert_eq!(w.at(42_000), [], "fewer than min_quorum would be left");
    w.config = AutopilotConfig { cleanup_dead_servers: false, ..AutopilotConfig::default() };
    assert_eq!(w.at(42_000), []);
    // A force-left server is removed regardless of the settings.
    w.members[2].status = Left;
    assert_eq!(w.at(42_000), [Action::Remove(id(3), RemoveReason::Left)]);
    // The server rejoins, and must stabilize before it is promoted.
    w.servers.pop();
    w.members[2].status = Alive;
    assert_eq!(w.at(60_000), [Action::AddLearner(id(3), addr(3))]);
    w.servers.push(raft(3, false));
    assert_eq!(w.at(60_000), []);
    assert_eq!(w.at(70_000), [Action::Promote(id(3))]);
}

#[test]
fn a_new_server_at_a_dead_servers_address_replaces_it() {
    let mut w = voters_of_which_failed(3, &[3]);
    w.config = AutopilotConfig { cleanup_dead_servers: false, min_quorum: 3, ..AutopilotConfig::default() };
    // A new machine takes the old one's name and address, so gossip drops the old member.
    w.members[2] = Member { addr: member(3, Alive, true).addr, ..member(4, Alive, true) };
    let at = addr(3);
    assert_eq!(w.at(1_000), [Action::AddLearner(id(4), at), Action::Remove(id(3), RemoveReason::Dead)]);
    w.servers = vec![raft(1, true), raft(2, true), RaftServer { addr: at, ..raft(4, false) }];
    assert_eq!(w.at(2_000), []);
    assert_eq!(w.at(12_000), [Action::Promote(id(4))]);
    // With two of three voters down there is no quorum, so autopilot does not try to remove the replaced server.
    let mut w = voters_of_which_failed(3, &[2, 3]);
    w.members[2] = Member { addr: member(3, Alive, true).addr, ..member(4, Alive, true) };
    assert_eq!(w.at(1_000), [Action::AddLearner(id(4), at)]);
}

#[test]
fn a_server_that_returns_as_a_client_is_removed_at_once() {
    let mut w = voters_of_which_failed(3, &[]);
    w.members[2] = member(3, Alive, false);
    assert_eq!(w.at(1_000), [Action::Remove(id(3), RemoveReason::Dead)]);
}

#[test]
fn a_dead_minority_is_removed_one_at_a_time_but_never_a_majority() {
    let mut w = voters_of_which_failed(5, &[4, 5]);
    assert_eq!(w.at(20_000), [Action::Remove(id(4), RemoveReason::Dead)]);
    w.servers.retain(|s| s.id != id(4));
    assert_eq!(w.at(22_000), [Action::Remove(id(5), RemoveReason::Dead)]);
    for (count, failed) in [(2, &[2][..]), (3, &[2, 3]), (4, &[3, 4]), (5, &[3, 4, 5])] {
        let mut w = voters_of_which_failed(count, failed);
        assert_eq!(w.at(60_000), [], "{failed:?} of {count}");
    }
    // A third failure loses the quorum, which blocks the removals.
    let mut w = voters_of_which_failed(5, &[4, 5]);
    w.members[2].status = Failed;
    assert_eq!(w.at(20_000), []);
}

#[test]
fn a_dead_read_replica_goes_and_costs_no_vote() {
    let mut w =
        World::new((1..=2).map(|n| member(n, Alive, true)).collect(), vec![raft(1, true), raft(2, false)]);
    w.members[1].tags.insert("read_replica".into(), "1".into());
    w.members[1].status = Failed;
    w.config.min_quorum = 3;
    assert_eq!(w.at(0), []);
    assert_eq!(w.at(20_000), [Action::Remove(id(2), RemoveReason::Dead)]);
}

#[test]
fn left_servers_go_and_absent_ones_get_a_grace() {
    let members = vec![member(1, Alive, true), member(2, Left, true)];
    let servers = vec![raft(1, true), raft(2, true), raft(3, true), raft(4, true), raft(5, true)];
    let mut w = World::new(members, servers);
    assert_eq!(w.at(0), [Action::Remove(id(2), RemoveReason::Left)]);
    w.members = [1, 2, 3, 4].map(|n| member(n, Alive, true)).into();
    assert_eq!(w.at(1_000), []);
    assert_eq!(w.at(59_000), []);
    assert_eq!(w.at(61_000), [Action::Remove(id(5), RemoveReason::Dead)]);
}

#[test]
fn clients_other_datacenters_and_changed_addresses() {
    let mut other = member(3, Alive, true);
    other.tags.insert("dc".into(), "dc2".into());
    let mut w = World::new(vec![member(1, Alive, true), member(2, Alive, false), other], vec![raft(1, true)]);
    assert_eq!(w.at(0), []);
    w.members.push(member(4, Alive, true));
    w.servers.push(RaftServer { addr: addr(9), ..raft(4, true) });
    assert_eq!(w.at(0), [Action::AddLearner(id(4), addr(4))]);
}
