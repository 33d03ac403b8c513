//! The xDS server: a gRPC service, and blocking reads for built-in proxies without a gRPC port.

use crate::{
    Agent,
    proxy_snapshot::ProxySnapshot,
    service::Ads,
    status::{ProxyStatus, Statuses},
    stream,
    watches::WatchSet,
};
use mesh::{AgentContext, Kind, Proxy, ProxyKind, ResourcePool, Resources};
use parking_lot::Mutex;
use rpc::Reader;
use runtime::{Shutdown, Tasks, WallClock};
use serde_json::{Map, Value, json};
use std::{sync::Arc, time::Duration};
use thiserror::Error;
use tokio::time::{Instant, timeout_at};
use types::{RequestError, SecretToken, Str, Tenancy};

/// How long a polling proxy's request waits for its first configuration.
const FIRST_CONFIG_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of the xDS server.
#[derive(Clone, Debug)]
pub struct XdsConfig {
    /// Agent settings shared by all proxies.
    pub agent_context: AgentContext,
    /// The agent's node name, used for proxies that do not specify a node.
    pub node_name: Str,
    /// The default partition and namespace.
    pub tenancy: Tenancy,
}

/// Why [`Xds::resources`] has no configuration.
#[derive(Debug, Error)]
pub enum ResourcesError {
    /// The proxy with this ID is not registered, or the token cannot read it. The two cases look the same.
    #[error("there is no proxy {0:?}, or the token lacks service:read on it or node:read on its node")]
    UnknownProxy(Str),
    /// Any other failure.
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub(crate) struct Shared {
    pub(crate) config: XdsConfig,
    pub(crate) agent: Arc<dyn Agent>,
    pub(crate) watches: Arc<WatchSet>,
    pub(crate) pool: Mutex<ResourcePool>,
    pub(crate) statuses: Arc<Statuses>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) shutdown: Shutdown,
}

/// The xDS server.
#[derive(Clone)]
pub struct Xds(Arc<Shared>);

impl Xds {
    /// Creates the server. `seed` is the source of jitter.
    pub fn new(
        config: XdsConfig,
        query: Arc<dyn Reader>,
        agent: Arc<dyn Agent>,
        clock: Arc<dyn WallClock>,
        tasks: &Tasks,
        seed: u64,
    ) -> Self {
        Self(Arc::new(Shared {
            watches: WatchSet::new(query, agent.clone(), config.node_name.clone(), tasks, seed),
            config,
            agent,
            pool: Mutex::default(),
            statuses: Arc::default(),
            clock,
            shutdown: tasks.shutdown().clone(),
        }))
    }

    /// Returns the status of the currently served proxies.
    pub fn proxies(&self) -> Vec<ProxyStatus> {
        self.0.statuses.all()
    }

    /// The number of connected proxies.
    pub fn streams(&self) -> usize {
        self.0.statuses.len()
    }

    /// Serves a blocking query for a proxy's configuration. Waits up to `wait` for a version other than `known`, then returns the version
    /// and the resources as JSON.
    ///
    /// # Errors
    /// The token lacks permission, the proxy is not registered, or its configuration is incomplete at the timeout.
    pub async fn resources(
        &self,
        token: SecretToken,
        proxy: Proxy,
        known: &str,
        wait: Duration,
    ) -> Result<(Str, Value), ResourcesError> {
        let begun = Instant::now();
        let format = match proxy.kind {
            ProxyKind::Planned { format, .. } => Some(format),
            ProxyKind::Envoy | ProxyKind::TcpOnly => None,
        };
        let version_of = if format.is_some() { Resources::version_with_reports } else { Resources::version };
        let mut snapshot = ProxySnapshot::new(self.0.clone(), token, proxy);
        snapshot.update().await?;
        let (mut question, mut is_checked) = (None, false);
        loop {
            let end = begun + if snapshot.resources.is_some() { wait } else { FIRST_CONFIG_TIMEOUT };
            if snapshot.resources.is_none() && snapshot.lacks_registration() && !is_checked {
                is_checked = true;
                match timeout_at(end, snapshot.is_registered()).await {
                    Ok(Ok(false)) => return Err(ResourcesError::UnknownProxy(snapshot.proxy.id.clone())),
                    Ok(Err(error @ RequestError::PermissionDenied(_))) => return Err(error.into()),
                    // The proxy is registered, or the lookup failed. Keep waiting, as the watch may still deliver the registration.
                    Ok(Ok(true) | Err(_)) | Err(_) => {}
                }
            }
            let over = Instant::now() >= end;
            let version = snapshot.resources.as_ref().map(version_of);
            if let Some(version) = version.as_ref().filter(|version| question.is_none() || known == *version)
            {
                let status = stream::status(&snapshot);
                let status = ProxyStatus {
                    built_in: true,
                    since_ms: self.0.clock.unix_ms(),
                    current: status.current && known == version,
                    ..status
                };
                question = self.0.statuses.begin_poll(&snapshot.proxy.tenancy, status);
            }
            if let (Some(resources), Some(version)) = (&snapshot.resources, version)
                && (version != known || over)
            {
                let body = format.map_or_else(|| to_json(resources), |format| plans(resources, format));
                // Keep the watches running for the next poll only if the request named a known configuration version. A caller that named
                // none may never poll again.
                if !known.is_empty() {
                    snapshot.linger();
                }
                return Ok((version, body));
            }
            if over {
                let why = snapshot.config_error.take();
                let incomplete =
                    || format!("the configuration of proxy {:?} is incomplete", snapshot.proxy.id);
                return Err(RequestError::Refused(why.unwrap_or_else(incomplete).into()).into());
            }
            tokio::select! {
                () = snapshot.changed() => {}
                () = tokio::time::sleep_until(end) => continue,
                () = self.0.shutdown.wait() => return Err(RequestError::ShuttingDown.into()),
            }
            snapshot.follow().await?;
        }
    }

    /// The aggregated discovery service, for a [`grpc::Router`].
    pub fn service(&self) -> Ads {
        Ads(self.0.clone())
    }
}

/// Encodes Envoy's resources as JSON, by type and name.
fn to_json(resources: &Resources) -> Value {
    let of_kind = |kind: Kind| -> Value {
        let all = resources.of_kind(kind).map(|(name, r)| (name.to_string(), r.to_json(kind)));
        Value::Object(all.collect())
    };
    let mut out: Map<String, Value> = Kind::ALL.iter().map(|k| (k.word().to_owned(), of_kind(*k))).collect();
    out.insert("refused".into(), resources.reports().into());
    Value::Object(out)
}

/// Encodes the built-in proxy's resources as JSON, by key, each with its version.
fn plans(resources: &Resources, format: u32) -> Value {
    let each = resources.plans().map(|(key, resource)| {
        let mut item = json!({ "version": resource.version });
        item["plan"] = serde_json::from_slice(&resource.bytes).unwrap_or_default();
        (key.to_string(), item)
    });
    let mut out = json!({ "plan_format": format, "refused": resources.reports() });
    out["resources"] = Value::Object(each.collect());
    out
}
