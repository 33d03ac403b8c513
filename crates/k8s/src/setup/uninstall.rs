//! The post-uninstall job. Removes the finalizers of the remaining custom resources, which would block namespace deletion.
//!
//! The job does nothing while the controller's Deployment exists, because some tools apply Helm hooks together with the release.

use super::{Cluster, retry};
use crate::pages::Pages;
use anyhow::{Context as _, Result, ensure};
use k8s_core::setup::Uninstall;
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use kube::{
    Api, ResourceExt as _,
    api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams},
};
use runtime::{SystemClock, WallClock as _};
use serde_json::json;
use std::time::Duration;

const FINALIZER: &str = "finalizers.consul.hashicorp.com";
const GROUPS: [&str; 2] = ["consul.hashicorp.com", "gateway.networking.k8s.io"];
/// The label selector of the GatewayClass that the controller creates.
const MANAGED_CLASS: &str = "gateway.consul.hashicorp.com/managed=true";
const TIMEOUT: Duration = Duration::from_secs(120);
/// Objects per list request.
const PAGE: u32 = 500;
/// Instructions for manual cleanup. Helm has already deleted the release, so the job cannot be rerun.
const REMEDY: &str = "finalizers may remain; remove each with `kubectl patch KIND NAME --type=merge \
    -p '{\"metadata\":{\"finalizers\":null}}'`, or see \"Uninstall\" in the Helm chart reference";

pub(super) async fn run((cluster, plan): (Cluster, Uninstall)) -> Result<()> {
    clean_up(&cluster, &plan, TIMEOUT).await.context(REMEDY)
}

async fn clean_up(cluster: &Cluster, plan: &Uninstall, limit: Duration) -> Result<()> {
    if retry("reading the controller's Deployment", limit, || is_installed(cluster, plan)).await? {
        tracing::info!("Deployment {} exists, so the finalizers stay", plan.deployment);
        return Ok(());
    }
    let stopped = retry("waiting for the controller to stop", limit, || ensure_stopped(cluster, plan)).await;
    // Proceed even if the controller has not stopped, because the job cannot be rerun. At worst, the controller re-adds the finalizers.
    retry("removing finalizers", limit, || release_all(&cluster.kube)).await?;
    stopped
}

async fn is_installed(cluster: &Cluster, plan: &Uninstall) -> Result<bool> {
    let deployments = Api::<Deployment>::namespaced(cluster.kube.clone(), &cluster.namespace);
    let found = deployments.get_metadata_opt(&plan.deployment).await?;
    Ok(found.is_some_and(|deployment| deployment.metadata.deletion_timestamp.is_none()))
}

async fn ensure_stopped(cluster: &Cluster, plan: &Uninstall) -> Result<()> {
    let live =
        ListParams::default().labels(&plan.selector).fields("status.phase!=Failed,status.phase!=Succeeded");
    let pods = Api::<Pod>::namespaced(cluster.kube.clone(), &cluster.namespace).list_metadata(&live).await?;
    // Treat a pod as stopped once its deletion timestamp has passed, because a pod on a lost node is never removed. Even if such a pod
    // still runs, it lost its permissions when the release was deleted.
    let now = SystemClock.unix_ms().cast_signed();
    let running = pods.iter().filter(|pod| {
        pod.metadata.deletion_timestamp.as_ref().is_none_or(|end| end.0.as_millisecond() > now)
    });
    let names: Vec<_> = running.map(|pod| pod.name_any()).collect();
    ensure!(names.is_empty(), "these pods are still running: {}", names.join(", "));
    Ok(())
}

/// Removes the finalizers of all kinds. A failure for one kind, such as an unreachable webhook, does not block the others.
async fn release_all(kube: &kube::Client) -> Result<()> {
    let mut outcome = Ok(());
    let served = kube.list_api_groups().await?.groups;
    for group in served.iter().filter(|group| GROUPS.contains(&group.name.as_str())) {
        for (resource, _) in kube::discovery::group(kube, &group.name).await?.resources_by_stability() {
            outcome = outcome.and(release(kube, &resource).await.with_context(|| resource.plural.clone()));
        }
    }
    outcome
}

