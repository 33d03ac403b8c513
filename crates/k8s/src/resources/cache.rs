//! The watch cache of translated custom resources, and the queue of pending reconciliations.

use super::{backoff, objects};
use crate::{
    component::Context,
    watch_cache::{self, Backoff, Config, Update, is_not_installed},
};
use futures_util::StreamExt;
use k8s_core::resources::{History, KINDS, Kind, REGISTRATION, Resource, TERMINATING_GATEWAY};
use kube::api::DynamicObject;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    sync::Arc,
};
use tokio::{sync::Notify, time::sleep};
use types::names::DEFAULT;

/// The unit of reconciliation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The config entries of one Consul namespace.
    Entries(String),
    /// The `Registration` resources of external services, and the ACL policies of the terminating gateways that link them.
    Registrations,
}

/// The resources of one kind.
type Resources = watch_cache::Cache<Arc<Resource>>;

#[derive(Default)]
struct State {
    /// The kinds whose initial list is complete. Only these are reconciled.
    kinds: BTreeMap<&'static str, Resources>,
    /// The Consul namespaces that existed at the last full reconciliation.
    namespaces: BTreeSet<String>,
    history: History,
    /// The names of the orphaned entries that were last logged, by namespace and kind.
    unclaimed: BTreeMap<(String, &'static str), Vec<String>>,
    /// The scopes queued for reconciliation because a resource's spec or a stored config entry changed.
    due: BTreeSet<Scope>,
    /// The scopes in which only a resource's status or metadata has changed.
    touched: BTreeSet<Scope>,
}

impl State {
    fn note(&mut self, resource: &Resource, changed: bool) {
        let scopes = if changed { &mut self.due } else { &mut self.touched };
        if resource.kind == REGISTRATION || resource.kind == TERMINATING_GATEWAY {
            scopes.insert(Scope::Registrations);
        }
        if resource.kind != REGISTRATION {
            scopes.insert(Scope::Entries(resource.target.namespace.clone()));
        }
    }

    /// Returns the Consul namespaces of the config entry resources that satisfy `wanted`.
    fn namespaces_of(&self, wanted: fn(&Resource) -> bool) -> BTreeSet<String> {
        let vanished = KINDS.iter().flat_map(|kind| self.history.vanished(kind)).cloned();
        let all = self.kinds.values().filter_map(Resources::all).flatten().chain(vanished);
        let entries = all.filter(|resource| resource.kind != REGISTRATION && wanted(resource));
        entries.map(|resource| resource.target.namespace.clone()).collect()
    }

    fn mark_all(&mut self) {
        let all = self
            .namespaces_of(|_| true)
            .into_iter()
            .chain(self.namespaces.clone())
            .chain([DEFAULT.to_owned()]);
        self.due.extend(all.map(Scope::Entries).chain([Scope::Registrations]));
    }
}

#[derive(Default)]
pub(super) struct Cache {
    state: Mutex<State>,
    due: Notify,
    changed: Notify,
}

impl Cache {
    /// Returns the resources of a kind in one Consul namespace or in all, sorted by UID. Deleted resources whose config entries may still
    /// exist are included. Returns `None` until the kind has been listed.
    pub(super) fn resources(&self, kind: &Kind, namespace: Option<&str>) -> Option<Vec<Arc<Resource>>> {
        let wanted =
            |resource: &Arc<Resource>| namespace.is_none_or(|name| resource.target.namespace == name);
        let state = self.state.lock();
        let mut resources = state.kinds.get(kind.kind)?.select(wanted)?;
        resources.extend(state.history.vanished(kind).filter(|resource| wanted(resource)).cloned());
        resources.sort_unstable_by(|a, b| a.uid.cmp(&b.uid));
        Some(resources)
    }

    /// The Consul namespaces that hold config entries of custom resources.
    pub(super) fn used_namespaces(&self) -> BTreeSet<String> {
        self.state.lock().namespaces_of(Resource::needs_listing)
    }

