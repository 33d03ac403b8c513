//! The Prometheus text form: totals since start, gauges, and quantiles of the last interval.

use super::{
    process,
    registry::{Key, Metrics},
    table::Kind,
};
use std::fmt::Write;

/// The parts that the summaries of Consul show.
const QUANTILES: [(f64, &str); 3] = [(0.5, "0.5"), (0.9, "0.9"), (0.99, "0.99")];

/// Content type of the text form.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

impl Metrics {
    /// All series as Prometheus text (exposition format 0.0.4).
    pub fn prometheus(&self) -> String {
        self.tick();
        self.refresh_runtime();
        let filter = self.0.filter.read().clone();
        let tables = self.0.tables.read();
        let mut out = Writer::default();
        let help = |name: &str| self.described(name).map_or("", |d| d.meaning);
        for (key, cell) in &tables.gauges {
            if let Some(value) = cell.value().filter(|_| filter.allows(&key.name)) {
                out.head(&key.name, "gauge", help(&key.name));
                out.line(key, "", None, value);
            }
        }
        for (key, series) in &tables.counters {
            if filter.allows(&key.name) {
                series.drain();
                out.head(&key.name, "counter", help(&key.name));
                out.line(key, "", None, series.figures.lock().total.sum);
            }
        }
        for (key, series) in &tables.samples {
            if filter.allows(&key.name) {
                series.drain();
                let figures = series.figures.lock();
                let sizes = figures.sizes();
                out.head(&key.name, "summary", help(&key.name));
                for (q, label) in QUANTILES {
                    out.line(key, "", Some(label), sizes.quantile(q).unwrap_or(f64::NAN));
                }
                out.line(key, "_sum", None, figures.total.sum);
                out.line(key, "_count", None, figures.total.count as f64);
            }
        }
        // A rate needs a first value, from before anything happened.
        for (name, described) in self.quiet(&tables) {
            let key = Key { name, labels: Vec::new() };
            if !filter.allows(&key.name) {
                continue;
            }
            if described.kind == Kind::Counter {
                out.head(&key.name, "counter", described.meaning);
                out.line(&key, "", None, 0.0);
                continue;
            }
            out.head(&key.name, "summary", described.meaning);
            QUANTILES.iter().for_each(|(_, label)| out.line(&key, "", Some(label), f64::NAN));
            out.line(&key, "_sum", None, 0.0);
            out.line(&key, "_count", None, 0.0);
        }
        drop(tables);
        for (described, value) in process::figures(self.0.clock.unix_ms()) {
            let key = Key { name: described.name.to_owned(), labels: Vec::new() };
            out.head(
                described.name,
                if described.kind == Kind::Gauge { "gauge" } else { "counter" },
                described.meaning,
            );
            out.line(&key, "", None, value);
        }
        out.text
    }
}

#[derive(Default)]
struct Writer {
    text: String,
    /// Name of the family whose head was written last: series are sorted by name, so families stay together.
    family: String,
}

impl Writer {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        let name = metric_name(name);
        if name != self.family {
            let help = if help.is_empty() { &name } else { help };
            // Writing to a String cannot fail.
            let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            self.family = name;
        }
    }

    fn line(&mut self, key: &Key, suffix: &str, quantile: Option<&str>, value: f64) {
        let _ = write!(self.text, "{}{suffix}", self.family);
        let labels = key.labels.iter().map(|(k, v)| (metric_name(k), v.as_str()));
        let all: Vec<_> = labels.chain(quantile.map(|q| ("quantile".to_owned(), q))).collect();
        for (i, (k, v)) in all.iter().enumerate() {
            let _ = write!(self.text, "{}{k}=\"{}\"", if i == 0 { '{' } else { ',' }, escaped(v));
        }
        if !all.is_empty() {
            self.text.push('}');
        }
        let _ = writeln!(self.text, " {value}");
    }
}

/// Letters, digits, `_` and `:`; anything else becomes `_`.
fn metric_name(name: &str) -> String {
    let clean = name.chars().map(|c| if c.is_ascii_alphanumeric() || c == ':' { c } else { '_' });
    let mut out: String = clean.collect();
    if out.starts_with(|c: char| c.is_ascii_digit()) {
        out.insert(0, '_');
    }
    out
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
