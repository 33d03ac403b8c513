//! Node ownership tests, in which the leader and agents write to a real catalog in any order.

use super::{member, raft};
use crate::claims::{Claims, Gone, without_clones};
use catalog::{ApplyCtx, ChangeSet, Store, run_query};
use std::collections::BTreeMap;
use types::{
    DatacenterName, Str, Tenancy,
    command::{Command, CommandResponse, Register},
    member::{Member, MemberStatus, PARTITION_TAG},
    names::fold,
    query::{NodeState, Query, QueryResult},
    record::{NodeService, Partition, SERF_HEALTH, status},
};

use MemberStatus::{Alive, Failed, Left};

/// Builds a member named `name` with the ID and address of machine `n`.
fn named(name: &str, n: u8, status: MemberStatus) -> Member {
    Member { name: name.into(), ..member(n, status, false) }
}

#[derive(Default)]
struct Catalog {
    store: Store,
    index: u64,
    /// The partition under test.
    owner: Tenancy,
}

impl Catalog {
    fn apply(&mut self, command: &Command) -> CommandResponse {
        self.index += 1;
        let ctx = ApplyCtx { index: self.index, proposed_at_ms: 0 };
        self.store.apply(&ctx, command, &mut ChangeSet::new())
    }

    fn rows(&self, name: &str) -> NodeState {
        let query = Query::NodeState { tenancy: self.owner.clone(), node: name.into() };
        let (QueryResult::NodeState(rows), _) = run_query(&self.store, &query, &[]) else { panic!("rows") };
        rows
    }

    /// Returns the leader's planned writes for these nodes.
    fn plan(&self, pool: &[Member], nodes: &[(&str, Gone)]) -> Vec<Command> {
        let claims = Claims::new(pool);
        let mut nodes: BTreeMap<Str, Gone> =
            nodes.iter().map(|(name, gone)| (fold(name), gone.clone())).collect();
        for heir in claims.new_names(&nodes) {
            nodes.entry(heir).or_insert(Gone::Unknown);
        }
        let plan = |(name, gone): (&Str, &Gone)| {
            let rows = self.rows(name);
            let twins: Vec<_> = claims.twins(name, &rows).iter().map(|m| self.rows(&m.name)).collect();
            claims.plan(name, gone, &rows, &twins, &DatacenterName::new("dc1"), "n1")
        };
        nodes.iter().filter_map(plan).collect()
    }

    /// Reconciles these nodes until no write is left.
    fn settle(&mut self, pool: &[Member], nodes: &[(&str, Gone)]) {
        for _ in 0..4 {
            let writes = self.plan(pool, nodes);
            if writes.is_empty() {
                return;
            }
            writes.iter().for_each(|w| drop(self.apply(w)));
        }
        panic!("the catalog does not settle: {:?}", self.plan(pool, nodes));
    }

    fn pass(&mut self, pool: &[Member]) {
        let names: Vec<_> = pool.iter().map(|m| (m.name.as_str(), Gone::Unknown)).collect();
        self.settle(pool, &names);
    }

    /// Registers the node and the service `api` as the member's agent would. Returns whether the write was accepted.
    fn agent(&mut self, member: &Member) -> bool {
        let register = Register {
            datacenter: "dc1".into(),
            id: member.tag("id").into(),
            node: member.name.clone().into(),
            address: member.addr.ip().to_string().into(),
            node_meta: Some([("rack".into(), "7".into())].into()),
            service: Some(Box::new(NodeService {
                service: "api".into(),
                port: 80,
                ..NodeService::default()
            })),
            ..Register::default()
        };
        !matches!(self.apply(&Command::Register(Box::new(register))), CommandResponse::Refused(_))
    }

    /// Returns a node's ID, address, `serfHealth` status and number of services.
    fn node(&self, name: &str) -> Option<(Str, Str, Str, usize)> {
        let rows = self.rows(name);
        let serf = rows.checks.iter().find(|c| c.check_id.as_str() == SERF_HEALTH);
        let node = rows.node?;
        Some((
            node.id.clone(),
            node.address.clone(),
            serf.map_or("".into(), |c| c.status.clone()),
            rows.services.len(),
        ))
    }
}

fn is(of: &Member, health: &str, services: usize) -> Option<(Str, Str, Str, usize)> {
    Some((of.tag("id").into(), of.addr.ip().to_string().into(), health.into(), services))
}

#[test]
fn members_are_registered_once() {
    let mut c = Catalog::default();
    let server = member(2, Alive, true);
    c.pass(std::slice::from_ref(&server));
    let rows = c.rows("n2");
    assert_eq!(rows.node.as_ref().unwrap().meta.as_ref().unwrap()["consul-version"], "1.21.4");
    assert_eq!(rows.checks[0].output, "Agent alive and reachable");
    let service = &rows.services[0];
    assert_eq!((service.port, service.meta.as_ref().unwrap()["grpc_port"].as_str()), (8300, "8502"));
    assert_eq!(service.meta.as_ref().unwrap()["grpc_tls_port"], "0");
    assert_eq!(c.plan(&[server], &[("n2", Gone::Unknown)]), []);
}

