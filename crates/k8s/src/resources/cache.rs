//! The translated resources, kept current by watches, and the scopes that are due for a comparison.

use super::{backoff, objects};
use crate::{
    component::Context,
    watch_cache::{self, Backoff, Config, Update, is_not_installed},
};
use futures_util::StreamExt;
use k8s_core::resources::{Kind, REGISTRATION, Resource, TERMINATING_GATEWAY};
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

/// What is compared in one pass.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The config entries of one Consul namespace.
    Entries(String),
    /// The external services, and the ACL policies of their gateways.
    Registrations,
}

/// The resources of one kind.
type Resources = watch_cache::Cache<Arc<Resource>>;

#[derive(Default)]
struct State {
    /// Only kinds whose list is complete. Nothing of any other kind is written or deleted.
    kinds: BTreeMap<&'static str, Resources>,
    /// The Consul namespaces of the last full comparison.
    namespaces: BTreeSet<String>,
    /// The UIDs of the resources that have owned their entry.
    owners: BTreeSet<String>,
    /// Scopes in which a spec or a stored entry has changed.
    due: BTreeSet<Scope>,
    /// Scopes in which only a status or metadata has changed.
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

    fn resources(&self) -> impl Iterator<Item = Arc<Resource>> {
        self.kinds.values().filter_map(Resources::all).flatten()
    }

    fn used_namespaces(&self) -> BTreeSet<String> {
        let entries = self.resources().filter(|resource| resource.kind != REGISTRATION);
        entries.map(|resource| resource.target.namespace.clone()).collect()
    }

    fn mark_all(&mut self) {
        let all =
            self.used_namespaces().into_iter().chain(self.namespaces.clone()).chain([DEFAULT.to_owned()]);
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
    /// The resources of a kind in a Consul namespace, or in all, sorted by UID. `None` until the kind has been listed.
    pub(super) fn resources(&self, kind: &Kind, namespace: Option<&str>) -> Option<Vec<Arc<Resource>>> {
        let wanted =
            |resource: &Arc<Resource>| namespace.is_none_or(|name| resource.target.namespace == name);
        let mut resources = self.state.lock().kinds.get(kind.kind)?.select(wanted)?;
        resources.sort_unstable_by(|a, b| a.uid.cmp(&b.uid));
        Some(resources)
    }

    /// The Consul namespaces for which there are resources.
    pub(super) fn used_namespaces(&self) -> BTreeSet<String> {
        self.state.lock().used_namespaces()
    }

    pub(super) fn owned_before(&self, resource: &Resource) -> bool {
        self.state.lock().owners.contains(&resource.uid)
    }

    pub(super) fn note_owner(&self, resource: &Resource) {
        self.state.lock().owners.insert(resource.uid.clone());
    }

    pub(super) fn mark(&self, scope: Scope) {
        self.state.lock().due.insert(scope);
        self.due.notify_one();
    }

    /// Marks every scope as due, given the Consul namespaces that exist.
    pub(super) fn mark_all(&self, namespaces: impl Iterator<Item = String>) {
        let state = &mut *self.state.lock();
        state.namespaces = namespaces.collect();
        let uids: BTreeSet<String> = state.resources().map(|resource| resource.uid.clone()).collect();
        state.owners.retain(|uid| uids.contains(uid));
        state.mark_all();
    }

    /// Takes the scopes that are due, and those in which only a status or metadata has changed.
    pub(super) fn take_due(&self) -> (BTreeSet<Scope>, BTreeSet<Scope>) {
        let mut state = self.state.lock();
        (take(&mut state.due), take(&mut state.touched))
    }

    /// Waits until [`Self::take_due`] may have something. For one caller.
    pub(super) async fn wait_due(&self) {
        self.due.notified().await;
    }

    /// Waits until a resource may have changed. For one caller.
    pub(super) async fn wait_changed(&self) {
        self.changed.notified().await;
    }

    /// Watches one kind forever. Its definition may be installed and removed at any time.
    pub(super) async fn follow(&self, context: &Context, kind: &'static Kind) {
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
                Update::Listed { .. } => {
                    let mut state = self.state.lock();
                    state.kinds.insert(kind.kind, resources.clone());
                    state.mark_all();
                }
                Update::Changed { old, new: Some(new) } => {
                    let changed = old.is_none_or(|old| old.uid != new.uid || !new.same_request(&old));
                    self.state.lock().note(&new, changed);
                }
                Update::Changed { old: Some(old), new: None } => self.state.lock().note(&old, true),
                Update::Changed { old: None, new: None } => {}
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
