//! Follows the CA bundle that the controller publishes in the pod's namespace.

use super::pod::share;
use crate::ca_file;
use k8s_core::sidecar::{CA_BUNDLE_DIR, CA_BUNDLE_KEY};
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The published bundle. The first pod of a namespace starts before there is one.
pub(super) fn published() -> Option<String> {
    ca_file::read(&format!("{CA_BUNDLE_DIR}/{CA_BUNDLE_KEY}")).ok()
}

/// The name of the file that new connections read. Each user has its own, because only its owner may replace it.
pub(super) fn own_file() -> String {
    format!("consul-ca-{}.pem", rustix::process::geteuid().as_raw())
}

/// Replaces [`own_file`], which holds `current`, whenever another bundle is published.
pub(super) async fn follow(directory: String, mut current: String) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(pem) = published().filter(|pem| *pem != current) else { continue };
        match share(&directory, &own_file(), &pem) {
            Ok(_) => {
                tracing::info!("the servers' CA bundle has changed");
                current = pem;
            }
            Err(error) => tracing::warn!("cannot store the servers' new CA bundle: {error:#}"),
        }
    }
}
