//! Keeps an ExternalName Service for each catalog service.

use super::{DEBOUNCE, poller, watch_kind};
use crate::{component::Context, watch_cache::Cache};
use futures_util::{StreamExt as _, stream};
use k8s_core::sync::{
    Config,
    external_names::{self, Catalog, Plan},
};
use k8s_openapi::{api::core::v1::Service, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{
    Api,
    api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions},
};
use parking_lot::Mutex;
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

const CONCURRENT_WRITES: usize = 8;

pub(super) async fn run(context: &Context, config: &Config) {
    let api = Api::<Service>::namespaced(context.kube.clone(), &context.install.namespace);
    let (services, catalog, changed) = (Cache::<Arc<Service>>::default(), Mutex::new(None), Notify::new());
    let reconcile = async {
        let (mut skipped, mut backoff, mut pause) = (BTreeSet::new(), poller(), config.interval);
        loop {
            if timeout(pause, changed.notified()).await.is_ok() {
                sleep(DEBOUNCE).await;
            }
            let mut plan = match (&*catalog.lock(), services.all()) {
                (Some(catalog), Some(services)) => {
                    external_names::plan(config, &context.install, catalog, services.iter().map(Arc::as_ref))
                }
                _ => continue,
            };
            for name in plan.skipped.difference(&skipped) {
                tracing::warn!("service {name:?} is not synced to Kubernetes: not a valid Service name");
            }
            skipped = std::mem::take(&mut plan.skipped);
            pause = if apply(&api, plan).await {
                backoff = poller();
                config.interval
            } else {
                backoff.failed()
            };
        }
    };
    tokio::select! {
        () = watch_kind(&services, api.clone(), |_| {}, &changed) => {}
        () = watch_catalog(context, &catalog, &changed) => {}
        () = reconcile => {}
    }
}

async fn watch_catalog(context: &Context, catalog: &Mutex<Option<Catalog>>, changed: &Notify) {
    let mut poller = poller();
    loop {
        let started = Instant::now();
        let pause = match context.consul.wait("/v1/catalog/services", &[], poller.after()).await {
            Ok((services, index)) => {
                *catalog.lock() = Some(services);
                changed.notify_one();
                poller.answered(index, started.elapsed()).pause
            }
            Err(error) => {
                tracing::warn!("reading the catalog failed: {error:#}");
                poller.failed()
            }
        };
        sleep(pause).await;
    }
}

enum Write {
    Create(Box<Service>),
    Update(ObjectMeta, String),
    Delete(ObjectMeta),
}

/// Creates, updates and deletes the Services in `plan`. Returns whether every write succeeded.
async fn apply(api: &Api<Service>, plan: Plan) -> bool {
    let writes = (plan.create.into_iter().map(|service| Write::Create(Box::new(service))))
        .chain(plan.update.into_iter().map(|(meta, target)| Write::Update(meta, target)))
        .chain(plan.delete.into_iter().map(Write::Delete));
    let results = stream::iter(writes).map(|one| write(api, one)).buffer_unordered(CONCURRENT_WRITES);
    results.fold(true, async |all, succeeded| all && succeeded).await
}

/// Executes a write. Updates and deletions are conditional on the resource version, in case the Service's owner has changed.
async fn write(api: &Api<Service>, write: Write) -> bool {
    let (verb, name, result) = match write {
        Write::Create(service) => {
            let result = api.create(&PostParams::default(), &service).await;
            ("create", service.metadata.name.unwrap_or_default(), result.map(drop))
        }
        Write::Update(meta, target) => {
            let name = meta.name.unwrap_or_default();
            let patch = json!({
                "metadata": { "resourceVersion": meta.resource_version },
                "spec": { "externalName": target },
            });
            let result = api.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await;
            ("update", name, result.map(drop))
        }
        Write::Delete(meta) => {
            let name = meta.name.unwrap_or_default();
            let seen = Preconditions { uid: meta.uid, resource_version: meta.resource_version };
            let result = api.delete(&name, &DeleteParams::default().preconditions(seen)).await;
            ("delete", name, result.map(drop))
        }
    };
    match &result {
        Ok(()) => tracing::info!("{verb}d ExternalName Service {name}"),
        // The cache is stale. Its next event will trigger a new plan.
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
            tracing::debug!("cannot {verb} Service {name}: {}", status.message);
        }
        Err(error) => tracing::warn!("cannot {verb} Service {name}: {error}"),
    }
    result.is_ok()
}
