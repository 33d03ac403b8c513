//! Reads the objects that a pod's admission depends on.
//!
//! Only list responses are cached. The Namespace is always read afresh, because a stale copy could lack the label that made the API server
//! call the webhook. The pod would then start without its sidecar or its redirection.

use anyhow::{Context as _, Result, bail};
use arc_swap::ArcSwapOption;
use k8s_core::{annotations::Annotations, diagnosis::services::Services, inject::Quotas, install::Install};
use k8s_openapi::api::core::v1::{LimitRange, Namespace, Pod, ResourceQuota, Service, ServiceAccount};
use kube::{Api, api::ListParams};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout, timeout_at};

/// The timeout of a lookup. It is shorter than the API server's webhook timeout, after which `failurePolicy: Ignore` would admit the pod
/// unchanged.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Services are read only for warnings, so they are skipped once an admission has taken this long.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(2);
const SERVICES_MAX: u32 = 200;
const SERVICES_LIFETIME: Duration = Duration::from_secs(5);
/// How long quotas are cached. A stale quota is harmless: the API server rejects a pod that violates the new one, and the pod's controller
/// retries.
const QUOTAS_LIFETIME: Duration = Duration::from_secs(1);

/// Caches the Kubernetes lists of Services and quotas, because fetching them takes longer than the rest of an admission.
#[derive(Default)]
pub(super) struct Cache {
    services: ArcSwapOption<Listing<Arc<Services>>>,
    quotas: ArcSwapOption<Listing<Option<Quotas>>>,
}

struct Listing<T> {
    namespace: String,
    items: T,
    expiry: Instant,
}

/// Looks up Kubernetes objects in the namespace of the pod under admission.
pub(super) struct Lookup<'a> {
    kube: &'a kube::Client,
    cache: &'a Cache,
    namespace: &'a str,
    /// Whether a workload controller owns the pod. Lookups for such pods may use cached Services and quotas, because the pods are created
    /// in bulk and no user reads their admission warnings.
    is_owned: bool,
    started: Instant,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(
        kube: &'a kube::Client,
        cache: &'a Cache,
        namespace: &'a str,
        pod: &Pod,
    ) -> Result<Self> {
        let is_owned = pod.metadata.owner_references.as_ref().is_some_and(|owners| !owners.is_empty());
        Ok(Self { kube, cache, namespace: path_segment(namespace)?, is_owned, started: Instant::now() })
    }

    pub(super) async fn labels(&self) -> Result<BTreeMap<String, String>> {
        let found = bounded(Api::<Namespace>::all(self.kube.clone()).get(self.namespace)).await;
        let found = found.with_context(|| format!("cannot read the namespace {}", self.namespace))?;
        Ok(found.metadata.labels.unwrap_or_default())
    }

    pub(super) async fn service_name(&self, account: Option<&str>) -> Result<Option<String>> {
        let Some(account) = account else { return Ok(None) };
        let api = Api::<ServiceAccount>::namespaced(self.kube.clone(), self.namespace);
        let found = bounded(api.get_opt(path_segment(account)?)).await;
        let found = found.with_context(|| format!("cannot read the ServiceAccount {account}"))?;
        let annotations =
            Annotations(found.as_ref().and_then(|account| account.metadata.annotations.as_ref()));
        Ok(annotations.text("service-name").map(str::to_owned))
    }

    /// Lists the namespace's ResourceQuotas and LimitRanges. A failure is only logged, as the API server enforces them anyway.
    pub(super) async fn quotas(&self) -> Option<Quotas> {
        let read = async {
            let all = ListParams::default();
            let quotas = Api::<ResourceQuota>::namespaced(self.kube.clone(), self.namespace);
            let ranges = Api::<LimitRange>::namespaced(self.kube.clone(), self.namespace);
            let (quotas, ranges) = tokio::try_join!(quotas.list(&all), ranges.list(&all))?;
            Ok(Quotas { quotas: quotas.items, ranges: ranges.items })
        };
        let warn = |error: &anyhow::Error| {
            tracing::warn!(
                namespace = self.namespace,
                "cannot read ResourceQuotas and LimitRanges: {error:#}"
            );
        };
        self.cached(&self.cache.quotas, QUOTAS_LIFETIME, async { bounded(read).await.inspect_err(warn).ok() })
            .await
    }

    /// Returns the first page of Services. A failure is only logged, because the registration controller posts the same warnings as
    /// events.
    pub(super) async fn services(&self, install: &Install) -> Arc<Services> {
        let api = Api::<Service>::namespaced(self.kube.clone(), self.namespace);
        let first = ListParams::default().limit(SERVICES_MAX);
        let read =
            async { anyhow::Ok(timeout_at(self.started + SERVICES_TIMEOUT, api.list(&first)).await??.items) };
        let warn = |error: &anyhow::Error| {
            tracing::warn!(namespace = self.namespace, "cannot read Services: {error:#}");
        };
        let read =
            async { Arc::new(Services::new(install, read.await.inspect_err(warn).unwrap_or_default())) };
        self.cached(&self.cache.services, SERVICES_LIFETIME, read).await
    }

    async fn cached<T: Clone>(
        &self,
        slot: &ArcSwapOption<Listing<T>>,
        lifetime: Duration,
        read: impl Future<Output = T>,
    ) -> T {
        if let Some(listing) = slot.load_full()
            && self.is_owned
            && listing.namespace == self.namespace
            && self.started < listing.expiry
        {
            return listing.items.clone();
        }
        let items = Box::pin(read).await;
        let listing = Listing {
            namespace: self.namespace.to_owned(),
            items: items.clone(),
            expiry: self.started + lifetime,
        };
        slot.store(Some(Arc::new(listing)));
        items
    }
}

