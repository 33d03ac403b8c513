//! The custom resource controller: reconciles config entries and external services with their custom resources.
//!
//! Watches fill a [`Cache`] and enqueue scopes. A scope is one Consul namespace's config entries, or all external services. One worker
//! reconciles a whole scope at a time, so missed events, changes made in Consul and restarts need no special handling.

mod cache;
mod entries;
mod external;
mod objects;
mod peering;

use crate::{
    component::Context,
    consul::{Query, TIMEOUT, decode},
    registration::cluster_id,
};
use anyhow::Result;
use api_client::{ClientError, Path, Rejection};
use cache::{Cache, Scope};
use futures_util::future::join_all;
use k8s_core::{
    consul::Namespace,
    crd::Crd,
    resources::{
        KINDS, Kind, Resource, Target,
        plan::{Claims, Owner},
    },
};
use poll::{Pace, Poller};
use serde::{Deserialize, de::DeserializeOwned};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout_at};

/// The retry backoff, and the rate limit of blocking queries for changes in Consul.
const PACE: Pace = Pace {
    wait: Duration::from_secs(60),
    pause: Duration::from_millis(200),
    pause_max: Duration::from_secs(5),
    gap: Duration::from_secs(1),
};
/// The interval between full reconciliations.
const RESYNC: Duration = Duration::from_secs(60);
const CONCURRENCY: usize = 8;

fn backoff() -> Poller {
    Poller::new(PACE, rand::random())
}

/// State shared by the reconciliations of all scopes.
struct Controller<'a> {
    context: &'a Context,
    cache: &'a Cache,
    owner: Owner,
    /// The primary datacenter. `None` if the local datacenter is the primary.
    primary: Option<String>,
    /// Whether the chart manages the ACL roles of gateways.
    manages_acls: bool,
}

