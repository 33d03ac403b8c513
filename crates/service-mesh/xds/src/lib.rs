//! Serves mesh proxies their configuration over Envoy's incremental xDS protocol.
//!
//! - [`Xds`]: the server; [`Xds::service`] plugs it into a [`grpc::Router`].
//! - [`Agent`]: what it needs from the agent.
//!
//! `mesh` decides which resources a proxy gets and which must be sent. This crate watches their inputs, once for all proxies that share
//! them (`watches`), rebuilds a configuration when they change (`proxy_snapshot`), and runs each proxy's stream (`stream`). It does not
//! look inside resources.

mod proxy_snapshot;
mod refresh;
mod revocation;
mod server;
mod service;
mod status;
mod stream;
mod watch_tasks;
mod watches;
mod wire;

pub use server::{ResourcesError, Xds, XdsConfig};
pub use service::Ads;
pub use status::{ProxyStatus, Refused};

use mesh::{ExposedChecks, Proxy};
use runtime::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use types::{RequestError, SecretToken, Str, Tenancy, ca::ServiceLeaf};

/// The agent functions that the xDS server depends on.
pub trait Agent: Send + Sync + 'static {
    /// Returns a service's leaf certificate, with `hosts` as extra DNS names. With `min_index`, blocks up to `wait` for a newer
    /// certificate.
    fn leaf<'a>(
        &'a self,
        tenancy: &'a Tenancy,
        service: &'a str,
        hosts: &'a [Str],
        token: &'a SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Arc<ServiceLeaf>, RequestError>>;

    /// Returns the checks of a local service to expose through its proxy. [`Self::registrations`] signals when they may have changed.
    fn exposed_checks(&self, tenancy: &Tenancy, service: &str) -> ExposedChecks;

    /// Returns a receiver that is notified when this node's services or checks change.
    fn registrations(&self) -> watch::Receiver<u64>;

    /// Returns a receiver whose value is true if any server's default intention policy is deny. Every agent then denies by default.
    fn strict(&self) -> watch::Receiver<bool>;

    /// Whether the proxy is registered and the token may read it. It uses a consistent read of the catalog, and also counts local
    /// registrations that this agent has not yet synced there.
    fn is_registered<'a>(
        &'a self,
        token: &'a SecretToken,
        proxy: &'a Proxy,
    ) -> BoxFuture<'a, Result<bool, RequestError>>;

    /// Fails unless the token has `service:write` on the service.
    fn authorize_service<'a>(
        &'a self,
        token: &'a SecretToken,
        tenancy: &'a Tenancy,
        service: &'a str,
    ) -> BoxFuture<'a, Result<(), RequestError>>;
}
