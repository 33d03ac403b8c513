//! Who may read the KV history, and the prefixes that have a history or are replicated.

use crate::{reads::assert_seen, support::*};
use catalog::Store;
use types::{
    command::{Command, KvOp},
    kv_history::{HistoryCommand, HistoryQuery, Retention},
    kv_replica::{ReplicaCommand, ReplicaOp},
    query::Query,
    record::KeyRange,
};

/// `a/1` and `a/2` have one version each.
fn history() -> Store {
    let enable =
        HistoryCommand::Enable { tenancy: at(""), prefix: "a/".into(), retention: Retention::default() };
    let set = |key: &str| Command::Kv {
        tenancy: at(""),
        op: KvOp::Set { key: key.into(), value: "v".into(), flags: 0 },
    };
    store([Command::KvHistory(enable.into()), set("a/1"), set("a/2")])
}

#[test]
fn versions_are_read_like_their_keys() {
    let versions = |key: &str, recurse| {
        Query::KvHistory(HistoryQuery::Versions(KeyRange { tenancy: at(""), key: key.into(), recurse }))
    };
    assert_seen(&history(), &versions("a/1", false), &[("key a/1 read", "a/1"), ("key a/2 read", "denied")]);
    assert_seen(
        &history(),
        &versions("a/", true),
        &[("key a/* read", "a/1 a/2"), ("key a/2 read", "a/2 …"), ("operator read", "…")],
    );
}

#[test]
fn a_prefix_is_listed_for_operators_and_for_its_readers() {
    let cases = [("operator read", "a/"), ("key a/* read", "a/"), ("key b/* read", "…")];
    assert_seen(&history(), &Query::KvHistory(HistoryQuery::Prefixes(None)), &cases);
    let enable =
        ReplicaCommand { tenancy: at(""), prefix: "a/".into(), op: ReplicaOp::Enable { overwrite: false } };
    assert_seen(&store([Command::KvReplica(enable.into())]), &Query::KvReplicas(None), &cases);
}
