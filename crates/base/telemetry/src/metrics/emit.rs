//! Collects metric updates for push sinks.

use super::{histogram::Sizes, registry::Metrics};
use crate::sinks::{Dialect, Packets};

/// A gauge's current value, or a counter's or sample's aggregate since the last flush to a sink.
pub(crate) enum Figure {
    Gauge(f64),
    Counter(f64),
    Sample {
        count: u64,
        sum: f64,
        /// The representative value and count of each histogram bucket.
        sizes: Vec<(f64, u32)>,
    },
}

/// An update of one series.
pub(crate) struct Event<'a> {
    pub name: &'a str,
    /// The metric name without the host name.
    pub short_name: &'a str,
    pub labels: &'a [(String, String)],
    pub figure: Figure,
}

impl Metrics {
    /// Writes the updates that have not been sent to `sink` yet.
    pub(crate) fn emit(&self, sink: usize, dialect: &Dialect, out: &mut Packets) {
        self.refresh_runtime();
        let filter = self.0.filter.read().clone();
        let tables = self.0.tables.read();
        for (key, cell) in &tables.gauges {
            if let Some(value) = cell.value().filter(|v| v.is_finite() && filter.allows(&key.name)) {
                let (name, labels) = (&*key.name, &*key.labels);
                let short_name = self.without_host(name);
                dialect.write(
                    &Event { name, short_name: &short_name, labels, figure: Figure::Gauge(value) },
                    out,
                );
            }
        }
        for (is_counter, series) in [(true, &tables.counters), (false, &tables.samples)] {
            for (key, series) in series {
                series.drain();
                let Some((new, sizes)) = series.figures.lock().take_unsent(sink) else { continue };
                if !filter.allows(&key.name) {
                    continue;
                }
                let figure = match is_counter {
                    true => Figure::Counter(new.sum),
                    false => Figure::Sample { count: new.count, sum: new.sum, sizes: values(&sizes) },
                };
                let (name, labels) = (&*key.name, &*key.labels);
                dialect.write(&Event { name, short_name: name, labels, figure }, out);
            }
        }
    }

    fn without_host<'a>(&self, name: &'a str) -> std::borrow::Cow<'a, str> {
        let config = &self.0.config;
        let Some(host) = config.hostname.as_deref().filter(|host| !host.is_empty()) else {
            return name.into();
        };
        let rest = name.strip_prefix(config.prefix.as_str()).map(|rest| rest.trim_start_matches('.'));
        match rest.and_then(|rest| rest.strip_prefix(host)?.strip_prefix('.')) {
            Some(rest) if config.prefix.is_empty() => rest.into(),
            Some(rest) => format!("{}.{rest}", config.prefix).into(),
            None => name.into(),
        }
    }
}

fn values(sizes: &Sizes) -> Vec<(f64, u32)> {
    sizes.values().collect()
}
