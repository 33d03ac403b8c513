//! Watches the CA bundle that the controller publishes in the pod's namespace.

use super::pod::share;
use crate::ca_file;
use k8s_core::sidecar::{CA_BUNDLE_DIR, CA_BUNDLE_KEY};
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the CA bundle that the controller published. It may be `None` while the first pod of a namespace starts.
pub(super) fn published() -> Option<String> {
    ca_file::read(&format!("{CA_BUNDLE_DIR}/{CA_BUNDLE_KEY}")).ok()
}

/// Returns the name of the CA file for new connections. The name includes the user ID, because containers run as different users and cannot
/// replace each other's files.
pub(super) fn own_file() -> String {
    format!("consul-ca-{}.pem", rustix::process::geteuid().as_raw())
}

/// Rewrites [`own_file`] whenever a new bundle is published. `current` is the file's initial content.
pub(super) async fn watch_bundle(directory: String, mut current: String) {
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
