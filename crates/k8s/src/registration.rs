//! The registration controller: keeps the catalog equal to the cluster's mesh pods, gives them the CA bundle, and deletes the tokens
//! of pods that have ended.

mod ca_bundle;
mod catalog;
pub(crate) mod events;
mod routers;
mod tokens;
mod watches;

use crate::component::Context;
use anyhow::{Result, anyhow};
use k8s_core::{
    gateway_api::{MeshRoutes, owner},
    registration::{Cluster, Refusals, Routers, Settings},
};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc, watch};

/// The pause before a failed step is repeated. It doubles up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// Events that wait to be posted. More are only logged.
const EVENTS_MAX: usize = 256;

/// The pods that the catalog lacks. `None` unless this replica leads and has tried to register all pods.
pub(crate) type Refused = watch::Sender<Option<Arc<Refusals>>>;

struct ClearOnDrop<'a>(&'a Refused);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

/// What the parts of the controller share.
struct State {
    cluster: Mutex<Cluster>,
    /// `None` until they have been listed.
    routers: Mutex<Option<Routers>>,
    /// The watches that have not completed their first list.
    listing: watch::Sender<usize>,
    /// The cluster has changed.
    changed: Notify,
    /// A pod has left the catalog.
    pod_ended: Notify,
}

impl State {
    /// Waits until every watch has listed its objects. Before that, a missing pod proves nothing.
    async fn listed(&self) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.listing.subscribe().wait_for(|pending| *pending == 0).await);
    }
}

/// Runs until it is dropped. Fails only on invalid settings.
pub(crate) async fn run(context: &Context, refused: &Refused) -> Result<()> {
    let _clear = ClearOnDrop(refused);
    let cluster_id = cluster_id(context).await;
    let settings = Settings::new(&context.install, &cluster_id).map_err(|e| anyhow!(e))?;
    let mesh_routes: MeshRoutes = context.install.section(MeshRoutes::SECTION).map_err(|e| anyhow!(e))?;
    let checks_accounts = settings.checks_accounts();
    let state = State {
        cluster: Mutex::new(Cluster::new(settings)),
        routers: Mutex::new((!mesh_routes.enabled).then(Routers::default)),
        listing: watch::Sender::new(watches::COUNT),
        changed: Notify::new(),
        pod_ended: Notify::new(),
    };
    let (notices, queued) = mpsc::channel(EVENTS_MAX);
    let follow_routers = async {
        if mesh_routes.enabled {
            routers::run(context, &state, &owner(&context.install, &cluster_id)).await;
        }
    };
    tokio::join!(
        follow_routers,
        watches::run(context, &state, checks_accounts),
        catalog::run(context, &state, notices, refused),
        tokens::run(context, &state),
        ca_bundle::run(context, &state.cluster),
        events::run(context, queued),
    );
    Ok(())
}

/// The UID of the namespace `kube-system`, which lives as long as the cluster.
pub(crate) async fn cluster_id(context: &Context) -> String {
    loop {
        match Api::<Namespace>::all(context.kube.clone()).get("kube-system").await {
            Ok(namespace) => return namespace.metadata.uid.unwrap_or_default(),
            Err(error) => tracing::warn!(%error, "cannot read the namespace kube-system"),
        }
        tokio::time::sleep(RETRY_MAX).await;
    }
}
