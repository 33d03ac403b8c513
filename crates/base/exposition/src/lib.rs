//! Writes the Prometheus text format. Unlike a client library, it has no registry: callers keep their own counters.

use std::fmt::{Display, Write as _};

/// The escaped labels of a series.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Labels(String);

impl Labels {
    /// Builds labels from names and values.
    pub fn new(pairs: &[(&str, &str)]) -> Self {
        let mut labels = Self::default();
        for (name, value) in pairs {
            labels.push(name, value);
        }
        labels
    }

    /// Adds a label. `name` must be a valid identifier.
    pub fn push(&mut self, name: &str, value: &str) {
        let separator = if self.0.is_empty() { "" } else { "," };
        let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let _ = write!(self.0, "{separator}{name}=\"{value}\"");
    }
}

/// Appends the series of one metric family to a response.
#[derive(Debug)]
pub struct Family<'a> {
    out: &'a mut String,
    name: String,
}

impl<'a> Family<'a> {
    /// Continues a family whose header is already in `out`.
    pub fn resume(out: &'a mut String, name: impl Into<String>) -> Self {
        Self { out, name: name.into() }
    }

    /// Starts a family of the type `kind`. An empty `help` is omitted.
    pub fn new(out: &'a mut String, name: impl Into<String>, kind: &str, help: &str) -> Self {
        let name = name.into();
        if !help.is_empty() {
            let _ = writeln!(out, "# HELP {name} {help}");
        }
        let _ = writeln!(out, "# TYPE {name} {kind}");
        Self { out, name }
    }

    /// Writes the value of a counter or gauge without labels.
    pub fn value(&mut self, value: impl Display) {
        self.line("", None, &value);
    }

    /// Writes one series of a counter or gauge. Empty labels are written as `{}`, as by Envoy.
    pub fn series(&mut self, labels: &Labels, value: impl Display) {
        self.line("", Some(labels), &value);
    }

    /// Writes a histogram from non-cumulative bucket `counts`. Counts without a matching entry in `bounds` go into the `+Inf` bucket.
    pub fn histogram(
        &mut self,
        labels: Option<&Labels>,
        bounds: &[impl Display],
        counts: &[u64],
        sum: impl Display,
    ) {
        let mut bucket = |bound: &str, count: u64| {
            let mut labels = labels.cloned().unwrap_or_default();
            labels.push("le", bound);
            self.line("_bucket", Some(&labels), &count);
        };
        let mut cumulative = 0;
        for (bound, count) in bounds.iter().zip(counts) {
            cumulative += count;
            bucket(&bound.to_string(), cumulative);
        }
        let total = counts.iter().sum();
        bucket("+Inf", total);
        self.line("_sum", labels, &sum);
        self.line("_count", labels, &total);
    }

    fn line(&mut self, suffix: &str, labels: Option<&Labels>, value: &dyn Display) {
        let _ = match labels {
            Some(Labels(labels)) => writeln!(self.out, "{}{suffix}{{{labels}}} {value}", self.name),
            None => writeln!(self.out, "{}{suffix} {value}", self.name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut out = String::new();
        Family::new(&mut out, "up", "gauge", "Help.").series(&Labels::new(&[("a", "\\\"\n"), ("b", "")]), 1);
        assert_eq!(
            Vec::from_iter(out.lines()),
            ["# HELP up Help.", "# TYPE up gauge", r#"up{a="\\\"\n",b=""} 1"#]
        );
    }

    #[test]
    fn buckets_are_cumulative() {
        let mut out = String::new();
        Family::resume(&mut out, "t").histogram(None, &[1, 5], &[2, 3, 4], 70);
        assert_eq!(
            out,
            "t_bucket{le=\"1\"} 2\nt_bucket{le=\"5\"} 5\nt_bucket{le=\"+Inf\"} 9\nt_sum 70\nt_count 9\n"
        );
    }
}
