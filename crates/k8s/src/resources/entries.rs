//! Compares the config entries of a Consul namespace with their resources, and watches for changes made in Consul.

use super::{
    CONCURRENCY, Controller, backoff,
    cache::Scope,
    objects::{self, failure, hold, report, succeeded},
};
use crate::consul::TIMEOUT;
use anyhow::{Context as _, Result, ensure};
use api_client::Path;
use futures_util::{StreamExt, stream::FuturesUnordered};
use k8s_core::consul::Namespace;
use k8s_core::resources::{
    KINDS, Kind, REGISTRATION, Resource,
    plan::{self, Action, Claims, Step, Stored},
    status::Outcome,
};
use k8s_openapi::api::core::v1::Service;
use kube::Api;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use std::{collections::BTreeSet, net::Ipv4Addr};
use tokio::time::{Instant, sleep, timeout};
use types::names::{ANY, DEFAULT};

/// The maximum number of namespaces watched with blocking queries, which use one connection each.
/// Changes in other namespaces are found by the periodic resync.
const FOLLOWED_MAX: usize = 32;
const CONFLICT: &str = "the config entry changed in Consul at the same time";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ChainResponse {
    chain: DiscoveryChain,
}

#[derive(Deserialize)]
struct DiscoveryChain {
    #[serde(rename = "ManualVirtualIPs")]
    manual_virtual_ips: Option<Vec<String>>,
}

