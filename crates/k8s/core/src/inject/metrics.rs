//! Reads the settings of the sidecar's Prometheus endpoint.

use super::{reader::Reader, values::Values};
use crate::{
    annotations::{Invalid, PREFIX},
    sidecar::{MergedMetrics, Metrics, MetricsTls},
};

const ENABLE: &str = "enable-metrics";
const MERGING: &str = "enable-metrics-merging";
const TLS_FILES: [&str; 4] =
    ["prometheus-cert-file", "prometheus-key-file", "prometheus-ca-file", "prometheus-ca-path"];

/// Reads the pod's metrics settings; `None` when metrics are off. The annotations are validated either way.
pub(super) fn read(
    reader: &Reader<'_>,
    values: &Values,
    services: usize,
) -> Result<Option<Metrics>, Invalid> {
    let chart = &values.metrics;
    let enabled = reader.annotations.boolean(ENABLE)?;
    let merging = reader.annotations.boolean(MERGING)?;
    let mut metrics = Metrics {
        port: reader.listener_port("prometheus-scrape-port", chart.default_prometheus_scrape_port)?,
        path: reader.path("prometheus-scrape-path", &chart.default_prometheus_scrape_path)?,
        merge: None,
        tls: tls(reader)?,
    };
    let local_port = reader.listener_port("merged-metrics-port", chart.default_merged_metrics_port)?;
    let path = reader.path("service-metrics-path", "/metrics")?;
    let port = reader.port("service-metrics-port")?.or(reader.service_port()?);

    if !enabled.unwrap_or(chart.default_enabled) {
        if enabled.is_none() {
            let condition = format!("without {ENABLE}=true");
            reader.ignore(&["prometheus-scrape-port", "prometheus-scrape-path"], &condition);
            reader.ignore(&TLS_FILES, &condition);
            if merging == Some(true) {
                reader.ignore(&[MERGING], &condition);
            }
        }
        return Ok(None);
    }
    if services > 1 {
        if enabled.is_some() {
            return Err(Invalid::new(ENABLE, "a multi-port pod cannot serve metrics"));
        }
        reader.warn("metrics are off, because a multi-port pod cannot serve them");
        return Ok(None);
    }
    match (merging.unwrap_or(chart.default_enable_merging), port) {
        (true, Some(port)) => metrics.merge = Some(MergedMetrics { port, path, local_port }),
        (true, None) => {
            reader.ignore(&[MERGING], &format!("without a port; set {PREFIX}service-metrics-port"));
        }
        (false, _) => reader.ignore(
            &["service-metrics-port", "service-metrics-path", "merged-metrics-port"],
            &format!("without {MERGING}=true"),
        ),
    }
    Ok(Some(metrics))
}

fn tls(reader: &Reader<'_>) -> Result<Option<MetricsTls>, Invalid> {
    let missing = match TLS_FILES.map(|name| reader.annotations.text(name).map(str::to_owned)) {
        [None, None, None, None] => return Ok(None),
        [None, ..] => TLS_FILES[0],
        [_, None, ..] => TLS_FILES[1],
        [_, _, None, None] => TLS_FILES[2],
        [Some(cert_file), Some(key_file), ca_file, ca_path] => {
            return Ok(Some(MetricsTls { cert_file, key_file, ca_file, ca_path }));
        }
    };
    Err(Invalid::new(missing, "missing; TLS for metrics needs a certificate, a key, and a CA file or path"))
}
