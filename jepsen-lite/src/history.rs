//! The history of client operations: one record per call, stored as JSON lines.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io::{self, BufRead, Write},
};

/// How a call ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The call took effect, and the record has its result.
    Ok,
    /// The call definitely had no effect.
    Fail,
    /// No response arrived. The call may have taken effect, or may do so later or never.
    Info,
}

/// One call, with its request and result.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Call<O> {
    /// The calling client. A client makes one call at a time.
    pub client: usize,
    /// The key that the call operates on. Histories of different keys are independent.
    pub key: String,
    /// The operation, with its result if there is one.
    pub op: O,
    /// How the call ended.
    pub outcome: Outcome,
    /// When the client began to send, µs since the start of the run.
    pub start: u64,
    /// When the client received the response or gave up.
    pub end: u64,
    /// The zero-based index of the server that was called.
    pub server: usize,
    /// The error text, or empty if the call got a response.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
}

impl<O> Call<O> {
    /// The latest time at which the call can have taken effect; `None` if unbounded.
    pub fn deadline(&self) -> Option<u64> {
        (self.outcome == Outcome::Ok).then_some(self.end)
    }
}

/// Groups calls by key, sorted by start time. Definite failures are omitted.
pub fn by_key<O: Clone>(calls: &[Call<O>]) -> BTreeMap<String, Vec<Call<O>>> {
    let mut out = BTreeMap::<String, Vec<Call<O>>>::new();
    for call in calls.iter().filter(|c| c.outcome != Outcome::Fail) {
        out.entry(call.key.clone()).or_default().push(call.clone());
    }
    for list in out.values_mut() {
        list.sort_by_key(|c| c.start);
    }
    out
}

/// Writes one JSON object per line.
///
/// # Errors
/// The writer fails.
pub fn write<O: Serialize>(calls: &[Call<O>], mut to: impl Write) -> io::Result<()> {
    for call in calls {
        serde_json::to_writer(&mut to, call)?;
        to.write_all(b"\n")?;
    }
    to.flush()
}

/// Parses the output of [`write()`].
///
/// # Errors
/// A line is not a valid call. The error has its line number.
pub fn read<O: for<'de> Deserialize<'de>>(from: impl BufRead) -> io::Result<Vec<Call<O>>> {
    let parse = |(n, line): (usize, io::Result<String>)| {
        serde_json::from_str(&line?)
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("line {}: {e}", n + 1)))
    };
    from.lines().enumerate().map(parse).collect()
}

/// Returns the longest interval of the run, in µs, without a successful call that matches `counts`.
pub fn longest_gap<O>(calls: &[Call<O>], end: u64, counts: impl Fn(&O) -> bool) -> u64 {
    let mut ends: Vec<u64> =
        calls.iter().filter(|c| c.outcome == Outcome::Ok && counts(&c.op)).map(|c| c.end).collect();
    ends.push(end);
    ends.sort_unstable();
    let mut last = 0;
    ends.into_iter().map(|at| at.saturating_sub(std::mem::replace(&mut last, at))).max().unwrap_or(0)
}
