//! Encodes metrics as `name:value|type` lines and batches them into packets.

use crate::metrics::{Event, Figure};
use std::fmt::Write;

/// statsite does not support sample rates on timers, so a histogram bucket's line is repeated once per sample, up to this many times.
const REPEATS_MAX: u32 = 256;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Dialect {
    /// Label values are appended to the name.
    Statsd,
    /// Like statsd, but with one line per timer value.
    Statsite,
    /// Labels become tags. Names omit the host name, because the Datadog agent adds it.
    Dogstatsd {
        /// Tags added to every line, each followed by a comma.
        tags: String,
    },
}

/// Replaces the protocol's delimiters with `_`.
fn sanitize(text: &str) -> String {
    text.replace([':', '|', ' ', '\n', '@', '#'], "_")
}

/// Sanitizes a tag. Colons are kept, because only the first one is a delimiter.
fn sanitize_tag(text: &str) -> String {
    text.replace(['|', '\n', ',', '#'], "_")
}

impl Dialect {
    pub fn dogstatsd(tags: &[String]) -> Self {
        Self::Dogstatsd { tags: tags.iter().map(|tag| sanitize_tag(tag) + ",").collect() }
    }

    /// Returns the metric name that starts each line of a series, and the DogStatsD tags (if any) that end each line.
    fn frame(&self, event: &Event<'_>) -> (String, String) {
        match self {
            Self::Statsd | Self::Statsite => {
                let labels = event.labels.iter().map(|(_, value)| value).filter(|value| !value.is_empty());
                (
                    labels.fold(sanitize(event.name), |name, value| name + "." + &sanitize(value)),
                    String::new(),
                )
            }
            Self::Dogstatsd { tags } => {
                let own =
                    event.labels.iter().map(|(k, v)| format!("{}:{},", sanitize_tag(k), sanitize_tag(v)));
                let tags = own.fold(tags.clone(), |all, tag| all + &tag);
                let end = if tags.is_empty() { tags } else { format!("|#{}", tags.trim_end_matches(',')) };
                (sanitize(event.short_name), end)
            }
        }
    }

    /// Appends the statsd lines for one metric event to `out`.
    pub fn write(&self, event: &Event<'_>, out: &mut Packets) {
        let (name, end) = self.frame(event);
        match &event.figure {
            Figure::Gauge(value) => {
                // statsd treats a signed gauge value as a delta, so reset the gauge to zero before sending a negative value.
                if *value < 0.0 && !matches!(self, Self::Dogstatsd { .. }) {
                    out.line(format_args!("{name}:0|g{end}"));
                }
                out.line(format_args!("{name}:{value}|g{end}"));
            }
            Figure::Counter(sum) => out.line(format_args!("{name}:{sum}|c{end}")),
            Figure::Sample { count, sum, sizes } => {
                if *count == 1 {
                    out.line(format_args!("{name}:{sum}|ms{end}"));
                    return;
                }
                // Scale the midpoints of the histogram buckets, so that the emitted samples add up to the exact sum.
                let approximate_sum: f64 = sizes.iter().map(|(value, n)| value * f64::from(*n)).sum();
                let scale = if approximate_sum > 0.0 { sum / approximate_sum } else { 1.0 };
                for (value, n) in sizes {
                    let value = value * scale;
                    match (self, n) {
                        (Self::Statsite, _) => {
                            (0..(*n).min(REPEATS_MAX))
                                .for_each(|_| out.line(format_args!("{name}:{value}|ms")));
                        }
                        (_, 1) => out.line(format_args!("{name}:{value}|ms{end}")),
                        // Round the sample rate down, so that a receiver that truncates `1 / rate` still gets the full count.
                        _ => {
                            let rate = (1e9 / f64::from(*n)).floor() / 1e9;
                            out.line(format_args!("{name}:{value}|ms|@{rate:.9}{end}"));
                        }
                    }
                }
            }
        }
    }
}

/// Lines gathered into packets of a bounded size.
pub(crate) struct Packets {
    max: usize,
    full: Vec<String>,
    current: String,
    line: String,
}

impl Packets {
    pub fn new(max: usize) -> Self {
        Self { max, full: Vec::new(), current: String::new(), line: String::new() }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        self.line.clear();
        // Writing to a String cannot fail.
        let _ = writeln!(self.line, "{line}");
        if self.current.len() + self.line.len() > self.max && !self.current.is_empty() {
            self.full.push(std::mem::take(&mut self.current));
        }
        // Drop a line that exceeds the packet size.
        if self.line.len() <= self.max {
            self.current.push_str(&self.line);
        }
    }

    pub fn finish(mut self) -> Vec<String> {
        if !self.current.is_empty() {
            self.full.push(self.current);
        }
        self.full
    }
}
