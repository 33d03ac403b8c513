//! Commands of the replicated state machine.

use crate::{
    fixture::state::{ID, apply, assert_reloads, assert_same, populated, through_log},
    input::parts,
};
use catalog::{ChangeSet, Store, run_query};
use exemplar::Dice;
use serde::de::DeserializeOwned;
use std::sync::LazyLock;
use types::{
    Tenancy, codec,
    command::{Command, CommandResponse, Proposal},
    query::{Query, QueryResult, TxnRead},
    txn::TxnOp,
};

/// Applies a command. A failed command must change only the state's index.
fn apply_atomically(store: &mut Store, command: &Command) -> (CommandResponse, ChangeSet) {
    let mut unchanged = store.clone();
    let (response, changes) = apply(store, command);
    let failed = match &response {
        // A refused command must leave the state unchanged, except during a restore. A failed restore discards its staged chunks.
        CommandResponse::Refused(_) => !unchanged.is_restoring(),
        CommandResponse::Txn(answer) => !answer.errors.is_empty(),
        _ => false,
    };
    if failed {
        apply(&mut unchanged, &Command::Noop);
        assert_same(store, &unchanged);
    }
    (response, changes)
}

/// Input: encoded log entries. Each must round-trip and apply atomically, and the resulting state must survive a snapshot.
pub(super) fn log_entry(input: &[u8]) {
    let mut store = populated();
    for entry in parts(input) {
        let Ok(proposal) = codec::decode::<Proposal>(entry) else { return };
        // Compare encodings instead of values, because a network coordinate may be NaN.
        let encode = |proposal: &Proposal| codec::encode_as(entry[0], proposal).expect("it was decoded");
        let bytes = encode(&proposal);
        assert_eq!(encode(&codec::decode(&bytes).expect("it was encoded")), bytes);
        apply_atomically(&mut store, &proposal.command);
    }
    assert_reloads(&store);
}

/// Generates a value from `choices`, one byte per decision.
/// It uses few names and small numbers, so that commands often touch the same rows.
fn generate<T: DeserializeOwned>(variants: &[&str], choices: &[u8]) -> Option<T> {
    const WORDS: &[&str] = &[
        "",
        "default",
        "n1",
        "N1",
        "n2",
        "web",
        "Web",
        "web-proxy",
        "db",
        "a",
        "a/b",
        "*",
        "dc1",
        "global",
        "http",
        "serfHealth",
        "passing",
        "critical",
        "10.0.0.1",
        ID,
    ];
    let (variant, thrown) = choices.split_first()?;
    exemplar::throw(variants.get(usize::from(*variant))?, Dice { thrown, words: WORDS }).ok()
}

/// Input: bytes from which to generate a query, then bytes for each command. The properties of [`log_entry`] must hold, and a command that
/// changes the query's result must wake it.
pub(super) fn commands(input: &[u8]) {
    static QUERIES: LazyLock<&[&str]> = LazyLock::new(exemplar::variants::<Query>);
    static COMMANDS: LazyLock<&[&str]> = LazyLock::new(exemplar::variants::<Command>);
    let parts = parts(input);
    let Some(query) = generate::<Query>(&QUERIES, parts[0]) else { return };
    let mut store = populated();
    for command in parts[1..].iter().filter_map(|choices| generate(&COMMANDS, choices)) {
        if store.admit(&command).is_err() {
            continue;
        }
        let (before, topics) =
            (run_query(&store, &query, &[]).0, catalog::wake_topics(&store, &query, false));
        let (_, changes) = apply_atomically(&mut store, &command);
        // A query that subscribes to no change topics never blocks, so it needs no wake-up.
        if !topics.is_empty() && run_query(&store, &query, &[]).0 != before {
            assert!(topics.iter().any(|topic| changes.touches(topic)), "{command:?} does not wake {query:?}");
        }
    }
    assert_reloads(&store);
}

/// Input: bodies of `PUT /v1/txn`. A failed transaction must change nothing, and a read-only one must match the equivalent query.
pub(super) fn transaction(input: &[u8]) {
    let mut store = populated();
    for body in parts(input) {
        let Ok(ops) = api::request::txn(body, &Tenancy::default()) else { return };
        let command = Command::Txn { datacenter: "dc1".into(), ops: ops.clone() };
        if store.admit(&command).is_err() {
            return;
        }
        let command = store.revise(&command).command.unwrap_or(command);
        let (CommandResponse::Txn(answer), _) = apply_atomically(&mut store, &through_log(command)) else {
            return;
        };
        let mut json = Vec::new();
        api::encode::txn_answer(&mut json, &answer, None);
        serde_json::from_slice::<serde::de::IgnoredAny>(&json).expect("the response is JSON");
        if answer.errors.is_empty() && !ops.iter().any(TxnOp::writes) {
            assert_eq!(run_query(&store, &Query::Txn(TxnRead(ops)), &[]).0, QueryResult::Txn(*answer));
        }
    }
    assert_reloads(&store);
}