    /// Whether this Consul namespace existed at the last full reconciliation.
    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.state.lock().namespaces.contains(name)
    }

    /// Records the orphaned entries of a kind. Returns whether the list changed.
    pub(super) fn set_unclaimed(&self, namespace: &str, kind: &Kind, names: &[String]) -> bool {
        let (mut state, key) = (self.state.lock(), (namespace.to_owned(), kind.entry));
        let earlier = if names.is_empty() {
            state.unclaimed.remove(&key)
        } else {
            state.unclaimed.insert(key, names.to_vec())
        };
        earlier.unwrap_or_default() != names
    }

    pub(super) fn forget(&self, resource: &Resource) {
        self.state.lock().history.forget(resource);
    }

    pub(super) fn owned_before(&self, resource: &Resource) -> bool {
        self.state.lock().history.owned_before(resource)
    }

    pub(super) fn note_owner(&self, resource: &Resource) {
        self.state.lock().history.note_owner(resource);
    }

    pub(super) fn mark(&self, scope: Scope) {
        self.state.lock().due.insert(scope);
        self.due.notify_one();
    }

    /// Enqueues a full reconciliation. `namespaces` lists the Consul namespaces that exist.
    pub(super) fn mark_all(&self, namespaces: impl Iterator<Item = String>) {
        let state = &mut *self.state.lock();
        state.namespaces = namespaces.collect();
        let namespaces = &state.namespaces;
        state.unclaimed.retain(|(namespace, _), _| namespaces.contains(namespace));
        let all: Vec<_> = state.kinds.values().filter_map(Resources::all).flatten().collect();
        state.history.retain_owners(&all);
        state.mark_all();
    }

    /// Drains two sets: the scopes that are due, and the scopes in which only a status or metadata changed.
    pub(super) fn take_due(&self) -> (BTreeSet<Scope>, BTreeSet<Scope>) {
        let mut state = self.state.lock();
        (take(&mut state.due), take(&mut state.touched))
    }

    /// Waits until [`Self::take_due`] may return a scope. Supports only one waiter.
    pub(super) async fn wait_due(&self) {
        self.due.notified().await;
    }

    /// Waits until a resource may have changed. Supports only one waiter.
    pub(super) async fn wait_changed(&self) {
        self.changed.notified().await;
    }

    /// Watches one kind forever. Its CRD may be installed and removed at any time.
    pub(super) async fn watch_kind(&self, context: &Context, kind: &'static Kind) {
        let start = || {
            let (resources, install) = (Resources::default(), context.install.clone());
            let read = move |object: DynamicObject| Arc::new(Resource::read(kind, &json!(object), &install));
            let api = objects::custom(context, kind, "");
            let updates = resources.watch(api, Config::default(), Backoff::ByCaller, read);
            (resources, updates)
        };
        let (mut resources, mut updates) = start();
        let (mut retry, mut last_error) = (backoff(), String::new());
        while let Some(update) = updates.next().await {
            match update {
                Update::Listed { previous } => {
                    let mut state = self.state.lock();
                    state.history.replace(&previous, &resources.all().unwrap_or_default());
                    state.kinds.insert(kind.kind, resources.clone());
                    state.mark_all();
                }
                Update::Changed { old, new } => {
                    let mut state = self.state.lock();
                    state.history.replace(old.as_slice(), new.as_slice());
                    let same = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| new.same_request(old));
                    old.iter().chain(&new).for_each(|resource| state.note(resource, !same));
                }
                Update::Failed(error) => {
                    let mut message = error.to_string();
                    if is_not_installed(&error) {
                        message = "the CustomResourceDefinition is not installed".to_owned();
                        self.state.lock().kinds.remove(kind.kind);
                        (resources, updates) = start();
                    }
                    if message != last_error {
                        tracing::warn!("watching {}: {message}", kind.plural);
                        last_error = message;
                    }
                    sleep(retry.failed()).await;
                    continue;
                }
            }
            (retry, last_error) = (backoff(), String::new());
            self.due.notify_one();
            self.changed.notify_one();
        }
    }
}
