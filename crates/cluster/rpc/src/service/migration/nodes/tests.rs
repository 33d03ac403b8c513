use super::*;
use crate::service::world::key_op;
use catalog::{ApplyCtx, ChangeSet};
use types::{
    command::{CommandResponse, Deregister},
    migration::MIRROR_KEY,
    record::{HealthCheck, Map, Node, NodeService, RaftIndex},
    txn::KvVerb,
};

const MIRROR_ID: &str = "b0000000-0000-4000-8000-000000000001";

fn mark(node: &str) -> Map {
    [(MIRROR_KEY.into(), Origin::Consul.mark(node).into())].into()
}

fn external(node: &str) -> Register {
    Register { node: node.into(), address: "10.0.0.1".into(), ..Register::default() }
}

/// It has the nodes `mirror` and `own`.
fn store() -> Store {
    let mut store = Store::new();
    let mirror = Register { id: MIRROR_ID.into(), node_meta: Some(mark("mirror")), ..external("mirror") };
    for (index, register) in [(1, mirror), (2, external("own"))] {
        let ctx = ApplyCtx { index, proposed_at_ms: 0 };
        let response = store.apply(&ctx, &Command::Register(register.into()), &mut ChangeSet::new());
        assert_eq!(response, CommandResponse::Ok);
    }
    store
}

/// Expects the first outcome without forwarding, and the second with it.
#[track_caller]
fn assert_owner(command: &Command, expected: [Result<bool, &'static str>; 2]) {
    let expected = expected.map(|outcome| outcome.map_err(|why| RequestError::Refused(why.into())));
    assert_eq!(
        [false, true].map(|forwards| are_consuls(&store(), command, forwards)),
        expected,
        "{command:?}"
    );
}

#[test]
fn only_the_mark_of_its_own_mirror_hides_an_agent() {
    for (origin, marked, is_consuls) in
        [(Origin::Consul, "web", true), (Origin::Consul, "db", false), (Origin::Praetor, "web", false)]
    {
        let meta = [(AGENT_KEY.into(), "".into()), (MIRROR_KEY.into(), origin.mark(marked).into())];
        let register = Register { id: "1".into(), node_meta: Some(meta.into()), ..external("web") };
        assert_eq!(are_consuls(&Store::new(), &Command::Register(register.into()), true), Ok(is_consuls));
    }
}

#[test]
fn consul_owns_mirrors_and_with_forwarding_new_external_nodes() {
    let agent = || Register { node_meta: Some([(AGENT_KEY.into(), "".into())].into()), ..external("mirror") };
    for (register, expected) in [
        (external("mirror"), [Ok(true); 2]),
        (external("own"), [Ok(false); 2]),
        (external("new"), [Ok(false), Ok(true)]),
        (Register { tenancy: Tenancy::new("team", ""), ..external("new") }, [Ok(false); 2]),
        (Register { peer: PeerName::new("east"), ..external("mirror") }, [Ok(false); 2]),
        (Register { id: MIRROR_ID.into(), ..agent() }, [Ok(false); 2]),
        (agent(), [Ok(true); 2]),
        (Register { id: MIRROR_ID.into(), ..external("mirror") }, [Ok(true); 2]),
        (Register { node_meta: Some(mark("own")), ..external("own") }, [Err(MARKED); 2]),
        (Register { node_meta: Some(mark("new")), ..external("new") }, [Err(MARKED), Ok(true)]),
    ] {
        assert_owner(&Command::Register(register.into()), expected);
    }
    for (node, peer, is_consuls) in
        [("mirror", "", true), ("mirror", "east", false), ("own", "", false), ("new", "", false)]
    {
        let request = Deregister { node: node.into(), peer: PeerName::new(peer), ..Deregister::default() };
        assert_owner(&Command::Deregister(request), [Ok(is_consuls); 2]);
    }
}

#[test]
fn a_transaction_belongs_to_the_one_cluster_that_owns_its_nodes() {
    let named = |name: &str| Node { name: name.into(), ..Node::default() };
    let op = |verb, node: Node| TxnOp::Node { verb, node: node.into() };
    let set = |name| op(RowVerb::Set, named(name));
    let marked = |verb| op(verb, Node { meta: Some(mark("own")), ..named("own") });
    let index = RaftIndex { create: 0, modify: 1 };
    let service = NodeService { index, ..NodeService::default() };
    let check = HealthCheck { node: "mirror".into(), index, ..HealthCheck::default() };
    for (ops, expected) in [
        (vec![set("mirror"), key_op(KvVerb::Cas)], [Ok(true); 2]),
        (vec![set("own")], [Ok(false); 2]),
        (vec![set("new")], [Ok(false), Ok(true)]),
        (vec![op(RowVerb::Get, named("mirror"))], [Ok(false); 2]),
        (vec![op(RowVerb::Delete, Node { id: MIRROR_ID.into(), ..Node::default() })], [Ok(true); 2]),
        (vec![op(RowVerb::Set, Node { id: MIRROR_ID.into(), ..named("own") })], [Ok(false); 2]),
        (vec![set("mirror"), set("own")], [Err(MIXED); 2]),
        (vec![marked(RowVerb::Set)], [Err(MARKED); 2]),
        (vec![marked(RowVerb::Get), set("own")], [Ok(false); 2]),
        (vec![op(RowVerb::Cas, named("mirror"))], [Ok(true); 2]),
        (vec![op(RowVerb::Set, Node { index, ..named("mirror") })], [Ok(true); 2]),
        (vec![op(RowVerb::Cas, Node { index, ..named("own") })], [Ok(false); 2]),
        (vec![op(RowVerb::Cas, Node { index, ..named("mirror") })], [Err(INDEXED); 2]),
        (
            vec![TxnOp::Service { verb: RowVerb::Cas, node: "mirror".into(), service: service.into() }],
            [Err(INDEXED); 2],
        ),
        (vec![TxnOp::Check { verb: RowVerb::DeleteCas, check: check.into() }], [Err(INDEXED); 2]),
    ] {
        assert_owner(&Command::Txn { datacenter: "dc1".into(), ops }, expected);
    }
}
