//! Applies configuration updates from the agent to the proxy, and tracks their status for the admin API.

use crate::{
    RunError, Startup,
    hot_restart::Served,
    store::{Encoded, Store},
};
use parking_lot::{Mutex, MutexGuard};
use proxy::Proxy;
use proxy_plan::{Resource, Str, Update};
use runtime::{Shutdown, SystemClock, WallClock as _};
use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, RandomState},
};
use tokio::sync::Notify;

const PROBLEMS_MAX: usize = 20;

/// The running proxy and the status of its configuration.
pub struct Plans {
    pub(crate) proxy: Proxy,
    pub(crate) startup: Startup,
    state: Mutex<State>,
    /// Triggered once the initial configuration is applied.
    first: Shutdown,
    /// Notified after each change but one of endpoints alone.
    pub(crate) changed: Notify,
    /// Triggered once no previous process serves in this one's place.
    pub(crate) alone: Shutdown,
    /// The hasher that derives a version for each resource that arrives without one.
    versions: RandomState,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) store: Store,
    /// The agent's messages about what it omitted from the proxy's configuration, and why.
    pub(crate) refused: BTreeSet<String>,
    pub(crate) connected: bool,
    /// The number of rejected listeners and route tables, plus failed binds.
    pub(crate) listeners_rejected: u64,
    /// The number of rejected resources other than listeners and route tables.
    pub(crate) clusters_rejected: u64,
    /// Whether the initial configuration has been applied.
    pub(crate) started: bool,
    /// Whether the configuration is one that an earlier process saved.
    pub(crate) is_stale: bool,
    /// The routes that a successor must serve too.
    pub(crate) served: Served,
    /// Those of the previous process, if it has named them.
    pub(crate) served_before: Option<Served>,
    /// Why the source has not applied its configuration.
    withheld: Option<String>,
    /// Whether the configuration has changed since it was saved.
    is_unsaved: bool,
    /// Latches once all listeners have been bound. As in Envoy, a later bind failure does not make the proxy unready.
    ready: bool,
}

