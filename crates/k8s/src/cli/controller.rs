//! The part of `status` that asks the controller which pods it cannot register, and about the servers' disks.

use super::{
    admin::Admin,
    cluster::{Cluster, PODS},
};
use futures_util::{StreamExt as _, future::ready, stream::FuturesUnordered};
use http::Method;
use k8s_core::{
    diagnosis::{audit::REFUSED_PATH, disks, pods},
    install::Install,
};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use std::collections::BTreeSet;

/// The port of the controller's probes and metrics.
const PORT: u16 = 9445;

/// The UIDs of those pods. `None` if no replica tells them; only the leader does.
pub(super) async fn refused_pods(cluster: &Cluster, install: &Install) -> Option<BTreeSet<String>> {
    read(cluster, install, REFUSED_PATH).await
}

/// The kinds of problems. `None` if no replica knows them, as in a partition.
pub(super) async fn disk_problems(cluster: &Cluster, install: &Install) -> Option<BTreeSet<String>> {
    read(cluster, install, disks::PATH).await
}

/// The list from the first replica that has it.
async fn read(cluster: &Cluster, install: &Install, path: &str) -> Option<BTreeSet<String>> {
    let selector =
        ListParams::default().labels(&format!("component=connect-injector,release={}", install.release));
    let replicas: Vec<Pod> = cluster.list(PODS, Some(&install.namespace), selector).await.ok()?;
    let ask = |pod| async move {
        let response = Admin { cluster, pod, port: PORT }.exchange(Method::GET, path, String::new()).await;
        let (_, body) = response.ok().filter(|(status, _)| status.is_success())?;
        serde_json::from_slice(&body).ok()
    };
    let responses: FuturesUnordered<_> = replicas.iter().filter(|pod| pods::is_ready(pod)).map(ask).collect();
    responses.filter_map(ready).next().await
}
