//! A command that is already in the log keeps its original result. The leader asks for the revised apply rules only where they change it.

use crate::{
    entries::{defaults, ingress, router, splitter},
    sessions::op,
    support::*,
};
use proptest::{collection::vec, proptest};
use types::{
    acl::{AclCommand, AclGrants, AclLink, AclPolicy, AclRole, NamespaceDefaults},
    command::{Command, CommandResponse, Register},
    entry::ConfigEntry,
    record::{HealthCheck, Namespace, Node, SERF_HEALTH, Session},
    txn::{KvVerb, RowVerb, TxnOp},
};

fn write(entry: ConfigEntry) -> Command {
    Command::ConfigEntrySet { entry: Box::new(entry), cas: None }
}

fn policy(id: &str, name: &str) -> Command {
    let policy = AclPolicy { id: id.into(), name: name.into(), ..Default::default() };
    Command::Acl(Box::new(AclCommand::PolicySet { policy: Box::new(policy), create: true }))
}

fn role(policies: &[&str]) -> Command {
    let policies = policies.iter().map(|&name| AclLink { name: name.into(), ..Default::default() }).collect();
    let grants = AclGrants { policies, ..Default::default() };
    let role = AclRole { id: "r".into(), name: "r".into(), grants, ..Default::default() };
    Command::Acl(Box::new(AclCommand::RoleSet { role: Box::new(role), create: true }))
}

fn links_after(w: &mut World, command: Command) -> Vec<String> {
    assert_eq!(w.apply(command), CommandResponse::Ok);
    w.store.acl_role("r").unwrap().grants.policies.iter().map(|link| link.id.to_string()).collect()
}

#[test]
fn links_keep_their_order() {
    let mut w = World::default();
    w.all([policy("1", "a"), policy("2", "b")]);
    assert_eq!(w.store.revise(&role(&["a", "b"])).command, None, "the order is that of the IDs");
    assert_eq!(
        w.store.revise(&role(&["b", "missing"])).command,
        None,
        "a refused write keeps the rollback open"
    );

    let original = role(&["b", "a", "b"]);
    let revised = w.store.revise(&original).command.unwrap();
    assert_eq!((original.format(), revised.format()), (2, 5));
    assert_eq!(links_after(&mut w, original), ["1", "2"]);
    assert_eq!(links_after(&mut w, revised), ["2", "1"]);
}

#[test]
fn namespace_defaults_keep_their_order_without_revised_rules() {
    let namespace = |names: &[&str]| {
        let policies =
            names.iter().map(|&name| AclLink { name: name.into(), ..Default::default() }).collect();
        let acls = Some(NamespaceDefaults { policies, roles: Vec::new() }.to_opaque());
        Namespace { partition: "default".into(), name: "shop".into(), acls, ..Default::default() }
    };
    let mut w = World::default();
    w.all([policy("1", "a"), policy("2", "b")]);
    let mut row = namespace(&["b", "a", "b"]);
    w.store.pin_defaults(&mut row).unwrap();
    let links = NamespaceDefaults::of(&row).unwrap().policies;
    assert_eq!(links.iter().map(|link| link.id.as_str()).collect::<Vec<_>>(), ["2", "1"]);

    let command = Command::NamespaceSet(Box::new(row));
    assert_eq!(w.store.revise(&command).command, None);
    w.apply(command);
    assert!(!w.store.changes_defaults(&namespace(&["a", "b"])));
    assert!(w.store.changes_defaults(&namespace(&["a"])));
}

#[test]
fn names_ignore_case_unless_an_earlier_release_stored_several_spellings() {
    let mut w = World::default();
    w.all([policy("1", "ops")]);
    let mut respelled = role(&["OPS"]);
    w.store.use_stored_link_names(&mut respelled);
    assert_eq!(links_after(&mut w, respelled), ["1"]);
    assert!(w.store.admit(&policy("2", "Ops")).unwrap_err().contains("already exists"));

    w.all([policy("2", "Ops")]);
    assert_eq!(w.store.admit(&policy("2", "Ops")), Ok(()), "a stored policy can still be updated");
    let mut exact = role(&["Ops"]);
    w.store.use_stored_link_names(&mut exact);
    assert_eq!(links_after(&mut w, exact), ["2"]);
    let mut ambiguous = role(&["OPS"]);
    w.store.use_stored_link_names(&mut ambiguous);
    assert!(matches!(w.apply(ambiguous), CommandResponse::Refused(_)));
}

