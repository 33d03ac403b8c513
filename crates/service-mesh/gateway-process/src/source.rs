//! Watches the gateway's plans (its proxy configuration), and builds routes from the catalog while the agent provides none.
//!
//! The fallback keeps federation working in three cases: the agent is older than 0.2.0, the token cannot write the gateway's service, or
//! the gateway's registration has not reached the catalog.

use crate::{
    api::Agent,
    fallback::catalog::{AgentApi as _, CatalogWatcher},
    metrics::Metrics,
    overrides::Overrides,
    routes::{Kind, Routes},
};
use api_client::ClientError;
use poll::Backoff;
use proxy_plan::{Resource, Str};
use proxy_process::{Fetched, Plans, ProxyIdentity, RunError};
use runtime::{RngSeed, Tasks};
use std::{
    collections::BTreeSet,
    convert::Infallible,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::{
    sync::SetOnce,
    time::{Instant, sleep},
};

/// Once the retry backoff reaches this value, the failure to fetch the proxy's configuration is logged and reported.
const FAILING_BACKOFF: Duration = Duration::from_secs(1);
/// How long to wait for proxy configuration before falling back to the catalog. This leaves time to re-register the gateway if the agent
/// has lost its registration.
const PLANS_TIMEOUT: Duration = Duration::from_secs(15);
/// Retry backoff for fetching the proxy's configuration. It starts at about the time that a new registration takes to reach the catalog.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_secs(5));

pub(crate) struct Source {
    pub(crate) agent: Arc<Agent>,
    pub(crate) plans: Arc<Plans>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) overrides: Overrides,
    pub(crate) tasks: Tasks,
    /// Set once fetching the proxy's configuration from the agent has failed repeatedly.
    pub(crate) has_failed: SetOnce<()>,
}

/// Why the proxy's configuration could not be fetched from the agent.
enum FetchError {
    /// The agent does not know the gateway, refuses its token, or is too old.
    NoPlans(String),
    /// The agent or the servers are unavailable. The gateway keeps its current routes.
    Error(String),
}

impl Source {
    /// Watches and applies the proxy's configuration. Returns only if the first configuration is unusable.
    pub(crate) async fn follow(&self) -> Result<Infallible, RunError> {
        // Failed catalog queries must not drop the routes that the old process serves.
        let has_predecessor = self.plans.is_replacing();
        // The catalog fallback only builds routes for the default partition.
        let is_in_partition = self
            .agent
            .api
            .client()
            .tenancy()
            .iter()
            .any(|(key, name)| *key == "partition" && name != "default");
        let timeout = if is_in_partition { Duration::MAX } else { PLANS_TIMEOUT };
        let mut next = if has_predecessor { self.next_plans(None, timeout).await } else { None };
        let mut has_routes = has_predecessor;
        loop {
            if next.is_none() {
                next = tokio::select! {
                    first = self.next_plans(None, Duration::MAX) => first,
                    error = self.follow_catalog(has_routes) => return Err(error),
                };
            }
            tracing::info!("configuration source: the agent's plans");
            while let Some(Fetched { hash, resources, omitted }) = next {
                self.publish(resources, omitted).await?;
                next = tokio::select! {
                    next = self.next_plans(hash, timeout) => next,
                    // Plans that were withheld are better than none.
                    () = self.plans.alone(), if self.plans.is_replacing() => self.next_plans(None, timeout).await,
                };
            }
            has_routes = true;
        }
    }

    async fn follow_catalog(&self, has_routes: bool) -> RunError {
        let _slow = tokio::time::timeout(PLANS_TIMEOUT, self.has_failed.wait()).await;
        tracing::warn!(
            "configuration source: the catalog, without namespaces, partitions or exported HTTP services"
        );
        let plan = &self.agent.plan;
        let watcher = CatalogWatcher::new(
            self.agent.clone(),
            self.metrics.clone(),
            plan.expose_servers,
            plan.own(),
            self.tasks.clone(),
            RngSeed::from_os(),
        );
        watcher.run(has_routes, |table| self.publish(table.plans(), BTreeSet::new())).await
    }

