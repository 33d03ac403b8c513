//! Atomic snapshot restore through the log.

use crate::support::*;
use bytes::Bytes;
use catalog::{Applier, ApplyCtx, ChangeSet, Store, Topic, snapshot};
use proptest::prelude::*;
use types::{
    Tenancy,
    command::{Command, CommandResponse, KvOp},
    migration::{Finish, MIRROR_KEY, MIRRORED_HEALTH, MigrationCommand, Origin},
    query::{Query, QueryResult},
    record::Session,
};

fn set(w: &mut World, key: &str, value: &str) {
    w.kv(KvOp::Set { key: key.into(), value: Bytes::from(value.to_owned()), flags: 0 });
}
fn value(w: &World, key: &str) -> (Option<String>, u64) {
    match w.read(&Query::KvGet { tenancy: Tenancy::default(), key: key.into() }) {
        (QueryResult::Kv(found), index) => {
            (found.map(|e| String::from_utf8_lossy(&e.value).into_owned()), index)
        }
        other => panic!("{other:?}"),
    }
}
fn snapshot_chunks(store: &Store) -> Vec<Bytes> {
    let all: Vec<u8> = snapshot::Writer::of_state(store.clone()).flatten().collect();
    all.chunks(all.len().div_ceil(3)).map(Bytes::copy_from_slice).collect()
}
fn stage(w: &mut World, id: &str, snapshot_chunks: &[Bytes]) {
    for (at, data) in (0u32..).zip(snapshot_chunks) {
        let command = Command::RestoreChunk { id: id.into(), at, data: data.clone() };
        assert_eq!(w.apply(command), CommandResponse::Ok);
    }
}
fn commit(w: &mut World, id: &str, chunks: usize) -> CommandResponse {
    w.apply(Command::RestoreCommit { id: id.into(), chunks: u32::try_from(chunks).unwrap() })
}

#[test]
fn restoring_from_an_older_or_longer_log_never_lowers_an_index() {
    for writes in [1, 500] {
        let mut from = World::default();
        for i in 0..writes {
            set(&mut from, "k", &i.to_string());
        }
        from.ok(with(node("n1", 1), service("web")));
        let saved = snapshot_chunks(&from.store);

        let mut w = World::default();
        for i in 0..20 {
            set(&mut w, "other", &i.to_string());
        }
        let (_, seen) = value(&w, "other");
        stage(&mut w, "r", &saved);
        assert_eq!(value(&w, "other").0.as_deref(), Some("19"), "nothing is replaced yet");
        // A server that starts from a Raft snapshot taken in the middle of a restore reaches the same state.
        let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
        let mut other =
            World { store: snapshot::restore(&*bytes).unwrap(), index: w.index, ..World::default() };
        assert_eq!(other.store, w.store);

        for w in [&mut w, &mut other] {
            assert_eq!(commit(w, "r", saved.len()), CommandResponse::Ok);
            assert!(w.changes.everything);
            assert_eq!(w.store.index(), w.index, "the log goes on where it was");
            assert_eq!(value(w, "k").0, Some((writes - 1).to_string()));
            let (gone, floor) = value(w, "other");
            assert!(gone.is_none() && floor > seen && floor > from.index);
            assert_eq!(w.health("web").0.len(), 1);
            set(w, "k", "new");
            let (new, index) = value(w, "k");
            assert!(new.as_deref() == Some("new") && index > floor);
            assert!(w.store.topic_index(&Topic::Kv(Tenancy::default(), "k".into())) > floor);
        }
        assert_eq!(w.store, other.store);
        // Restore again, from a snapshot of the restored state.
        let again = snapshot_chunks(&w.store);
        stage(&mut w, "r2", &again);
        let before = value(&w, "k").1;
        assert_eq!(commit(&mut w, "r2", again.len()), CommandResponse::Ok);
        assert!(value(&w, "k").1 > before);
        // Check that tombstones are still reaped after a restore. The reap command carries a log index, which is now lower than the rows'
        // indexes.
        w.kv(KvOp::Delete { key: "k".into() });
        let up_to = w.index;
        w.apply(Command::ReapTombstones { up_to });
        let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
        assert_eq!(snapshot::restore(&*bytes).unwrap(), w.store);
    }
}

#[test]
fn a_broken_or_interrupted_restore_changes_nothing() {
    let mut from = World::default();
    set(&mut from, "k", "restored");
    let saved = snapshot_chunks(&from.store);
    let refused = |answer: CommandResponse| match answer {
        CommandResponse::Refused(why) => why.to_string(),
        other => panic!("{other:?}"),
    };
    let mut w = World::default();
    set(&mut w, "k", "here");
    stage(&mut w, "r", &saved);
    assert!(refused(commit(&mut w, "r", saved.len() + 1)).contains("interrupted"));
    stage(&mut w, "r", &saved[..2]);
    assert!(refused(commit(&mut w, "r", 2)).contains("snapshot"));
    stage(&mut w, "r", &saved[..1]);
    w.apply(Command::RestoreAbort);
    let next = Command::RestoreChunk { id: "r".into(), at: 1, data: saved[1].clone() };
    assert!(refused(w.apply(next)).contains("interrupted"));
    stage(&mut w, "r", &saved[..1]);
    stage(&mut w, "s", &saved);
    assert!(refused(commit(&mut w, "r", saved.len())).contains("interrupted"));
    let batch = Command::Batch(vec![Command::RestoreCommit { id: "s".into(), chunks: 3 }]);
    let CommandResponse::Batch(answers) = w.apply(batch) else { panic!("no batch") };
    assert!(refused(answers[0].clone()).contains("batch"));
    assert_eq!(value(&w, "k").0.as_deref(), Some("here"));
}

