//! What sinks are told.

use super::{histogram::Sizes, registry::Metrics};
use crate::sinks::{Dialect, Packets};

/// What came of a series since a sink was told last, or the value of a gauge.
pub(crate) enum Figure {
    Gauge(f64),
    Counter(f64),
    Sample {
        count: u64,
        sum: f64,
        /// Typical values and how often each came.
        sizes: Vec<(f64, u32)>,
    },
}

/// News of a series.
pub(crate) struct Event<'a> {
    pub name: &'a str,
    /// The name without that of the host.
    pub short_name: &'a str,
    pub labels: &'a [(String, String)],
    pub figure: Figure,
}

impl Metrics {
    /// Writes what a sink has not had yet.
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
        for (counts, series) in [(true, &tables.counters), (false, &tables.samples)] {
            for (key, series) in series {
                series.drain();
                let Some((new, sizes)) = series.figures.lock().take_unsent(sink) else { continue };
                if !filter.allows(&key.name) {
                    continue;
                }
                let figure = match counts {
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
