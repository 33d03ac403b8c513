//! A logged command keeps its original result. The leader asks for the revised rules only where they change it.

use crate::{
    entries::{defaults, ingress, router, splitter},
    support::*,
};
use types::{
    acl::{AclCommand, AclGrants, AclLink, AclPolicy, AclRole},
    command::{Command, CommandResponse},
    entry::ConfigEntry,
    record::SERF_HEALTH,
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
    assert_eq!(w.store.revised(&role(&["a", "b"])), None, "the order is that of the IDs");
    assert_eq!(w.store.revised(&role(&["b", "missing"])), None, "a refused write keeps the rollback open");

    let original = role(&["b", "a", "b"]);
    let revised = w.store.revised(&original).unwrap();
    assert_eq!((original.format(), revised.format()), (2, 5));
    assert_eq!(links_after(&mut w, original), ["1", "2"]);
    assert_eq!(links_after(&mut w, revised), ["2", "1"]);
}

#[test]
fn names_ignore_case_unless_an_earlier_release_stored_several_spellings() {
    let mut w = World::default();
    w.all([policy("1", "ops")]);
    let respelled = w.store.with_stored_link_names(role(&["OPS"]));
    assert_eq!(links_after(&mut w, respelled), ["1"]);
    assert!(w.store.admit(&policy("2", "Ops")).unwrap_err().contains("already exists"));

    w.all([policy("2", "Ops")]);
    assert_eq!(w.store.admit(&policy("2", "Ops")), Ok(()), "a stored policy can still be updated");
    let exact = w.store.with_stored_link_names(role(&["Ops"]));
    assert_eq!(links_after(&mut w, exact), ["2"]);
    let ambiguous = w.store.with_stored_link_names(role(&["OPS"]));
    assert!(matches!(w.apply(ambiguous), CommandResponse::Refused(_)));
}

#[test]
fn only_a_node_with_an_agent_keeps_its_services_when_it_is_renamed() {
    let rename = |name| Command::Register(Box::new(node(name, 1)));
    let mut w = World::default();
    w.ok(with(node("a", 1), service("web")));
    assert_eq!(w.store.revised(&rename("A")), None);
    w.apply(rename("b"));
    assert_eq!(w.node("b").unwrap().1, ["web"], "by the original rules");
    w.apply(w.store.revised(&rename("c")).unwrap());
    assert_eq!((w.node("b"), w.node("c")), (None, Some(("c".into(), Vec::new()))));

    w.ok(checked(with(node("c", 1), service("web")), check(SERF_HEALTH, "", "passing")));
    assert_eq!(w.store.revised(&rename("d")), None);
    w.apply(Command::Revised(Box::new(rename("d"))));
    assert_eq!(w.node("d").unwrap().1, ["web"]);
}

#[test]
fn a_batch_gives_the_results_of_its_commands() {
    let mut w = World::default();
    w.all([policy("1", "a"), policy("2", "b")]);
    assert_eq!(w.store.revised(&Command::Batch(vec![Command::Noop, role(&["a", "b"])])), None);

    let alone = w.store.revised(&role(&["b", "a"])).unwrap();
    let batch = w.store.revised(&Command::Batch(vec![Command::Noop, role(&["b", "a"])])).unwrap();
    assert_eq!((batch.format(), &batch), (5, &Command::Batch(vec![Command::Noop, alone])));
    w.apply(batch);
    assert_eq!(w.store.acl_role("r").unwrap().grants.policies[0].id, "2");
}

#[test]
fn a_splitter_has_the_protocol_of_its_targets() {
    let mut w = World::default();
    w.all([write(defaults("v1", "http")), write(defaults("v2", "http"))]);
    assert_eq!(w.store.revised(&write(splitter("v1", &["v1", "v2"]))), None, "both rules accept it");
    assert_eq!(w.store.revised(&write(splitter("web", &["v1", "plain"]))), None, "both refuse it");

    for entry in [splitter("web", &["v1", "v2"]), ingress("in", "http", "web")] {
        let original = write(entry);
        let revised = w.store.revised(&original).unwrap();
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
    let reason = |w: &World| {
        let mut response = CommandResponse::Refused("original".into());
        w.store.revise_failure(&change, &mut response);
        format!("{response:?}")
    };
    assert!(reason(&w).contains("original"), "the revised rules accept it");
    w.all([write(router("web", "api"))]);
    assert!(reason(&w).contains(r#"discovery chain \"web\""#), "{}", reason(&w));

    let mut applied = CommandResponse::Bool(true);
    w.store.revise_failure(&change, &mut applied);
    assert_eq!(applied, CommandResponse::Bool(true));
}

#[test]
fn other_commands_have_no_revised_form() {
    let revised = |command| Command::Revised(Box::new(command));
    for command in [Command::Noop, policy("1", "a"), revised(write(defaults("web", "http")))] {
        assert!(matches!(World::default().apply(revised(command)), CommandResponse::Refused(_)));
    }
}
