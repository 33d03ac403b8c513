//! The xDS stream of a proxy.

use crate::{
    fixture::{clock, server::Server, simulate},
    input::parts,
};
use futures_util::{StreamExt as _, stream};
use prost::Message as _;
use proxy_plan::xds::DeltaDiscoveryResponse;
use runtime::BoxFuture;
use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::codegen::Service as _;
use types::{RequestError, SecretToken, Str, Tenancy, ca::ServiceLeaf};
use xds::{Xds, XdsConfig};

const METHOD: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// An agent without ACLs, whose certificates never change.
#[derive(Default)]
struct Agent {
    registrations: watch::Sender<u64>,
    strict: watch::Sender<bool>,
}

impl xds::Agent for Agent {
    fn leaf<'a>(
        &'a self,
        _: &'a Tenancy,
        service: &'a str,
        _: &'a [Str],
        _: &'a SecretToken,
        min_index: u64,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Arc<ServiceLeaf>, RequestError>> {
        Box::pin(async move {
            if min_index > 0 {
                sleep(wait).await;
            }
            let mut leaf = ServiceLeaf { service: service.into(), ..ServiceLeaf::default() };
            leaf.cert.index = 1;
            Ok(Arc::new(leaf))
        })
    }
    fn exposed_checks(&self, _: &Tenancy, _: &str) -> mesh::ExposedChecks {
        Default::default()
    }
    fn registrations(&self) -> watch::Receiver<u64> {
        self.registrations.subscribe()
    }
    fn strict(&self) -> watch::Receiver<bool> {
        self.strict.subscribe()
    }
    fn is_registered<'a>(
        &'a self,
        _: &'a SecretToken,
        proxy: &'a mesh::Proxy,
    ) -> BoxFuture<'a, Result<bool, RequestError>> {
        Box::pin(async { Ok(proxy.id == "web-proxy") })
    }
    fn authorize_service<'a>(
        &'a self,
        _: &'a SecretToken,
        _: &'a Tenancy,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async { Ok(()) })
    }
}

/// Sends `requests` on one xDS stream, 100 ms apart, and returns the responses.
async fn exchange(requests: &[&[u8]]) -> Vec<DeltaDiscoveryResponse> {
    let server = Server::start(rpc::AccessConfig::default());
    let agent_context = mesh::AgentContext { datacenter: "dc1".into(), ..Default::default() };
    let config = XdsConfig { agent_context, node_name: "n1".into(), tenancy: Tenancy::default() };
    let xds = Xds::new(config, server.service, Arc::new(Agent::default()), clock(), &server.tasks, 1);
    let framed: Vec<_> = requests
        .iter()
        .map(|bytes| [&[0][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat())
        .collect();
    let frames = stream::iter(framed).then(|bytes| async {
        sleep(Duration::from_millis(100)).await;
        Ok::<_, Infallible>(hyper::body::Frame::data(bytes::Bytes::from(bytes)))
    });
    let body = http_body_util::StreamBody::new(frames.chain(stream::pending()));
    let Ok(mut response) =
        xds.service().call(http::Request::post(METHOD).body(body).expect("a request")).await;
    server.tasks.spawn("stream", grpc::attach(&mut response).expect("a response stream"));
    let (mut receiver, mut responses) = (grpc::Receiver::new(response.into_body()), Vec::new());
    while let Ok(Ok(Some(bytes))) = timeout(Duration::from_secs(2), receiver.next(grpc::MESSAGE_MAX)).await {
        responses.push(DeltaDiscoveryResponse::decode(bytes).expect("a response can be decoded"));
    }
    responses
}

/// Input: xDS requests in protobuf. The server must stop sending once the proxy does, and must never repeat a nonce.
///
/// Resources must match Envoy's schema, and no response may both send and remove a resource.
pub(super) fn xds_request(input: &[u8]) {
    let mut nonces = BTreeSet::new();
    for response in simulate(exchange(&parts(input))) {
        assert!(nonces.insert(response.nonce), "a nonce is repeated");
        for resource in response.resources {
            assert!(!response.removed_resources.contains(&resource.name));
            let any = resource.resource.expect("a resource has contents");
            if any.type_url != proxy_plan::TYPE_URL {
                envoy::decode(&any.type_url[envoy::TYPE_PREFIX.len()..], &any.value)
                    .expect("a valid resource");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_kinds_of_proxy_get_resources() {
        for input in [
            &include_bytes!("../../corpus/xds_request/envoy")[..],
            include_bytes!("../../corpus/xds_request/built-in"),
        ] {
            assert!(!simulate(exchange(&parts(input)))[0].resources.is_empty());
        }
    }
}
