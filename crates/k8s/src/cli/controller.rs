//! Queries the controller for rejected pods and the problems of the datacenter, for `status`.

use super::{
    admin::Admin,
    cluster::{Cluster, PODS},
};
use futures_util::{StreamExt as _, future::ready, stream::FuturesUnordered};
use http::Method;
use k8s_core::{
    diagnosis::{audit::REFUSED_PATH, datacenter, disks, pods},
    install::Install,
};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// The port of the controller's probes and metrics.
const PORT: u16 = 9445;

/// Returns the UIDs of the pods that cannot be registered. Only the leader reports them; `None` if no replica does.
pub(super) async fn refused_pods(cluster: &Cluster, install: &Install) -> Option<BTreeSet<String>> {
    read(cluster, install, REFUSED_PATH).await
}

/// Returns the kinds of server disk problems. `None` if no replica reports them, as in an admin partition.
pub(super) async fn disk_problems(cluster: &Cluster, install: &Install) -> Option<BTreeSet<String>> {
    read(cluster, install, disks::PATH).await
}

/// Returns the findings of `praetor doctor`. `None` if no replica can ask the servers.
pub(super) async fn datacenter(cluster: &Cluster, install: &Install) -> Option<datacenter::Summary> {
    read(cluster, install, datacenter::PATH).await
}

/// Requests `path` from all ready replicas, and returns the first successful response.
async fn read<T: DeserializeOwned>(cluster: &Cluster, install: &Install, path: &str) -> Option<T> {
    let selector =
        ListParams::default().labels(&format!("component=connect-injector,release={}", install.release));
    let replicas: Vec<Pod> = cluster.list(PODS, Some(&install.namespace), selector).await.ok()?;
    let request = |pod| async move {
        let response = Admin { cluster, pod, port: PORT }.exchange(Method::GET, path, String::new()).await;
        let (_, body) = response.ok().filter(|(status, _)| status.is_success())?;
        serde_json::from_slice(&body).ok()
    };
    let responses: FuturesUnordered<_> =
        replicas.iter().filter(|pod| pods::is_ready(pod)).map(request).collect();
    responses.filter_map(ready).next().await
}