#[test]
fn a_reader_does_not_keep_the_chunks_of_a_restore_in_memory() {
    let mut from = World::default();
    set(&mut from, "k", "restored");
    let saved = snapshot_chunks(&from.store);
    let mut w = World::default();
    set(&mut w, "k", "here");
    stage(&mut w, "r", &saved);
    let reader = World { store: w.store.for_readers(), ..World::default() };
    assert!(!saved[1].is_unique() && w.store.is_restoring());

    assert_eq!(commit(&mut w, "r", saved.len()), CommandResponse::Ok);
    assert!(saved[1..].iter().all(Bytes::is_unique) && !w.store.is_restoring());
    assert_eq!(value(&reader, "k").0.as_deref(), Some("here"));
    assert_eq!(value(&w, "k").0.as_deref(), Some("restored"));
}

#[derive(Clone, Debug)]
enum Step {
    /// Applies the next chunk of a restore, or commits the restore after the last chunk.
    Next {
        id: bool,
        batched: bool,
    },
    Restart {
        id: bool,
    },
    Damage,
    Commit {
        id: bool,
        chunks: u32,
    },
    Abort,
    Write,
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    let rarely = || proptest::bool::weighted(0.1);
    prop_oneof![
        30 => (rarely(), rarely()).prop_map(|(id, batched)| Step::Next { id, batched }),
        2 => rarely().prop_map(|id| Step::Restart { id }),
        1 => Just(Step::Damage),
        1 => (rarely(), 0..5u32).prop_map(|(id, chunks)| Step::Commit { id, chunks }),
        1 => Just(Step::Abort),
        4 => Just(Step::Write),
        2 => Just(Step::Snapshot),
    ]
}

proptest! {
    /// Loading restore chunks incrementally must give the same result as `Store::apply`, which older servers use for the same log.
    #[test]
    fn loading_chunks_as_they_arrive_changes_no_result(steps in proptest::collection::vec(step(), 1..40)) {
        let mut from = World::default();
        set(&mut from, "k", "restored");
        from.ok(with(node("n1", 1), service("web")));
        let saved = snapshot_chunks(&from.store);
        let name = |other: bool| if other { "s" } else { "r" }.into();
        let (mut direct, mut applier, mut log) = (Store::new(), Applier::default(), Vec::new());
        let mut sent = [0; 2];
        for step in steps {
            let command = match step {
                Step::Next { id, batched } => {
                    let at = sent[usize::from(id)];
                    sent[usize::from(id)] = (at + 1) % 4;
                    let command = match saved.get(at as usize) {
                        Some(data) => Command::RestoreChunk { id: name(id), at, data: data.clone() },
                        None => Command::RestoreCommit { id: name(id), chunks: at },
                    };
                    if batched { Command::Batch(vec![command]) } else { command }
                }
                Step::Restart { id } => {
                    sent[usize::from(id)] = 0;
                    continue;
                }
                Step::Damage => {
                    let at = sent[0];
                    sent[0] = (at + 1) % 4;
                    Command::RestoreChunk { id: name(false), at, data: "damaged".into() }
                }
                Step::Commit { id, chunks } => Command::RestoreCommit { id: name(id), chunks },
                Step::Abort => Command::RestoreAbort,
                Step::Write => {
                    let op = KvOp::Set { key: "k".into(), value: Bytes::new(), flags: log.len() as u64 };
                    Command::Kv { tenancy: Tenancy::default(), op }
                }
                Step::Snapshot => {
                    let chunk_at = |index: u64| match log.get(index as usize - 1) {
                        Some(Command::RestoreChunk { data, .. }) => Ok(data.clone()),
                        _ => Err(index),
                    };
                    prop_assert_eq!(applier.for_snapshot(chunk_at), Ok(direct.clone()));
                    // Simulate log compaction: after a snapshot, the earlier entries are no longer available.
                    log.fill(Command::Noop);
                    continue;
                }
            };
            let ctx = ApplyCtx { index: log.len() as u64 + 1, proposed_at_ms: 0 };
            let (mut expected, mut changes) = (ChangeSet::new(), ChangeSet::new());
            let response = applier.apply(&ctx, &command, &mut changes);
            prop_assert_eq!(response, direct.apply(&ctx, &command, &mut expected));
            prop_assert_eq!(changes, expected);
            prop_assert_eq!(applier.for_readers(), direct.for_readers());
            log.push(command);
        }
    }
}

