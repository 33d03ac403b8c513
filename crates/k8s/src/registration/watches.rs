//! Feeds the cluster's pods, Services, ServiceAccounts, nodes and namespaces into [`Cluster`].

use super::State;
use crate::{
    component::Context,
    watch_cache::{Backoff, Cache, Config, Update},
};
use futures_util::StreamExt as _;
use k8s_core::{
    annotations::{self, MANAGED_BY, MANAGER},
    registration::{Cluster, KubeAccount, KubeNode, KubePod, KubeService},
};
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use kube::{Api, Resource, ResourceExt as _, api::ObjectMeta};
use serde::de::DeserializeOwned;
use std::{collections::HashSet, fmt::Debug};
use types::Str;

/// The number of watches that [`run`] starts.
pub(super) const COUNT: usize = 5;
/// Objects per list request. A decoded page is the controller's largest allocation.
const PAGE_SIZE: u32 = 100;

pub(super) async fn run(context: &Context, state: &State, checks_accounts: bool) {
    let all = || Config::default().page_size(PAGE_SIZE);
    let managed = all().labels(&format!("{}={MANAGER}", annotations::key(MANAGED_BY)));
    let uid = |meta: &ObjectMeta| Str::new(meta.uid.as_deref().unwrap_or_default());
    let name = |meta: &ObjectMeta| Str::new(meta.name.as_deref().unwrap_or_default());
    let accounts = async {
        match checks_accounts {
            true => watch_accounts(context, state, all()).await,
            false => state.listing.send_modify(|pending| *pending -= 1),
        }
    };
    tokio::join!(
        watch_kind(context, state, managed, uid, |pod| Some(KubePod::of(pod)), Cluster::set_pod),
        watch_kind(context, state, all(), uid, KubeService::of, Cluster::set_service),
        watch_kind(context, state, all(), name, |node| Some(KubeNode::of(node)), Cluster::set_node),
        watch_kind(
            context,
            state,
            all(),
            name,
            |_: &Namespace| Some(()),
            |cluster, name, namespace| cluster.set_namespace(name, namespace.is_some())
        ),
        accounts,
    );
}

/// An object's key in the [`Cluster`], and the fields that the controller keeps from the object, if any.
type Keyed<T> = (Str, Option<T>);

/// Calls `set` for each change, also for objects that were deleted while the watch was interrupted.
async fn watch_kind<K, T>(
    context: &Context,
    state: &State,
    config: Config,
    key: fn(&ObjectMeta) -> Str,
    read: fn(&K) -> Option<T>,
    set: fn(&mut Cluster, &str, Option<T>),
) where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
    T: Clone + Send + Sync + 'static,
{
    let reduce = move |object: K| (key(object.meta()), read(&object));
    let cache = Cache::<Keyed<T>>::default();
    let mut updates = cache.watch(Api::all(context.kube.clone()), config, Backoff::Default, reduce);
    let mut listed = false;
    while let Some(update) = updates.next().await {
        apply(state, &K::kind(&()), &cache, update, set);
        if cache.is_listed() && !std::mem::replace(&mut listed, true) {
            state.listing.send_modify(|pending| *pending -= 1);
        }
    }
}

/// Watches ServiceAccounts. Catalog writes start after the first list attempt even if it fails, because health updates do not depend on
/// ServiceAccounts.
async fn watch_accounts(context: &Context, state: &State, config: Config) {
    let reduce = |account: ServiceAccount| {
        let path = format!("{}/{}", account.namespace().unwrap_or_default(), account.name_any());
        (Str::new(path), Some(KubeAccount::of(&account)))
    };
    let cache = Cache::default();
    let mut updates = cache.watch(Api::all(context.kube.clone()), config, Backoff::Default, reduce);
    let mut attempted = false;
    while let Some(update) = updates.next().await {
        apply(state, "ServiceAccount", &cache, update, Cluster::set_account);
        if cache.is_listed() {
            state.cluster.lock().set_accounts_listed();
        }
        if !std::mem::replace(&mut attempted, true) {
            state.listing.send_modify(|pending| *pending -= 1);
        }
    }
}

fn apply<T: Clone + Send + Sync>(
    state: &State,
    kind: &str,
    cache: &Cache<Keyed<T>>,
    update: Update<Keyed<T>>,
    set: fn(&mut Cluster, &str, Option<T>),
) {
    let (old, new) = match update {
        Update::Listed { previous } => (previous, cache.all().unwrap_or_default()),
        Update::Changed { old, new } => (Vec::from_iter(old), Vec::from_iter(new)),
        Update::Failed(error) => return tracing::warn!(kind, %error, "watch failed; retrying"),
    };
    let mut cluster = state.cluster.lock();
    replace(old, new, |key, value| set(&mut cluster, key, value));
    state.changed.notify_one();
}

/// Removes the objects that are in `old` but not in `new`, and stores every object in `new`.
fn replace<T>(old: Vec<Keyed<T>>, new: Vec<Keyed<T>>, mut set: impl FnMut(&str, Option<T>)) {
    let kept: HashSet<&Str> = new.iter().map(|(key, _)| key).collect();
    for (key, _) in old.iter().filter(|(key, _)| !kept.contains(key)) {
        set(key, None);
    }
    for (key, value) in new {
        set(&key, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relist_removes_only_the_objects_that_are_gone() {
        let objects = |keys: [&str; 2], value| Vec::from(keys.map(|key| (Str::new(key), Some(value))));
        let mut calls = Vec::new();
        replace(objects(["gone", "kept"], 1), objects(["kept", "new"], 2), |key, value| {
            calls.push(format!("{key} {value:?}"));
        });
        assert_eq!(calls, ["gone None", "kept Some(2)", "new Some(2)"]);
    }
}