impl Plans {
    /// Applies the static resources, such as the metrics listener. A port conflict is only logged, because central configuration may give
    /// every proxy on a host the same metrics port.
    pub(crate) async fn new(proxy: Proxy, startup: Startup, resources: Vec<Resource>) -> Self {
        let store = Store::new(resources.iter().map(Resource::key).collect());
        for error in proxy.apply(Update { changed: resources, removed: Vec::new() }).await {
            tracing::warn!("{error}");
        }
        Self {
            proxy,
            startup,
            state: Mutex::new(State { store, ..State::default() }),
            first: Shutdown::new(),
            changed: Notify::new(),
            alone: Shutdown::new(),
            versions: RandomState::new(),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Stores the agent's messages about omitted configuration, and logs those not seen before.
    pub(crate) fn report(&self, refused: BTreeSet<String>) {
        let mut state = self.state();
        for problem in refused.difference(&state.refused) {
            tracing::warn!("omitted from the configuration: {problem}");
        }
        state.refused = refused;
    }

    /// Applies one response. `is_registered` is false for a proxy that is defined only by command-line flags.
    ///
    /// # Errors
    /// With [`Startup::FailFast`], the first response is unusable.
    pub(crate) async fn apply(
        &self,
        changed: &[Encoded<'_>],
        removed: &[String],
        is_registered: bool,
    ) -> Result<(), RunError> {
        let update = self.decode(changed, removed);
        let is_empty = update.removed.is_empty() && update.changed.is_empty();
        let is_minor = update.removed.is_empty()
            && update.changed.iter().all(|one| matches!(one, Resource::Endpoints(_)));
        let mut failed = self.proxy.apply(update).await;
        let mut state = self.state();
        (state.is_stale, state.is_unsaved) = (false, state.is_unsaved || !is_empty);
        if !is_minor {
            self.changed.notify_one();
        }
        failed.retain(|error| state.store.listeners().any(|name| name == error.listener));
        state.listeners_rejected += failed.len() as u64;
        let is_first = !std::mem::replace(&mut state.started, true);
        let listeners = || Vec::from_iter(state.store.listeners()).join(", ");
        if is_first && self.startup == Startup::FailFast {
            if let Some(error) = failed.first() {
                return Err(RunError::Listen(error.to_string()));
            }
            // Keep a registered proxy running if its resources were omitted or rejected, because a later update may fix them.
            let may_recover = is_registered && !(state.refused.is_empty() && state.store.rejected.is_empty());
            if listeners().is_empty() && !may_recover {
                return Err(RunError::NothingToDo(Vec::from_iter(state.refused.iter().cloned()).join("; ")));
            }
        }
        failed.iter().for_each(|error| tracing::error!("{error}"));
        if is_first {
            tracing::info!(listeners = listeners(), "the proxy is serving");
        }
        state.ready |= failed.is_empty() && is_first;
        self.first.trigger();
        Ok(())
    }

    /// Replaces all resources except the static ones from the bootstrap. `omitted` explains each resource that the source left out.
    ///
    /// # Errors
    /// With [`Startup::FailFast`], the first plans are unusable.
    pub async fn replace(&self, resources: &[Resource], omitted: BTreeSet<String>) -> Result<(), RunError> {
        self.report(omitted);
        let encode = |resource: &Resource| {
            // A serialization failure yields empty JSON, which the store then rejects.
            let json = serde_json::to_vec(resource).unwrap_or_default();
            (resource.key(), format!("{:016x}", self.versions.hash_one(&json)), json)
        };
        let encoded: Vec<_> = resources.iter().map(encode).collect();
        let all: Vec<_> = encoded.iter().map(|(key, version, json)| Encoded { key, version, json }).collect();
        let removed = self.state().store.missing_from(&all);
        self.apply(&all, &removed, true).await
    }

    /// Removes all resources from the agent, so that the proxy refuses all traffic.
    pub(crate) async fn withdraw(&self) {
        let _only_at_startup = self.replace(&[], BTreeSet::new()).await;
    }

    /// The resources from the agent, if they have changed since the last call.
    pub(crate) fn take_unsaved(&self) -> Option<Vec<Resource>> {
        let mut state = self.state();
        if state.is_stale || !std::mem::take(&mut state.is_unsaved) {
            return None;
        }
        Some(
            self.proxy
                .plans()
                .into_iter()
                .filter(|one| state.store.accepted.contains_key(one.key().as_str()))
                .collect(),
        )
    }

    /// Makes [`Self::take_unsaved`] return the resources again, after they could not be saved.
    pub(crate) fn mark_unsaved(&self) {
        self.state().is_unsaved = true;
    }

    /// Whether a previous process still serves, which the next configuration would replace.
    pub fn is_replacing(&self) -> bool {
        !self.alone.is_triggered()
    }

    /// Waits until it does not.
    pub async fn alone(&self) {
        self.alone.wait().await;
    }

    /// The routes of the previous process that `served` lacks. `None` if there is no such process, or it has not named its routes.
    pub fn lost(&self, served: &BTreeSet<Str>) -> Option<Vec<Str>> {
        Some(self.state().served_before.as_ref()?.difference(served).cloned().collect())
    }

    /// Names the routes that the next process must serve.
    pub fn set_served(&self, served: BTreeSet<Str>) {
        let mut state = self.state();
        (state.served, state.served_before, state.withheld) = (served, None, None);
    }

    /// Logs why a configuration is not applied, and keeps that for the error with which the hot restart ends.
    pub fn withhold(&self, why: String) {
        tracing::warn!("not taking over: {why}");
        self.state().withheld = Some(why);
    }

    /// Sets the gauge `control_plane.connected_state`.
    pub fn set_connected(&self, is_connected: bool) {
        self.state().connected = is_connected;
    }

    fn decode(&self, changed: &[Encoded<'_>], removed: &[String]) -> Update {
        let state = &mut *self.state();
        let change = state.store.change(changed, removed, SystemClock.unix_ms());
        for (key, rejected) in
            change.rejected.iter().filter_map(|key| state.store.rejected.get_key_value(key))
        {
            tracing::error!("{key} is rejected and refuses all traffic: {}", rejected.reason);
            match key.starts_with("listener/") || key.starts_with("route/") {
                true => state.listeners_rejected += 1,
                false => state.clusters_rejected += 1,
            }
        }
        change.update
    }

    /// Returns the names of the listeners that the agent configured but that are not bound.
    pub(crate) fn unbound(&self) -> Vec<Str> {
        if self.proxy.unbound() == 0 {
            return Vec::new();
        }
        let bound: BTreeSet<Str> = self.proxy.listeners().into_iter().map(|(name, _)| name).collect();
        self.state().store.listeners().filter(|name| !bound.contains(*name)).map(Str::from).collect()
    }

    /// The key of each resource that is not in effect, with the reason.
    pub(crate) fn problems(&self) -> Vec<(String, String)> {
        let unbound = self.unbound().into_iter();
        let unbound = unbound.map(|name| (format!("listener/{name}"), "cannot bind its address".to_owned()));
        let state = self.state();
        let rejected = state.store.rejected.iter().map(|(key, plan)| (key.to_string(), plan.reason.clone()));
        rejected.chain(unbound).collect()
    }

    /// Returns a NACK message if any resource is not in effect.
    pub(crate) fn nack(&self) -> Option<String> {
        let problems = self.problems();
        let lines = problems.iter().take(PROBLEMS_MAX).map(|(key, reason)| format!("{key}: {reason}"));
        (!problems.is_empty()).then(|| Vec::from_iter(lines).join("; "))
    }

    /// Waits until the initial configuration is applied and its listeners are bound.
    pub async fn ready(&self) {
        self.first.wait().await;
        // The channel never closes, because the proxy holds the sender.
        let mut binds = self.proxy.watch_unbound();
        while !self.is_ready() && binds.changed().await.is_ok() {}
    }

    /// Like [`Self::ready`], for a hot restart. A listener that cannot be bound is no obstacle if this process `serves_all` that the
    /// previous one does, so that one taken port does not block every restart.
    pub(crate) async fn ready_to_replace(&self, serves_all: impl FnOnce() -> bool) {
        self.first.wait().await;
        if serves_all() {
            self.state().ready = true;
        }
        self.ready().await;
    }

    /// Why [`Self::ready`] has not returned.
    pub(crate) fn obstacle(&self) -> String {
        let withheld = self.state().withheld.clone();
        withheld
            .or_else(|| self.nack())
            .unwrap_or_else(|| "it has no configuration from the agent".to_owned())
    }

    /// Whether the initial configuration is applied and its listeners are bound.
    pub(crate) fn is_ready(&self) -> bool {
        let is_bound = self.unbound().is_empty();
        let mut state = self.state();
        state.ready |= state.started && is_bound;
        state.ready
    }
}
