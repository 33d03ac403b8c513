//! Settings of [`crate::Service`].

use crate::access::AccessConfig;
use std::time::Duration;
use types::DatacenterName;

/// Limits of the service.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Own datacenter.
    pub datacenter: DatacenterName,
    /// The datacenter that applies what all of them share.
    pub primary: DatacenterName,
    /// How long a request waits for a leader (`performance.rpc_hold_timeout`).
    pub hold: Duration,
    /// Wait of a blocking query that names none.
    pub default_wait: Duration,
    /// Longest wait.
    pub max_wait: Duration,
    /// Access control.
    pub access: AccessConfig,
}

impl ServiceConfig {
    /// How long a blocking query waits that asks for this.
    pub(crate) fn wait(&self, asked: Option<Duration>) -> Duration {
        asked.filter(|w| !w.is_zero()).unwrap_or(self.default_wait).min(self.max_wait)
    }
}
