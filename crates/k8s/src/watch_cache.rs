//! The watch cache of all controllers, built on the store of `kube::runtime::reflector`.
//!
//! A cache exposes only complete lists: nothing before the initial list, and the previous list during a relist. A cache miss
//! therefore means that the object does not exist. Objects are reduced to the fields that their controller reads.

use crate::kubernetes::WATCH_SECONDS;
use futures_util::{StreamExt as _, future::ready, stream::BoxStream};
use kube::{
    Api, Resource,
    runtime::{
        WatchStreamExt as _,
        reflector::{Lookup, ObjectRef, Store, store},
        watcher::{self, Event, watcher},
    },
};
use serde::de::DeserializeOwned;
use std::{
    borrow::Cow,
    fmt::Debug,
    sync::{Arc, OnceLock},
};

pub(crate) use watcher::Config;

#[derive(Debug)]
pub(crate) enum Update<T> {
    /// A full list has replaced the cache's contents. `previous` holds the objects cached before.
    Listed { previous: Vec<T> },
    /// An object was created, modified or deleted. `old` and `new` may be equal.
    Changed { old: Option<T>, new: Option<T> },
    /// The watch failed and will retry. The cache is unchanged.
    Failed(watcher::Error),
}

impl<T: PartialEq> Update<T> {
    pub(crate) fn is_change(&self) -> bool {
        match self {
            Self::Listed { .. } => true,
            Self::Changed { old, new } => old != new,
            Self::Failed(_) => false,
        }
    }
}

/// Selects the backoff after [`Update::Failed`].
#[derive(Clone, Copy)]
pub(crate) enum Backoff {
    /// The watch backs off, for up to about 30 s.
    Default,
    /// The caller must back off before polling the stream again.
    ByCaller,
}

/// The objects of one kind, each reduced to a `T`. Clones share the same store.
#[derive(Clone)]
pub(crate) struct Cache<T: 'static>(Arc<OnceLock<Store<Entry<T>>>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + Sync> Cache<T> {
    /// Fills this cache while the stream is polled. The stream never ends. A cache can be watched only once.
    pub(crate) fn watch<K>(
        &self,
        api: Api<K>,
        config: Config,
        backoff: Backoff,
        reduce: impl Fn(K) -> T + Send + 'static,
    ) -> BoxStream<'static, Update<T>>
    where
        K: Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let events = watcher(api, config.timeout(WATCH_SECONDS));
        let events = match backoff {
            Backoff::Default => events.default_backoff().boxed(),
            Backoff::ByCaller => events.boxed(),
        };
        let mut writer = self.writer();
        let update = move |event| match event {
            Ok(event) => writer.apply(event, &reduce),
            Err(error) => Some(Update::Failed(error)),
        };
        events.map(update).filter_map(ready).boxed()
    }

    /// Returns the writer through which [`Self::watch`] applies its events.
    pub(crate) fn writer(&self) -> Writer<T> {
        Writer { store: store::Writer::default(), cache: self.clone() }
    }

    /// Whether the watch has completed its initial list.
    pub(crate) fn is_listed(&self) -> bool {
        self.0.get().is_some()
    }

    /// Looks up a cached object. `namespace` is `None` for a cluster-scoped kind.
    pub(crate) fn get(&self, namespace: Option<&str>, name: &str) -> Option<T> {
        let mut key = ObjectRef::new(name);
        key.namespace = namespace.map(str::to_owned);
        Some(self.0.get()?.get(&key)?.value.clone())
    }

    /// All objects, sorted by namespace and name. `None` until the first list is complete.
    pub(crate) fn all(&self) -> Option<Vec<T>> {
        self.select(|_| true)
    }

    /// Like [`Self::all`], filtered by `wanted`.
    pub(crate) fn select(&self, wanted: impl Fn(&T) -> bool) -> Option<Vec<T>> {
        let mut entries = self.0.get()?.state_filter(|entry| wanted(&entry.value));
        entries.sort_unstable_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Some(entries.iter().map(|entry| entry.value.clone()).collect())
    }
}

pub(crate) struct Writer<T: Clone + 'static> {
    store: store::Writer<Entry<T>>,
    cache: Cache<T>,
}

