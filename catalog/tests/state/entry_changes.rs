//! Several changes of config entries in one command.

use crate::{
    entries::{all, defaults, intentions, put, router},
    support::*,
};
use types::{
    Tenancy,
    command::{Command, CommandResponse, EntryChange},
    entry::EntryKind,
    query::QueryResult,
};

#[test]
fn a_set_of_changes_is_applied_whole_or_not_at_all() {
    let mut w = World::default();
    for entry in [defaults("a", "http"), defaults("b", "http"), router("a", "b"), defaults("gone", "tcp")] {
        put(&mut w, entry);
    }
    let set = |entry, cas| EntryChange::Set { entry, cas };
    let grpc = |name, cas| set(defaults(name, "grpc"), cas);
    let (tenancy, kind) = (Tenancy::default(), EntryKind::ServiceDefaults);
    let delete = |cas| EntryChange::Delete { tenancy: tenancy.clone(), kind, name: "GONE".into(), cas };
    let mut elsewhere = defaults("c", "tcp");
    elsewhere.tenancy = Tenancy::new("", "missing");
    let before = w.read(&all());
    for (changes, reason) in [
        (vec![delete(None), grpc("a", None)], "inconsistent protocols"),
        (vec![grpc("a", None), grpc("b", Some(0))], "expected ModifyIndex"),
        (vec![grpc("a", None), grpc("b", None), delete(Some(1))], "expected ModifyIndex"),
        (vec![grpc("c", None), grpc("C", None)], "twice"),
        (vec![delete(None), set(elsewhere, None)], "missing"),
        (vec![delete(None), set(intentions("a", false, "nobody"), None)], "JWT Provider"),
    ] {
        let command = Command::EntryChanges(changes);
        let why = w.store.admit(&command).unwrap_err();
        assert!(why.contains(reason), "{why}");
        assert_eq!(w.apply(command), CommandResponse::Refused(why));
        assert!(w.changes.is_empty() && w.read(&all()) == before);
    }
    // Neither order of the two protocols is valid.
    let command =
        Command::EntryChanges(vec![grpc("a", None), grpc("b", None), grpc("new", Some(0)), delete(None)]);
    assert_eq!((w.store.admit(&command), command.format()), (Ok(()), 6));
    assert_eq!(w.apply(command), CommandResponse::Bool(true));
    let (QueryResult::ConfigEntries(rows), index) = w.read(&all()) else { panic!("no entries") };
    let written = rows.iter().filter(|row| row.index.modify == index).map(|row| row.name.as_str());
    assert_eq!((Vec::from_iter(written), rows.len()), (vec!["a", "b", "new"], 4));
}

#[test]
fn changes_are_present_only_if_all_are_and_at_their_indexes() {
    let mut w = World::default();
    put(&mut w, defaults("a", "http"));
    let set = |name, protocol, cas| EntryChange::Set { entry: defaults(name, protocol), cas };
    let (tenancy, kind) = (Tenancy::default(), EntryKind::ServiceDefaults);
    let delete =
        |name: &str| EntryChange::Delete { tenancy: tenancy.clone(), kind, name: name.into(), cas: None };
    for (changes, are_present) in [
        (vec![set("a", "http", Some(w.index)), delete("b")], true),
        (vec![set("a", "http", Some(w.index + 1))], false),
        (vec![set("a", "http", None), set("b", "http", None)], false),
        (vec![set("a", "grpc", None)], false),
        (vec![delete("a")], false),
    ] {
        assert_eq!(w.store.has_entry_changes(&changes), are_present, "{changes:?}");
    }
}