/// Removes the finalizer from all objects of a kind.
async fn release(kube: &kube::Client, resource: &ApiResource) -> Result<()> {
    let all = Api::<DynamicObject>::all_with(kube.clone(), resource);
    let mut pages = Pages::new(ListParams::default(), PAGE);
    while let Some(page) = pages.next(&all).await? {
        for object in page.iter().filter(|object| object.finalizers().iter().any(|f| f == FINALIZER)) {
            let others: Vec<_> = object.finalizers().iter().filter(|f| *f != FINALIZER).collect();
            let patch =
                json!({ "metadata": { "finalizers": others, "resourceVersion": object.resource_version() } });
            let api = object
                .namespace()
                .map_or_else(|| all.clone(), |ns| Api::namespaced_with(kube.clone(), &ns, resource));
            missing_is_done(
                api.patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await,
            )?;
            tracing::info!("removed the finalizer of {} {}", resource.kind, object.name_any());
        }
    }
    if resource.kind == "GatewayClass" {
        for class in all.list(&ListParams::default().labels(MANAGED_CLASS)).await? {
            missing_is_done(all.delete(&class.name_any(), &DeleteParams::default()).await)?;
        }
    }
    Ok(())
}

fn missing_is_done<T>(outcome: kube::Result<T>) -> Result<()> {
    match outcome {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fake_api, setup::Secrets};
    use k8s_core::install::Install;
    use parking_lot::Mutex;
    use std::sync::Arc;

    const PAST: &str = "2001-01-01T00:00:00Z";

    /// Runs the uninstall job in a fake cluster with one controller pod. Returns the job's error and the kinds that it patched.
    async fn uninstall(
        grace_end: Option<&'static str>,
        failing: &'static str,
    ) -> (Option<String>, Vec<String>) {
        let patched = Arc::new(Mutex::new(Vec::new()));
        let log = patched.clone();
        let context = fake_api::context(Install::default(), move |uri| {
            let list = |metadata| json!({ "metadata": {}, "items": [{ "metadata": metadata }] });
            let kind = |name| json!({ "name": name, "kind": name, "namespaced": false, "verbs": ["list"] });
            let version = "consul.hashicorp.com/v1";
            Some(match uri.path().split('/').collect::<Vec<_>>()[..] {
                [.., "deployments", _] => json!({ "metadata": { "deletionTimestamp": PAST } }),
                [.., "pods"] => list(json!({ "name": "controller-1", "deletionTimestamp": grace_end })),
                [.., "apis"] => {
                    json!({ "groups": [{ "name": GROUPS[0], "versions": [{ "groupVersion": version, "version": "v1" }] }] })
                }
                [.., "v1"] => json!({ "groupVersion": version, "resources": [kind("a"), kind("b")] }),
                [.., "v1", _] => list(json!({ "name": "held", "finalizers": [FINALIZER] })),
                [.., plural, "held"] if plural != failing => {
                    log.lock().push(plural.to_owned());
                    json!({ "metadata": {} })
                }
                _ => return None,
            })
        });
        let secrets = Secrets::new(context.kube.clone(), "consul", [].into());
        let cluster =
            Cluster { kube: context.kube, namespace: "consul".into(), secrets, tasks: context.tasks };
        let plan = Uninstall { deployment: "controller".into(), selector: "app=consul".into() };
        let error = clean_up(&cluster, &plan, Duration::ZERO).await.err();
        let mut patched = patched.lock().clone();
        patched.sort();
        (error.map(|error| format!("{error:#}")), patched)
    }

    #[tokio::test]
    async fn a_pod_is_awaited_only_until_its_grace_period_ends() {
        assert_eq!(uninstall(Some(PAST), "").await, (None, vec!["a".into(), "b".into()]));
        for grace_end in [None, Some("2999-01-01T00:00:00Z")] {
            let (error, patched) = uninstall(grace_end, "").await;
            assert!(error.unwrap().ends_with("still running: controller-1"));
            assert_eq!(patched, ["a", "b"]);
        }
    }

    #[tokio::test]
    async fn a_kind_that_fails_holds_back_no_other() {
        for (failing, other) in [("a", "b"), ("b", "a")] {
            let (error, patched) = uninstall(Some(PAST), failing).await;
            assert!(error.unwrap().starts_with(&format!("removing finalizers: {failing}:")));
            assert_eq!(patched, [other]);
        }
    }
}
