//! Catalog sync: registers Kubernetes Services in the catalog, and creates ExternalName Services for catalog services.

mod to_consul;
mod to_kubernetes;

use crate::{
    component::Context,
    lease,
    watch_cache::{self, Backoff, Cache, Update},
};
use anyhow::Result;
use futures_util::StreamExt as _;
use k8s_core::sync::Config;
use kube::{Api, Resource};
use poll::{Pace, Poller};
use serde::de::DeserializeOwned;
use std::{fmt::Debug, sync::Arc, time::Duration};
use tokio::sync::Notify;

/// How long changes are collected before they are written together.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Runs catalog sync in each enabled direction while this replica is the leader.
pub(crate) async fn run(context: &Context) -> Result<()> {
    let config = Config::new(&context.install)?;
    for path in ["syncCatalog.metrics.enabled", "syncCatalog.cleanupNodeOnRemoval"] {
        if context.install.section(path) == Ok(true) {
            tracing::warn!("{path} is not supported and has no effect");
        }
    }
    if !config.to_consul && !config.to_kubernetes {
        tracing::warn!("syncCatalog.toConsul and syncCatalog.toK8S are both false: nothing is synced");
    }
    lease::while_leader(context, "sync-catalog", || async {
        tokio::select! {
            () = when(config.to_consul, to_consul::run(context, &config)) => Ok(()),
            () = when(config.to_kubernetes, to_kubernetes::run(context, &config)) => Ok(()),
        }
    })
    .await
}

/// Keeps `cache` current and notifies `changed`. `trim` drops the fields whose changes should not trigger a notification.
async fn watch_kind<K>(cache: &Cache<Arc<K>>, api: Api<K>, trim: fn(&mut K), changed: &Notify)
where
    K: Resource<DynamicType = ()> + Clone + PartialEq + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let reduce = move |mut object: K| {
        object.meta_mut().managed_fields = None;
        trim(&mut object);
        Arc::new(object)
    };
    let mut updates = cache.watch(api, watch_cache::Config::default(), Backoff::Default, reduce);
    while let Some(update) = updates.next().await {
        match update {
            Update::Failed(error) => tracing::warn!("watching {} failed: {error}", K::plural(&())),
            update if update.is_change() => changed.notify_one(),
            _ => {}
        }
    }
}

/// Runs `work` if it is enabled, and otherwise never completes.
async fn when(enabled: bool, work: impl Future<Output = ()>) {
    if enabled { work.await } else { std::future::pending().await }
}

/// Paces retries and blocking queries.
fn poller() -> Poller {
    let pace = Pace {
        wait: Duration::from_secs(60),
        pause: Duration::from_millis(250),
        pause_max: Duration::from_secs(10),
        gap: Duration::from_secs(1),
    };
    Poller::new(pace, rand::random())
}
