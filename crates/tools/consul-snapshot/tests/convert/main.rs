//! Converts recorded and synthetic Consul snapshots, and loads the results as a server does.

mod bounds;
mod constructed;
mod recorded;

use catalog::Store;
use consul_snapshot::{Error, convert};
use rmp::encode;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKind},
    query::{Query, QueryResult},
};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/fixtures/consul").join(name)
}

/// Extracts the state from a fixture archive.
fn unpack(name: &str) -> Vec<u8> {
    let (file, mut state) = (std::fs::File::open(fixture(name)).expect("the fixture exists"), Vec::new());
    archive::read(file, archive::Limits::default(), &mut state).expect("the fixture is intact");
    state
}

/// Converts and restores a state, and returns it with the losses. Auth methods of the type `unsupported` are rejected.
fn load(state: &[u8]) -> Result<(Store, Vec<String>), Error> {
    let mut rest = Vec::new();
    let converted = convert(state, &mut rest, |method, _rules| match method.kind.as_str() {
        "unsupported" => Err("unknown type".to_owned()),
        _ => Ok(()),
    })?;
    let snapshot = [converted.head(0)?, rest].concat();
    let store = catalog::snapshot::restore(snapshot.as_slice()).expect("a converted state can be loaded");
    Ok((store, converted.losses.iter().map(ToString::to_string).collect()))
}

fn entry(store: &Store, kind: &str, name: &str) -> Option<ConfigEntry> {
    let kind = EntryKind::parse(kind)?;
    let query = Query::ConfigEntry { tenancy: Tenancy::default(), kind, name: name.into() };
    let QueryResult::ConfigEntry(found) = catalog::run_query(store, &query, &[]).0 else { return None };
    found.as_deref().cloned()
}

fn raw(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode::write_str_len(&mut out, bytes.len() as u32).expect("memory takes any write");
    [&out, bytes].concat()
}

/// Encodes JSON as MessagePack. Each character of a string stands for one byte.
fn pack(value: &Value) -> Vec<u8> {
    let sized = |marker: u8, length: usize| [&[marker][..], &(length as u32).to_be_bytes()].concat();
    match value {
        Value::Null => vec![0xc0],
        Value::Bool(flag) => vec![0xc2 + u8::from(*flag)],
        Value::Number(n) if n.is_f64() => [&[0xcb][..], &n.as_f64().expect("a float").to_be_bytes()].concat(),
        Value::Number(n) => [&[0xcf][..], &n.as_u64().expect("an unsigned integer").to_be_bytes()].concat(),
        Value::String(text) => raw(&text.chars().map(|c| c as u8).collect::<Vec<_>>()),
        Value::Array(items) => {
            sized(0xdd, items.len()).into_iter().chain(items.iter().flat_map(pack)).collect()
        }
        Value::Object(fields) => {
            let pairs = fields.iter().flat_map(|(key, value)| [raw(key.as_bytes()), pack(value)].concat());
            sized(0xdf, fields.len()).into_iter().chain(pairs).collect()
        }
    }
}

/// Encodes a Consul snapshot state from `(record type number, record)` pairs.
fn state(records: &[(u8, Value)]) -> Vec<u8> {
    let mut out = b"\x81\xa9LastIndex\x05".to_vec();
    for (number, record) in records {
        out.push(*number);
        out.extend(match number {
            22 => raw(&[pack(&record["Kind"]), pack(&json!({ "Entry": record }))].concat()),
            _ => pack(record),
        });
    }
    out
}
