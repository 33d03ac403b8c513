//! Reads the state of a CustomResourceDefinition.

use crate::consul::TIMEOUT;
use anyhow::Result;
use k8s_core::crd::Crd;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use tokio::time::timeout;

/// Reads a CRD directly from the API server, because a cached copy could predate an object's deletion. Logs failures.
pub(crate) async fn read(kube: &kube::Client, group: &str, plural: &str) -> Crd {
    let kind = GroupVersionKind::gvk("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let api = Api::<DynamicObject>::all_with(kube.clone(), &ApiResource::from_gvk(&kind));
    let name = format!("{plural}.{group}");
    let found: Result<_> = async { Ok(timeout(TIMEOUT, api.get_metadata_opt(&name)).await??) }.await;
    match found {
        Ok(found) => Crd::of(found.as_ref().map(|crd| &crd.metadata)),
        Err(error) => {
            tracing::warn!("deletions of {plural} wait until the CRD {name} can be read: {error:#}");
            Crd::Unknown
        }
    }
}
