//! Deregisters the services whose checks have been critical for longer than `deregister_critical_service_after`.

use crate::inner::Inner;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use types::{
    RequestError, SecretToken, ServiceName, Tenancy,
    minimum::BelowMinimum,
    query::{Query, QueryOptions, QueryResult},
};

const SCAN_INTERVAL: Duration = Duration::from_secs(30);

/// Scans the checks until it is cancelled.
pub(crate) async fn run(inner: Arc<Inner>) {
    loop {
        sleep(SCAN_INTERVAL).await;
        // An instance that turns critical while the servers are asked is not overdue at this time.
        let now_ms = inner.now_ms();
        postpone_below_minimum(&inner).await;
        let overdue = inner.registry.lock().overdue_services(now_ms);
        for key in overdue {
            tracing::info!(service = %key.id, "Check has been critical for too long, deregistering service");
            let Ok(change) = inner.register(|r, _| r.deregister_service(&key)) else { continue };
            if let Some(persistence) = &inner.persistence {
                persistence.changed(&change);
            }
        }
    }
}

/// Restarts the timers instead of pausing them, so that the instances that recover first do not end those that need a little longer.
async fn postpone_below_minimum(inner: &Inner) {
    let threatened = inner.registry.lock().threatened_services();
    for (service, (token, instances)) in threatened {
        let name = service.1.clone();
        match below_minimum(&*inner.ports.query, Some(service), inner.given_or_default(&token)).await {
            Ok(below) if below.is_empty() => continue,
            Ok(_) => {
                tracing::warn!(service = %name, "not deregistering critical instances, because the service is below min_health_percent");
            }
            Err(error) => {
                tracing::warn!(service = %name, %error, "not deregistering critical instances, because the service may be below min_health_percent");
            }
        }
        // The service may stay below its minimum until just before the next scan.
        let (mut registry, until_ms) =
            (inner.registry.lock(), inner.now_ms() + SCAN_INTERVAL.as_secs() * 1000);
        instances.iter().for_each(|key| registry.postpone_deregistration(key, until_ms));
    }
}

/// Asks the servers for [`Query::BelowMinimum`].
pub(crate) async fn below_minimum(
    servers: &dyn rpc::Reader,
    only: Option<(Tenancy, ServiceName)>,
    token: SecretToken,
) -> Result<Vec<BelowMinimum>, RequestError> {
    let options = QueryOptions { token, ..QueryOptions::default() };
    match servers.query(Query::BelowMinimum(only), options).await?.result {
        QueryResult::BelowMinimum(rows) => Ok(rows),
        _ => Err(RequestError::Malformed("services expected".into())),
    }
}
