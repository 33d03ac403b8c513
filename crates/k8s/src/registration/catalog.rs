//! Writes changed pods to the catalog, and periodically reconciles the whole catalog with the cluster.

use super::{BACKOFF, Refused, State};
use crate::{
    component::Context,
    consul::{TIMEOUT, decode},
};
use anyhow::{Context as _, Result};
use api_client::{ClientError, Path};
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_core::{
    consul::TxnResponse,
    install::CROSS_NAMESPACE_POLICY,
    registration::{
        CHECK_TYPE, CatalogInstance, Change, Ledger, Notice, Snapshot, VirtualIps, batches, transaction,
    },
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};
use types::Str;

/// The interval between full comparisons, which also retry rejected writes.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(30);
/// The batch size of a reconciliation, in pods. It bounds memory use.
const PODS_PER_STEP: usize = 128;
/// After this many consecutive reconciliations that could read the catalog but not write it, status 500 is treated as a rejected write
/// instead of an outage.
const FAILURES_MAX: u32 = 3;
/// The maximum number of concurrent node reads, and of concurrent virtual IP assignments.
const CONCURRENCY: usize = 8;

pub(super) async fn run(context: &Context, state: &State, notices: mpsc::Sender<Notice>, refused: &Refused) {
    let mut writer = Writer {
        context,
        state,
        notices,
        ledger: Ledger::default(),
        virtual_ips: VirtualIps::default(),
        namespaces: BTreeSet::new(),
        failures: 0,
    };
    state.listed().await;
    let (mut comparison_due, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        let outcome = async {
            if Instant::now() >= comparison_due {
                writer.compare().await.context("reading the catalog")?;
                comparison_due = Instant::now() + COMPARISON_INTERVAL;
            }
            let written = writer.write_changed().await;
            writer.failures = if written.is_ok() { 0 } else { writer.failures.saturating_add(1) };
            if written.is_ok() || refused.borrow().is_some() {
                refused.send_replace(Some(Arc::new(writer.ledger.refusals().clone())));
            }
            written
        };
        match outcome.await {
            Ok(()) => {
                backoff.reset();
                drop(timeout_at(comparison_due, state.changed.notified()).await);
            }
            Err(error) => {
                tracing::warn!("cannot update the catalog; retrying: {error:#}");
                // Schedule a full comparison with the catalog.
                // The failed write may have been applied, and the servers may come back with other data.
                comparison_due = Instant::now();
                sleep(backoff.advance()).await;
            }
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogNode {
    node: String,
    meta: Value,
    modify_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeServices {
    services: Option<Vec<CatalogInstance>>,
}

struct Writer<'a> {
    context: &'a Context,
    state: &'a State,
    notices: mpsc::Sender<Notice>,
    ledger: Ledger,
    virtual_ips: VirtualIps,
    /// The Consul namespaces confirmed to exist since the last full reconciliation.
    namespaces: BTreeSet<Str>,
    /// The number of consecutive passes whose writes failed.
    failures: u32,
}

impl Writer<'_> {
    /// Marks pods with missing, stale or edited catalog rows for reconciliation. Deletes this cluster's empty catalog nodes.
    async fn compare(&mut self) -> Result<()> {
        let (consul, cluster) = (&self.context.consul, &self.state.cluster);
        let synthetic = [("node-meta", "synthetic-node:true".to_owned())];
        let mut nodes: Vec<CatalogNode> =
            consul.get("/v1/catalog/nodes", &synthetic).await?.unwrap_or_default();
        nodes.retain(|node| Snapshot::concerns(&cluster.lock(), &node.node, &node.meta));
        // Even with namespaces off, because earlier values may have left instances in others.
        let scope = &[("ns", "*".to_owned())];
        let mut reads = stream::iter(nodes)
            .map(|node| async move {
                let path = Path::of("/v1/catalog/node-services/", &node.node);
                consul.get::<Option<NodeServices>>(path, scope).await.map(|found| (node, found.flatten()))
            })
            .buffer_unordered(CONCURRENCY);
        let (mut snapshot, mut empty) = (Snapshot::default(), Vec::new());
        while let Some((node, found)) = reads.next().await.transpose()? {
            match found.and_then(|found| found.services).filter(|instances| !instances.is_empty()) {
                Some(instances) => snapshot.add_node(&cluster.lock(), &node.node, instances),
                None => empty.push(node),
            }
        }
        self.namespaces = snapshot.namespaces();
        for namespace in &self.namespaces {
            let query = [("ns", namespace.to_string()), ("filter", format!("Type == {CHECK_TYPE:?}"))];
            snapshot
                .add_checks(namespace, consul.get("/v1/health/state/any", &query).await?.unwrap_or_default());
        }
        self.virtual_ips.adopt(&snapshot);
        let differing = self.ledger.compare(snapshot);
        cluster.lock().mark_changed(differing);
        for node in empty {
            let row = json!({ "Node": node.node, "ModifyIndex": node.modify_index });
            let removal = json!([{ "Node": { "Verb": "delete-cas", "Node": row } }]);
            if let Err(reason) = self.submit(&removal).await? {
                tracing::warn!(node = node.node, reason, "cannot delete an empty node");
            }
        }
        Ok(())
    }

    async fn write_changed(&mut self) -> Result<()> {
        loop {
            let mut changes = Vec::new();
            {
                let mut cluster = self.state.cluster.lock();
                let uids = cluster.take_changed(PODS_PER_STEP);
                if uids.is_empty() {
                    break;
                }
                for uid in uids {
                    let (change, notices) = self.ledger.plan(&cluster, &uid);
                    changes.extend(change);
                    notices.into_iter().for_each(|notice| self.report(notice));
                }
            }
            // An error here loses no work: the ledger marks these pods as unconfirmed, so the next full comparison retries them.
            for batch in batches(changes) {
                if let Err(reason) = self.write(&batch).await? {
                    self.isolate(&batch, reason).await?;
                }
            }
            // Yield to the watches, which run in the same task.
            tokio::task::yield_now().await;
        }
        self.assign_virtual_ips().await
    }

    /// Writes the pods of a rejected batch one by one, so that a bad pod does not hold back the others.
    async fn isolate(&mut self, batch: &[Change], reason: String) -> Result<()> {
        for change in batch {
            let outcome = if batch.len() == 1 {
                Err(reason.clone())
            } else {
                self.write(std::slice::from_ref(change)).await?
            };
            if let Err(reason) = outcome {
                if change.registration.is_none() {
                    tracing::warn!(uid = %change.uid, reason, "cannot deregister a pod");
                }
                if let Some(notice) = self.ledger.reject(change, &reason) {
                    self.report(notice);
                }
            }
        }
        Ok(())
    }

    /// Writes a batch of changes to the catalog. The inner error is the servers' reason for rejecting the batch.
    async fn write(&mut self, batch: &[Change]) -> Result<Result<(), String>> {
        let registrations = || batch.iter().filter_map(|change| change.registration.as_ref());
        let policy = self.context.install.login.is_some().then_some(CROSS_NAMESPACE_POLICY);
        for registration in registrations() {
            if !self.namespaces.contains(&registration.namespace) {
                if let Err(error) = self.context.consul.namespace_with(&registration.namespace, policy).await
                {
                    return self.rejection(error).map(Err);
                }
                self.namespaces.insert(registration.namespace.clone());
            }
        }
        Ok(self.submit(&transaction(batch)).await?.map(|results| {
            self.ledger.confirm(&self.state.cluster.lock(), batch, &results);
            registrations().for_each(|registration| {
                self.virtual_ips.registered(&registration.namespace, &registration.name);
            });
            if registrations().count() < batch.len() {
                self.state.pod_ended.notify_one();
            }
        }))
    }

    /// Submits a transaction. Returns its results, or the servers' reason for rejecting it.
    async fn submit(&self, operations: &Value) -> Result<Result<Vec<Value>, String>> {
        let answer = self.context.consul.call(Method::PUT, "/v1/txn", &[], Some(operations), TIMEOUT).await?;
        if answer.status == 409 {
            let response: TxnResponse = serde_json::from_slice(&answer.body)?;
            return Ok(Err(response.into_error().unwrap_or_else(|| "the transaction failed".to_owned())));
        }
        match decode::<TxnResponse>(answer) {
            Ok(response) => Ok(Ok(response.results)),
            Err(error) => self.rejection(error).map(Err),
        }
    }

    async fn assign_virtual_ips(&mut self) -> Result<()> {
        // Do nothing until the `service-router` entries have been listed, or a virtual IP that one of them claims could be withdrawn.
        let Some(routers) = self.state.routers.lock().clone() else { return Ok(()) };
        self.virtual_ips.set_routers(routers);
        let planned = self.virtual_ips.plan(&self.state.cluster.lock(), &self.ledger);
        let consul = &self.context.consul;
        let mut writes = stream::iter(planned)
            .map(|(service, ips)| async move {
                let body = json!({ "Service": service.1, "ManualVIPs": ips });
                let outcome = consul
                    .put("/v1/internal/service-virtual-ip", &[("ns", service.0.to_string())], &body)
                    .await;
                (service, ips, outcome)
            })
            .buffer_unordered(CONCURRENCY);
        let mut result = Ok(());
        while let Some((service, ips, outcome)) = writes.next().await {
            match outcome.map_err(|error| self.rejection(error)) {
                Ok(_) => self.virtual_ips.confirm(service, ips),
                Err(Ok(reason)) => {
                    tracing::warn!(service = %service.1, reason, "cannot assign the Service's cluster IP");
                }
                Err(Err(error)) => result = Err(error),
            }
        }
        result
    }

    fn report(&self, notice: Notice) {
        if notice.warning {
            tracing::warn!(namespace = %notice.pod.namespace, pod = %notice.pod.name, "{}", notice.message);
        }
        if self.notices.try_send(notice).is_err() {
            tracing::debug!("dropped an event because too many are queued");
        }
    }

    /// Returns the servers' message if they rejected the request as invalid. Propagates other errors, because a retry may succeed.
    fn rejection(&self, error: anyhow::Error) -> Result<String> {
        match error.downcast_ref() {
            Some(ClientError::Status { status: 400 | 403 | 413, body }) => Ok(body.clone()),
            Some(ClientError::Status { status: 500, body }) if self.failures >= FAILURES_MAX => {
                Ok(body.clone())
            }
            _ => Err(error),
        }
    }
}
