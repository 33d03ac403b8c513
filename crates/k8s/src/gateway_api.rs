//! The Gateway API controller: watches the cluster, and applies what [`k8s_core::gateway_api::plan`] decides.

mod cluster;
mod endpoints;
mod mesh_names;
mod reconcile;

use crate::{component::Context, registration::cluster_id, watch_cache::Update};
use anyhow::Result;
use api_client::Path;
use cluster::Cluster;
use futures_util::StreamExt as _;
use k8s_core::gateway_api::{Impact, Kind, MeshRoutes, Release, Snapshot};
use poll::Backoff;
use serde::de::IgnoredAny;
use std::{convert::Infallible, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until},
};

/// How often missing CRDs are looked for.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// How long changes are collected before they are reconciled.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The debounce time for changes to the pods of mesh backends, which rarely affect an entry.
const MESH_DEBOUNCE: Duration = Duration::from_secs(1);
/// The longest time between two reconciliations.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Runs the Gateway API controller. Retries forever, because its failure must not stop injection and registration.
pub(crate) async fn run(context: &Context) -> Result<()> {
    let mut backoff = BACKOFF;
    loop {
        match serve(context).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                tracing::warn!("Gateway API controller: {error:#}");
                sleep(backoff.advance()).await;
            }
        }
    }
}

/// Reconciles until the set of served kinds or versions changes.
async fn serve(context: &Context) -> Result<()> {
    let cluster = Cluster::discover(&context.kube).await?;
    let is_active = cluster.serves(Kind::Gateway);
    if is_active {
        tracing::info!("serving the Gateway API");
    }
    let mesh_routes: MeshRoutes = context.install.section(MeshRoutes::SECTION)?;
    // Run the blocking queries concurrently with reconciliation.
    // A query that is not polled could hold the client's login lock and block every other request.
    let entries_changed = Notify::new();
    tokio::select! {
        // Routes, certificates and service protocols need no watches of their own,
        // because changing them also advances the index of the `api-gateway` query.
        never = watch_entries(context, "api-gateway", &entries_changed), if is_active => match never {},
        never = watch_entries(context, "service-router", &entries_changed), if is_active && mesh_routes.enabled => match never {},
        outcome = reconcile_changes(context, &cluster, &entries_changed) => outcome,
    }
}

async fn reconcile_changes(context: &Context, cluster: &Cluster, entries_changed: &Notify) -> Result<()> {
    let parse_yaml = |text: &str| serde_saphyr::from_str(text).map_err(|e| e.to_string());
    let release = Release::new(&context.install, &cluster_id(context).await, &parse_yaml)?;
    let (cache, mut updates) = cluster.watch();
    let mut discovery = interval_at(Instant::now() + DISCOVERY_INTERVAL, DISCOVERY_INTERVAL);
    discovery.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // If the Gateway API is not installed, the first reconciliation only logs the entries left by an earlier installation.
    let mut memory = reconcile::Memory::default();
    // Pods and EndpointSlices are watched only once some route has a Service backend.
    let (endpoints, mut needs_endpoints) = (endpoints::Caches::default(), false);
    let mut endpoint_events = endpoints.watch(&context.kube);
    let (mut due, mut backoff, mut watch_failed) = (Instant::now(), BACKOFF, false);
    loop {
        let changed = tokio::select! {
            Some((kind, update)) = updates.next() => match update {
                Update::Failed(error) => {
                    tracing::warn!("watching {}: {error}", kind.plural());
                    watch_failed = true;
                    false
                }
                update => update.is_change(),
            },
            Some(event) = endpoint_events.next(), if needs_endpoints => {
                let impact = event.impact(&memory.watched_endpoints);
                if impact == Some(Impact::Mesh) {
                    due = due.min(Instant::now() + MESH_DEBOUNCE);
                }
                impact == Some(Impact::Addresses)
            }
            () = entries_changed.notified() => true,
            _ = discovery.tick() => {
                match cluster.is_outdated(watch_failed).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => watch_failed = false,
                    Err(error) => tracing::warn!("looking for the Gateway API: {error:#}"),
                }
                false
            }
            () = sleep_until(due), if cache.is_complete() && (!needs_endpoints || endpoints.is_complete()) => {
                let snapshot = Snapshot { endpoints: endpoints.endpoints(), ..cache.snapshot() };
                let outcome = reconcile::run(context, cluster, &release, snapshot, &mut memory).await;
                needs_endpoints |= !memory.watched_endpoints.is_empty();
                if let Err(error) = &outcome {
                    tracing::warn!("reconciling gateways: {error:#}");
                }
                let is_settled = outcome.unwrap_or(false);
                due = Instant::now() + if is_settled { RESYNC_INTERVAL } else { backoff.delay() };
                due = memory.mesh_names.expiry.map_or(due, |expiry| due.min(expiry));
                backoff.record(is_settled);
                false
            }
        };
        if changed {
            due = due.min(Instant::now() + DEBOUNCE);
        }
    }
}

async fn watch_entries(context: &Context, kind: &str, changed: &Notify) -> Infallible {
    let (query, mut index) = ([("ns", "*".to_owned())], 0);
    loop {
        sleep(DEBOUNCE).await;
        match context.consul.wait::<IgnoredAny>(Path::of("/v1/config/", kind), &query, index).await {
            Ok((_, latest)) if latest == index => {}
            Ok((_, latest)) => {
                index = latest;
                changed.notify_one();
            }
            Err(error) => {
                tracing::debug!("watching config entries: {error:#}");
                index = 0;
                sleep(DISCOVERY_INTERVAL).await;
            }
        }
    }
}
