//! The first configuration of a proxy does not depend on when its inputs arrive.

use crate::mesh_resources::{World, world_of};
use mesh::{AgentContext, ExposedChecks, Input, InputSource, InputValue, Proxy, ProxyKind};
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

/// An agent whose state never changes. Each operation is delayed by the next value in a list of milliseconds.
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

    /// Answers the first read of an input. Blocking reads never return.
    async fn read(&self, input: Input, min_index: u64) -> Option<InputValue> {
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
            let Some(InputValue::Read(result)) = self.read(input, options.min_index).await else {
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
            let Some(InputValue::Leaf(mut leaf)) = self.read(input, min_index).await else {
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

    fn is_registered<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a Proxy,
    ) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(async { Ok(true) })
    }

    fn authorize_service<'a>(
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

/// An xDS server for the sidecar `web-proxy`, whose upstream has two instances.
fn server(delays: Vec<u64>, tasks: &Tasks) -> Xds {
    let (world, _) = world_of(&json!({})).expect("a catalog");
    let agent = Arc::new(SlowAgent { world, delays, operations: AtomicUsize::new(0) });
    let config = XdsConfig {
        agent_context: AgentContext { datacenter: "dc1".into(), ..AgentContext::default() },
        node_name: "web".into(),
        tenancy: Tenancy::default(),
    };
    Xds::new(config, agent.clone(), agent, Arc::new(TestClock::at(0)), tasks, 1)
}

async fn poll(xds: &Xds, kind: ProxyKind) -> Value {
    let proxy = Proxy {
        node: "web".into(),
        id: "web-proxy".into(),
        tenancy: Tenancy::default(),
        version: None,
        tracer: Str::default(),
        given: None,
        kind,
    };
    xds.resources(SecretToken::default(), proxy, "", Duration::ZERO).await.expect("a configuration").1
}

fn first_configuration(delays: Vec<u64>) -> Value {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let tasks = Tasks::new(Shutdown::new());
        poll(&server(delays, &tasks), ProxyKind::Envoy).await
    })
}

#[tokio::test]
async fn a_built_in_proxy_gets_the_same_plans_by_stream_and_by_polling() -> anyhow::Result<()> {
    use prost::Message as _;
    use proxy_plan::xds::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Node, Status};
    use tokio::net::{UnixListener, UnixStream};

    let tasks = Tasks::new(Shutdown::new());
    let xds = server(vec![0], &tasks);
    let mut node = Node { id: "web-proxy".into(), ..Node::default() };
    for (key, value) in [(proxy_plan::FORMAT_KEY, "7"), ("praetor_version", "9.1.0")] {
        node.metadata.get_or_insert_default().fields.insert(key.into(), value.into());
    }
    let request = |type_url: &str| DeltaDiscoveryRequest { type_url: type_url.into(), ..Default::default() };
    let scratch = harness::scratch("test-")?;
    let (socket, patience) = (scratch.path().join("xds"), Duration::from_secs(60));
    let keepalive = grpc::Keepalive { interval: patience, timeout: patience };
    let (listener, router) =
        (grpc::GrpcListener::Unix(UnixListener::bind(&socket)?), grpc::Router::default().with(xds.service()));
    tasks.spawn_critical("grpc", grpc::serve(listener, router, keepalive, tasks.shutdown().clone()));
    let mut client =
        grpc::Client::new(UnixStream::connect(&socket).await?, keepalive).await.expect("a connection");
    let (sender, body) = grpc::channel();
    let uri = "http://agent/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
    let clusters = request("type.googleapis.com/envoy.config.cluster.v3.Cluster");
    let subscribe = async {
        for message in [DeltaDiscoveryRequest { node: Some(node), ..clusters }, request(proxy_plan::TYPE_URL)]
        {
            assert!(sender.send(message).await.is_ok());
        }
    };
    let ((), responses) = tokio::join!(subscribe, client.call(uri, body));
    let mut responses = responses.expect("a call");
    let first = DeltaDiscoveryResponse::decode(
        responses.next(grpc::MESSAGE_MAX).await.expect("an open stream").expect("a response"),
    )?;
    assert_eq!(first.type_url, proxy_plan::TYPE_URL, "Envoy's types get no answer");

    let error_detail = Some(Status { message: "undecodable".into() });
    let nack =
        DeltaDiscoveryRequest { response_nonce: first.nonce, error_detail, ..request(proxy_plan::TYPE_URL) };
    assert!(sender.send(nack).await.is_ok());
    let reported = async {
        while xds.proxies()[0].refused.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(patience, reported).await?;
    let status = xds.proxies().remove(0);
    assert_eq!((status.built_in, status.version.as_str(), status.current), (true, "9.1.0", false));
    assert_eq!(status.refused[0].why, "undecodable");
    drop(sender);
    assert!(
        responses.next(grpc::MESSAGE_MAX).await.expect("an open stream").is_none(),
        "a rejected response is not repeated"
    );

    let mut streamed = json!({});
    for resource in first.resources {
        let plan: Value = serde_json::from_slice(&resource.resource.unwrap_or_default().value)?;
        streamed[resource.name] = json!({ "version": resource.version, "plan": plan });
    }
    assert!(streamed["cluster/local_app"]["plan"]["Cluster"].is_object(), "{streamed}");
    let polled = poll(&xds, ProxyKind::Planned { format: 1, has_bootstrap: false }).await;
    assert_eq!(polled, json!({ "plan_format": 1, "resources": streamed, "refused": [] }));
    Ok(())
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
