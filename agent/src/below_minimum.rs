//! Reports the services that are below their minimum of healthy instances.

use std::collections::BTreeSet;
use telemetry::Metrics;
use types::{ServiceName, Tenancy, minimum::BelowMinimum};

/// The services that were last reported.
#[derive(Default)]
pub(crate) struct Reported(BTreeSet<(Tenancy, ServiceName)>);

impl Reported {
    /// Sets the gauge. The leader also logs each service that has fallen below its minimum, or recovered.
    pub(crate) fn update(&mut self, below: Vec<BelowMinimum>, leads: bool, metrics: &Metrics) {
        metrics.gauge("state.services_below_minimum", &[]).set(below.len() as f64);
        let mut before = std::mem::take(&mut self.0);
        if !leads {
            return;
        }
        for BelowMinimum { tenancy, service, share } in below {
            if !before.remove(&(tenancy.clone(), service.clone())) {
                tracing::warn!(%service, ?tenancy, healthy = share.healthy, of = share.counted, "a service is below min_health_percent, so lookups return instances with failing checks");
            }
            self.0.insert((tenancy, service));
        }
        for (tenancy, service) in before {
            tracing::info!(%service, ?tenancy, "a service is no longer below min_health_percent");
        }
    }
}
