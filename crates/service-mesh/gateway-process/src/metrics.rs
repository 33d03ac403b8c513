//! The `praetor_gateway_*` metrics.

use crate::routes::{Kind, Routes};
use arc_swap::ArcSwap;
use exposition::{Family, Labels};
use proxy::{Observer, Refusal, TunnelCounters};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The values of the `reason` label on the metric of refused connections.
const REASONS: [(&str, Option<Refusal>); 12] = [
    ("limit", Some(Refusal::Limit)),
    ("source_limit", Some(Refusal::SourceLimit)),
    // This label is kept for compatibility. Its count is always zero, because accepted connections are served even during a drain.
    ("draining", None),
    ("not_tls", Some(Refusal::NotTls)),
    ("malformed_hello", Some(Refusal::MalformedHello)),
    ("hello_timeout", Some(Refusal::HelloTimeout)),
    ("closed_before_hello", Some(Refusal::ClosedBeforeHello)),
    ("no_server_name", Some(Refusal::NoName)),
    ("unknown_server_name", Some(Refusal::UnknownName)),
    ("no_healthy_backend", Some(Refusal::NoEndpoint)),
    ("connect_failed", Some(Refusal::ConnectFailed)),
    ("needs_envoy", Some(Refusal::Closed)),
];

/// Upper bounds of the connect time histogram buckets, in microseconds.
const BUCKETS_US: [u64; 12] =
    [250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 100_000, 250_000, 1_000_000, 2_500_000, 10_000_000];

/// The gateway's metric counters. Every method is lock-free.
#[derive(Default, Debug)]
pub struct Metrics {
    kinds: [TunnelCounters; Kind::ALL.len()],
    refused: [AtomicU64; REASONS.len()],
    connect_failures: AtomicU64,
    connect_us: AtomicU64,
    connect_buckets: [AtomicU64; BUCKETS_US.len() + 1],
    /// Failed reads of the agent's API.
    pub(crate) agent_errors: AtomicU64,
    pub(crate) agent_away: AtomicU64,
    table_changes: AtomicU64,
    pub(crate) routes: ArcSwap<Routes>,
}

impl Observer for Metrics {
    fn refused(&self, why: Refusal) {
        if let Some(at) = REASONS.iter().position(|(_, reason)| *reason == Some(why)) {
            self.refused[at].fetch_add(1, Relaxed);
        }
    }

    fn dialed(&self, duration: Option<Duration>) {
        let Some(duration) = duration else {
            self.connect_failures.fetch_add(1, Relaxed);
            return;
        };
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.connect_us.fetch_add(us, Relaxed);
        let bucket = BUCKETS_US.iter().position(|max| us <= *max).unwrap_or(BUCKETS_US.len());
        self.connect_buckets[bucket].fetch_add(1, Relaxed);
    }

    fn counters(&self, cluster: &str) -> Option<&TunnelCounters> {
        self.routes.load().by_cluster.get(cluster).map(|route| self.kind(route.kind))
    }
}

impl Metrics {
    fn kind(&self, kind: Kind) -> &TunnelCounters {
        &self.kinds[kind as usize]
    }

    pub(crate) fn set_routes(&self, routes: Routes) {
        self.routes.store(Arc::new(routes));
        self.table_changes.fetch_add(1, Relaxed);
    }

    /// Counts a request that did not reach the agent, and logs the start of an outage.
    pub(crate) fn agent_failed(&self, error: &str) {
        self.agent_errors.fetch_add(1, Relaxed);
        if self.agent_away.swap(1, Relaxed) == 0 {
            tracing::warn!(error, "the agent is unreachable; keeping the last routes");
        }
    }

    /// Records a response from the agent, and returns whether it ends an outage.
    pub(crate) fn agent_responded(&self) -> bool {
        let is_back = self.agent_away.swap(0, Relaxed) == 1;
        if is_back {
            tracing::info!("reconnected to the agent");
        }
        is_back
    }

    /// Returns the number of open tunnels.
    pub fn active(&self) -> u64 {
        self.kinds.iter().map(|k| k.active.load(Relaxed)).sum()
    }

    /// Renders the metrics in Prometheus text format, with additional `gauges` (name, help, value).
    pub fn prometheus(&self, gauges: &[(&str, &str, u64)]) -> String {
        let mut out = String::new();
        let mut by_kind = |name, help, value: fn(&TunnelCounters) -> &AtomicU64| {
            let mut family = family(&mut out, name, help);
            for kind in Kind::ALL {
                family.series(&Labels::new(&[("route", kind.label())]), value(self.kind(kind)).load(Relaxed));
            }
        };
        by_kind("tunnels", "Open tunnels.", |k| &k.active);
        by_kind("tunnels_opened_total", "Tunnels since the start.", |k| &k.opened);
        by_kind("received_bytes_total", "Bytes from clients to backends.", |k| &k.received);
        by_kind("sent_bytes_total", "Bytes from backends to clients.", |k| &k.sent);
        let mut refused =
            family(&mut out, "refused_total", "Connections closed before they became a tunnel.");
        for ((reason, _), count) in REASONS.iter().zip(&self.refused) {
            refused.series(&Labels::new(&[("reason", reason)]), count.load(Relaxed));
        }
        for (name, help, value) in [
            ("connect_failures_total", "Failed attempts to connect to a backend.", &self.connect_failures),
            ("agent_errors_total", "Reads of the agent's API that failed.", &self.agent_errors),
            ("agent_away", "1 while the agent is unreachable.", &self.agent_away),
            ("routes_changes_total", "Routing table updates since startup.", &self.table_changes),
        ] {
            family(&mut out, name, help).value(value.load(Relaxed));
        }
        for (name, help, value) in gauges {
            family(&mut out, name, help).value(value);
        }
        let counts = self.connect_buckets.each_ref().map(|count| count.load(Relaxed));
        Family::new(
            &mut out,
            "praetor_gateway_connect_seconds",
            "histogram",
            "Time to connect to a backend.",
        )
        .histogram(None, &BUCKETS_US.map(seconds), &counts, seconds(self.connect_us.load(Relaxed)));
        out
    }
}

fn family<'a>(out: &'a mut String, name: &str, help: &str) -> Family<'a> {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    Family::new(out, format!("praetor_gateway_{name}"), kind, help)
}

/// Microseconds as seconds, without rounding.
fn seconds(us: u64) -> String {
    let text = format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_follow_the_order_of_their_counters() {
        for (i, kind) in Kind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, i);
        }
    }

    #[test]
    fn prometheus_reads_it() {
        let m = Metrics::default();
        m.refused(Refusal::UnknownName);
        m.dialed(Some(Duration::from_micros(400)));
        m.dialed(Some(Duration::from_secs(60)));
        m.kind(Kind::LocalServer).received.fetch_add(7, Relaxed);
        let text = m.prometheus(&[("routes", "Names that are routed.", 3)]);
        for line in [
            "praetor_gateway_refused_total{reason=\"unknown_server_name\"} 1",
            "praetor_gateway_received_bytes_total{route=\"local_server\"} 7",
            "praetor_gateway_connect_seconds_bucket{le=\"0.0005\"} 1",
            "praetor_gateway_connect_seconds_bucket{le=\"10\"} 1",
            "praetor_gateway_connect_seconds_bucket{le=\"+Inf\"} 2",
            "praetor_gateway_connect_seconds_sum 60.0004",
            "praetor_gateway_connect_seconds_count 2",
            "praetor_gateway_routes 3",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} not in\n{text}");
        }
    }
}
