//! The metrics dump printed on SIGUSR1.

use super::registry::Metrics;
use std::{collections::BTreeMap, fmt::Write};

/// Appends the label values to the name.
fn flat(name: &str, labels: &BTreeMap<String, String>) -> String {
    labels.values().fold(name.to_owned(), |all, value| all + "." + value)
}

impl Metrics {
    /// Formats [`Metrics::display`] as one line per series: `[time][G] 'name': value`, with `C` for counters and `S` for samples.
    pub fn dump(&self) -> String {
        let summary = self.display();
        let at = &summary.timestamp;
        let mut out = String::new();
        // Writing to a String cannot fail.
        for g in &summary.gauges {
            let _ = writeln!(out, "[{at}][G] '{}': {:.3}", flat(&g.name, &g.labels), g.value);
        }
        for (kind, rows) in [('C', &summary.counters), ('S', &summary.samples)] {
            for s in rows {
                let _ = write!(out, "[{at}][{kind}] '{}': Count: {}", flat(&s.name, &s.labels), s.count);
                let _ = match s.stddev > 0.0 {
                    false => writeln!(out, " Sum: {:.3}", s.sum),
                    true => writeln!(
                        out,
                        " Min: {:.3} Mean: {:.3} Max: {:.3} Stddev: {:.3} Sum: {:.3}",
                        s.min, s.mean, s.max, s.stddev, s.sum
                    ),
                };
            }
        }
        out
    }
}
