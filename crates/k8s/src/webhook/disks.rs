//! Fetches the servers' disk problems on behalf of `praetor k8s status`, which has no ACL token of its own.

use crate::consul::Consul;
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

/// The cache lifetime. The endpoint is unauthenticated, so this limits the rate of requests to the servers.
const INTERVAL: Duration = Duration::from_secs(5);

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

struct Reading {
    expiry: Instant,
    problems: Option<BTreeSet<String>>,
}

pub(super) struct Disks {
    consul: Arc<Consul>,
    latest: Mutex<Reading>,
}

impl Disks {
    pub(super) fn new(consul: Arc<Consul>) -> Self {
        Self { consul, latest: Mutex::new(Reading { expiry: Instant::now(), problems: None }) }
    }

    /// Returns the kinds of disk problems, without server names. `None` if they are unknown.
    pub(super) async fn problems(&self, now: Instant) -> Option<BTreeSet<String>> {
        let mut latest = self.latest.lock().await;
        if now >= latest.expiry {
            // Set the expiry before querying the servers. Otherwise a client could bypass the rate limit by disconnecting mid-request.
            *latest = Reading { expiry: now + INTERVAL, problems: None };
            let read = timeout(INTERVAL, self.consul.get::<Autopilot>("/v1/operator/autopilot/state", &[]));
            if let Ok(Ok(Some(state))) = read.await {
                latest.problems =
                    Some(state.servers.into_values().filter_map(|server| server.disk).collect());
            }
        }
        latest.problems.clone()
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
        let disks = Disks::new(context.consul.clone());
        let (start, full) = (Instant::now(), Some(["full".to_owned()].into()));
        assert_eq!(disks.problems(start).await, full);
        assert_eq!(disks.problems(start + INTERVAL / 2).await, full);
        assert_eq!(disks.problems(start + INTERVAL).await, None);
    }
}
