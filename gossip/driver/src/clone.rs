//! Detects whether this member is a clone of a running member, or has only changed its address.

use crate::driver::Driver;
use gossip::{Core, NodeId};
use std::sync::Arc;

/// On each node name conflict, probes the other process that has this member's node ID. If that process responds, this member concludes
/// that it is a clone and gives up the name.
pub(crate) async fn watch(driver: Arc<Driver>) {
    let watching = async {
        loop {
            driver.name_contested.notified().await;
            yield_to_original(&driver).await;
        }
    };
    driver.shutdown().race(watching).await;
}

async fn yield_to_original(driver: &Driver) {
    let (cluster, mut is_clone) = (driver.config.pool.as_str(), false);
    let set_original = |addr| {
        if let Err(error) = driver.with_core(|core, _| core.set_original(addr)) {
            tracing::warn!(cluster, %error, "failed to update the gossip tags");
        }
    };
    while let Some(id) = driver.with_core(|core, _| core.predecessor()) {
        if !is_clone && is_running(driver, id).await {
            is_clone = true;
            tracing::error!(
                cluster,
                original = %id.addr(),
                "this agent is a clone of a running one, with the same name and node ID; give it its own node_name and an empty data directory"
            );
            set_original(Some(id.addr()));
        }
        tokio::time::sleep(driver.config.timing.probe_interval).await;
    }
    if is_clone {
        tracing::info!(cluster, "the original of this clone is gone; taking its place");
        set_original(None);
    }
}

async fn is_running(driver: &Driver, id: NodeId) -> bool {
    let request = driver.with_core(|core, _| core.ping_request(id));
    let response = driver.exchange(id.addr(), &request, driver.config.timing.probe_timeout * 10).await;
    response.is_ok_and(|body| Core::is_pong_of(id, &body))
}
