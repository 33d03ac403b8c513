//! What a sink is sent: lines `name:value|type`, packed.

use crate::metrics::{Event, Figure};
use std::fmt::Write;

/// Values of one size that statsite is told one by one: it knows no sampling of timers.
const REPEATS_MAX: u32 = 256;

/// Who reads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Dialect {
    /// Labels are parts of the name.
    Statsd,
    /// The same, and each value of a timer has a line.
    Statsite,
    /// Labels are tags, and the host's name is no part of a name, since the agent of Datadog adds it.
    Dogstatsd {
        /// Tags of every line, with the comma behind each.
        tags: String,
    },
}

/// What would end a name, or a part of a line.
fn clean(text: &str) -> String {
    text.replace([':', '|', ' ', '\n', '@', '#'], "_")
}

/// A tag; only its first colon means something.
fn clean_tag(text: &str) -> String {
    text.replace(['|', '\n', ',', '#'], "_")
}

impl Dialect {
    pub fn dogstatsd(tags: &[String]) -> Self {
        Self::Dogstatsd { tags: tags.iter().map(|tag| clean_tag(tag) + ",").collect() }
    }

    /// Name and end of the lines of a series.
    fn frame(&self, event: &Event<'_>) -> (String, String) {
        match self {
            Self::Statsd | Self::Statsite => {
                let labels = event.labels.iter().map(|(_, value)| value).filter(|value| !value.is_empty());
                (labels.fold(clean(event.name), |name, value| name + "." + &clean(value)), String::new())
            }
            Self::Dogstatsd { tags } => {
                let own = event.labels.iter().map(|(k, v)| format!("{}:{},", clean_tag(k), clean_tag(v)));
                let tags = own.fold(tags.clone(), |all, tag| all + &tag);
                let end = if tags.is_empty() { tags } else { format!("|#{}", tags.trim_end_matches(',')) };
                (clean(event.short_name), end)
            }
        }
    }

    /// Writes the lines of a series.
    pub fn write(&self, event: &Event<'_>, out: &mut Packets) {
        let (name, end) = self.frame(event);
        match &event.figure {
            Figure::Gauge(value) => {
                // A sign means "by so much" to statsd: what is below zero is reached from there.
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
                // The middles of sizes, moved so that the sum is the true one.
                let rough: f64 = sizes.iter().map(|(value, n)| value * f64::from(*n)).sum();
                let by = if rough > 0.0 { sum / rough } else { 1.0 };
                for (value, n) in sizes {
                    let value = value * by;
                    match (self, n) {
                        (Self::Statsite, _) => {
                            (0..(*n).min(REPEATS_MAX))
                                .for_each(|_| out.line(format_args!("{name}:{value}|ms")));
                        }
                        (_, 1) => out.line(format_args!("{name}:{value}|ms{end}")),
                        // Rounded down: who divides by it and drops the fraction still finds them all.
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
    filling: String,
    line: String,
}

impl Packets {
    pub fn new(max: usize) -> Self {
        Self { max, full: Vec::new(), filling: String::new(), line: String::new() }
    }

    fn line(&mut self, line: std::fmt::Arguments<'_>) {
        self.line.clear();
        // Writing to a String cannot fail.
        let _ = writeln!(self.line, "{line}");
        if self.filling.len() + self.line.len() > self.max && !self.filling.is_empty() {
            self.full.push(std::mem::take(&mut self.filling));
        }
        // A line that no packet can hold is of no use to anyone.
        if self.line.len() <= self.max {
            self.filling.push_str(&self.line);
        }
    }

    pub fn finish(mut self) -> Vec<String> {
        if !self.filling.is_empty() {
            self.full.push(self.filling);
        }
        self.full
    }
}
