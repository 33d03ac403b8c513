//! Compares a change with the pods that are running.

use super::Cluster;
use crate::pages::Pages;
use anyhow::{Result, ensure};
use k8s_core::setup::stages::{Agent, Change, refusal};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt as _, api::ListParams};
use std::collections::BTreeSet;

/// The job has little memory.
const PAGE: u32 = 50;

async fn pods<T>(api: Api<Pod>, params: ListParams, keep: impl Fn(&Pod) -> Option<T>) -> Result<Vec<T>> {
    let (mut pages, mut kept) = (Pages::new(params, PAGE), Vec::new());
    while let Some(page) = pages.next(&api).await? {
        kept.extend(page.iter().filter_map(&keep));
    }
    Ok(kept)
}

pub(super) async fn check(cluster: &Cluster, change: &Change) -> Result<()> {
    let own = Api::namespaced(cluster.kube.clone(), &cluster.namespace);
    let agents = pods(own, ListParams::default().labels(&change.selector), Agent::of).await?;
    let mut obstacles = BTreeSet::from_iter(change.obstacles(&agents));
    if let Some(demands) = change.demands(&agents) {
        let name = |pod: &Pod| format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
        let cut_off = |pod: &Pod| change.cuts_off(demands, pod).then(|| name(pod));
        let names = pods(Api::all(cluster.kube.clone()), ListParams::default(), cut_off).await?;
        obstacles.extend(demands.obstacles(&agents, names));
    }
    ensure!(obstacles.is_empty(), refusal(&obstacles));
    Ok(())
}