#[test]
fn a_loaded_chunk_is_released_at_once() {
    let saved = snapshot_chunks(&Store::new());
    let mut applier = Applier::default();
    for (at, data) in (0u32..).zip(&saved) {
        let command = Command::RestoreChunk { id: "r".into(), at, data: data.clone() };
        let ctx = ApplyCtx { index: u64::from(at) + 1, proposed_at_ms: 0 };
        assert_eq!(applier.apply(&ctx, &command, &mut ChangeSet::new()), CommandResponse::Ok);
    }
    assert!(applier.is_restoring() && saved[1..].iter().all(Bytes::is_unique));
}

/// A node with an agent, or the mirror of one.
fn host(name: &str, id: u32, mirror_of: Option<Origin>, status: &str) -> types::command::Register {
    let mut host = checked(
        node(name, id),
        check(if mirror_of.is_some() { MIRRORED_HEALTH } else { "serfHealth" }, "", status),
    );
    host.node_meta =
        mirror_of.map(|origin| [(MIRROR_KEY.into(), origin.mark(name).into())].into_iter().collect());
    host
}

#[test]
fn a_take_over_keeps_the_locks_of_healthy_hosts_and_happens_once() {
    let (mut consul, mut w) = (World::default(), World::default());
    for (id, name, here) in [(1, "alive", "passing"), (2, "dead", "critical")] {
        consul.ok(host(name, id, Some(Origin::Praetor), "passing"));
        w.ok(host(name, id, None, here));
        let session = Session {
            id: name.into(),
            node: name.into(),
            node_checks: vec![MIRRORED_HEALTH.into()],
            ..Session::default()
        };
        consul.apply(Command::SessionCreate(Box::new(session)));
        consul.kv(KvOp::Lock { key: name.into(), value: Bytes::new(), flags: 0, session: name.into() });
    }
    consul.ok(host("server", 3, None, "passing"));
    w.ok(host("server", 3, Some(Origin::Consul), "passing"));
    // A client has written the metadata of its mirror back.
    consul.ok(with(host("outside", 4, Some(Origin::Consul), "passing"), service("db")));
    set(&mut w, "copied", "old");
    let saved = snapshot_chunks(&consul.store);
    let take_over = |w: &mut World| {
        stage(w, "r", &saved);
        w.apply(Command::Migration(MigrationCommand::TakeOver { id: "r".into(), chunks: 3 }))
            == CommandResponse::Ok
    };
    let begin = Command::Migration(MigrationCommand::Begin { allow_loss: false });
    assert!(!take_over(&mut w) && value(&w, "copied").0.is_some());
    let (seal, unseal) = (
        |id: &str| Command::Migration(MigrationCommand::Seal(id.into())),
        Command::Migration(MigrationCommand::Unseal),
    );
    for command in [seal("r"), begin.clone(), seal("other"), seal("r"), unseal.clone()] {
        w.apply(command);
        let is_sealed = matches!(w.store.finish(), Some(Finish::Sealed { restore, .. }) if restore == "r");
        assert!(is_sealed || !take_over(&mut w));
    }
    w.apply(seal("r"));
    assert!(take_over(&mut w) && w.changes.everything);
    assert_ne!(w.apply(unseal), CommandResponse::Ok);

    let entry =
        |w: &World, key: &str| match w.read(&Query::KvGet { tenancy: Tenancy::default(), key: key.into() }).0
        {
            QueryResult::Kv(Some(found)) => found,
            other => panic!("{other:?}"),
        };
    assert_eq!(entry(&w, "alive"), entry(&consul, "alive"));
    assert!(entry(&w, "dead").session.is_none() && value(&w, "copied").0.is_none());
    assert!(value(&w, "alive").1 > consul.index);
    assert_eq!((w.node("server"), w.health("db").0.len()), (None, 1));
    let bytes: Vec<u8> = snapshot::Writer::new(w.store.clone()).flatten().collect();
    assert_eq!(snapshot::restore(&*bytes).unwrap(), w.store);
    w.ok(host("alive", 1, None, "critical"));
    assert!(entry(&w, "alive").session.is_none(), "the session follows the agent's own check");

    set(&mut w, "later", "v");
    assert_ne!(w.apply(begin), CommandResponse::Ok);
    assert!(!take_over(&mut w) && value(&w, "later").0.is_some());
}

#[test]
fn a_trial_finds_the_external_node_that_a_take_over_would_refuse() {
    let mut w = World::default();
    w.ok(host("agent", 1, None, "passing"));
    for (id, is_accepted) in [(1, false), (2, true)] {
        let (mut consul, mut trial) = (World::default(), catalog::TakeOverTrial::default());
        consul.ok(with(node("outside", id), service("db")));
        snapshot_chunks(&consul.store).iter().for_each(|chunk| trial.push(chunk));
        let verdict = trial.finish(&w.store, 0);
        assert_eq!(verdict.is_ok(), is_accepted);
        assert!(verdict.err().is_none_or(|why| why.starts_with("the external node outside")));
    }
}
