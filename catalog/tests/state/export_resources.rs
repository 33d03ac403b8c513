//! Export resources and the `exported-services` entry.

use crate::support::World;
use catalog::snapshot::{Writer, restore};
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse},
    entry::{ConfigEntry, EntryBody, EntryKind, ExportConsumer},
    export_resource::*,
    legacy::export_resources::packed,
    query::{Query, QueryResult},
};

fn id(name: &str) -> ResourceId {
    ResourceId { kind: ResourceKind::Services, namespace: "default".into(), name: name.into() }
}

fn command(change: ExportChange, version: &str) -> ExportCommand {
    ExportCommand { partition: "default".into(), change, version: version.into() }
}

fn set(name: &str, services: &[&str]) -> ExportChange {
    ExportChange::Set(ExportResource {
        id: id(name),
        uid: format!("{name} {services:?}").into(),
        version: 0,
        metadata: Default::default(),
        services: services.iter().map(Str::new).collect(),
        consumers: vec![Consumer::Peer("p".into())],
        unknown: Default::default(),
    })
}

fn change(w: &mut World, change: ExportChange, version: &str) -> ExportOutcome {
    match w.apply(Command::Export(Box::new(command(change, version)))) {
        CommandResponse::Export(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn stored(w: &World) -> StoredExports {
    let (QueryResult::ExportResources(stored), _) =
        w.read(&Query::ExportResources { partition: "default".into() })
    else {
        panic!()
    };
    stored
}

fn open(w: &World) -> ExportSet {
    ExportSet::open(&Tenancy::default(), &stored(w)).unwrap()
}

/// The names of the resources, and of the exported services.
fn names(w: &World) -> (String, String) {
    let EntryBody::ExportedServices(body) = open(w).into_entry().body else { panic!() };
    let resources: Vec<_> = open(w).rows().iter().map(|r| r.id.name.to_string()).collect();
    (resources.join(" "), body.services.iter().map(|s| s.name.as_str()).collect::<Vec<_>>().join(" "))
}

fn is(resources: &str, services: &str) -> (String, String) {
    (resources.to_owned(), services.to_owned())
}

fn write(entry: ConfigEntry, cas: Option<u64>) -> Command {
    Command::ConfigEntrySet { entry: Box::new(entry), cas }
}

/// Builds the command that an agent on storage format 3 would send for `change`.
fn as_format_3(w: &World, change: ExportChange) -> Command {
    let mut set = open(w);
    set.apply(&command(change, ""), w.index + 1);
    write(packed(set).unwrap(), Some(stored(w).entry.map_or(0, |entry| entry.index.modify)))
}

#[test]
fn a_resource_and_its_exports_change_together() {
    let mut w = World::default();
    let ExportOutcome::Stored(first) = change(&mut w, set("a", &["web", "db"]), "") else { panic!() };
    change(&mut w, set("b", &["db"]), "");
    assert_eq!((names(&w), w.store.format()), (is("a b", "web db db"), 4));
    assert_eq!(restore(&Writer::new(w.store.clone()).flatten().collect::<Vec<_>>()[..]).unwrap(), w.store);

    assert_eq!(change(&mut w, set("a", &["api"]), "7"), ExportOutcome::Conflict);
    assert_eq!(change(&mut w, set("c", &["api"]), "1"), ExportOutcome::Conflict);
    let ExportOutcome::Stored(second) = change(&mut w, set("a", &["api"]), "1") else { panic!() };
    assert_eq!((&second.uid, second.version, names(&w)), (&first.uid, w.index, is("a b", "db api")));

    change(&mut w, set("a", &["api"]), "");
    assert_eq!(stored(&w).entry.unwrap().index.modify, w.index, "the same exports with a new version");
    for (name, outcome) in
        [("a", ExportOutcome::Deleted), ("a", ExportOutcome::Unchanged), ("b", ExportOutcome::Deleted)]
    {
        assert_eq!(change(&mut w, ExportChange::Delete(id(name)), ""), outcome);
    }
    assert_eq!((stored(&w), w.store.format()), (StoredExports::default(), 1));
}

#[test]
fn a_rewrite_of_the_entry_loses_only_resources_whose_exports_it_drops() {
    let mut w = World::default();
    for (name, service) in [("a", "web"), ("b", "db")] {
        w.apply(as_format_3(&w, set(name, &[service])));
    }
    assert_eq!((names(&w), stored(&w).rows.len(), w.store.format()), (is("a b", "web db"), 0, 1));
    let before = open(&w).rows();
    let mut entry = open(&w).into_entry();
    assert!(entry.meta.is_empty());
    let rewrite = write(entry.clone(), Some(w.index));
    let both = Command::Batch(vec![w.store.export_conversions(&rewrite).remove(0), rewrite.clone()]);
    let answers = vec![CommandResponse::Export(ExportOutcome::Unchanged), CommandResponse::Bool(true)];
    assert_eq!(w.apply(both), CommandResponse::Batch(answers));
    assert_eq!((stored(&w).rows, w.store.export_conversions(&rewrite)), (before, vec![]));

    let EntryBody::ExportedServices(body) = &mut entry.body else { panic!() };
    body.services.remove(0);
    w.apply(write(entry, None));
    assert_eq!(names(&w), is("b", "db"));
    let (tenancy, kind) = (Tenancy::default(), EntryKind::ExportedServices);
    w.apply(Command::ConfigEntryDelete { tenancy, kind, name: "default".into(), cas: None });
    assert_eq!(stored(&w), StoredExports::default());
}

#[test]
fn a_write_that_changes_nothing_needs_no_format_4() {
    let mut w = World::default();
    w.apply(as_format_3(&w, set("a", &["web"])));
    let admits =
        |change, version| w.store.admit(&Command::Export(Box::new(command(change, version)))).is_ok();
    assert!(admits(set("a", &["db"]), "1") && admits(ExportChange::Delete(id("a")), ""));
    assert!(!admits(set("a", &["db"]), "9") && !admits(ExportChange::Delete(id("b")), ""));

    let mut invalid = open(&w).into_entry();
    let EntryBody::ExportedServices(body) = &mut invalid.body else { panic!() };
    body.services[0].consumers =
        vec![ExportConsumer { sameness_group: "missing".into(), ..Default::default() }];
    let unchanged = packed(open(&w)).unwrap();
    for command in [write(invalid, None), write(open(&w).into_entry(), Some(9)), write(unchanged, None)] {
        assert_eq!(w.store.export_conversions(&command), [], "{command:?}");
    }
}

#[test]
fn an_agent_of_format_3_changes_converted_resources() {
    let mut w = World::default();
    change(&mut w, set("a", &["db"]), "");
    let (outdated, file) = (as_format_3(&w, set("a", &["db"])), packed(open(&w)).unwrap());
    w.apply(as_format_3(&w, set("b", &["db"])));
    assert_eq!(w.apply(outdated), CommandResponse::Bool(false));
    assert_eq!((names(&w), stored(&w).entry.unwrap().meta.len()), (is("a b", "db db"), 0));
    w.apply(write(file, None));
    assert_eq!(names(&w), is("a b", "db"), "an outdated list deletes nothing");
    w.apply(as_format_3(&w, set("b", &["web"])));
    w.apply(as_format_3(&w, ExportChange::Delete(id("a"))));
    assert_eq!(names(&w), is("b", "web"));
}

#[test]
fn damaged_keys_are_an_error_until_the_entry_is_rewritten() {
    for (key, text) in [("multicluster-v2-0", "[{\"id\":"), ("multicluster-v2-1", "[]")] {
        let mut w = World::default();
        let clean = ConfigEntry::new(EntryKind::ExportedServices, "default");
        let damaged = write(ConfigEntry { meta: [(key.into(), text.into())].into(), ..clean.clone() }, None);
        assert!(w.store.admit(&damaged).unwrap_err().contains("entry \"default\" are damaged"));
        w.apply(damaged);
        assert!(ExportSet::open(&Tenancy::default(), &stored(&w)).is_err());
        let answer = w.apply(Command::Export(Box::new(command(set("a", &["web"]), ""))));
        assert!(matches!(answer, CommandResponse::Refused(why) if why.contains("damaged")));
        w.apply(write(clean, None));
        assert!(matches!(change(&mut w, set("a", &["web"]), ""), ExportOutcome::Stored(_)));
    }
}

#[test]
fn resources_are_limited_to_what_older_agents_can_read() {
    let mut w = World::default();
    change(&mut w, set("a", &[&"é".repeat(200)]), "");
    let entry = packed(open(&w)).unwrap();
    assert!(entry.meta.len() > 1 && entry.meta.values().all(|chunk| chunk.len() <= 512));
    let older = StoredExports { entry: Some(entry.into()), rows: Vec::new() };
    assert_eq!(ExportSet::open(&Tenancy::default(), &older).unwrap().rows(), stored(&w).rows);
    let large = Command::Export(Box::new(command(set("b", &[&"x".repeat(RESOURCES_BYTES_MAX)]), "")));
    assert!(w.store.admit(&large).unwrap_err().contains("exceed"));
}