/// Runs the custom resource controller until cancelled. Fails if a chart value is invalid.
pub(crate) async fn run(context: &Context) -> Result<()> {
    let install = &context.install;
    let configured: String = install.section("global.federation.primaryDatacenter")?;
    let manages_acls = install.section("global.acls.manageSystemACLs")?;
    let release = format!("{}/{}/{}", cluster_id(context).await, install.namespace, install.release);
    let owner = Owner { datacenter: install.datacenter.clone(), release: release.clone() };
    let with_peering: Option<bool> = install.section("global.peering.enabled")?;
    let peerings = async {
        if with_peering == Some(true) {
            peering::run(context, &release).await;
        }
    };
    let mut retry = backoff();
    let primary = loop {
        match primary(context, &configured).await {
            Ok(primary) => break primary.filter(|name| !name.is_empty() && *name != install.datacenter),
            Err(error) => tracing::warn!("looking up the primary datacenter: {error:#}"),
        }
        sleep(retry.failed()).await;
    };
    let cache = Cache::default();
    let controller = Controller { context, cache: &cache, owner, primary, manages_acls };
    let watches = join_all(KINDS.iter().map(|kind| cache.watch_kind(context, kind)));
    tokio::join!(watches, controller.work(), controller.watch_entries(), peerings);
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentSelf {
    config: AgentConfig,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    primary_datacenter: Option<String>,
}

/// Determines the primary datacenter from the chart values or the login settings, or else by querying a server.
async fn primary(context: &Context, configured: &str) -> Result<Option<String>> {
    if !configured.is_empty() {
        return Ok(Some(configured.to_owned()));
    }
    if let Some(login) = &context.install.login {
        // The controller always logs in to the primary datacenter, so its login settings name the primary. If they name none, its token is
        // valid only locally, so treat the local datacenter as the primary.
        return Ok(login.datacenter.clone());
    }
    let answer = context.consul.call(http::Method::GET, "/v1/agent/self", &[], None, TIMEOUT).await?;
    if answer.status == 403 {
        return Ok(None);
    }
    Ok(decode::<AgentSelf>(answer)?.config.primary_datacenter)
}

impl Controller<'_> {
    /// Reconciles each scope that is due, and retries failed scopes.
    async fn work(&self) {
        let mut retries = BTreeMap::<Scope, (Instant, Poller)>::new();
        let mut resync = Instant::now();
        loop {
            if resync <= Instant::now() {
                resync = Instant::now() + if self.mark_all().await { RESYNC } else { PACE.pause_max };
            }
            let (mut due, touched) = self.cache.take_due();
            // Ignore status-only changes in a scope that awaits a retry.
            // A failure updates the status, and that event must not bypass the backoff.
            due.extend(touched.into_iter().filter(|scope| !retries.contains_key(scope)));
            due.extend(
                retries.iter().filter(|(_, (at, _))| *at <= Instant::now()).map(|(scope, _)| scope.clone()),
            );
            for scope in due {
                let complete = match &scope {
                    Scope::Entries(namespace) => self.sync_entries(namespace).await,
                    Scope::Registrations => self.sync_registrations().await,
                };
                let earlier = retries.remove(&scope);
                if !complete {
                    let mut retry = earlier.map_or_else(backoff, |(_, retry)| retry);
                    retries.insert(scope, (Instant::now() + retry.failed(), retry));
                }
            }
            let next = retries.values().map(|(at, _)| *at).fold(resync, Instant::min);
            timeout_at(next, self.cache.wait_due()).await.ok();
        }
    }

    /// Marks every scope as due, including namespaces that may hold only orphaned entries. Returns false if listing namespaces fails.
    async fn mark_all(&self) -> bool {
        let listed = self.context.consul.get::<Vec<Namespace>>("/v1/namespaces", &self.in_primary()).await;
        let listed = listed.inspect_err(|error| tracing::warn!("listing Consul namespaces: {error:#}")).ok();
        let names = listed.iter().flatten().flatten().map(|namespace| namespace.name.clone());
        self.cache.mark_all(names);
        listed.is_some()
    }

    /// Groups resources by the Consul object they configure, and removes the finalizers of resources that were deleted with their CRD. The
    /// returned flag is `false` if a retry is needed.
    async fn claims<'r>(
        &self,
        kind: &Kind,
        resources: &'r [Arc<Resource>],
    ) -> (BTreeMap<&'r Target, Claims<'r>>, bool) {
        let has_deletions = resources.iter().any(|resource| resource.is_leaving());
        let crd = if has_deletions { objects::crd(self.context, kind).await } else { Crd::Unknown };
        let all = Claims::of(resources.iter().map(Arc::as_ref), &crd);
        let mut complete = !has_deletions || crd != Crd::Unknown;
        for resource in all.values().flat_map(|claims| &claims.released) {
            if !resource.vanished {
                tracing::warn!("{resource} is deleted with its CRD; what it created in Consul is kept");
            }
            complete &= objects::succeeded(self.release(resource).await.map(|()| true));
        }
        (all, complete)
    }

    /// Allows a resource's deletion to complete.
    async fn release(&self, resource: &Resource) -> Result<()> {
        if resource.vanished {
            self.cache.forget(resource);
            return Ok(());
        }
        objects::hold(self.context, resource, false).await
    }

    /// Reads an object. Returns `None` if it or its namespace does not exist.
    async fn read<T: DeserializeOwned>(&self, path: Path, query: Query<'_>) -> Result<Option<T>> {
        // Some endpoints return `null` for a missing object.
        let found = self.context.consul.get::<Option<T>>(path, query).await;
        found.map(Option::flatten).or_else(|error| {
            match error.downcast_ref().and_then(ClientError::rejection) {
                Some(Rejection::NamespaceNotFound) => Ok(None),
                _ => Err(error),
            }
        })
    }

    /// Returns query parameters that direct a request to the primary datacenter. A check-and-set needs the primary's `ModifyIndex`, because
    /// a secondary's copy may be stale and has a different index.
    fn in_primary(&self) -> Vec<(&'static str, String)> {
        self.primary.iter().map(|name| ("dc", name.clone())).collect()
    }
}
