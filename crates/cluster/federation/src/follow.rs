//! Updates the dialer's gateways from the federation states.

use crate::dial::Dialer;
use rpc::{Follower, Pace, Reader};
use runtime::Tasks;
use std::{sync::Arc, time::Duration};
use types::query::{Consistency, Query, QueryOptions, QueryResult};

/// The pacing of the blocking query. It needs no rate limit and only a short backoff, because it reads local state.
const PACE: Pace = Pace {
    wait: Duration::from_secs(60),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(1),
    gap: Duration::ZERO,
};

/// Watches the federation states with stale reads, so that gateways stay known while there is no leader.
pub fn follow(dialer: Arc<Dialer>, query: Arc<dyn Reader>, tasks: &Tasks) {
    let shutdown = tasks.shutdown().clone();
    tasks.spawn_critical("federation gateways", async move {
        let options = QueryOptions { consistency: Consistency::Stale, ..QueryOptions::default() };
        let mut follower = Follower::new(Query::FederationStates, options, PACE, 0);
        while let Some(update) = shutdown.race(follower.next(&*query)).await {
            let states = match update.map(|update| update.result) {
                Ok(QueryResult::FederationStates(states)) => states,
                Ok(_) => Vec::new(),
                Err(error) => {
                    tracing::debug!(%error, "mesh gateways cannot be read");
                    continue;
                }
            };
            dialer.update(|gateways| gateways.with_states(&states));
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DialerConfig, Gateways};
    use rpc::Script;
    use runtime::{RngSeed, Shutdown, TestClock, TokioNet};
    use tls::Tls;
    use types::{RequestError, record::FederationState};

    #[tokio::test(start_paused = true)]
    async fn gateways_are_followed_through_failures_and_a_restored_state() {
        let of = |index, datacenter: &str| {
            let state = FederationState { datacenter: datacenter.into(), ..FederationState::default() };
            Ok((index, QueryResult::FederationStates(vec![Arc::new(state)])))
        };
        let lines = [of(9, "dc2"), Err(RequestError::ShuttingDown), of(9, "dc3"), of(4, "dc4")];
        let (script, tasks) = (Arc::new(Script::new(lines)), Tasks::new(Shutdown::new()));
        let tls = Arc::new(Tls::off(Arc::new(TestClock::at(0))));
        let config = DialerConfig { domain: "consul".into(), source: None };
        let known = Gateways::new("dc1", "dc1", Vec::new());
        let dialer = Dialer::new(config, Arc::new(TokioNet), tls, known, RngSeed::fixed(1));
        follow(dialer.clone(), script.clone(), &tasks);
        assert_eq!(script.played().await, [0, 9, 0, 9, 4]);
        assert_eq!(dialer.gateways.load().datacenters().collect::<Vec<_>>(), ["dc4"]);
        tasks.shutdown().trigger();
        assert!(tasks.join(PACE.wait).await);
    }
}
