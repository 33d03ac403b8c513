//! Finds misspelt annotations.

use crate::annotations::{Annotations, PREFIX};
use k8s_openapi::api::core::v1::Pod;

const REPORTED_MAX: usize = 10;
/// The longest annotation name checked for typos. Longer names are invalid anyway, and slow to compare.
const NAME_BYTES_MAX: usize = 80;

/// Every pod annotation that is read or written, except `service-meta-*`.
pub(super) const KNOWN: &[&str] = &[
    "app-shutdown-delay-seconds",
    "connect-inject",
    "connect-inject-mount-volume",
    "connect-inject-status",
    "connect-k8s-version",
    "connect-service",
    "connect-service-default-port",
    "connect-service-port",
    "connect-service-upstreams",
    "consul-dns",
    "consul-envoy-proxy-concurrency",
    "consul-k8s-version",
    "consul-namespace",
    "consul-sidecar-user-volume",
    "consul-sidecar-user-volume-mount",
    "enable-consul-dataplane-as-sidecar",
    "enable-metrics",
    "enable-metrics-merging",
    "enable-sidecar-proxy-lifecycle",
    "enable-sidecar-proxy-lifecycle-shutdown-drain-listeners",
    "enable-sidecar-proxy-shutdown-drain-listeners",
    "envoy-extra-args",
    "exposed-paths",
    "gateway-consul-service-name",
    "gateway-kind",
    "gateway-namespace",
    "gateway-wan-address-source",
    "gateway-wan-address-static",
    "gateway-wan-port",
    "kubernetes-service",
    "merged-metrics-port",
    "mesh-gateway-container-port",
    "mesh-proxy",
    "prometheus-ca-file",
    "prometheus-ca-path",
    "prometheus-cert-file",
    "prometheus-key-file",
    "prometheus-scrape-path",
    "prometheus-scrape-port",
    "proxy-config-map",
    "service-metrics-path",
    "service-metrics-port",
    "service-tags",
    "sidecar-before-init-containers",
    "sidecar-initial-probe-check-delay-seconds",
    "sidecar-probe-check-timeout-seconds",
    "sidecar-probe-failure-threshold",
    "sidecar-probe-period-seconds",
    "sidecar-proxy-cpu-limit",
    "sidecar-proxy-cpu-request",
    "sidecar-proxy-lifecycle-graceful-port",
    "sidecar-proxy-lifecycle-graceful-shutdown-path",
    "sidecar-proxy-lifecycle-graceful-startup-path",
    "sidecar-proxy-lifecycle-shutdown-grace-period-seconds",
    "sidecar-proxy-lifecycle-startup-grace-period-seconds",
    "sidecar-proxy-liveness-failure-seconds",
    "sidecar-proxy-memory-limit",
    "sidecar-proxy-memory-request",
    "sidecar-proxy-startup-failure-seconds",
    "transparent-proxy",
    "transparent-proxy-exclude-inbound-ports",
    "transparent-proxy-exclude-outbound-cidrs",
    "transparent-proxy-exclude-outbound-ports",
    "transparent-proxy-exclude-uids",
    "transparent-proxy-overwrite-probes",
    "transparent-proxy-status",
    "use-proxy-health-check",
];

/// Returns a warning for each unknown annotation under `consul.hashicorp.com/`.
pub fn unknown_keys(pod: &Pod) -> Vec<String> {
    let names = Annotations(pod.metadata.annotations.as_ref()).with_prefix("").map(|(name, _)| name);
    let unknown = names.filter(|name| {
        name.len() <= NAME_BYTES_MAX && !KNOWN.contains(name) && !name.starts_with("service-meta-")
    });
    let warning = |name| match nearest(name) {
        Some(known) => format!("unknown annotation {PREFIX}{name}; did you mean {known}?"),
        None => format!("unknown annotation {PREFIX}{name} has no effect"),
    };
    unknown.take(REPORTED_MAX).map(warning).collect()
}

fn nearest(name: &str) -> Option<&'static str> {
    let allowed = (name.len() / 3).clamp(1, 5);
    let candidates = KNOWN.iter().filter(|known| known.len().abs_diff(name.len()) <= allowed);
    let (distance, known) = candidates.map(|known| (edit_distance(name, known), *known)).min()?;
    (distance <= allowed).then_some(known)
}

fn edit_distance(a: &str, b: &str) -> usize {
    let bytes = |text: &str| text.as_bytes().to_ascii_lowercase();
    strsim::generic_levenshtein(&bytes(a), &bytes(b))
}
