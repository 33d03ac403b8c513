//! Estimates the size of a response from its rows, before it is encoded.

use crate::message::Response;
use std::sync::Arc;
use types::{
    acl::AclAnswer,
    changes::Rows,
    command::CommandResponse,
    kv_history::HistoryRows,
    query::QueryResult,
    record::{CheckServiceNode, HealthCheck, KvEntry, NodeService},
    txn::TxnResult,
};

/// A usual record as JSON.
const RECORD_BYTES: usize = 512;
/// A name, or a record with a few short fields.
const SHORT_BYTES: usize = 32;

/// About how many bytes `result` has as JSON. It counts records, and the fields that can be much larger than the rest of theirs.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other results are small, or their cost is learned")]
pub fn response_bytes(result: &QueryResult) -> usize {
    match result {
        QueryResult::Kv(found) | QueryResult::KvHistory(HistoryRows::Entry(found)) => {
            found.iter().map(key).sum()
        }
        QueryResult::KvList(rows) => rows.iter().map(key).sum(),
        QueryResult::KvKeys(keys) => keys.iter().map(|key| key.len() + 3).sum(),
        QueryResult::Services(names) => names.values().map(|tags| (1 + tags.len()) * SHORT_BYTES).sum(),
        QueryResult::ServiceNodes(rows) => rows.iter().map(|row| RECORD_BYTES + service(&row.service)).sum(),
        QueryResult::NodeServices(found) => found.iter().flat_map(|(_, rows)| rows).map(service).sum(),
        QueryResult::NodeState(node) => {
            node.services.iter().map(service).chain(node.checks.iter().map(check)).sum()
        }
        QueryResult::Checks(rows) => rows.iter().map(check).sum(),
        QueryResult::ServiceHealth(rows) => rows.iter().map(instance).sum(),
        QueryResult::Executed(found) => found.nodes.iter().map(instance).sum(),
        QueryResult::Txn(answer) => results_bytes(&answer.results),
        QueryResult::Changes(changes) => match &changes.rows {
            Rows::Full { rows, .. } => response_bytes(rows),
            Rows::Delta { changed, deleted } => response_bytes(changed) + deleted.len() * SHORT_BYTES,
            Rows::ListAgain(_) => 0,
        },
        QueryResult::Nodes(rows) => rows.len() * RECORD_BYTES,
        QueryResult::ConfigEntries(rows) => rows.len() * RECORD_BYTES,
        QueryResult::GatewayServices(rows) => rows.len() * RECORD_BYTES,
        QueryResult::Sessions(rows) => rows.len() * RECORD_BYTES,
        QueryResult::Coordinates(rows) => rows.len() * RECORD_BYTES,
        QueryResult::PreparedQueries(rows) => rows.len() * RECORD_BYTES,
        QueryResult::Failing(rows) => rows.len() * RECORD_BYTES,
        QueryResult::KvHistory(HistoryRows::Versions(rows)) => rows.len() * RECORD_BYTES,
        QueryResult::Acl(AclAnswer::Tokens(rows)) => rows.len() * RECORD_BYTES,
        QueryResult::Acl(AclAnswer::Policies(rows)) => rows.len() * RECORD_BYTES,
        QueryResult::Acl(AclAnswer::Roles(rows)) => rows.len() * RECORD_BYTES,
        _ => 0,
    }
}

/// About how many bytes a decoded `result` takes.
pub(crate) fn retained_bytes(result: &QueryResult) -> usize {
    let of_meta = |row: &CheckServiceNode| {
        let pairs = row.node.meta.iter().flatten().chain(row.service.meta.iter().flatten());
        pairs.map(|(key, value)| SHORT_BYTES + key.len() + value.len()).sum::<usize>()
    };
    response_bytes(result)
        + if let QueryResult::ServiceHealth(rows) = result { rows.iter().map(of_meta).sum() } else { 0 }
}

/// The same as [`response_bytes`], for the results of a transaction.
pub fn results_bytes(results: &[TxnResult]) -> usize {
    results.iter().map(operation).sum()
}

/// The bytes of the listed keys and values in `response`. No encoding of it is shorter.
pub(crate) fn value_bytes(response: &Response) -> usize {
    let of_entry = |entry: &Arc<KvEntry>| entry.key.len() + entry.value.len();
    let of_results = |results: &[TxnResult]| {
        results
            .iter()
            .map(|result| if let TxnResult::Kv(entry, true) = result { of_entry(entry) } else { 0 })
            .sum()
    };
    if let Response::Submit(_, CommandResponse::Txn(answer)) = response {
        return of_results(&answer.results);
    }
    let Response::Query(found) = response else { return 0 };
    if let QueryResult::KvList(rows) = &found.result {
        return rows.iter().map(of_entry).sum();
    }
    if let QueryResult::Txn(answer) = &found.result { of_results(&answer.results) } else { 0 }
}

fn key(entry: &Arc<KvEntry>) -> usize {
    4 * SHORT_BYTES + entry.key.len() + entry.value.len() / 3 * 4
}

fn service(service: &Arc<NodeService>) -> usize {
    RECORD_BYTES + service.tags.as_ref().map_or(0, Vec::len) * SHORT_BYTES
}

fn check(check: &Arc<HealthCheck>) -> usize {
    RECORD_BYTES + check.output.len() + check.notes.len() + check.service_tags.len() * SHORT_BYTES
}

fn instance(row: &CheckServiceNode) -> usize {
    RECORD_BYTES + service(&row.service) + row.checks.iter().map(check).sum::<usize>()
}

fn operation(result: &TxnResult) -> usize {
    match result {
        TxnResult::Kv(entry, true) => key(entry),
        TxnResult::Check(row) => check(row),
        TxnResult::Kv(_, false) | TxnResult::Node(_) | TxnResult::Service(_) => RECORD_BYTES,
    }
}
