//! What a client agent asks of servers.

use rpc::{Reader, Service, Version, Writer};
use runtime::BoxFuture;
use std::sync::Arc;
use telemetry::{Counter, Metrics};
use types::{
    RequestError, SecretToken,
    command::{Command, CommandResponse},
    query::{Query, QueryOptions, QueryResponse},
};

/// Reads and writes of an agent.
pub type Ports = (Arc<dyn Reader>, Arc<dyn Writer>);

/// The service of a client agent, whose requests all go to servers.
struct MeteredRpc {
    service: Arc<Service>,
    requests: Counter,
    failed: Counter,
}

/// The service as others use it: on a client agent with a count of what it asks, on a server as it is.
pub fn ports(service: &Arc<Service>, server: bool, metrics: &Metrics) -> Ports {
    if server {
        return (service.clone(), service.clone());
    }
    let asked = Arc::new(MeteredRpc {
        service: service.clone(),
        requests: metrics.counter("client.rpc", &[]),
        failed: metrics.counter("client.rpc.failed", &[]),
    });
    (asked.clone(), asked)
}

impl MeteredRpc {
    fn answered<T>(&self, answer: Result<T, RequestError>) -> Result<T, RequestError> {
        if matches!(
            answer,
            Err(RequestError::Transport { .. } | RequestError::NoServers | RequestError::Unknown)
        ) {
            self.failed.incr();
        }
        answer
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
        let answer = self.service.submit(datacenter, token, command);
        Box::pin(async move { self.answered(answer.await) })
    }
}

impl Reader for MeteredRpc {
    fn query(
        &self,
        query: Query,
        options: QueryOptions,
    ) -> BoxFuture<'_, Result<QueryResponse, RequestError>> {
        self.requests.incr();
        let answer = self.service.query(query, options);
        Box::pin(async move { self.answered(answer.await) })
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
