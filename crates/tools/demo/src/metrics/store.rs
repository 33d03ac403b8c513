//! The recent history of scraped counters.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

/// The longest window that the web UI offers, in seconds.
const RETENTION: f64 = 3600.0;
/// The most series of one metric and one target. The bookshop has about 100.
const SERIES_MAX: usize = 2000;

pub(super) type Labels = Arc<BTreeMap<String, String>>;

/// The series of one metric and one target, by the text of their labels.
type Family = BTreeMap<String, Counter>;

#[derive(Default)]
pub(super) struct Store {
    /// By target, then by metric.
    families: BTreeMap<String, BTreeMap<String, Family>>,
    /// The times of the retained scrapes.
    times: VecDeque<f64>,
}

struct Counter {
    labels: Labels,
    scraped: f64,
    /// The times at which the counter grew, each with its total growth since the first scrape.
    totals: VecDeque<(f64, f64)>,
}

impl Counter {
    fn record(&mut self, time: f64, value: f64) {
        // A counter that has fallen belongs to a proxy that was restarted.
        let growth = if value < self.scraped { value } else { value - self.scraped };
        self.scraped = value;
        if growth > 0.0 {
            self.totals.push_back((time, self.total(time) + growth));
        }
        while self.totals.get(1).is_some_and(|(next, _)| *next < time - RETENTION) {
            self.totals.pop_front();
        }
    }

    fn total(&self, time: f64) -> f64 {
        let after = self.totals.partition_point(|(at, _)| *at <= time);
        after.checked_sub(1).map_or(0.0, |last| self.totals[last].1)
    }
}

impl Store {
    /// Adds one scrape: each target's name, and its metrics in Prometheus's text format.
    pub(super) fn record<'a>(&mut self, time: f64, targets: impl IntoIterator<Item = (&'a str, &'a str)>) {
        for (target, text) in targets {
            let families = self.families.entry(target.to_owned()).or_default();
            for (metric, labels, value) in text.lines().filter_map(split_sample) {
                let family = families.entry(metric.to_owned()).or_default();
                if !family.contains_key(labels) && family.len() < SERIES_MAX {
                    family.extend(new_counter(target, labels).map(|counter| (labels.to_owned(), counter)));
                }
                if let Some(counter) = family.get_mut(labels) {
                    counter.record(time, value);
                }
            }
        }
        self.times.push_back(time);
        while self.times.front().is_some_and(|first| *first < time - RETENTION) {
            self.times.pop_front();
        }
    }

    /// The time of the last scrape.
    pub(super) fn latest(&self) -> f64 {
        self.times.back().copied().unwrap_or_default()
    }

    /// The growth per second of each series of a metric, between the first and the last scrape in the window that ends at `time`.
    /// Unlike Prometheus, it does not divide by the whole window, so the graph is right from the start.
    pub(super) fn rates(&self, metric: &str, window: f64, time: f64) -> Vec<(&Labels, f64)> {
        let first = self.times.partition_point(|at| *at < time - window);
        let after = self.times.partition_point(|at| *at <= time);
        if after < first + 2 {
            return Vec::new();
        }
        let (from, to) = (self.times[first], self.times[after - 1]);
        let counters =
            self.families.values().filter_map(|families| families.get(metric)).flat_map(Family::values);
        counters
            .map(|counter| (&counter.labels, (counter.total(to) - counter.total(from)) / (to - from)))
            .collect()
    }
}

/// Splits `metric{labels} value`.
fn split_sample(line: &str) -> Option<(&str, &str, f64)> {
    let (series, value) = line.rsplit_once(' ')?;
    let (metric, labels) = series.strip_suffix('}')?.split_once('{')?;
    Some((metric, labels, value.parse().ok()?))
}

fn new_counter(target: &str, labels: &str) -> Option<Counter> {
    let mut labels = super::query::parse_labels(labels)?;
    labels.insert("instance".to_owned(), target.to_owned());
    Some(Counter { labels: Arc::new(labels), scraped: 0.0, totals: VecDeque::new() })
}
