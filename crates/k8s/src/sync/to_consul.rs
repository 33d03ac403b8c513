//! Syncs the cluster's Services to the catalog, where they are all registered on one node.
//!
//! Each change in the cluster is compared with a cached copy of that node. The copy is refreshed periodically and after every failure, so
//! that external edits to the catalog are reverted.

use super::{DEBOUNCE, poller, watch_kind, when};
use crate::{
    component::Context,
    consul::{Consul, TIMEOUT},
    registration::cluster_id,
    watch_cache::Cache,
};
use anyhow::{Context as _, Result};
use api_client::{ClientError, Path};
use http::Method;
use k8s_core::consul::TxnResponse;
use k8s_core::sync::{
    Config,
    catalog::{self, Change, Instance, Instances, Origin},
    services::{self, Cluster, Desired},
};
use k8s_openapi::{
    api::{
        core::v1::{Event, EventSource, Node, NodeStatus, Service},
        discovery::v1::EndpointSlice,
        networking::v1::Ingress,
    },
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
    jiff::Timestamp,
};
use kube::{Api, Resource as _, api::PostParams};
use runtime::{SystemClock, WallClock as _};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout_at},
};
use types::names::ANY;

#[derive(Default)]
struct Caches {
    services: Cache<Arc<Service>>,
    slices: Cache<Arc<EndpointSlice>>,
    nodes: Cache<Arc<Node>>,
    ingresses: Cache<Arc<Ingress>>,
}

struct Reconciler<'a> {
    context: &'a Context,
    config: &'a Config,
    caches: &'a Caches,
    /// The ID of this cluster, which marks the catalog instances that it owns.
    owner: String,
    /// A cache of the instances registered on the catalog node for synced Services.
    registered: Instances,
    /// Instances that the servers rejected, with the reason. Retried when the instance changes or at the next full reconciliation.
    refused: BTreeMap<(String, String), (Instance, String)>,
    /// The sync error of each Service that has already been posted as a Kubernetes Event.
    reported: BTreeMap<Origin, String>,
}

pub(super) async fn run(context: &Context, config: &Config) {
    let (caches, changed, kube) = (Caches::default(), Notify::new(), || context.kube.clone());
    let reconcile = async {
        let reconciler = Reconciler {
            context,
            config,
            caches: &caches,
            owner: cluster_id(context).await,
            registered: Instances::new(),
            refused: BTreeMap::new(),
            reported: BTreeMap::new(),
        };
        reconciler.run(&changed).await;
    };
    tokio::select! {
        () = watch_kind(&caches.services, Api::all(kube()), |_| {}, &changed) => {}
        () = watch_kind(&caches.slices, Api::all(kube()), |_| {}, &changed) => {}
        () = watch_kind(&caches.nodes, Api::all(kube()), keep_addresses, &changed) => {}
        () = when(config.ingress.enabled, watch_kind(&caches.ingresses, Api::all(kube()), |_| {}, &changed)) => {}
        () = reconcile => {}
    }
}

fn keep_addresses(node: &mut Node) {
    let addresses = node.status.take().and_then(|status| status.addresses);
    *node = Node {
        metadata: ObjectMeta { name: node.metadata.name.take(), ..ObjectMeta::default() },
        spec: None,
        status: Some(NodeStatus { addresses, ..NodeStatus::default() }),
    };
}

