//! A cache of the namespace labels that injection reads.

use super::resource;
use crate::watch_cache::{Backoff, Cache, Config, Update};
use anyhow::{Result, bail};
use futures_util::StreamExt as _;
use k8s_core::inject::NAMESPACE_LABELS;
use kube::{Api, api::DynamicObject};
use std::collections::BTreeMap;

type Labels = BTreeMap<String, String>;

pub(super) struct Namespaces {
    api: Api<DynamicObject>,
    labels: Cache<Labels>,
}

impl Namespaces {
    pub(super) fn new(kube: kube::Client) -> Self {
        Self { api: Api::all_with(kube, &resource("", "Namespace")), labels: Cache::default() }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.labels.is_listed()
    }

    /// The labels of a namespace. One that is too new for the cache is fetched.
    pub(super) async fn labels(&self, name: &str) -> Result<Labels> {
        match self.labels.get(None, name) {
            Some(labels) => Ok(labels),
            None => Ok(relevant(self.api.get(name).await?)),
        }
    }

    /// Keeps the cache current.
    pub(super) async fn watch(&self) -> Result<()> {
        let mut updates = self.labels.watch(self.api.clone(), Config::default(), Backoff::Default, relevant);
        while let Some(update) = updates.next().await {
            if let Update::Failed(error) = update {
                tracing::warn!(%error, "cannot watch namespaces");
            }
        }
        bail!("the watch of namespaces ended")
    }
}

fn relevant(namespace: DynamicObject) -> Labels {
    let mut labels = namespace.metadata.labels.unwrap_or_default();
    labels.retain(|key, _| NAMESPACE_LABELS.contains(&key.as_str()));
    labels
}
