//! Discovers the kinds and versions that the cluster serves, and caches their objects.

use crate::{
    consul::TIMEOUT,
    watch_cache::{self, Backoff, Config, Update},
};
use anyhow::{Context as _, Result, bail};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream, SelectAll},
};
use k8s_core::gateway_api::{Key, Kind, MANAGED_LABEL, Object, Snapshot};
use kube::{
    Api, Client, ResourceExt as _,
    api::{ApiResource, DynamicObject, GroupVersionKind, TypeMeta},
};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::timeout;

type Updates = SelectAll<BoxStream<'static, (Kind, Update<Arc<Object>>)>>;

/// A Kubernetes client, with the kinds and versions that API discovery found.
pub(super) struct Cluster {
    client: Client,
    /// The served API version of each kind. Empty if the Gateway API is not installed.
    versions: BTreeMap<Kind, &'static str>,
}

/// The controller watches nothing unless the cluster serves these kinds.
const REQUIRED: [Kind; 2] = [Kind::Gateway, Kind::GatewayClass];

fn resource(kind: Kind, version: &str) -> ApiResource {
    let gvk = GroupVersionKind::gvk(kind.group(), version, &kind.to_string());
    ApiResource::from_gvk_with_plural(&gvk, &kind.plural())
}

impl Cluster {
    pub(super) async fn discover(client: &Client) -> Result<Self> {
        let mut cluster = Self { client: client.clone(), versions: BTreeMap::new() };
        if cluster.has_gateway_api().await? {
            for kind in Kind::ALL {
                let version = cluster.served_version(kind).await?;
                cluster.versions.extend(version.map(|version| (kind, version)));
            }
        }
        Ok(cluster)
    }

    /// Whether the discovered kinds are out of date.
    /// Checks for newly served kinds and, with `all`, also for removed kinds and changed versions.
    pub(super) async fn is_outdated(&self, all: bool) -> Result<bool> {
        if self.versions.is_empty() {
            return self.has_gateway_api().await;
        }
        for kind in Kind::ALL.into_iter().filter(|kind| all || !self.serves(*kind)) {
            if self.served_version(kind).await? != self.versions.get(&kind).copied() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_gateway_api(&self) -> Result<bool> {
        for kind in REQUIRED {
            if self.served_version(kind).await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Finds a kind's served version by listing one object. The discovery API is unreliable here: a starting API server may silently omit a
    /// CRD from it, whereas a list request returns an error.
    async fn served_version(&self, kind: Kind) -> Result<Option<&'static str>> {
        if !kind.is_custom() {
            return Ok(kind.versions().first().copied());
        }
        for version in kind.versions() {
            let path = format!("/apis/{}/{version}/{}", kind.group(), kind.plural());
            let request = http::Request::get(format!("{path}?limit=1")).body(Vec::new().into())?;
            let response = timeout(TIMEOUT, self.client.send(request)).await.with_context(|| path.clone())?;
            match response.with_context(|| path.clone())?.status() {
                http::StatusCode::OK => return Ok(Some(version)),
                http::StatusCode::NOT_FOUND => {}
                status => bail!("{path}: {status}"),
            }
        }
        Ok(None)
    }

    pub(super) fn serves(&self, kind: Kind) -> bool {
        self.versions.contains_key(&kind)
    }

    pub(super) fn resource(&self, kind: Kind) -> ApiResource {
        resource(kind, self.versions.get(&kind).unwrap_or(&"v1"))
    }

    /// An API handle for `kind` in `namespace`, or cluster-wide if `namespace` is empty.
    pub(super) fn api(&self, kind: Kind, namespace: &str) -> Api<DynamicObject> {
        match namespace {
            "" => Api::all_with(self.client.clone(), &self.resource(kind)),
            _ => Api::namespaced_with(self.client.clone(), namespace, &self.resource(kind)),
        }
    }

    /// Watches every served kind. The cache changes only while the stream is polled.
    pub(super) fn watch(&self) -> (Cache, Updates) {
        let cache = Cache(self.versions.keys().map(|kind| (*kind, watch_cache::Cache::default())).collect());
        let updates = stream::select_all(cache.0.iter().map(|(&kind, objects)| {
            let config = match kind {
                Kind::Secret => Config::default().fields("type=kubernetes.io/tls"),
                Kind::Deployment | Kind::ServiceAccount => Config::default().labels(MANAGED_LABEL),
                _ => Config::default(),
            };
            let api_version = self.resource(kind).api_version;
            let reduce = move |object| read(kind, &api_version, object);
            let updates = objects.watch(self.api(kind, ""), config, Backoff::Default, reduce);
            updates.map(move |update| (kind, update)).boxed()
        }));
        (cache, updates)
    }
}

pub(super) fn read(kind: Kind, api_version: &str, mut object: DynamicObject) -> Arc<Object> {
    // List items may lack `apiVersion` and `kind`, which owner references need.
    object.types = Some(TypeMeta { api_version: api_version.to_owned(), kind: kind.to_string() });
    object.metadata.managed_fields = None;
    let key = Key::new(kind, &object.namespace().unwrap_or_default(), &object.name_any());
    let object = Object::decode(key, json!(object));
    // Log the error, because some kinds have no status to report it in.
    if let Some(error) = object.error() {
        tracing::warn!("malformed {error}");
    }
    Arc::new(object)
}

/// The watched objects of each served kind.
pub(super) struct Cache(BTreeMap<Kind, watch_cache::Cache<Arc<Object>>>);

impl Cache {
    /// Whether every kind has been listed. Reconciliation must wait for this.
    pub(super) fn is_complete(&self) -> bool {
        self.0.values().all(watch_cache::Cache::is_listed)
    }

    /// Snapshots the cached objects for one reconciliation.
    pub(super) fn snapshot(&self) -> Snapshot {
        let objects = self.0.values().filter_map(watch_cache::Cache::all).flatten();
        Snapshot {
            served: self.0.keys().copied().collect(),
            objects: objects.map(|object| (object.key.clone(), object)).collect(),
            ..Snapshot::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::runtime::watcher::Event;

    #[test]
    fn objects_are_replaced_only_by_a_complete_list() {
        let cache = Cache([(Kind::Gateway, watch_cache::Cache::default())].into());
        let mut writer = cache.0[&Kind::Gateway].writer();
        let mut update = |event| {
            writer
                .apply(event, |object| read(Kind::Gateway, "v1", object))
                .is_some_and(|update| update.is_change())
        };
        let gateway = |name| DynamicObject::new(name, &resource(Kind::Gateway, "v1"));
        let names = || cache.snapshot().objects.into_keys().map(|key| key.name).collect::<Vec<_>>();
        for (name, before) in [("old", vec![]), ("new", vec!["old"])] {
            update(Event::Init);
            update(Event::InitApply(gateway(name)));
            assert_eq!(names(), before);
            assert_eq!(cache.is_complete(), !before.is_empty());
            update(Event::InitDone);
            assert_eq!(names(), [name]);
        }
        assert!(!update(Event::Apply(gateway("new"))));
    }
}
