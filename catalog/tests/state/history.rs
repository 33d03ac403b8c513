//! Tests the KV history against a record of every earlier state.

use crate::{
    properties::check_snapshot_at,
    support::{any::*, *},
};
use catalog::{Store, run_query, snapshot};
use proptest::{collection::vec, prelude::*};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse, KvOp},
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows, Retention},
    query::{Query, QueryResult},
    record::KeyRange,
};

fn history(command: HistoryCommand) -> Command {
    Command::KvHistory(Box::new(command))
}

fn enable(prefix: &str, retention: Retention) -> Command {
    history(HistoryCommand::Enable { tenancy: Tenancy::default(), prefix: prefix.into(), retention })
}

fn range(key: &str, recurse: bool) -> KeyRange {
    KeyRange { tenancy: Tenancy::default(), key: key.into(), recurse }
}

fn read(store: &Store, query: HistoryQuery) -> HistoryRows {
    let (QueryResult::KvHistory(rows), _) = run_query(store, &Query::KvHistory(query), &[]) else {
        panic!("no history")
    };
    rows
}

fn indexes(w: &World, key: &str) -> Vec<u64> {
    let HistoryRows::Versions(versions) = read(&w.store, HistoryQuery::Versions(range(key, false))) else {
        panic!("disabled")
    };
    versions.iter().map(|version| version.index).collect()
}

fn set(w: &mut World, key: &str, value: &str) -> u64 {
    w.kv(KvOp::Set { key: key.into(), value: value.to_owned().into(), flags: 0 });
    w.index
}

fn a_removal() -> impl Strategy<Value = Command> {
    prop_oneof![
        (1..4u64, 1024..5000u64, 1..30u64)
            .prop_map(|(versions, bytes, age_ms)| enable("", Retention { versions, age_ms, bytes })),
        (0..80u64).prop_map(|through| history(HistoryCommand::Purge { keys: range("a", true), through })),
        (0..80u64).prop_map(|now_ms| history(HistoryCommand::Expire { now_ms })),
    ]
}

proptest! {
    #[test]
    fn a_read_at_an_index_is_right_or_reported_as_forgotten(
        earlier in vec(a_kv(), 0..6),
        writes in vec(prop_oneof![a_kv(), a_txn(), a_session(), an_end(), a_register(), a_deregister()], 1..70),
        removals in vec((any::<prop::sample::Index>(), a_removal()), 0..4),
        cut in 0..70usize,
    ) {
        let (start, mut later) = (earlier.len() as u64 + 2, writes);
        for (at, removal) in &removals {
            later.insert(at.index(later.len()), removal.clone());
        }
        let commands = [earlier, vec![enable("", Retention { versions: 100, ..Retention::default() })], later].concat();
        check_snapshot_at(&commands, cut)?;

        let mut w = World { store: universe(), index: 1, ..World::default() };
        let (mut states, mut keys) = (Vec::new(), BTreeSet::<Str>::new());
        for command in commands {
            w.now_ms = w.index + 1;
            let is_stamped = w.store.records_writer_of(&command);
            w.apply(command);
            prop_assert!(is_stamped || w.index < start || !w.changes.kv_keys().iter().any(|(tenancy, _)| tenancy.is_default()));
            keys.extend(w.changes.kv_keys().iter().map(|(_, key)| key.clone()));
            states.push(w.store.clone());
        }
        let HistoryRows::Prefixes(prefixes) = read(&w.store, HistoryQuery::Prefixes(None)) else { panic!("no prefixes") };
        prop_assert!(prefixes[0].bytes <= prefixes[0].retention.bytes);
        for key in keys {
            prop_assert!(indexes(&w, &key).len() as u64 <= prefixes[0].retention.versions + 1);
            for state in &states {
                let (tenancy, at) = (Tenancy::default, state.index());
                match read(&w.store, HistoryQuery::Entry { tenancy: tenancy(), key: key.clone(), at }) {
                    HistoryRows::Entry(entry) => {
                        let then = run_query(state, &Query::KvGet { tenancy: tenancy(), key: key.clone() }, &[]).0;
                        prop_assert_eq!(QueryResult::Kv(entry), then, "{} at {}", key, at);
                    }
                    other => prop_assert!(other == HistoryRows::Forgotten && (at < start || !removals.is_empty())),
                }
            }
        }
    }
}

#[test]
fn a_version_ages_from_its_replacement() {
    let mut w = World::default();
    let first = set(&mut w, "k", "1");
    w.apply(enable("", Retention { age_ms: 1000, ..Retention::default() }));
    w.now_ms = 5000;
    let second = set(&mut w, "k", "2");
    for (now_ms, kept) in [(5999, vec![second, first]), (6000, vec![second])] {
        w.apply(history(HistoryCommand::Expire { now_ms }));
        assert_eq!(indexes(&w, "k"), kept);
    }
}

#[test]
fn a_purged_value_is_in_no_later_snapshot_and_disabling_restores_the_format() {
    let mut w = World::default();
    w.apply(enable("app/", Retention::default()));
    for overlapping in ["", "app", "app/x"] {
        assert!(matches!(w.apply(enable(overlapping, Retention::default())), CommandResponse::Refused(_)));
    }
    let [_, leak, rotated, current] = ["1", "hunter2", "3", "4"].map(|value| set(&mut w, "app/k", value));
    let has_secret = |w: &World| {
        Vec::from_iter(snapshot::Writer::new(w.store.clone()).flatten())
            .windows(7)
            .any(|bytes| bytes == b"hunter2")
    };
    assert!(has_secret(&w) && w.store.format() == 5);
    assert_eq!(
        w.apply(history(HistoryCommand::Purge { keys: range("app/k", false), through: leak })),
        CommandResponse::Number(2)
    );
    assert_eq!((has_secret(&w), indexes(&w, "app/k")), (false, vec![current, rotated]));
    w.apply(history(HistoryCommand::Disable { tenancy: Tenancy::default(), prefix: "app/".into() }));
    assert_eq!(w.store.format(), 1);
}
