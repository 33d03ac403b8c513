//! Metrics for a client agent's RPCs to servers.

use rpc::{Reader, Service, Version, Writer};
use runtime::BoxFuture;
use std::sync::Arc;
use telemetry::{Counter, Metrics};
use types::{
    RequestError, SecretToken,
    command::{Command, CommandResponse},
    query::{Query, QueryOptions, QueryResponse},
};

/// An agent's `Reader` and `Writer`.
pub type Ports = (Arc<dyn Reader>, Arc<dyn Writer>);

/// Wraps a client agent's RPC service to count its requests to the servers, and their failures.
struct MeteredRpc {
    service: Arc<Service>,
    requests: Counter,
    failed: Counter,
}

/// Returns the service as a `Reader` and `Writer`, wrapped with RPC counters on a client agent.
pub fn ports(service: &Arc<Service>, server: bool, metrics: &Metrics) -> Ports {
    if server {
        return (service.clone(), service.clone());
    }
    let metered = Arc::new(MeteredRpc {
        service: service.clone(),
        requests: metrics.counter("client.rpc", &[]),
        failed: metrics.counter("client.rpc.failed", &[]),
    });
    (metered.clone(), metered)
}

impl MeteredRpc {
    fn record_result<T>(&self, response: Result<T, RequestError>) -> Result<T, RequestError> {
        if matches!(
            response,
            Err(RequestError::Transport { .. } | RequestError::NoServers | RequestError::Unknown)
        ) {
            self.failed.incr();
        }
        response
    }
}

impl Writer for MeteredRpc {
    fn submit(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        command: Command,
    ) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        self.requests.incr();
        let response = self.service.submit(datacenter, token, command);
        Box::pin(async move { self.record_result(response.await) })
    }
}

impl Reader for MeteredRpc {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        self.requests.incr();
        let response = self.service.query(query, options);
        Box::pin(async move { self.record_result(response.await) })
    }
    fn forwards(&self, options: &QueryOptions) -> bool {
        self.service.forwards(options)
    }
    fn query_now(
        &self,
        query: &Query,
        options: &QueryOptions,
    ) -> Option<Result<QueryResponse, RequestError>> {
        self.service.query_now(query, options)
    }
    fn version_now(&self, query: &Query, options: &QueryOptions) -> Option<Version> {
        self.service.version_now(query, options)
    }
}