#[test]
fn a_member_of_a_partition_is_registered_there_alone() {
    let team = Tenancy::new("team", "");
    let mut c = Catalog { owner: team.clone(), ..Catalog::default() };
    let mut member = named("web", 2, Alive);
    member.tags.insert(PARTITION_TAG.into(), "team".into());
    assert_eq!(member.tenancy(), team);
    // The member's partition does not exist yet, so its node must not be registered in any partition.
    for write in c.plan(std::slice::from_ref(&member), &[("web", Gone::Unknown)]) {
        c.apply(&write);
    }
    assert_eq!(c.node("web"), None);
    c.apply(&Command::PartitionSet(Box::new(Partition { name: "team".into(), ..Partition::default() })));
    c.pass(std::slice::from_ref(&member));
    assert_eq!(c.node("web"), is(&member, status::PASSING, 0));
    member.status = Failed;
    c.pass(std::slice::from_ref(&member));
    assert_eq!(c.node("web"), is(&member, status::CRITICAL, 0));
    c.owner = Tenancy::default();
    assert_eq!(c.node("web"), None);
    c.owner = team;
    member.status = Left;
    c.pass(&[member]);
    assert_eq!(c.node("web"), None);
}

#[test]
fn failed_turns_critical_and_left_goes_but_never_ourselves() {
    let mut c = Catalog::default();
    c.pass(&[member(1, Alive, true), member(2, Alive, false)]);
    let failed = member(2, Failed, false);
    c.pass(std::slice::from_ref(&failed));
    assert_eq!(c.node("n2"), is(&failed, status::CRITICAL, 0));
    c.pass(&[member(1, Left, true), member(2, Left, false)]);
    assert_eq!(c.node("n2"), None);
    assert_eq!(c.node("n1"), is(&member(1, Left, true), status::PASSING, 1));
    c.pass(&[member(3, Failed, false), member(4, Left, false)]);
    assert_eq!((c.node("n3"), c.node("n4")), (None, None));
}

/// The leader reads, the agent writes its own row, then the leader's write is applied.
#[test]
fn a_concurrent_agent_write_is_preserved() {
    let mut c = Catalog::default();
    let pool = [named("web", 2, Alive)];
    let planned = c.plan(&pool, &[("web", Gone::Unknown)]);
    assert!(c.agent(&pool[0]));
    c.apply(&planned[0]);
    assert_eq!(c.node("web"), is(&pool[0], "", 1), "the write was for a node that did not exist");
    c.pass(&pool);
    assert_eq!(c.node("web"), is(&pool[0], status::PASSING, 1));
    assert_eq!(c.rows("web").node.unwrap().meta.as_ref().unwrap()["rack"], "7");
}

#[test]
fn a_replaced_machine_is_found_at_its_new_address() {
    for found_dead in [true, false] {
        let mut c = Catalog::default();
        let (old, new) = (named("web", 2, Alive), named("web", 3, Alive));
        c.pass(std::slice::from_ref(&old));
        assert!(c.agent(&old));
        assert!(!c.agent(&new), "the name of a living machine is reserved");
        if found_dead {
            c.pass(&[named("web", 2, Failed)]);
        }
        c.pass(std::slice::from_ref(&new));
        assert_eq!(c.node("web"), is(&new, status::PASSING, 0), "what ran on the old one runs there no more");
        assert!(c.agent(&new));
        assert_eq!(c.node("web"), is(&new, status::PASSING, 1));
        // The old machine returns, but the new machine keeps the name in gossip.
        assert!(!c.agent(&old));
        assert_eq!(c.plan(std::slice::from_ref(&new), &[("web", Gone::Unknown)]), []);
    }
}

#[test]
fn a_machine_that_lost_its_disk_goes_on_being_served() {
    let mut c = Catalog::default();
    let old = named("web", 2, Alive);
    c.pass(std::slice::from_ref(&old));
    assert!(c.agent(&old));
    let new = Member { addr: old.addr, ..named("web", 3, Alive) };
    assert!(!c.agent(&new));
    c.pass(std::slice::from_ref(&new));
    assert_eq!(c.node("web"), is(&new, status::PASSING, 1));
    assert!(c.agent(&new));
}

#[test]
fn a_moved_agent_is_found_even_if_it_says_nothing() {
    let mut c = Catalog::default();
    let old = named("web", 2, Alive);
    assert!(c.agent(&old));
    let new = Member { addr: "10.0.0.9:8301".parse().unwrap(), ..old };
    c.pass(std::slice::from_ref(&new));
    assert_eq!(c.node("web"), is(&new, status::PASSING, 1));
    let node = c.rows("web").node.unwrap();
    assert_eq!(node.tagged_addresses.as_ref().unwrap()["lan"], "10.0.0.9");
    assert_eq!(node.meta.as_ref().unwrap()["rack"], "7", "what the agent says of itself stays");
}

