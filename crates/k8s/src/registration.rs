//! The registration controller. It syncs mesh pods to the catalog, publishes the CA bundle for them, and deletes the ACL tokens of
//! terminated pods.

mod ca_bundle;
mod catalog;
pub(crate) mod events;
mod routers;
mod tokens;
mod watches;

use crate::component::Context;
use anyhow::Result;
use k8s_core::{
    gateway_api::{MeshRoutes, owner},
    registration::{Cluster, Refusals, Routers, Settings},
};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use parking_lot::Mutex;
use poll::Backoff;
use std::{sync::Arc, time::Duration};
use tokio::sync::{Notify, mpsc, watch};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));
/// The capacity of the event queue. Events that overflow it are only logged.
const EVENTS_MAX: usize = 256;

/// The pods that could not be registered. `None` unless this replica is the leader and has tried all pods.
pub(crate) type Refused = watch::Sender<Option<Arc<Refusals>>>;

struct ClearOnDrop<'a>(&'a Refused);

impl Drop for ClearOnDrop<'_> {
    fn drop(&mut self) {
        self.0.send_replace(None);
    }
}

struct State {
    cluster: Mutex<Cluster>,
    /// The `service-router` entries built from Gateway API routes. `None` until they have been listed.
    routers: Mutex<Option<Routers>>,
    /// The number of watches that have not completed their initial list.
    listing: watch::Sender<usize>,
    /// Notified when the cluster state changes.
    changed: Notify,
    /// Notified when a pod is deregistered.
    pod_ended: Notify,
}

impl State {
    /// Waits for the initial list of every watch. Until then, a pod that is missing from the cache may still exist.
    async fn listed(&self) {
        // The sender is part of `self`, so the channel stays open.
        drop(self.listing.subscribe().wait_for(|pending| *pending == 0).await);
    }
}

/// Runs the controller that registers pods in the catalog, until cancelled. Fails only on invalid settings.
pub(crate) async fn run(context: &Context, refused: &Refused) -> Result<()> {
    let _clear = ClearOnDrop(refused);
    let cluster_id = cluster_id(context).await;
    let settings = Settings::new(&context.install, &cluster_id)?;
    let mesh_routes: MeshRoutes = context.install.section(MeshRoutes::SECTION)?;
    let checks_accounts = settings.checks_accounts();
    let state = State {
        cluster: Mutex::new(Cluster::new(settings)),
        routers: Mutex::new((!mesh_routes.enabled).then(Routers::default)),
        listing: watch::Sender::new(watches::COUNT),
        changed: Notify::new(),
        pod_ended: Notify::new(),
    };
    let (notices, queued) = mpsc::channel(EVENTS_MAX);
    let watch_routers = async {
        if mesh_routes.enabled {
            routers::run(context, &state, &owner(&context.install, &cluster_id)).await;
        }
    };
    tokio::join!(
        watch_routers,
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
        tokio::time::sleep(BACKOFF.max).await;
    }
}
