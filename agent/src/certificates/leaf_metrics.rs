//! Metrics of the leaf certificates that this agent caches.

use authority::Renewals;
use std::collections::BTreeMap;
use telemetry::{Gauge, Metrics};
use types::{Str, Tenancy};

/// Services that get an expiry gauge. A series is never removed, so more would crowd out the agent's other metrics.
const SERVICES_MAX: usize = 1_000;

type Service = (Tenancy, Str);

/// The expiry gauge of each service that has had a leaf.
#[derive(Default)]
pub(super) struct LeafGauges(BTreeMap<Service, Gauge>);

impl LeafGauges {
    /// Sets the seconds until each of `expiries`. A service that has left the cache has no value.
    pub(super) fn update(
        &mut self,
        metrics: &Metrics,
        datacenter: &str,
        expiries: &BTreeMap<Service, i64>,
        now: i64,
    ) {
        for service in expiries.keys() {
            if self.0.len() < SERVICES_MAX && !self.0.contains_key(service) {
                let (tenancy, name) = service;
                let labels = [
                    ("datacenter", datacenter),
                    ("partition", tenancy.partition()),
                    ("namespace", tenancy.namespace()),
                    ("service", name.as_str()),
                    ("kind", if name.is_empty() { "mesh-gateway" } else { "" }),
                ];
                self.0.insert(service.clone(), metrics.gauge("leaf-certs.cert_expiry", &labels));
            }
        }
        for (service, gauge) in &self.0 {
            gauge.set(expiries.get(service).map_or(f64::NAN, |end| (end - now) as f64));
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
        let mut expiries: BTreeMap<_, _> = (0..=SERVICES_MAX).map(|number| (service(number), 100)).collect();
        let mut gauges = LeafGauges::default();
        gauges.update(&metrics, "dc1", &expiries, 10);
        expiries.remove(&service(0));
        gauges.update(&metrics, "dc1", &expiries, 30);
        assert_eq!(gauges.0.len(), SERVICES_MAX);
        assert_eq!([0, 1].map(|number| gauges.0[&service(number)].get().to_string()), ["NaN", "70"]);
    }
}