impl Reconciler<'_> {
    async fn run(mut self, changed: &Notify) {
        let (mut backoff, mut next_full) = (poller(), Instant::now());
        loop {
            let full = Instant::now() >= next_full;
            if let Err(error) = self.reconcile(full).await {
                tracing::warn!("syncing Services to the catalog failed: {error:#}");
                sleep(backoff.failed()).await;
                next_full = Instant::now();
                continue;
            }
            backoff = poller();
            if full {
                next_full = Instant::now() + self.config.interval;
            }
            if timeout_at(next_full, changed.notified()).await.is_ok() {
                sleep(DEBOUNCE).await;
            }
        }
    }

    async fn reconcile(&mut self, full: bool) -> Result<()> {
        let node = &self.config.consul_node_name;
        if full {
            self.registered = read_node(&self.context.consul, node).await?;
            self.refused.clear();
        }
        let Some(Desired { instances, mut problems }) = self.desired() else { return Ok(()) };
        let mut changes = catalog::changes(node, &self.owner, &instances, &self.registered);
        let mut refused = std::mem::take(&mut self.refused);
        changes.retain(|change| {
            let key = change.instance.key();
            let again = refused.remove(&key).filter(|(instance, _)| *instance == change.instance);
            again.map(|entry| self.refused.insert(key, entry)).is_none()
        });
        if !changes.is_empty() {
            self.write(changes).await?;
        }
        for (instance, reason) in self.refused.values() {
            problems.entry(instance.origin()).or_insert_with(|| reason.clone());
        }
        self.report(problems).await;
        Ok(())
    }

    /// Computes the instances that the catalog should have.
    /// Returns `None` until every kind has been listed, so that an incomplete cache causes no deregistration.
    fn desired(&self) -> Option<Desired> {
        let Caches { services, slices, nodes, ingresses } = self.caches;
        let (services, slices, nodes) = (services.all()?, slices.all()?, nodes.all()?);
        let ingresses = if self.config.ingress.enabled { ingresses.all()? } else { Vec::new() };
        let cluster = Cluster::new(
            slices.iter().map(Arc::as_ref),
            nodes.iter().map(Arc::as_ref),
            ingresses.iter().map(Arc::as_ref),
        );
        Some(services::desired(
            self.config,
            &self.owner,
            services.iter().map(Arc::as_ref),
            &cluster,
            &self.registered,
        ))
    }

    async fn write(&mut self, mut changes: Vec<Change>) -> Result<()> {
        let consul = &self.context.consul;
        let node = json!({
            "Node": self.config.consul_node_name,
            "Address": "127.0.0.1",
            "NodeMeta": { "external-source": "kubernetes" },
            "SkipNodeUpdate": true,
        });
        consul.put("/v1/catalog/register", &[], &node).await.context("registering the sync node")?;
        self.create_namespaces(&mut changes).await?;

        let (mut written, mut removed) = (0, 0);
        let mut batches = catalog::batches(&changes);
        batches.reverse();
        while let Some(batch) = batches.pop() {
            match (transact(consul, batch).await?, batch) {
                (Ok(()), _) => {
                    for change in batch {
                        change.record(&mut self.registered);
                        *(if change.removes { &mut removed } else { &mut written }) += 1;
                    }
                }
                (Err(reason), [change]) => self.refuse(change, reason),
                // Retry each half, so that one rejected instance does not block the others.
                (Err(_), _) => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    batches.extend([second, first]);
                }
            }
        }
        if written + removed > 0 {
            tracing::info!(written, removed, "synced instances to the catalog");
        }
        Ok(())
    }

    /// Creates missing namespaces, and drops the registrations whose namespace the servers reject.
    async fn create_namespaces(&mut self, changes: &mut Vec<Change>) -> Result<()> {
        let mut missing = BTreeMap::new();
        let registrations = changes.iter().filter(|change| !change.removes);
        for namespace in registrations.map(|change| &change.instance.namespace).collect::<BTreeSet<_>>() {
            if let Err(error) = self.context.consul.ensure_namespace(namespace).await {
                if !matches!(error.downcast_ref(), Some(ClientError::Status { status: 400 | 403, .. })) {
                    return Err(error);
                }
                missing.insert(namespace.clone(), format!("{error:#}"));
            }
        }
        changes.retain(|change| {
            missing
                .get(&change.instance.namespace)
                .map(|reason| self.refuse(change, reason.clone()))
                .is_none()
        });
        Ok(())
    }

    fn refuse(&mut self, change: &Change, reason: String) {
        self.refused.insert(change.instance.key(), (change.instance.clone(), reason));
    }

    /// Logs each new sync error and posts it as an Event on the affected Service.
    async fn report(&mut self, mut problems: BTreeMap<Origin, String>) {
        let mut unposted = Vec::new();
        for (origin, problem) in &problems {
            if self.reported.get(origin) == Some(problem) {
                continue;
            }
            tracing::warn!("Service {origin} is not synced: {problem}");
            let Some(event) = self.event(origin, problem) else { continue };
            let events = Api::<Event>::namespaced(self.context.kube.clone(), &origin.namespace);
            if let Err(error) = events.create(&PostParams::default(), &event).await {
                tracing::warn!("posting an Event on Service {origin} failed: {error}");
                unposted.push(origin.clone());
            }
        }
        for origin in unposted {
            problems.remove(&origin);
        }
        self.reported = problems;
    }

    fn event(&self, origin: &Origin, problem: &str) -> Option<Event> {
        let service = self.caches.services.get(Some(&origin.namespace), &origin.name)?;
        let now = Timestamp::from_millisecond(SystemClock.unix_ms().cast_signed()).ok().map(Time);
        Some(Event {
            metadata: ObjectMeta {
                generate_name: Some(format!("{}-", origin.name)),
                ..ObjectMeta::default()
            },
            involved_object: service.object_ref(&()),
            type_: Some("Warning".to_owned()),
            reason: Some("CatalogSyncFailed".to_owned()),
            message: Some(problem.chars().take(1024).collect()),
            source: Some(EventSource { component: Some("sync-catalog".to_owned()), host: None }),
            count: Some(1),
            first_timestamp: now.clone(),
            last_timestamp: now,
            ..Event::default()
        })
    }
}

/// Reads the node's instances in all namespaces, because changing the namespace mapping leaves instances in the old namespaces.
async fn read_node(consul: &Consul, node: &str) -> Result<Instances> {
    let query = [("ns", ANY.to_owned())];
    // The response for a missing node may be `null`.
    let services = consul.get::<Option<_>>(Path::of("/v1/catalog/node-services/", node), &query).await?;
    let checks = consul.get::<Option<_>>(Path::of("/v1/health/node/", node), &query).await?;
    Ok(catalog::registered(services.flatten().unwrap_or_default(), checks.flatten().unwrap_or_default()))
}

/// Submits `batch` as one transaction. The inner error is the servers' reason for rejecting its content.
async fn transact(consul: &Consul, batch: &[Change]) -> Result<Result<(), String>> {
    let operations = batch.iter().flat_map(|change| &change.operations).cloned().collect();
    let answer = consul.call(Method::PUT, "/v1/txn", &[], Some(&operations), TIMEOUT).await?;
    if !matches!(answer.status, 400 | 409 | 413) {
        answer.ok()?;
        return Ok(Ok(()));
    }
    let reason = serde_json::from_slice(&answer.body).ok().and_then(TxnResponse::into_error);
    let reason = reason.unwrap_or_else(|| String::from_utf8_lossy(&answer.body).into_owned());
    Ok(Err(format!("the servers refused the change: {reason}")))
}
