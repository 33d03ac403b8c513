//! Publishes the servers' CA bundle as a ConfigMap in each namespace whose pods mount it.
//!
//! Writing the current bundle is always safe, so this task does not wait for the watches' initial lists or for the servers.

use crate::{ca_file, component::Context, pages::Pages};
use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, future::ready, stream};
use k8s_core::{registration::Cluster, sidecar::CA_BUNDLE_KEY};
use k8s_openapi::{
    api::{admissionregistration::v1::MutatingWebhookConfiguration, core::v1::ConfigMap},
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference},
};
use kube::{
    Api, Resource as _, ResourceExt as _,
    api::{ListParams, Patch, PatchParams},
};
use parking_lot::Mutex;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep};
use types::Str;

/// The interval for polling the CA file and the namespaces. It is short because a namespace's first gateway pod waits for the ConfigMap.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often edited or deleted ConfigMaps are restored.
const REPAIR_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const PAGE_SIZE: u32 = 500;
const CONCURRENCY: usize = 8;

/// Maintains the CA bundle ConfigMaps until cancelled. Returns at once if the release has no CA file.
pub(super) async fn run(context: &Context, cluster: &Mutex<Cluster>) {
    let Some(path) = context.install.servers.ca_path() else { return };
    let name = context.install.ca_bundle_name();
    let (mut attempted, mut due) = ((None, BTreeSet::new()), Instant::now());
    loop {
        let (pem, namespaces) = (ca_file::read(path), cluster.lock().namespaces_with_ca_bundle(&name));
        let is_new = pem.as_ref().ok() != attempted.0.as_ref() || !namespaces.is_subset(&attempted.1);
        attempted = (pem.as_ref().ok().cloned(), namespaces.clone());
        if is_new || Instant::now() >= due {
            let outcome = async { publish(context, &pem?, namespaces).await }.await;
            due = Instant::now() + if outcome.is_ok() { REPAIR_INTERVAL } else { RETRY_INTERVAL };
            if let Err(error) = outcome {
                tracing::warn!("cannot publish the CA bundle; retrying: {error:#}");
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Writes the CA bundle ConfigMap in each of `namespaces`. Also updates outdated copies in other namespaces, because a future pod could
/// mount them.
async fn publish(context: &Context, pem: &str, mut namespaces: BTreeSet<Str>) -> Result<()> {
    let (name, owner) = (context.install.ca_bundle_name(), owner(context).await?);
    // If listing the ConfigMaps fails, the up-to-date ones are rewritten too, which is harmless.
    let listed = compare(context, pem, &owner, &mut namespaces).await;
    let wanted = ConfigMap {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some([(CA_BUNDLE_KEY.to_owned(), pem.to_owned())].into()),
        ..ConfigMap::default()
    };
    let (name, params, patch) = (&name, &PatchParams::apply("praetor-k8s").force(), &Patch::Apply(&wanted));
    let writes = stream::iter(namespaces).map(|namespace| async move {
        let outcome =
            Api::<ConfigMap>::namespaced(context.kube.clone(), &namespace).patch(name, params, patch).await;
        match &outcome {
            Ok(_) => tracing::info!(%namespace, "published the CA bundle"),
            Err(error) => tracing::warn!(%namespace, %error, "cannot write the ConfigMap {name}"),
        }
        outcome.is_ok()
    });
    let failures = writes.buffer_unordered(CONCURRENCY).filter(|written| ready(!written)).count().await;
    ensure!(failures == 0, "{failures} of the ConfigMaps {name} could not be written");
    listed
}

/// Returns the owner reference for the ConfigMaps, which points to the webhook configuration. Uninstalling the release then deletes them,
/// so a reinstall with another CA finds no stale bundle.
async fn owner(context: &Context) -> Result<OwnerReference> {
    let name = format!("{}-connect-injector", context.install.full_name);
    let webhook = Api::<MutatingWebhookConfiguration>::all(context.kube.clone()).get(&name).await;
    let webhook = webhook.with_context(|| format!("reading the MutatingWebhookConfiguration {name}"))?;
    webhook.owner_ref(&()).with_context(|| format!("the MutatingWebhookConfiguration {name} has no UID"))
}

/// Narrows `namespaces` to those that need a write. Also adds any other namespace that has an outdated bundle of this release.
async fn compare(
    context: &Context,
    pem: &str,
    owner: &OwnerReference,
    namespaces: &mut BTreeSet<Str>,
) -> Result<()> {
    let named = ListParams::default().fields(&format!("metadata.name={}", context.install.ca_bundle_name()));
    let (api, mut pages) = (Api::<ConfigMap>::all(context.kube.clone()), Pages::new(named, PAGE_SIZE));
    while let Some(page) = pages.next(&api).await? {
        for map in page {
            let namespace = Str::new(map.namespace().unwrap_or_default());
            if map.data.as_ref().and_then(|data| data.get(CA_BUNDLE_KEY)).is_some_and(|found| found == pem) {
                namespaces.remove(&namespace);
            } else if map.owner_references().iter().any(|found| found.uid == owner.uid) {
                namespaces.insert(namespace);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_api;
    use k8s_core::install::Install;
    use serde_json::{Value, json};
    use std::sync::Arc;

    /// Publishes the CA bundle for pods in the namespaces `denied`, `new` and `same`, and returns the namespaces that were written to.
    /// `existing` is the fake API server's response to listing ConfigMaps.
    async fn written(existing: Option<Value>) -> Vec<String> {
        let writes = Arc::new(Mutex::new(Vec::new()));
        let seen = writes.clone();
        let context = fake_api::context(Install::default(), move |uri| {
            match uri.path().split('/').collect::<Vec<_>>()[..] {
                [.., "mutatingwebhookconfigurations", name] => {
                    Some(json!({ "metadata": { "name": name, "uid": "own" } }))
                }
                [.., "v1", "configmaps"] => existing.clone(),
                [.., namespace, "configmaps", _] => {
                    seen.lock().push(namespace.to_owned());
                    (namespace != "denied").then(|| json!({}))
                }
                _ => None,
            }
        });
        let error =
            publish(&context, "new", ["denied", "new", "same"].map(Str::new).into()).await.unwrap_err();
        assert!(error.to_string().starts_with("1 of the ConfigMaps"), "{error}");
        let mut writes = writes.lock().clone();
        writes.sort();
        writes
    }

    #[tokio::test]
    async fn neither_a_failed_list_nor_a_failed_write_holds_up_the_other_namespaces() {
        let map = |namespace, pem, owner| {
            let owners = json!([{ "apiVersion": "", "kind": "", "name": "", "uid": owner }]);
            json!({ "metadata": { "namespace": namespace, "ownerReferences": owners }, "data": { CA_BUNDLE_KEY: pem } })
        };
        let maps = [map("same", "new", "own"), map("idle", "old", "own"), map("foreign", "old", "other")];
        assert_eq!(written(Some(json!({ "metadata": {}, "items": maps }))).await, ["denied", "idle", "new"]);
        assert_eq!(written(None).await, ["denied", "new", "same"]);
    }
}