#[test]
fn a_renamed_agent_is_healthy_all_along() {
    let old = named("old", 2, Alive);
    let new = Member { name: "new".into(), ..old.clone() };
    let gone = ("old", Gone::Reaped(old.tag("id").into()));
    for agent_first in [true, false] {
        let mut c = Catalog::default();
        c.pass(std::slice::from_ref(&old));
        assert!(c.agent(&old));
        if agent_first {
            assert!(c.agent(&new));
            assert_eq!(c.node("new"), is(&new, status::PASSING, 1));
        }
        // The leader only gets the event for the old name.
        c.settle(std::slice::from_ref(&new), std::slice::from_ref(&gone));
        assert_eq!((c.node("old"), c.node("new")), (None, is(&new, status::PASSING, 1)));
        // Rename it back, while gossip still lists the other name as failed.
        let pool = [Member { status: Failed, ..new.clone() }, old.clone()];
        c.settle(&pool, &[("new", Gone::Unknown)]);
        assert_eq!((c.node("new"), c.node("old")), (None, is(&old, status::PASSING, 1)));
    }
}

#[test]
fn a_stale_member_does_not_reclaim_a_renamed_and_moved_node() {
    let mut c = Catalog::default();
    let old = named("a-old", 2, Alive);
    c.pass(std::slice::from_ref(&old));
    let new = Member { name: "new".into(), addr: "10.0.0.9:8301".parse().unwrap(), ..old.clone() };
    assert!(c.agent(&new));
    // Gossip has not yet detected that the old address has failed.
    let pool = [old.clone(), new.clone()];
    c.pass(&pool);
    assert_eq!((c.node("a-old"), c.node("new")), (None, is(&new, status::PASSING, 1)));
    c.pass(&[Member { status: Failed, ..old }, new.clone()]);
    assert_eq!((c.node("a-old"), c.node("new")), (None, is(&new, status::PASSING, 1)));
}

#[test]
fn a_copied_machine_does_not_take_the_node_of_the_first() {
    let mut c = Catalog::default();
    let first = named("m2", 2, Alive);
    c.pass(std::slice::from_ref(&first));
    assert!(c.agent(&first));
    let copy = Member { name: "a-copy".into(), addr: "10.0.0.9:8301".parse().unwrap(), ..first.clone() };
    let pool = [copy, first.clone()];
    c.pass(&pool);
    assert_eq!((c.node("a-copy"), c.node("m2")), (None, is(&first, status::PASSING, 1)));
}

#[test]
fn of_two_living_machines_with_one_name_the_one_in_the_catalog_stays() {
    // Names are case-sensitive in gossip, but not in the catalog.
    let (a, b) = (named("WEB", 2, Alive), named("web", 3, Alive));
    let mut c = Catalog::default();
    c.pass(std::slice::from_ref(&b));
    assert!(c.agent(&b));
    c.pass(&[a.clone(), b.clone()]);
    assert_eq!(c.node("web"), is(&b, status::PASSING, 1));
    c.pass(&[a.clone(), Member { status: Failed, ..b }]);
    assert_eq!(c.node("web"), is(&a, status::PASSING, 0));
}

#[test]
fn reaping_a_member_deregisters_only_its_own_node() {
    let mut c = Catalog::default();
    let (old, new) = (named("web", 2, Alive), named("web", 3, Alive));
    assert!(c.agent(&new));
    let reaped = |of: &Member| [("web", Gone::Reaped(of.tag("id").into()))];
    assert_eq!(c.plan(&[], &reaped(&old)), []);
    // The member rejoins between the leader's read and its write.
    let planned = c.plan(&[], &reaped(&new));
    let back = Member { addr: "10.0.0.9:8301".parse().unwrap(), ..new.clone() };
    assert!(c.agent(&back));
    planned.iter().for_each(|w| drop(c.apply(w)));
    assert_eq!(c.node("web"), is(&back, "", 1));
    c.settle(&[], &reaped(&new));
    assert_eq!(c.node("web"), None);
}

#[test]
fn cloned_servers_are_hidden_from_autopilot() {
    let first = member(2, Alive, true);
    let copy = Member { name: "a-copy".into(), addr: "10.0.0.9:8301".parse().unwrap(), ..first.clone() };
    let pool = [copy.clone(), member(1, Alive, true), first.clone(), member(3, Alive, false)];
    let filtered = without_clones(&pool, &[raft(1, true), raft(2, true)]).expect("there is a copy");
    assert_eq!(filtered, pool[1..]);
    assert_eq!(without_clones(&pool[1..], &[]), None);
    // Once the original server has failed, the clone is treated as that server at a new address, so it is no longer filtered out.
    let pool = [copy, Member { status: Failed, ..first }];
    assert_eq!(without_clones(&pool, &[raft(2, true)]), None);
}

#[test]
fn a_server_that_returns_as_a_client_loses_the_server_service() {
    let mut catalog = Catalog::default();
    catalog.pass(&[member(2, Alive, true)]);
    assert_eq!(catalog.rows("n2").services.len(), 1);
    catalog.pass(&[member(2, Alive, false)]);
    assert!(catalog.rows("n2").node.is_some() && catalog.rows("n2").services.is_empty());
}
