//! Renders statistics in Envoy's text, JSON and Prometheus formats. Does no I/O.

use super::labels;
use crate::Tags;
use exposition::{Family, Labels};
use pattern::Regex;
use proxy::stats::{BUCKETS_MS, Scope, Value};
use serde_json::json;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// Counters and gauges, one on each line.
    Text,
    /// Counters and gauges as a JSON list.
    Json,
    /// Counters, gauges and histograms.
    Prometheus,
}

/// A stats response under construction.
pub(super) struct Report<'a> {
    format: Format,
    filter: Option<Regex>,
    used_only: bool,
    tags: &'a Tags,
    /// Counter and gauge values by full stat name.
    values: BTreeMap<String, u64>,
    /// The Prometheus output by metric family, because the format requires a family's lines to be adjacent.
    families: BTreeMap<String, String>,
    /// Caches the labels of the last scope, since a scope's values are visited consecutively.
    scope: Option<(String, Labels)>,
}

impl<'a> Report<'a> {
    pub(super) fn new(format: Format, filter: Option<Regex>, used_only: bool, tags: &'a Tags) -> Self {
        Self {
            format,
            filter,
            used_only,
            tags,
            values: BTreeMap::new(),
            families: BTreeMap::new(),
            scope: None,
        }
    }

    pub(super) fn add(&mut self, scope: Scope<'_>, name: &str, value: Value<'_>) {
        let is_unused = match value {
            Value::Counter(count) => count == 0,
            Value::Gauge(_) => false,
            Value::Histogram { counts, .. } => counts.iter().all(|count| *count == 0),
        };
        let (kind, owner) = match scope {
            Scope::Cluster(name) => ("cluster.", name.replace(':', "_")),
            Scope::Http(prefix) => ("http.", prefix.replace(':', "_")),
            Scope::Tcp(prefix) => ("tcp.", prefix.replace(':', "_")),
            Scope::Listener(address) => ("listener.", address.to_string().replace(':', "_")),
            Scope::Global => ("", String::new()),
        };
        let prefix = if kind.is_empty() { String::new() } else { format!("{kind}{owner}.") };
        let full_name = format!("{prefix}{name}");
        if (self.used_only && is_unused)
            || self.filter.as_ref().is_some_and(|filter| !filter.is_match(&full_name))
        {
            return;
        }
        if self.format != Format::Prometheus {
            if let Value::Counter(number) | Value::Gauge(number) = value {
                self.values.insert(full_name, number);
            }
            return;
        }
        let known = self.scope.take().filter(|(known, _)| *known == prefix);
        let (_, labels) =
            self.scope.insert(known.unwrap_or_else(|| (prefix, scope_labels(kind, &owner, self.tags))));
        let mut labels = labels.clone();
        let family = identifier(&format!("envoy_{kind}{}", extract(kind, name, &mut labels)));
        let lines = self.families.entry(family.clone()).or_default();
        write_series(lines, &family, &labels, &value);
    }

    pub(super) fn finish(self) -> String {
        match self.format {
            Format::Text => self.values.iter().map(|(name, value)| format!("{name}: {value}\n")).collect(),
            Format::Json => {
                let stats = self.values.iter().map(|(name, value)| json!({ "name": name, "value": value }));
                json!({ "stats": Vec::from_iter(stats) }).to_string()
            }
            Format::Prometheus => self.families.into_values().collect(),
        }
    }
}

fn write_series(out: &mut String, name: &str, labels: &Labels, value: &Value<'_>) {
    let kind = match value {
        Value::Counter(_) => "counter",
        Value::Gauge(_) => "gauge",
        Value::Histogram { .. } => "histogram",
    };
    let mut family =
        if out.is_empty() { Family::new(out, name, kind, "") } else { Family::resume(out, name) };
    match value {
        Value::Counter(number) | Value::Gauge(number) => family.series(labels, number),
        Value::Histogram { counts, sum_ms } => {
            family.histogram(Some(labels), &BUCKETS_MS, &counts[..], sum_ms);
        }
    }
}