async fn bounded<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T> {
    Ok(timeout(TIMEOUT, request).await.context("the API server does not respond")??)
}

/// Checks a name from the request before it becomes part of a URL.
fn path_segment(name: &str) -> Result<&str> {
    let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.len() > 253
        || !name.starts_with(alphanumeric)
        || !name.chars().all(|c| alphanumeric(c) || "-.".contains(c))
    {
        bail!("{name:?} is not a valid Kubernetes name");
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn only_the_pods_of_controllers_share_a_recent_listing_of_their_namespace() {
        let version = Arc::new(AtomicUsize::new(0));
        let current = version.clone();
        let context = crate::fake_api::context(Default::default(), move |_| {
            let name = current.load(Ordering::Relaxed).to_string();
            Some(json!({ "metadata": {}, "items": [{ "metadata": { "name": name } }] }))
        });
        let (cache, mut seen) = (Cache::default(), Vec::new());
        // Put the lookups' start times in the future, so that no request to the API server times out.
        let start = Instant::now() + Duration::from_secs(600);
        // Each case is one lookup. Its last two values are the indexes of the cases that should have fetched its Services and its quotas.
        // The index of an earlier case means a cache hit.
        for (namespace, owners, seconds, services, quotas) in [
            ("a", 1, 0, 0, "0"),
            ("a", 1, 0, 0, "0"),
            ("a", 1, 1, 0, "2"),
            ("a", 1, 5, 3, "3"),
            ("a", 0, 5, 4, "4"),
            ("b", 1, 5, 5, "5"),
        ] {
            let mut pod = Pod::default();
            pod.metadata.owner_references = Some(vec![Default::default(); owners]);
            let mut lookup = Lookup::new(&context.kube, &cache, namespace, &pod).unwrap();
            lookup.started = start + Duration::from_secs(seconds);
            let read = lookup.services(&Install::default()).await;
            seen.push(read.clone());
            assert_eq!(seen.iter().position(|one| Arc::ptr_eq(one, &read)), Some(services));
            assert_eq!(lookup.quotas().await.unwrap().ranges[0].metadata.name.as_deref(), Some(quotas));
            version.fetch_add(1, Ordering::Relaxed);
        }
    }
}
