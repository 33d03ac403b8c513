//! Counts the responses to change queries.

use telemetry::{Counter, Metrics};
use types::changes::{Gap, Rows};

/// The counters of `rpc.query_changes`.
#[derive(Clone)]
pub struct ChangesMeter {
    initial: Counter,
    delta: Counter,
    gaps: [Counter; Gap::ALL.len()],
}

impl ChangesMeter {
    /// Registers the counters.
    pub fn new(metrics: &Metrics) -> Self {
        let counter = |result| metrics.counter("rpc.query_changes", &[("result", result)]);
        Self {
            initial: counter("initial"),
            delta: counter("delta"),
            gaps: Gap::ALL.map(|gap| counter(gap.name())),
        }
    }

    pub(crate) fn count(&self, rows: &Rows) {
        match rows {
            Rows::Full { gap: None, .. } => self.initial.incr(),
            Rows::Delta { .. } => self.delta.incr(),
            Rows::Full { gap: Some(gap), .. } | Rows::ListAgain(gap) => self.gaps[*gap as usize].incr(),
        }
    }
}
