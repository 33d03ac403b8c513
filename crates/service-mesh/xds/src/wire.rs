//! Converts between xDS protobuf messages and the types of `mesh`.

use mesh::{PlanResponse, Request, Resource, Response, Version};
use prost_types::{Any, value::Kind};
use proxy_plan::xds::{self as proto, DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use std::sync::Arc;
use types::Str;

/// A request from a proxy.
pub(crate) struct Message {
    /// The proxy's identity, required in the first request only.
    pub(crate) node: Option<Node>,
    pub(crate) type_url: Str,
    /// Subscription changes, and the ACK or NACK.
    pub(crate) request: Request,
}

/// How a proxy identifies itself.
pub(crate) struct Node {
    /// The proxy's service ID.
    pub(crate) id: Str,
    /// The proxy's catalog node; empty for the agent's node.
    pub(crate) node_name: Str,
    pub(crate) partition: Str,
    pub(crate) namespace: Str,
    /// The Envoy version; `None` for other clients.
    pub(crate) version: Option<Version>,
    /// The tracing provider in the proxy's bootstrap, as JSON; empty if there is none.
    pub(crate) tracer: Str,
    /// The configuration format version that a built-in proxy supports; empty for Envoy.
    pub(crate) plan_format: Str,
    /// The release of a built-in proxy.
    pub(crate) praetor_version: Str,
}

impl From<proto::Node> for Node {
    fn from(node: proto::Node) -> Self {
        let fields = node.metadata.unwrap_or_default().fields;
        let metadata = |key: &str| match fields.get(key).and_then(|value| value.kind.as_ref()) {
            Some(Kind::StringValue(text)) => Str::new(text),
            _ => Str::default(),
        };
        let version = node.user_agent_build_version.and_then(|build| build.version);
        Self {
            id: node.id.into(),
            node_name: metadata("node_name"),
            partition: metadata("partition"),
            namespace: metadata("namespace"),
            version: version.map(|v| (v.major_number.into(), v.minor_number.into(), v.patch.into())),
            tracer: metadata("tracer"),
            plan_format: metadata(proxy_plan::FORMAT_KEY),
            praetor_version: metadata("praetor_version"),
        }
    }
}

impl From<DeltaDiscoveryRequest> for Message {
    fn from(request: DeltaDiscoveryRequest) -> Self {
        let versions = request.initial_resource_versions.into_iter();
        Self {
            node: request.node.map(Node::from),
            type_url: request.type_url.into(),
            request: Request {
                subscribe: request.resource_names_subscribe.into_iter().map(Str::from).collect(),
                unsubscribe: request.resource_names_unsubscribe.into_iter().map(Str::from).collect(),
                has: versions.map(|(name, version)| (name.into(), version.into())).collect(),
                nonce: request.response_nonce.into(),
                refused: request.error_detail.map(|status| status.message.into()),
            },
        }
    }
}

pub(crate) fn of_envoy(Response { kind, changed, removed, nonce }: Response) -> DeltaDiscoveryResponse {
    response(format!("{}{}", envoy::TYPE_PREFIX, kind.message()), changed, removed, nonce)
}

/// Converts a response for the built-in proxy to protobuf.
pub(crate) fn of_plans(PlanResponse { changed, removed, nonce }: PlanResponse) -> DeltaDiscoveryResponse {
    response(proxy_plan::TYPE_URL.to_owned(), changed, removed, nonce)
}

fn response(
    type_url: String,
    changed: Vec<(Str, Arc<Resource>)>,
    removed: Vec<Str>,
    nonce: Str,
) -> DeltaDiscoveryResponse {
    let resources = changed.into_iter().map(|(name, resource)| proto::Resource {
        version: resource.version.as_str().into(),
        resource: Some(Any { type_url: type_url.clone(), value: resource.bytes.clone() }),
        name: name.into(),
    });
    DeltaDiscoveryResponse {
        resources: resources.collect(),
        type_url,
        nonce: nonce.into(),
        removed_resources: removed.into_iter().map(String::from).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;
    use serde_json::json;

    #[test]
    fn requests_match_envoys_schema() {
        let request = json!({
            "node": { "id": "web-proxy", "cluster": "web",
                "metadata": { "node_name": "n1", "namespace": "ns", "partition": "p", "tracer": "{}" },
                "user_agent_build_version": { "version": { "major_number": 1, "minor_number": 36, "patch": 2 } } },
            "type_url": "t", "resource_names_subscribe": ["a"], "resource_names_unsubscribe": ["c"],
            "initial_resource_versions": { "b": "1" }, "response_nonce": "7", "error_detail": { "message": "no" },
        });
        let bytes = envoy::encode("envoy.service.discovery.v3.DeltaDiscoveryRequest", &request).unwrap();
        let message = Message::from(DeltaDiscoveryRequest::decode(&bytes[..]).unwrap());
        let node = message.node.unwrap();
        assert_eq!(
            [message.type_url, node.id, node.node_name, node.namespace, node.partition, node.tracer],
            ["t", "web-proxy", "n1", "ns", "p", "{}"]
        );
        assert_eq!(node.version, Some((1, 36, 2)));
        let expected = Request {
            subscribe: vec!["a".into()],
            unsubscribe: vec!["c".into()],
            has: [("b".into(), "1".into())].into(),
            nonce: "7".into(),
            refused: Some("no".into()),
        };
        assert_eq!(message.request, expected);
    }

    #[test]
    fn responses_match_envoys_schema() {
        let kind = mesh::Kind::Cluster;
        let bytes = envoy::encode(kind.message(), &json!({ "name": "a" })).unwrap();
        let cluster = Resource { version: "v".into(), bytes, children: Vec::new() };
        let changed = vec![("a".into(), cluster.into())];
        let response = Response { kind, changed, removed: vec!["gone".into()], nonce: "1".into() };
        let bytes = of_envoy(response).encode_to_vec();
        let url = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
        assert_eq!(
            envoy::decode("envoy.service.discovery.v3.DeltaDiscoveryResponse", &bytes).unwrap(),
            json!({ "type_url": url, "nonce": "1", "removed_resources": ["gone"],
                "resources": [{ "name": "a", "version": "v", "resource": { "@type": url, "name": "a" } }] })
        );
    }
}
