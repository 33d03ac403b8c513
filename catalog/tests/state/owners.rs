//! Rows and the namespaces that own them.

use crate::support::*;
use types::{
    PeerName, Tenancy,
    command::{Command, CommandResponse, KvOp, Register, TenancyChanges},
    query::{Query, QueryResult},
    record::Namespace,
};

fn write(tenancy: &Tenancy) -> Command {
    Command::Kv { tenancy: tenancy.clone(), op: KvOp::Set { key: "k".into(), value: "v".into(), flags: 0 } }
}

#[test]
fn a_key_needs_its_namespace_to_be_written_but_not_to_be_deleted() {
    let (mut w, shop) = (World::default(), Tenancy::new("team", "shop"));
    let (set, delete) = (write(&shop), KvOp::Delete { key: "k".into() });
    let CommandResponse::Refused(why) = w.apply(set.clone()) else { panic!("it was written") };
    assert!(why.contains("does not exist"), "{why}");
    w.all([Command::Kv { tenancy: shop.clone(), op: delete }]);
    w.owner(&shop);
    w.all([set]);
}

#[test]
fn only_its_own_rows_keep_a_namespace_or_partition() {
    let mut w = World::default();
    for (partition, namespace) in [("team", "full"), ("team", "empty"), ("other", "default")] {
        w.owner(&Tenancy::new(partition, namespace));
    }
    w.all([write(&Tenancy::new("team", "full"))]);
    for (namespace, held) in [("full", "(keys: 1)"), ("", "(keys: 1, namespaces: 2)")] {
        let why = w.store.may_delete_tenancy("team", namespace).unwrap_err();
        assert!(why.ends_with(held), "{why}");
    }
    assert_eq!(w.store.may_delete_tenancy("team", "empty"), Ok(()));
    assert_eq!(w.store.may_delete_tenancy("other", ""), Ok(()));
}

#[test]
fn a_row_of_a_peer_keeps_its_namespace_only_without_that_peering() {
    for (peer, keeps) in [("known", false), ("unknown", true)] {
        let (mut w, shop) = (World::default(), Tenancy::new("default", "shop"));
        w.owner(&shop);
        w.all([peers::command(peers::accept("known"))]);
        let mut web = service("web");
        web.tenancy = shop;
        w.ok(Register { peer: PeerName::new(peer), ..with(node("n", 1), web) });
        assert_eq!(w.store.may_delete_tenancy("default", "shop").is_err(), keeps, "{peer}");
    }
}

#[test]
fn replication_removes_only_empty_namespaces_and_the_settings_of_the_default_one() {
    let (mut w, names) = (World::default(), ["default", "empty", "full"]);
    let replicate = |diff| Command::ReplicateTenancies(Box::new(diff));
    let row = |name: &str| Namespace {
        partition: "default".into(),
        name: name.into(),
        description: "replicated".into(),
        ..Namespace::default()
    };
    let replicated = |w: &World| {
        let listing = Query::Namespaces { partition: "default".into(), name: None };
        let (QueryResult::Namespaces(rows), _) = w.read(&listing) else { panic!("no namespaces") };
        Vec::from_iter(
            rows.iter().filter(|row| row.description == "replicated").map(|row| row.name.to_string()),
        )
    };
    w.all([replicate(TenancyChanges { namespaces: names.map(row).into(), ..TenancyChanges::default() })]);
    w.all([write(&Tenancy::default()), write(&Tenancy::new("", "full"))]);
    assert_eq!(replicated(&w), names);
    let removed_namespaces = names.map(|name| ("default".into(), name.into())).into();
    w.all([replicate(TenancyChanges { removed_namespaces, ..TenancyChanges::default() })]);
    assert_eq!(replicated(&w), ["full"]);
}