#[test]
fn only_a_node_with_an_agent_keeps_its_services_when_it_is_renamed() {
    let rename = |name| Command::Register(Box::new(node(name, 1)));
    let mut w = World::default();
    w.ok(with(node("a", 1), service("web")));
    assert_eq!(w.store.revise(&rename("A")).command, None);
    w.apply(rename("b"));
    assert_eq!(w.node("b").unwrap().1, ["web"], "by the original rules");
    w.apply(w.store.revise(&rename("c")).command.unwrap());
    assert_eq!((w.node("b"), w.node("c")), (None, Some(("c".into(), Vec::new()))));

    w.ok(checked(with(node("c", 1), service("web")), check(SERF_HEALTH, "", "passing")));
    assert_eq!(w.store.revise(&rename("d")).command, None);
    w.apply(Command::Revised(Box::new(rename("d"))));
    assert_eq!(w.node("d").unwrap().1, ["web"]);
}

#[test]
fn a_batch_gives_the_results_of_its_commands() {
    let mut w = World::default();
    w.all([policy("1", "a"), policy("2", "b")]);
    assert_eq!(w.store.revise(&Command::Batch(vec![Command::Noop, role(&["a", "b"])])).command, None);

    let alone = w.store.revise(&role(&["b", "a"])).command.unwrap();
    let batch = w.store.revise(&Command::Batch(vec![Command::Noop, role(&["b", "a"])])).command.unwrap();
    assert_eq!((batch.format(), &batch), (5, &Command::Batch(vec![Command::Noop, alone])));
    w.apply(batch);
    assert_eq!(w.store.acl_role("r").unwrap().grants.policies[0].id, "2");
}

#[test]
fn a_splitter_has_the_protocol_of_its_targets() {
    let mut w = World::default();
    w.all([write(defaults("v1", "http")), write(defaults("v2", "http"))]);
    assert_eq!(w.store.revise(&write(splitter("v1", &["v1", "v2"]))).command, None, "both rules accept it");
    assert_eq!(w.store.revise(&write(splitter("web", &["v1", "plain"]))).command, None, "both refuse it");

    for entry in [splitter("web", &["v1", "v2"]), ingress("in", "http", "web")] {
        let original = write(entry);
        let revised = w.store.revise(&original).command.unwrap();
        assert!(matches!(w.apply(original), CommandResponse::Refused(_)));
        assert_eq!(w.apply(revised), CommandResponse::Bool(true));
    }
}

#[test]
fn a_refusal_names_the_chain_that_the_revised_rules_refuse() {
    let mut w = World::default();
    w.all(["web", "api", "db"].map(|name| write(defaults(name, "http"))));
    w.all([write(splitter("api", &["db"]))]);
    let change = write(defaults("db", "grpc"));
    w.all([write(router("web", "api"))]);
    let CommandResponse::Refused(reason) = lead(&mut w, change) else { panic!("it was applied") };
    assert!(reason.starts_with("discovery chain \"web\""), "{reason}");
}

/// Applies a write as the leader proposes it, and returns the client's response.
fn lead(w: &mut World, command: Command) -> CommandResponse {
    let revision = w.store.revise(&command);
    let mut response = w.apply(revision.command.unwrap_or(command));
    revision.failures.correct(&mut response);
    response
}

/// Checks that the client gets the same response whether or not the leader proposes the revised form, alone or in a batch.
fn assert_revised_result(w: &World, command: &Command) {
    let fork = || World { store: w.store.clone(), changes: Default::default(), ..*w };
    let (mut expected, mut alone, mut batched) = (fork(), fork(), fork());
    let response = expected.apply(Command::Revised(Box::new(command.clone())));
    assert_eq!(lead(&mut alone, command.clone()), response, "{command:?}");
    let batch = lead(&mut batched, Command::Batch(vec![Command::Noop, command.clone()]));
    assert_eq!(batch, CommandResponse::Batch(vec![CommandResponse::Ok, response]), "{command:?}");
    assert!(alone.store == expected.store && batched.store == expected.store, "{command:?}");
}

/// Two nodes that run `web`; only `b` has an agent. The lock delay of key `k` has ended, so `session` can lock the key.
fn two_nodes() -> World {
    let mut w = World::default();
    w.ok(with(node("a", 1), service("web")));
    w.ok(checked(with(node("b", 2), service("web")), check(SERF_HEALTH, "", "passing")));
    w.ok(node("holder", 3));
    for id in ["ended", "session"] {
        let session =
            Session { id: id.into(), node: "holder".into(), lock_delay_ns: 1_000_000, ..Default::default() };
        assert_eq!(w.apply(Command::SessionCreate(Box::new(session))), CommandResponse::Ok);
    }
    w.apply(txn(vec![op(KvVerb::Lock, "k", "ended", 0)]));
    w.apply(Command::SessionDestroy { tenancy: Default::default(), id: "ended".into() });
    w.now_ms = 1;
    w
}

