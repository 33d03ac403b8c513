//! Metrics of the leaf certificates that this agent caches.

use authority::{LeafState, Renewals};
use std::collections::BTreeMap;
use telemetry::{Gauge, Metrics};
use types::{Str, Tenancy};

/// Services that get gauges. A series is never removed, so more would crowd out the agent's other metrics.
const SERVICES_MAX: usize = 1_000;

type Service = (Tenancy, Str);

struct Series {
    expiry: Gauge,
    /// Registered at the service's first failed renewal, so that a healthy agent has one series for each service.
    failures: Option<FailureSeries>,
}

struct FailureSeries {
    error: Gauge,
    rate_limited: Gauge,
    consecutive: Gauge,
}

/// The gauges of each service that has had a leaf.
#[derive(Default)]
pub(super) struct LeafGauges(BTreeMap<Service, Series>);

fn labels<'a>(datacenter: &'a str, (tenancy, name): &'a Service) -> [(&'static str, &'a str); 5] {
    [
        ("datacenter", datacenter),
        ("partition", tenancy.partition()),
        ("namespace", tenancy.namespace()),
        ("service", name.as_str()),
        ("kind", if name.is_empty() { "mesh-gateway" } else { "" }),
    ]
}

impl FailureSeries {
    fn new(metrics: &Metrics, labels: &[(&'static str, &str)]) -> Self {
        let with = |reason| {
            metrics.gauge("leaf-certs.cert_renewal_failure", &[labels, &[("reason", reason)]].concat())
        };
        Self {
            error: with("error"),
            rate_limited: with("rate_limited"),
            consecutive: metrics.gauge("leaf-certs.consecutive_rate_limit_errors", labels),
        }
    }
}

impl LeafGauges {
    /// Sets the gauges from `states`. A service that has left the cache has no expiry and no failure.
    pub(super) fn update(
        &mut self,
        metrics: &Metrics,
        datacenter: &str,
        states: &BTreeMap<Service, LeafState>,
        now: i64,
    ) {
        for service in states.keys() {
            if self.0.len() < SERVICES_MAX && !self.0.contains_key(service) {
                let expiry = metrics.gauge("leaf-certs.cert_expiry", &labels(datacenter, service));
                self.0.insert(service.clone(), Series { expiry, failures: None });
            }
        }
        for (service, series) in &mut self.0 {
            let state = states.get(service);
            series.expiry.set(state.map_or(f64::NAN, |state| (state.expiry - now) as f64));
            let LeafState { rate_limited, has_failed, .. } = state.copied().unwrap_or_default();
            if series.failures.is_none() && (has_failed || rate_limited > 0) {
                series.failures = Some(FailureSeries::new(metrics, &labels(datacenter, service)));
            }
            if let Some(failures) = &series.failures {
                failures.error.set(f64::from(has_failed));
                failures.rate_limited.set(f64::from(rate_limited > 0));
                failures.consecutive.set(f64::from(rate_limited));
            }
        }
    }
}

pub(super) fn count(metrics: &Metrics, renewals: Renewals) {
    for (name, count) in [
        ("leaf-certs.renewal_success", renewals.succeeded),
        ("leaf-certs.renewal_failed", renewals.failed),
        ("leaf-certs.renewal_failed_rate_limited", renewals.rate_limited),
    ] {
        if count > 0 {
            metrics.counter(name, &[]).add(count.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn gauges_are_bounded_and_lose_their_value_with_their_leaf() {
        let metrics = Metrics::new(telemetry::MetricsConfig::default(), Arc::new(runtime::TestClock::at(0)));
        let service = |number: usize| (Tenancy::default(), Str::from(format!("s{number:05}")));
        let mut expiries: BTreeMap<_, _> = (0..=SERVICES_MAX)
            .map(|number| (service(number), LeafState { expiry: 100, ..LeafState::default() }))
            .collect();
        let mut gauges = LeafGauges::default();
        gauges.update(&metrics, "dc1", &expiries, 10);
        expiries.remove(&service(0));
        gauges.update(&metrics, "dc1", &expiries, 30);
        assert_eq!(gauges.0.len(), SERVICES_MAX);
        assert_eq!([0, 1].map(|number| gauges.0[&service(number)].expiry.get().to_string()), ["NaN", "70"]);
    }

    #[test]
    fn a_failure_shows_until_a_renewal_succeeds() {
        let metrics = Metrics::new(telemetry::MetricsConfig::default(), Arc::new(runtime::TestClock::at(0)));
        let (service, mut gauges) = ((Tenancy::default(), Str::new("web")), LeafGauges::default());
        let mut shown = |rate_limited, has_failed| {
            let states = [(service.clone(), LeafState { expiry: 9, rate_limited, has_failed })].into();
            gauges.update(&metrics, "dc1", &states, 0);
            let series = gauges.0[&service].failures.as_ref()?;
            Some(
                [&series.error, &series.rate_limited, &series.consecutive]
                    .map(|gauge| gauge.get().to_string())
                    .join(" "),
            )
        };
        assert_eq!(shown(0, false), None);
        assert_eq!(shown(3, false).unwrap(), "0 1 3");
        assert_eq!(shown(0, true).unwrap(), "1 0 0");
        assert_eq!(shown(0, false).unwrap(), "0 0 0");
    }
}
