//! Looking into a snapshot without building its state.

use super::{SnapshotError, reader::read_records, record::Record};
use serde_json::{Value, json};
use std::io::Read;

/// A record, as `snapshot inspect` and `snapshot decode` show it.
#[derive(Debug)]
pub struct Seen<'a> {
    /// What it is.
    pub kind: &'static str,
    /// Bytes it takes.
    pub bytes: u64,
    /// The key, of a key-value pair.
    pub key: Option<&'a str>,
    record: &'a Record,
}

impl Seen<'_> {
    /// The record in JSON. Private keys are left out.
    pub fn data(&self) -> Value {
        let whole = |record: &Record| match serde_json::to_value(record) {
            Ok(Value::Object(tagged)) => tagged.into_iter().next().map_or(Value::Null, |(_, v)| v),
            Ok(other) => other,
            Err(e) => json!({ "Error": e.to_string() }),
        };
        match self.record {
            Record::Authority(state) => json!({ "Provider": state.config.provider, "Roots": state.roots }),
            // A part of another state, with its secrets.
            Record::Staged { id, data } => json!({ "ID": id, "Bytes": data.len() }),
            record => whole(record),
        }
    }
}

/// Reads a snapshot to its end and shows each record.
///
/// # Errors
/// Damaged, truncated or unknown input; what was shown before stands.
pub fn walk(input: impl Read, mut each: impl FnMut(&Seen<'_>)) -> Result<(), SnapshotError> {
    read_records(input, &mut |record, bytes| {
        if !matches!(record, Record::End { .. }) {
            let key = if let Record::Kv(entry) = &record { Some(entry.key.as_str()) } else { None };
            each(&Seen { kind: record.kind(), bytes, key, record: &record });
        }
        Ok(())
    })
}
