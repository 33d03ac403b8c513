//! The job after an uninstall. The custom resources stay, and their finalizers would block the deletion of their namespaces.
//!
//! It does nothing while the controller's Deployment exists, so a tool that applies the hook with the release does no harm.

use super::{Cluster, retry};
use crate::pages::Pages;
use anyhow::{Context as _, Result, ensure};
use k8s_core::setup::Uninstall;
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Pod};
use kube::{
    Api, ResourceExt as _,
    api::{ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams},
};
use serde_json::json;
use std::time::Duration;

const FINALIZER: &str = "finalizers.consul.hashicorp.com";
const GROUPS: [&str; 2] = ["consul.hashicorp.com", "gateway.networking.k8s.io"];
/// Selects the GatewayClass that the controller creates.
const MANAGED_CLASS: &str = "gateway.consul.hashicorp.com/managed=true";
/// The limit of each step.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Objects per list request.
const PAGE: u32 = 500;

pub(super) async fn run((cluster, plan): (Cluster, Uninstall)) -> Result<()> {
    if retry("reading the controller's Deployment", TIMEOUT, || is_installed(&cluster, &plan)).await? {
        tracing::info!("Deployment {} exists, so the finalizers stay", plan.deployment);
        return Ok(());
    }
    retry("waiting for the controller to stop", TIMEOUT, || ensure_stopped(&cluster, &plan)).await?;
    retry("removing finalizers", TIMEOUT, || async {
        let served = cluster.kube.list_api_groups().await?.groups;
        for group in served.iter().filter(|group| GROUPS.contains(&group.name.as_str())) {
            for (resource, _) in
                kube::discovery::group(&cluster.kube, &group.name).await?.resources_by_stability()
            {
                release(&cluster.kube, &resource).await.with_context(|| resource.plural.clone())?;
            }
        }
        Ok(())
    })
    .await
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
    ensure!(pods.items.is_empty(), "{} of its pods are still running", pods.items.len());
    Ok(())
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
