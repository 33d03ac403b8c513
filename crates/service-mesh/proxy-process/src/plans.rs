//! Applies the responses of a source to the proxy, and keeps their status for the admin API.

use crate::{
    RunError, Startup,
    store::{Encoded, Store},
};
use parking_lot::{Mutex, MutexGuard};
use proxy::Proxy;
use proxy_plan::{Resource, Str, Update};
use runtime::{SystemClock, WallClock as _};
use std::{collections::BTreeSet, time::Duration};

/// The most problems that one NACK names.
const PROBLEMS_MAX: usize = 20;
const READY_INTERVAL: Duration = Duration::from_millis(50);

/// The proxy and its plans.
pub(crate) struct Plans {
    pub(crate) proxy: Proxy,
    pub(crate) startup: Startup,
    state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) store: Store,
    /// What the agent left out of the plans, and why.
    pub(crate) refused: BTreeSet<String>,
    /// Whether a source is connected.
    pub(crate) connected: bool,
    /// Rejected listeners and routes, and failed binds.
    pub(crate) listeners_rejected: u64,
    /// Other rejected plans.
    pub(crate) clusters_rejected: u64,
    /// Whether the first plans are in force.
    pub(crate) started: bool,
    /// Whether all listeners were bound at some time since. As with Envoy, a later failure does not take the others out of service.
    ready: bool,
}

impl Plans {
    /// Applies the static resources. A port that is in use is not fatal: all proxies of a host may share a central setting.
    pub(crate) async fn new(proxy: Proxy, startup: Startup, resources: Vec<Resource>) -> Self {
        let store = Store::new(resources.iter().map(Resource::key).collect());
        for error in proxy.apply(Update { changed: resources, removed: Vec::new() }).await {
            tracing::warn!("{error}");
        }
        Self { proxy, startup, state: Mutex::new(State { store, ..State::default() }) }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Stores the agent's reports, and logs the new ones.
    pub(crate) fn report(&self, refused: BTreeSet<String>) {
        let mut state = self.state();
        for problem in refused.difference(&state.refused) {
            tracing::warn!("omitted from the configuration: {problem}");
        }
        state.refused = refused;
    }

    /// Applies one response. `is_registered` is false for a proxy that only its flags describe.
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
        let mut failed = self.proxy.apply(update).await;
        let mut state = self.state();
        failed.retain(|error| state.store.listeners().any(|name| name == error.listener));
        state.listeners_rejected += failed.len() as u64;
        let is_first = !std::mem::replace(&mut state.started, true);
        let listeners = || Vec::from_iter(state.store.listeners()).join(", ");
        if is_first && self.startup == Startup::FailFast {
            if let Some(error) = failed.first() {
                return Err(RunError::Listen(error.to_string()));
            }
            // A registered proxy waits for a configuration that it can serve.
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
        Ok(())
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

    /// The agent's listeners that are not bound.
    pub(crate) fn unbound(&self) -> Vec<Str> {
        if self.proxy.unbound() == 0 {
            return Vec::new();
        }
        let bound: BTreeSet<Str> = self.proxy.listeners().into_iter().map(|(name, _)| name).collect();
        self.state().store.listeners().filter(|name| !bound.contains(*name)).map(Str::from).collect()
    }

    /// The plans that are not in effect, by key, with the reason.
    pub(crate) fn problems(&self) -> Vec<(String, String)> {
        let unbound = self.unbound().into_iter();
        let unbound = unbound.map(|name| (format!("listener/{name}"), "cannot bind its address".to_owned()));
        let state = self.state();
        let rejected = state.store.rejected.iter().map(|(key, plan)| (key.to_string(), plan.reason.clone()));
        rejected.chain(unbound).collect()
    }

    /// The message of a NACK, while any plan is not in effect.
    pub(crate) fn nack(&self) -> Option<String> {
        let problems = self.problems();
        let lines = problems.iter().take(PROBLEMS_MAX).map(|(key, reason)| format!("{key}: {reason}"));
        (!problems.is_empty()).then(|| Vec::from_iter(lines).join("; "))
    }

    /// Waits for [`Self::is_ready`]. The proxy retries failed binds without reporting them.
    pub(crate) async fn ready(&self) {
        while !self.is_ready() {
            tokio::time::sleep(READY_INTERVAL).await;
        }
    }

    /// Whether the first plans are in force and their listeners are bound.
    pub(crate) fn is_ready(&self) -> bool {
        let is_bound = self.unbound().is_empty();
        let mut state = self.state();
        state.ready |= state.started && is_bound;
        state.ready
    }
}
