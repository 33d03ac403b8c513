//! State shared by all components: configuration, identity, `World`, tasks, metrics, certificates and the data directory.

use crate::{
    convert,
    data_dir::{DataDir, DataDirError, host_node_id, node_id},
    error::StartError,
    metering,
    tokens::Tokens,
    world::World,
};
use arc_swap::ArcSwap;
use config::RuntimeConfig;
use raft::ServerId;
use runtime::{Shutdown, Tasks};
use std::{net::IpAddr, sync::Arc};
use telemetry::Metrics;
use types::Str;

/// State shared by all components of an agent.
pub(crate) struct Base {
    /// The current configuration, replaced on reload.
    pub(crate) config: ArcSwap<RuntimeConfig>,
    pub(crate) node_id: Str,
    pub(crate) server_id: ServerId,
    pub(crate) world: World,
    pub(crate) tasks: Tasks,
    pub(crate) metrics: Metrics,
    pub(crate) tls: Arc<tls::Tls>,
    /// Why the changed TLS files cannot be loaded, if they cannot.
    pub(crate) tls_failure: parking_lot::Mutex<Option<String>>,
    pub(crate) data: Option<DataDir>,
    /// The ACL tokens for the agent's own requests.
    pub(crate) tokens: Tokens,
}

impl Base {
    /// Locks the data directory, loads certificates and starts metrics.
    pub(crate) async fn start(
        config: RuntimeConfig,
        world: World,
        shutdown: Shutdown,
    ) -> Result<Arc<Self>, StartError> {
        let tasks = Tasks::new(shutdown).with_control(world.control.clone());
        let data = config.data_dir.as_deref().map(DataDir::open).transpose()?;
        let node_id = own_node_id(&config, data.as_ref())?;
        if config.server
            && let Some(data) = &data
        {
            data.refuse_copied(&node_id)?;
        }
        let server_id =
            node_id.parse().map_err(|e| StartError::Setting(format!("failed to setup node ID: {e}")))?;
        let metrics = metering::start(&config, &world, &tasks).await?;
        let tls = Arc::new(tls::Tls::load(convert::tls(&config), world.clock.clone())?);
        let tokens = Tokens::new(&config, data.as_ref());
        let config = ArcSwap::from_pointee(config);
        let tls_failure = parking_lot::Mutex::default();
        Ok(Arc::new(Self {
            config,
            node_id,
            server_id,
            world,
            tasks,
            metrics,
            tls,
            tls_failure,
            data,
            tokens,
        }))
    }

    /// The source address for outbound connections, if a specific bind address is configured.
    pub(crate) fn source(&self) -> Option<IpAddr> {
        Some(self.config.load().net.bind).filter(|ip| !ip.is_unspecified())
    }
}

fn own_node_id(config: &RuntimeConfig, data: Option<&DataDir>) -> Result<Str, StartError> {
    let fresh = || {
        if config.node.disable_host_id { None } else { host_node_id() }
            .unwrap_or_else(|| uuid::Uuid::new_v4().to_string())
    };
    match data {
        Some(data) => Ok(data.node_id(&config.node.id, fresh)?),
        None if config.node.id.is_empty() => Ok(Str::from(fresh())),
        None => node_id(&config.node.id).map_err(|e| {
            StartError::DataDir(DataDirError::NodeId(format!("specified NodeID is invalid: {e}")))
        }),
    }
}
