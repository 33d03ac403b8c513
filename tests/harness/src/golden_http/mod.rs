//! Replays recorded HTTP requests and DNS queries of a real Consul against one agent.
//!
//! Cases are replayed in order, because each depends on the state left by earlier ones. `golden/http/README.md` describes the case
//! format.

mod agent;
mod case;
mod client;
mod compare;
mod dns;
mod exchange;
mod gaps;
mod pattern;
mod replay;
mod wire;

pub use case::{Case, cases};
pub use gaps::{Gap, gaps, settle};
pub use replay::{Outcome, replay};

use serde_json::Value;
use std::collections::BTreeMap;

/// Values saved from earlier responses, by variable name.
type Vars = BTreeMap<String, Value>;

/// One difference: its path, and the expected and actual values. `None` means absent.
#[derive(Clone, Debug, PartialEq)]
struct Diff {
    path: String,
    expected: Option<Value>,
    got: Option<Value>,
}

impl Diff {
    fn new(path: impl Into<String>, expected: Option<&Value>, got: Option<&Value>) -> Self {
        Self { path: path.into(), expected: expected.cloned(), got: got.cloned() }
    }
    fn text(path: impl Into<String>, expected: impl Into<Value>, got: impl Into<Value>) -> Self {
        Self { path: path.into(), expected: Some(expected.into()), got: Some(got.into()) }
    }
}

impl std::fmt::Display for Diff {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let show = |v: &Option<Value>| match v {
            None => "(absent)".to_owned(),
            Some(v) => short(&v.to_string(), 220),
        };
        write!(f, "{}: expected {}, got {}", self.path, show(&self.expected), show(&self.got))
    }
}

fn short(text: &str, limit: usize) -> String {
    match text.char_indices().nth(limit) {
        Some((end, _)) => format!("{}…({})", &text[..end], text.chars().count()),
        None => text.to_owned(),
    }
}