fn txn(ops: Vec<TxnOp>) -> Command {
    Command::Txn { datacenter: "dc1".into(), ops }
}

fn node_op(verb: RowVerb, name: &str, id: u32) -> TxnOp {
    let Register { node: name, id, address, .. } = node(name, id);
    TxnOp::Node { verb, node: Box::new(Node { id, name, address, ..Default::default() }) }
}

fn check_op(verb: RowVerb, node: &str, id: &str, service: &str) -> TxnOp {
    TxnOp::Check { verb, check: Box::new(HealthCheck { node: node.into(), ..check(id, service, "passing") }) }
}

#[test]
fn every_short_transaction_has_the_result_of_the_revised_rules() {
    let w = two_nodes();
    let pool = [
        node_op(RowVerb::Set, "c", 1),
        node_op(RowVerb::Set, "c", 2),
        node_op(RowVerb::Set, "a", 4),
        node_op(RowVerb::Set, "c", 4),
        node_op(RowVerb::Get, "a", 2),
        node_op(RowVerb::Delete, "b", 0),
        check_op(RowVerb::Set, "c", "ready", "web"),
        check_op(RowVerb::Set, "a", SERF_HEALTH, ""),
        check_op(RowVerb::Delete, "b", SERF_HEALTH, ""),
        op(KvVerb::Lock, "k", "session", 0),
        op(KvVerb::Get, "missing", "", 0),
    ];
    for first in &pool {
        for second in &pool {
            for third in &pool {
                assert_revised_result(&w, &txn(vec![first.clone(), second.clone(), third.clone()]));
            }
        }
    }
}

#[test]
fn renaming_a_node_with_an_agent_is_revised_only_after_deleting_its_serf_check() {
    for (deleted, is_revised) in [(SERF_HEALTH, true), ("SERFHEALTH", true), ("ready", false)] {
        let rename = txn(vec![check_op(RowVerb::Delete, "b", deleted, ""), node_op(RowVerb::Set, "c", 2)]);
        assert_eq!(two_nodes().store.revise(&rename).command.is_some(), is_revised, "{deleted}");
        assert_revised_result(&two_nodes(), &rename);
    }
}

#[test]
fn a_refused_registration_has_the_reason_of_the_revised_rules() {
    let renamed = checked(node("c", 1), check("ready", "web", "passing"));
    let request = checked(renamed, check("other", "missing", "passing"));
    assert!(two_nodes().refused(request.clone()).contains("'missing'"), "by the original rules");
    let response = lead(&mut two_nodes(), Command::Register(Box::new(request)));
    assert_eq!(response, CommandResponse::Refused("Unknown service ID 'web' for check ID 'ready'".into()));
}

#[test]
fn a_response_that_a_concurrent_write_changed_is_not_corrected() {
    let rename = txn(vec![
        node_op(RowVerb::Set, "c", 1),
        check_op(RowVerb::Set, "c", "ready", "web"),
        op(KvVerb::Get, "x", "", 0),
        op(KvVerb::Get, "y", "", 0),
    ]);
    for (written, expected) in [(&[][..], &[1, 2, 3][..]), (&["x"], &[3]), (&["x", "y"], &[])] {
        let mut w = two_nodes();
        let revision = w.store.revise(&rename);
        w.apply(txn(written.iter().map(|key| op(KvVerb::Set, key, "", 0)).collect()));
        let mut response = w.apply(rename.clone());
        revision.failures.correct(&mut response);
        let CommandResponse::Txn(answer) = response else { panic!("{response:?}") };
        assert_eq!(Vec::from_iter(answer.errors.iter().map(|(position, _)| *position)), expected);
    }
}

proptest! {
    #[test]
    fn any_write_has_the_result_of_the_revised_rules(commands in vec(any::a_command(), 1..40)) {
        let mut w = World { store: any::universe(), index: 1, ..World::default() };
        for command in commands {
            // Advance past the longest possible lock delay.
            w.now_ms += 60_000;
            if matches!(command, Command::Register(_) | Command::Txn { .. } | Command::ConfigEntrySet { .. } | Command::EntryChange(_)) {
                assert_revised_result(&w, &command);
            }
            lead(&mut w, command);
        }
    }
}

#[test]
fn other_commands_have_no_revised_form() {
    let revised = |command| Command::Revised(Box::new(command));
    for command in [Command::Noop, policy("1", "a"), revised(write(defaults("web", "http")))] {
        assert!(matches!(World::default().apply(revised(command)), CommandResponse::Refused(_)));
    }
}
