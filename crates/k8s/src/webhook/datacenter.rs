//! Fetches the problems of the datacenter on behalf of `praetor k8s status`, which has no ACL token of its own.

use crate::consul::Consul;
use k8s_core::diagnosis::datacenter::{Report, Summary};
use serde::Deserialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

/// The cache lifetime. The endpoints are unauthenticated, so this limits the rate of requests to the servers.
const INTERVAL: Duration = Duration::from_secs(5);
/// The doctor answers within this time.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Autopilot {
    servers: BTreeMap<String, Server>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Server {
    disk: Option<String>,
}

/// The last reading, and when it expires.
struct Shared<T>(Mutex<(Instant, Option<T>)>);

impl<T: Clone> Shared<T> {
    fn new() -> Self {
        Self(Mutex::new((Instant::now(), None)))
    }

    async fn get(&self, now: Instant, limit: Duration, read: impl Future<Output = Option<T>>) -> Option<T> {
        let mut latest = self.0.lock().await;
        if now >= latest.0 {
            // Set the expiry before querying the servers. Otherwise a client could bypass the rate limit by disconnecting mid-request.
            *latest = (now + INTERVAL, None);
            latest.1 = timeout(limit, read).await.ok().flatten();
        }
        latest.1.clone()
    }
}

pub(super) struct Datacenter {
    consul: Arc<Consul>,
    disks: Shared<BTreeSet<String>>,
    summary: Shared<Summary>,
}

impl Datacenter {
    pub(super) fn new(consul: Arc<Consul>) -> Self {
        Self { consul, disks: Shared::new(), summary: Shared::new() }
    }

    /// Returns the kinds of disk problems, without server names. `None` if they are unknown.
    pub(super) async fn disk_problems(&self, now: Instant) -> Option<BTreeSet<String>> {
        let read = async {
            let state = self.consul.get::<Autopilot>("/v1/operator/autopilot/state", &[]).await.ok()??;
            Some(state.servers.into_values().filter_map(|server| server.disk).collect())
        };
        self.disks.get(now, INTERVAL, read).await
    }

    /// Returns the doctor's findings about the datacenter `name`. `None` if it cannot be asked. Anybody can cause this request, so it
    /// leaves out the costly check of the config entries.
    pub(super) async fn summary(&self, name: &str, now: Instant) -> Option<Summary> {
        let read = async {
            let query = [("skip-config", String::new())];
            Some(self.consul.get::<Report>("/v1/operator/doctor", &query).await.ok()??.summary(name))
        };
        self.summary.get(now, DOCTOR_TIMEOUT, read).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn a_reading_is_shared_briefly_and_a_refusal_is_unknown() {
        let state = parking_lot::Mutex::new(Some(json!({ "Servers": { "a": {}, "b": { "Disk": "full" } } })));
        let context = crate::fake_api::context(Default::default(), move |_| state.lock().take());
        let datacenter = Datacenter::new(context.consul.clone());
        let (start, full) = (Instant::now(), Some(["full".to_owned()].into()));
        assert_eq!(datacenter.disk_problems(start).await, full);
        assert_eq!(datacenter.disk_problems(start + INTERVAL / 2).await, full);
        assert_eq!(datacenter.disk_problems(start + INTERVAL).await, None);
    }
}