/// Moves a status code, status class or network filter prefix from a metric name into `labels`.
fn extract(kind: &str, name: &str, labels: &mut Labels) -> String {
    if let Some((stem, code)) = name.rsplit_once("_rq_") {
        match code.as_bytes() {
            [b'0'..=b'9', b'x', b'x'] => {
                labels.push("envoy_response_code_class", &code[..1]);
                return format!("{stem}_rq_xx");
            }
            [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9'] => {
                labels.push("envoy_response_code", code);
                return format!("{stem}_rq");
            }
            _ => {}
        }
    }
    if let Some((prefix, rest)) = name.split_once(".rbac.").filter(|_| kind.is_empty()) {
        labels.push("envoy_rbac_prefix", prefix);
        return format!("rbac.{rest}");
    }
    name.to_owned()
}

fn scope_labels(kind: &str, owner: &str, tags: &Tags) -> Labels {
    let (own, family, derived) = match kind {
        "cluster." => ("envoy_cluster_name", "consul_destination_", labels::destination(owner)),
        "http." => ("envoy_http_conn_manager_prefix", "consul_upstream_", labels::upstream(owner)),
        "tcp." => ("envoy_tcp_prefix", "consul_upstream_", labels::upstream(owner)),
        _ => ("envoy_listener_address", "", Vec::new()),
    };
    // Deduplicate labels by name: a repeated label would make Prometheus reject the whole scrape.
    let mut all: BTreeMap<String, &str> =
        tags.fixed.iter().map(|(name, value)| (identifier(name), &**value)).collect();
    // Truncate the cluster or listener name at its first dot, as Envoy does. If no other labels were derived from the name, keep all of it
    // so that series stay distinct.
    all.insert(own.to_owned(), owner.split('.').next().filter(|_| !derived.is_empty()).unwrap_or(owner));
    for (name, value) in derived {
        all.insert(format!("{family}{name}"), value);
        if tags.deprecated && kind == "cluster." && !matches!(name, "partition" | "peer") {
            all.insert(format!("consul_{name}"), value);
        }
    }
    let mut out = Labels::default();
    for (name, value) in all.iter().filter(|(_, value)| !value.is_empty()) {
        out.push(name, value);
    }
    out
}

fn identifier(name: &str) -> String {
    let start = if name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') { "" } else { "_" };
    start.chars().chain(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(format: Format, filter: &str, used_only: bool) -> String {
        let tags =
            Tags { fixed: [("consul.source.service".into(), "w\"eb".into())].into(), deprecated: false };
        let mut report = Report::new(format, Some(Regex::new(filter).unwrap()), used_only, &tags);
        let mut counts = vec![0; BUCKETS_MS.len() + 1];
        (counts[0], counts[1], counts[BUCKETS_MS.len()]) = (1, 2, 4);
        report.add(Scope::Http("public_listener"), "downstream_rq_2xx", Value::Counter(3));
        report.add(
            Scope::Cluster("local_app"),
            "upstream_rq_time",
            Value::Histogram { counts: &counts, sum_ms: 9.5 },
        );
        report.add(Scope::Http("upstream.db.dc1"), "downstream_rq_5xx", Value::Counter(0));
        report.add(Scope::Global, "server.live", Value::Gauge(1));
        report.finish()
    }

    #[test]
    fn text_and_json_are_filtered() {
        assert_eq!(report(Format::Text, "xx$", true), "http.public_listener.downstream_rq_2xx: 3\n");
        assert_eq!(report(Format::Text, "", false).lines().count(), 3);
        assert_eq!(report(Format::Json, "live", false), r#"{"stats":[{"name":"server.live","value":1}]}"#);
    }

    #[test]
    fn prometheus_series_are_grouped_and_labelled() {
        let expected = r#"# TYPE envoy_http_downstream_rq_xx counter
envoy_http_downstream_rq_xx{consul_source_service="w\"eb",envoy_http_conn_manager_prefix="public_listener",envoy_response_code_class="2"} 3
envoy_http_downstream_rq_xx{consul_source_service="w\"eb",consul_upstream_datacenter="dc1",consul_upstream_service="db",envoy_http_conn_manager_prefix="upstream",envoy_response_code_class="5"} 0
# TYPE envoy_server_live gauge
envoy_server_live{consul_source_service="w\"eb"} 1
"#;
        assert_eq!(report(Format::Prometheus, "xx|live", false), expected);
        let histogram = report(Format::Prometheus, "time", false);
        for end in
            [r#"le="0.5"} 1"#, r#"le="1"} 3"#, r#"le="3600000"} 3"#, r#"le="+Inf"} 7"#, r#""local_app"} 9.5"#]
        {
            assert!(histogram.lines().any(|line| line.ends_with(end)), "{end} in {histogram}");
        }
    }
}
