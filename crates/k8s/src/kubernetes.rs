//! The Kubernetes API client for components and jobs, with timeouts that detect an unresponsive API server.
//!
//! A server that loses power does not close its connections, so they look like idle watches. To tell the two apart, the client asks the
//! server to end each watch after [`WATCH_SECONDS`], and treats a longer silence as a dead connection. At worst, the retry uses a pooled
//! connection to the same server, which doubles the detection time.

use anyhow::{Context as _, Result};
use std::time::Duration;

/// The duration of one watch request. The next request resumes at the same resource version, without a relist.
pub(crate) const WATCH_SECONDS: u32 = 20;
const READ_TIMEOUT: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Creates a Kubernetes client from the kubeconfig, or else from the pod's service account.
pub(crate) async fn client() -> Result<kube::Client> {
    let mut config = kube::Config::infer().await.context("connecting to Kubernetes")?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(READ_TIMEOUT);
    config.write_timeout = Some(READ_TIMEOUT);
    // Restart the read timeout on each write, or a connection's idle time in the pool would count against that timeout.
    config.reset_reader_on_write = true;
    kube::Client::try_from(config).context("connecting to Kubernetes")
}