    async fn publish(
        &self,
        mut resources: Vec<Resource>,
        mut omitted: BTreeSet<String>,
    ) -> Result<(), RunError> {
        let routes = self.overrides.apply(&mut resources, &mut omitted);
        let served = routes.served();
        if self.plans.is_replacing()
            && let Some(loss) = self.loss(&routes, &served)
            && self.hides_services().await
        {
            self.plans.withhold(format!("{loss}, and the token lacks service:read or node:read"));
            return Ok(());
        }
        self.plans.set_served(served);
        self.metrics.set_routes(routes);
        self.plans.replace(&resources, omitted).await
    }

    /// What may be lost if this process takes over.
    fn loss(&self, routes: &Routes, served: &BTreeSet<Str>) -> Option<String> {
        let Some(lost) = self.plans.lost(served) else {
            let has_services = routes.by_cluster.values().any(|route| route.kind == Kind::LocalService);
            return (!has_services).then(|| "there is no route to a service".to_owned());
        };
        let first = lost.first()?;
        Some(format!("{} of the previous process's routes would be lost, such as {first}", lost.len()))
    }

    /// Whether ACLs hide any service or node from the gateway's token. Waits until the agent has said so.
    async fn hides_services(&self) -> bool {
        let mut backoff = BACKOFF;
        loop {
            match self.agent.hides_services().await {
                Ok(hides) => return hides,
                Err(error) => tracing::debug!(%error, "cannot list the services"),
            }
            sleep(backoff.advance()).await;
        }
    }

    /// Waits for a proxy configuration whose hash differs from `hash`. Returns `None` once the agent has offered none for `timeout`.
    async fn next_plans(&self, hash: Option<String>, timeout: Duration) -> Option<Fetched> {
        let mut backoff = BACKOFF;
        let mut missing_since = None;
        let mut logged = String::new();
        loop {
            // After a failure the query must not block, so that the agent's recovery is noticed immediately.
            let fetched = self.fetch(hash.clone().filter(|_| !backoff.is_failing())).await;
            self.plans.set_connected(fetched.is_ok());
            let why = match fetched {
                Ok(fetched) if !backoff.is_failing() && hash.is_some() && fetched.hash == hash => continue,
                Ok(fetched) => return Some(fetched),
                Err(FetchError::NoPlans(_))
                    if missing_since.get_or_insert_with(Instant::now).elapsed() >= timeout =>
                {
                    return None;
                }
                Err(FetchError::NoPlans(why)) => why,
                Err(FetchError::Error(why)) => {
                    missing_since = None;
                    why
                }
            };
            if backoff.delay() >= FAILING_BACKOFF && why != logged {
                let _again = self.has_failed.set(());
                tracing::warn!(error = why, "cannot get the configuration from the agent; retrying");
                logged = why;
            }
            sleep(backoff.advance()).await;
        }
    }

    async fn fetch(&self, hash: Option<String>) -> Result<Fetched, FetchError> {
        let identity = ProxyIdentity::Registered(self.agent.plan.id.clone());
        let fetched = proxy_process::fetch(&self.agent.api, &identity, hash).await;
        if let Err(error @ ClientError::Network { .. }) = &fetched {
            self.metrics.agent_failed(&error.to_string());
            return Err(FetchError::Error(error.to_string()));
        }
        if self.metrics.agent_responded() {
            self.agent.reconnected();
        }
        match fetched {
            Ok(fetched) if fetched.resources.iter().any(|plan| matches!(plan, Resource::Listener(_))) => {
                Ok(fetched)
            }
            Ok(_) => Err(FetchError::NoPlans("it sent no listener; it is older than 0.2.0, or envoy_gateway_no_default_bind leaves no address".to_owned())),
            Err(error @ ClientError::Status { status: 403 | 404 | 501, .. }) => {
                Err(FetchError::NoPlans(error.to_string()))
            }
            Err(error) => {
                self.metrics.agent_errors.fetch_add(1, Relaxed);
                Err(FetchError::Error(error.to_string()))
            }
        }
    }
}
