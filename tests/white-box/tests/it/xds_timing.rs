//! The first configuration of a proxy does not depend on when its inputs arrive.

use crate::mesh_resources::{World, world_of};
use mesh::{AgentContext, Answer, ExposedChecks, Input, InputSource, Proxy};
use proptest::prelude::*;
use runtime::{BoxFuture, Shutdown, Tasks, TestClock};
use serde_json::{Value, json};
use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;
use types::{
    RequestError, SecretToken, Str, Tenancy,
    ca::ServiceLeaf,
    query::{Query, QueryMeta, QueryOptions, QueryResponse},
};
use xds::{Xds, XdsConfig};

/// An agent whose state never changes. Its operations take the given numbers of milliseconds in turn.
struct SlowAgent {
    world: World,
    delays: Vec<u64>,
    operations: AtomicUsize,
}

impl SlowAgent {
    async fn delay(&self) {
        let turn = self.operations.fetch_add(1, Ordering::Relaxed) % self.delays.len();
        tokio::time::sleep(Duration::from_millis(self.delays[turn])).await;
    }

    /// Answers the first read of an input; a blocking one never ends.
    async fn read(&self, input: Input, min_index: u64) -> Option<Answer> {
        if min_index > 0 {
            pending::<()>().await;
        }
        self.delay().await;
        self.world.get(&input)
    }
}

impl rpc::Reader for SlowAgent {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        let filter = options.filter.unwrap_or_default();
        let input = Input::Read { datacenter: options.datacenter, query, filter };
        Box::pin(async move {
            let Some(Answer::Read(result)) = self.read(input, options.min_index).await else {
                return Err(RequestError::Refused("no result".into()));
            };
            Ok(QueryResponse {
                meta: QueryMeta { index: 1, ..QueryMeta::default() },
                result: (*result).clone(),
            })
        })
    }

    fn query_now(&self, _: &Query, _: &QueryOptions) -> Option<Result<QueryResponse, RequestError>> {
        None
    }

    fn version_now(&self, _: &Query, _: &QueryOptions) -> Option<rpc::Version> {
        None
    }
}

impl xds::Agent for SlowAgent {
    fn leaf<'a>(
        &'a self,
        tenancy: &'a Tenancy,
        service: &'a str,
        hosts: &'a [Str],
        _: &'a SecretToken,
        min_index: u64,
        _: Duration,
    ) -> BoxFuture<'a, Result<Arc<ServiceLeaf>, RequestError>> {
        let input = Input::Leaf { tenancy: tenancy.clone(), service: service.into(), hosts: hosts.to_vec() };
        Box::pin(async move {
            let Some(Answer::Leaf(mut leaf)) = self.read(input, min_index).await else {
                return Err(RequestError::Refused("no certificate".into()));
            };
            Arc::make_mut(&mut leaf).cert.index = 1;
            Ok(leaf)
        })
    }

    fn exposed_checks(&self, _: &Tenancy, _: &str) -> ExposedChecks {
        ExposedChecks::default()
    }

    fn registrations(&self) -> watch::Receiver<u64> {
        watch::channel(0).1
    }

    fn strict(&self) -> watch::Receiver<bool> {
        watch::channel(false).1
    }

    fn may_speak_for<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a Tenancy,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async {
            self.delay().await;
            Ok(())
        })
    }
}

/// The first configuration of a sidecar whose upstream has two instances.
fn first_configuration(delays: Vec<u64>) -> Value {
    let (world, id) = world_of(&json!({})).expect("a catalog");
    let agent = Arc::new(SlowAgent { world, delays, operations: AtomicUsize::new(0) });
    let config = XdsConfig {
        agent_context: AgentContext { datacenter: "dc1".into(), ..AgentContext::default() },
        node_name: "web".into(),
        tenancy: Tenancy::default(),
    };
    let proxy = Proxy {
        node: "web".into(),
        id: id.into(),
        tenancy: Tenancy::default(),
        version: None,
        tracer: Str::default(),
        given: None,
        connections_only: false,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let tasks = Tasks::new(Shutdown::new());
        let xds = Xds::new(config, agent.clone(), agent, Arc::new(TestClock::at(0)), &tasks, 1);
        xds.resources(SecretToken::default(), proxy, "", Duration::ZERO).await.expect("a configuration").1
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_first_configuration_is_complete(delays in prop::collection::vec(0..200u64, 1..12)) {
        let expected = first_configuration(vec![0]);
        let endpoints = expected["endpoints"].to_string();
        prop_assert!(endpoints.contains("10.0.0.2") && endpoints.contains("10.0.0.3"), "{endpoints}");
        prop_assert_eq!(first_configuration(delays), expected);
    }
}