impl Controller<'_> {
    /// Reconciles the config entries of a namespace. Returns `false` if a retry is needed.
    pub(super) async fn sync_entries(&self, namespace: &str) -> bool {
        let kinds = KINDS.iter().filter(|kind| **kind != REGISTRATION);
        let kinds: Vec<_> =
            kinds.filter_map(|kind| Some((*kind, self.cache.resources(kind, Some(namespace))?))).collect();
        if kinds.is_empty() {
            return true;
        }
        // Do not list the config entries of a Consul namespace that only invalid resources use, because the namespace name itself may be
        // invalid. Those resources only get a status update.
        let is_listed = self.cache.has_namespace(namespace)
            || kinds.iter().flat_map(|(_, resources)| resources).any(|resource| resource.needs_listing());
        let shared = if is_listed { self.list(namespace, true).await } else { Ok(Vec::new()) };
        let local = match self.primary {
            Some(_) if is_listed && namespace == DEFAULT => Some(self.list(namespace, false).await),
            _ => None,
        };
        let mut complete = true;
        for (kind, resources) in &kinds {
            let (claims, released) = self.claims(kind, resources).await;
            complete &= released;
            match local.as_ref().filter(|_| !kind.replicated()).unwrap_or(&shared) {
                Ok(stored) => {
                    let owned_before = |resource: &Resource| self.cache.owned_before(resource);
                    let steps = plan::entries(kind, namespace, claims, stored, &self.owner, &owned_before);
                    self.log_unclaimed(kind, namespace, &steps);
                    let mut running = FuturesUnordered::new();
                    for step in steps {
                        running.push(self.execute(kind, namespace, step));
                        if running.len() == CONCURRENCY {
                            complete &= running.next().await.is_some_and(succeeded);
                        }
                    }
                    while let Some(result) = running.next().await {
                        complete &= succeeded(result);
                    }
                }
                Err(error) => {
                    complete = false;
                    for claims in claims.into_values() {
                        succeeded(self.report_outage(&claims, error).await.map(|()| true));
                    }
                }
            }
        }
        complete
    }

    fn log_unclaimed(&self, kind: &Kind, namespace: &str, steps: &[Step<'_>]) {
        let unclaimed = steps.iter().filter(|step| step.action == Action::Unclaimed);
        let names: Vec<_> = unclaimed.map(|step| step.name.clone()).collect();
        if self.cache.set_unclaimed(namespace, kind, &names) && !names.is_empty() {
            tracing::warn!(
                kind = kind.entry,
                namespace,
                names = names.join(","),
                "config entries have no resource and stay in effect; apply their resources again, or run `praetor config delete`"
            );
        }
    }

    fn query(&self, namespace: &str, replicated: bool) -> Vec<(&'static str, String)> {
        let mut query = if replicated { self.in_primary() } else { Vec::new() };
        query.push(("ns", namespace.to_owned()));
        query
    }

    /// Lists the config entries of all kinds in a Consul namespace. Empty if the namespace does not exist.
    async fn list(&self, namespace: &str, replicated: bool) -> Result<Vec<Stored>> {
        let listed = self.read("/v1/config/".into(), &self.query(namespace, replicated)).await;
        let listed = listed
            .inspect_err(|e| tracing::warn!("listing the config entries of namespace {namespace}: {e:#}"));
        Ok(listed?.unwrap_or_default())
    }

    /// Reports that the servers cannot be read. A synced resource stays synced, because its entry is still in effect.
    async fn report_outage(&self, claims: &Claims<'_>, error: &anyhow::Error) -> Result<()> {
        self.report_refused(claims).await?;
        let waiting = claims.winner.filter(|winner| winner.content.is_ok() && !winner.synced());
        for resource in claims.leaving.iter().copied().chain(waiting) {
            report(self.context, resource, &failure(error)).await?;
        }
        Ok(())
    }

    pub(super) async fn report_refused(&self, claims: &Claims<'_>) -> Result<()> {
        for (resource, outcome) in claims.refused() {
            report(self.context, resource, &outcome).await?;
        }
        Ok(())
    }

    /// Executes the planned action for one config entry. If Consul rejects the write, reports that in the status and returns `Ok(false)`.
    async fn execute(&self, kind: &Kind, namespace: &str, step: Step<'_>) -> Result<bool> {
        let Step { name, claims, action, owned } = step;
        let mut query = self.query(namespace, kind.replicated());
        let mut complete = true;
        match (action, claims.winner) {
            (Action::Report(outcome), Some(winner)) => {
                if owned {
                    self.cache.note_owner(winner);
                    hold(self.context, winner, true).await?;
                }
                report(self.context, winner, &outcome).await?;
            }
            (Action::Write(entry, index), Some(winner)) => {
                hold(self.context, winner, true).await?;
                query.push(("cas", index.to_string()));
                let written = self.write(namespace, &query, &entry, index == 0).await;
                complete = written.is_ok();
                if complete {
                    self.after_write(winner, owned || index == 0).await;
                }
                report(self.context, winner, &written.map_or_else(|e| failure(&e), |()| Outcome::Written))
                    .await?;
            }
            (Action::Delete(index), _) => {
                query.push(("cas", index.to_string()));
                let path = Path::of(&format!("/v1/config/{}/", kind.entry), &name);
                if let Err(error) = self.context.consul.delete(path, &query).await.and_then(applied) {
                    if claims.leaving.iter().all(|resource| resource.vanished) {
                        return Err(error.context(format!("deleting {} {namespace}/{name}", kind.entry)));
                    }
                    return self.report_outage(&claims, &error).await.map(|()| false);
                }
                tracing::info!("deleted {} {namespace}/{name}", kind.entry);
            }
            (Action::Nothing | Action::Unclaimed | Action::Report(_) | Action::Write(..), _) => {}
        }
        self.report_refused(&claims).await?;
        for resource in claims.leaving {
            self.release(resource).await?;
        }
        Ok(complete)
    }

    async fn write(
        &self,
        namespace: &str,
        query: &[(&'static str, String)],
        entry: &Value,
        new: bool,
    ) -> Result<()> {
        if new && namespace != ANY {
            self.ensure_namespace(namespace).await?;
        }
        applied(self.context.consul.put("/v1/config", query, entry).await?)
    }

    /// Creates the Consul namespace in this datacenter and in the primary, where config entries are written.
    ///
    /// A secondary normally forwards the creation to the primary. The second write covers the case in which it does not, because either
    /// datacenter still has a server older than storage format 3.
    async fn ensure_namespace(&self, name: &str) -> Result<()> {
        let (consul, primary) = (&self.context.consul, self.in_primary());
        consul.ensure_namespace(name).await?;
        if !primary.is_empty()
            && name != DEFAULT
            && consul.get::<IgnoredAny>(Path::of("/v1/namespace/", name), &primary).await?.is_none()
        {
            let namespace = json!(Namespace::new(name, None));
            consul.put("/v1/namespace", &primary, &namespace).await?;
        }
        Ok(())
    }

    /// Runs the best-effort steps that follow a config entry write, such as assigning a virtual IP.
    async fn after_write(&self, resource: &Resource, was_ours: bool) {
        tracing::info!("wrote the config entry of {resource}");
        if was_ours && resource.synced() {
            succeeded(objects::announce_repair(self.context, resource).await.map(|()| true));
        }
        self.cache.note_owner(resource);
        if resource.kind.routes() {
            let assigned = self.assign_cluster_ip(resource).await;
            succeeded(
                assigned.with_context(|| format!("assigning a virtual IP for {resource}")).map(|()| true),
            );
        }
    }

    /// For a service without instances, assigns the same-named Service's cluster IP as a virtual IP for transparent proxies.
    async fn assign_cluster_ip(&self, resource: &Resource) -> Result<()> {
        let services = Api::<Service>::namespaced(self.context.kube.clone(), &resource.namespace);
        let Some(service) = timeout(TIMEOUT, services.get_opt(&resource.name)).await?? else {
            return Ok(());
        };
        let addresses = service.spec.and_then(|spec| spec.cluster_ips).unwrap_or_default();
        let Some(address) = addresses.iter().find(|ip| ip.parse::<Ipv4Addr>().is_ok()) else {
            return Ok(());
        };
        // Write only if the address is missing. A write replaces all virtual IPs, and a service with pods may have several.
        let query = self.query(&resource.target.namespace, false);
        let found =
            self.read::<ChainResponse>(Path::of("/v1/discovery-chain/", &resource.name), &query).await?;
        let assigned = found.and_then(|found| found.chain.manual_virtual_ips).unwrap_or_default();
        if !assigned.contains(address) {
            let body = json!({ "Service": resource.name, "ManualVIPs": [address] });
            self.context.consul.put("/v1/internal/service-virtual-ip", &query, &body).await?;
        }
        Ok(())
    }

    /// Enqueues a namespace for reconciliation whenever one of its config entries changes in the local datacenter.
    pub(super) async fn watch_entries(&self) {
        let mut watched = BTreeSet::new();
        let mut queries = FuturesUnordered::new();
        loop {
            for namespace in self.cache.used_namespaces() {
                if watched.len() < FOLLOWED_MAX && watched.insert(namespace.clone()) {
                    queries.push(self.watch_namespace(namespace));
                }
            }
            tokio::select! {
                Some(unused) = queries.next() => drop(watched.remove(&unused)),
                () = self.cache.wait_changed() => {}
            }
        }
    }

    /// Watches the entries of a namespace until it has no resources, then returns its name.
    async fn watch_namespace(&self, namespace: String) -> String {
        let (query, mut poller) = (self.query(&namespace, false), backoff());
        while self.cache.used_namespaces().contains(&namespace) {
            let started = Instant::now();
            let pause =
                match self.context.consul.wait::<IgnoredAny>("/v1/config/", &query, poller.after()).await {
                    Ok((_, index)) => {
                        let step = poller.answered(index, started.elapsed());
                        if step.changed {
                            self.cache.mark(Scope::Entries(namespace.clone()));
                        }
                        step.pause
                    }
                    Err(error) => {
                        tracing::debug!("following the config entries of namespace {namespace}: {error:#}");
                        poller.failed()
                    }
                };
            sleep(pause).await;
        }
        namespace
    }
}

/// Fails if the response reports that the check-and-set was not applied.
fn applied(response: Value) -> Result<()> {
    ensure!(response == true, CONFLICT);
    Ok(())
}
