//! Tests which format version a state requires, and which objects are reported as the reason.

use crate::support::World;
use catalog::snapshot::{Writer, restore};
use types::{
    Tenancy,
    codec::Unknown,
    command::{Command, Register},
    entry::{ConfigEntry, EntryKind},
    format::of_snapshot,
    record::NodeService,
};

fn listed(w: &World) -> Vec<String> {
    let snapshot: Vec<u8> = Writer::new(w.store.clone()).flatten().collect();
    assert_eq!((of_snapshot(&snapshot), &restore(&snapshot[..]).unwrap()), (w.store.format(), &w.store));
    assert!(Writer::measured(w.store.clone()).unwrap().0.flatten().eq(snapshot));
    w.store
        .requirements()
        .iter()
        .map(|r| format!("{} {} {} {:?}", r.format, r.kind, r.count, r.names))
        .collect()
}

#[test]
fn unknown_tags_are_stored_and_require_format_4_while_they_exist() {
    let mut w = World::default();
    let unknown = Unknown::field(99, false, b"later");
    let service = NodeService { service: "web".into(), unknown: unknown.clone(), ..NodeService::default() };
    let (node, address) = ("n".into(), "10.0.0.1".into());
    let register =
        Register { node, address, service: Some(Box::new(service)), unknown, ..Register::default() };
    let command = Command::Register(Box::new(register.clone()));
    assert_eq!(command.format(), 4);
    assert!(w.store.admit(&command).unwrap_err().contains("a field that the leader does not know"));
    w.ok(register);
    assert_eq!(listed(&w), [r#"4 Service 1 ["web"]"#, r#"4 Node 1 ["n"]"#]);
    w.deregister("n", "", "");
    assert_eq!((listed(&w), w.store.format()), (Vec::new(), 1));
}

/// The config entry table records every kind that it has ever stored. Even a deleted entry of a newer kind therefore rules out storage
/// format 2.
#[test]
fn a_deleted_entry_of_a_newer_kind_still_requires_its_format() {
    let mut w = World::default();
    let kind = EntryKind::RequestLimit;
    w.apply(Command::ConfigEntrySet { entry: Box::new(ConfigEntry::new(kind, "global")), cas: None });
    assert_eq!(listed(&w)[1], r#"3 ConfigEntry 1 ["control-plane-request-limit global"]"#);
    w.apply(Command::ConfigEntryDelete {
        tenancy: Tenancy::default(),
        kind,
        name: "global".into(),
        cas: None,
    });
    assert_eq!(listed(&w), ["3 ConfigEntryHistory 1 []"]);
}