impl<T: Clone + Send + Sync> Writer<T> {
    /// Applies an event. Returns `None` while a list is in progress.
    pub(crate) fn apply<K: Resource>(
        &mut self,
        event: Event<K>,
        reduce: impl Fn(K) -> T,
    ) -> Option<Update<T>> {
        let entry = |object: K| {
            let meta = object.meta();
            let (namespace, name) = (meta.namespace.clone(), meta.name.clone().unwrap_or_default());
            Entry { namespace, name, value: reduce(object) }
        };
        let stored = |entry: &Entry<T>| self.cache.get(entry.namespace.as_deref(), &entry.name);
        let (event, update) = match event {
            Event::Init => (Event::Init, None),
            Event::InitApply(object) => (Event::InitApply(entry(object)), None),
            Event::InitDone => {
                (Event::InitDone, Some(Update::Listed { previous: self.cache.all().unwrap_or_default() }))
            }
            Event::Apply(object) => {
                let entry = entry(object);
                let update = Update::Changed { old: stored(&entry), new: Some(entry.value.clone()) };
                (Event::Apply(entry), Some(update))
            }
            Event::Delete(object) => {
                let entry = entry(object);
                let update = Update::Changed { old: stored(&entry), new: None };
                (Event::Delete(entry), Some(update))
            }
        };
        self.store.apply_watcher_event(&event);
        if matches!(event, Event::InitDone) {
            self.cache.0.get_or_init(|| self.store.as_reader());
        }
        update
    }
}

/// Whether a watch failed because the API server does not serve its kind.
pub(crate) fn is_not_installed(error: &watcher::Error) -> bool {
    use watcher::Error::{InitialListFailed, WatchError, WatchStartFailed};
    matches!(
        error,
        InitialListFailed(kube::Error::Api(status)) | WatchStartFailed(kube::Error::Api(status)) | WatchError(status)
            if status.code == 404
    )
}

/// The cached projection of a Kubernetes object, keyed by namespace and name.
#[derive(Clone)]
struct Entry<T> {
    namespace: Option<String>,
    name: String,
    value: T,
}

/// Only the namespace and name matter for lookups, because each reflector store holds a single kind.
impl<T> Lookup for Entry<T> {
    type DynamicType = ();

    fn kind((): &()) -> Cow<'_, str> {
        Cow::default()
    }
    fn group((): &()) -> Cow<'_, str> {
        Cow::default()
    }
    fn version((): &()) -> Cow<'_, str> {
        Cow::default()
    }
    fn plural((): &()) -> Cow<'_, str> {
        Cow::default()
    }
    fn name(&self) -> Option<Cow<'_, str>> {
        Some(Cow::Borrowed(&self.name))
    }
    fn namespace(&self) -> Option<Cow<'_, str>> {
        self.namespace.as_deref().map(Cow::Borrowed)
    }
    fn resource_version(&self) -> Option<Cow<'_, str>> {
        None
    }
    fn uid(&self) -> Option<Cow<'_, str>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Secret;

    /// Builds the Secret at `path` (`NAMESPACE/NAME`) whose cached projection is `value`.
    fn secret(path: &str, value: &str) -> Secret {
        let (namespace, name) = path.split_once('/').unwrap();
        let metadata = serde_json::json!({ "namespace": namespace, "name": name });
        Secret {
            metadata: serde_json::from_value(metadata).unwrap(),
            type_: Some(value.to_owned()),
            ..Secret::default()
        }
    }

    fn reduce(secret: Secret) -> String {
        secret.type_.unwrap()
    }

    #[test]
    fn only_complete_lists_are_visible() {
        let cache = Cache::default();
        let mut writer = cache.writer();
        let mut apply = |event| writer.apply(event, reduce);
        // The first list is interrupted before it completes.
        for event in [
            Event::Init,
            Event::InitApply(secret("a/gone", "gone")),
            Event::Init,
            Event::InitApply(secret("b/x", "2")),
            Event::InitApply(secret("a/y", "1")),
        ] {
            assert!(apply(event).is_none());
            assert_eq!((cache.is_listed(), cache.all(), cache.get(Some("b"), "x")), (false, None, None));
        }
        assert!(matches!(apply(Event::InitDone), Some(Update::Listed { previous }) if previous.is_empty()));
        assert_eq!(cache.all().unwrap(), ["1", "2"]);

        apply(Event::Init);
        apply(Event::InitApply(secret("b/x", "3")));
        assert_eq!(cache.all().unwrap(), ["1", "2"]);
        assert!(
            matches!(apply(Event::InitDone), Some(Update::Listed { previous }) if previous == ["1", "2"])
        );
        assert_eq!(cache.all().unwrap(), ["3"]);
    }

    #[test]
    fn a_change_reports_the_old_and_the_new_value() {
        let cache = Cache::default();
        let mut writer = cache.writer();
        writer.apply(Event::InitDone, reduce);
        for (event, before, after) in [
            (Event::Apply(secret("a/x", "1")), None, Some("1")),
            (Event::Apply(secret("a/x", "1")), Some("1"), Some("1")),
            (Event::Apply(secret("a/x", "2")), Some("1"), Some("2")),
            (Event::Delete(secret("a/x", "3")), Some("2"), None),
        ] {
            let update = writer.apply(event, reduce).unwrap();
            assert_eq!(update.is_change(), before != after);
            assert!(
                matches!(update, Update::Changed { old, new } if (old.as_deref(), new.as_deref()) == (before, after))
            );
            assert_eq!((cache.get(Some("a"), "x").as_deref(), cache.get(Some("b"), "x")), (after, None));
        }
    }
}
