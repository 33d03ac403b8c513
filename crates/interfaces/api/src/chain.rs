//! Request and response bodies of `/v1/discovery-chain`.

use crate::{decode, duration, entry::JsonSink};
use serde_json::Value as Json;
use service_config::chain::{Chain, Node, Overrides, Resolver, Target};
use types::{
    Str,
    entry::{DestinationPolicy, Sink, Value},
    query::VirtualAddresses,
};

/// An invalid request body.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChainError {
    /// Invalid JSON, or a field with an invalid value.
    #[error("Request decoding failed: {0}")]
    Body(String),
    /// An unknown mesh gateway mode.
    #[error("Invalid OverrideMeshGateway.Mode parameter")]
    Mode,
}

/// Parses the caller's overrides of the config entries. Unknown keys are ignored.
///
/// # Errors
/// [`ChainError`]
pub fn overrides(body: &[u8]) -> Result<Overrides, ChainError> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(Overrides::default());
    }
    let value = decode::first_value(body).map_err(|e| ChainError::Body(e.to_string()))?.to_value();
    let field = |object: &Json, name: &str| {
        let found = object.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.clone()).filter(|value| !value.is_null())
    };
    let text = |value: Option<Json>, name: &str| match value {
        None => Ok(Str::default()),
        Some(Json::String(text)) => Ok(Str::from(text)),
        Some(_) => Err(ChainError::Body(format!("'{name}' expected type 'string'"))),
    };
    let connect_timeout_ns = match field(&value, "OverrideConnectTimeout") {
        None => 0,
        Some(Json::String(text)) => duration::parse_ns(&text)
            .map_err(|e| ChainError::Body(format!("OverrideConnectTimeout: {}", e.explain())))?,
        Some(Json::Number(ns)) => ns.as_i64().unwrap_or(0),
        Some(_) => return Err(ChainError::Body("'OverrideConnectTimeout' expected a duration".into())),
    };
    let gateway = field(&value, "OverrideMeshGateway").unwrap_or_default();
    let mesh_gateway = text(field(&gateway, "Mode"), "OverrideMeshGateway.Mode")?;
    if !matches!(mesh_gateway.as_str(), "" | "none" | "local" | "remote") {
        return Err(ChainError::Mode);
    }
    let protocol = text(field(&value, "OverrideProtocol"), "OverrideProtocol")?;
    Ok(Overrides { protocol, connect_timeout_ns, mesh_gateway })
}

/// Encodes a chain and the virtual IPs of its service.
pub fn encode(out: &mut Vec<u8>, chain: &Chain, addresses: Option<&VirtualAddresses>) {
    let mut json = JsonSink::new(out);
    let json = &mut json;
    json.begin_object();
    json.key("Chain");
    json.begin_object();
    text(json, "ServiceName", &chain.service);
    text(json, "Namespace", chain.tenancy.namespace());
    text(json, "Partition", chain.tenancy.partition());
    text(json, "Datacenter", &chain.datacenter);
    unless_zero(json, "CustomizationHash", &chain.customized);
    unless_zero(json, "Default", &chain.default);
    text(json, "Protocol", &chain.protocol);
    unless_zero(json, "ServiceMeta", &chain.meta);
    unless_zero(json, "EnvoyExtensions", &chain.extensions);
    unless_zero(json, "RouteDefaults", &chain.route_defaults);
    text(json, "StartNode", &chain.start);
    json.key("Nodes");
    json.begin_object();
    for (key, each) in &chain.nodes {
        json.key(key);
        node(json, key, each);
    }
    json.end_object();
    json.key("Targets");
    json.begin_object();
    for (id, each) in &chain.targets {
        json.key(id);
        target(json, each);
    }
    json.end_object();
    for (name, list) in [
        ("AutoVirtualIPs", addresses.map(|a| std::slice::from_ref(&a.own))),
        ("ManualVirtualIPs", addresses.map(|a| a.manual.as_slice())),
    ] {
        json.key(name);
        let Some(list) = list else {
            json.null();
            continue;
        };
        json.begin_list();
        list.iter().for_each(|address| json.str(address));
        json.end_list();
    }
    json.end_object();
    json.end_object();
}

fn text(json: &mut JsonSink<'_>, key: &str, value: &str) {
    json.key(key);
    json.str(value);
}

fn unless_zero(json: &mut JsonSink<'_>, key: &str, value: &impl Value) {
    if !value.is_zero() {
        json.key(key);
        value.show(json);
    }
}

fn node(json: &mut JsonSink<'_>, key: &str, node: &Node) {
    let (kind, name) = key.split_once(':').unwrap_or(("", key));
    json.begin_object();
    text(json, "Type", kind);
    text(json, "Name", name);
    match node {
        Node::Router(routes) => {
            json.key("Routes");
            json.begin_list();
            for r in routes {
                json.begin_object();
                json.key("Definition");
                r.route.show(json);
                text(json, "NextNode", &r.next);
                unless_zero(json, "MirrorNodes", &r.mirrors);
                json.end_object();
            }
            json.end_list();
        }
        Node::Splitter { splits, load_balancer } => {
            json.key("Splits");
            json.begin_list();
            for s in splits {
                json.begin_object();
                json.key("Definition");
                s.split.show(json);
                json.key("Weight");
                s.weight.show(json);
                text(json, "NextNode", &s.next);
                json.end_object();
            }
            json.end_list();
            unless_zero(json, "LoadBalancer", load_balancer);
        }
        Node::Resolver(r) => {
            json.key("Resolver");
            resolver(json, r);
            unless_zero(json, "LoadBalancer", &r.load_balancer);
        }
    }
    json.end_object();
}

fn resolver(json: &mut JsonSink<'_>, r: &Resolver) {
    json.begin_object();
    unless_zero(json, "Default", &r.default);
    json.key("ConnectTimeout");
    json.span(r.connect_timeout_ns);
    unless_zero(json, "RequestTimeout", &r.request_timeout_ns);
    text(json, "Target", &r.target);
    if !r.failover.is_empty() {
        json.key("Failover");
        json.begin_object();
        json.key("Targets");
        r.failover.show(json);
        unless_zero(json, "Policy", &r.failover_policy);
        json.end_object();
    }
    json.end_object();
}

fn target(json: &mut JsonSink<'_>, t: &Target) {
    json.begin_object();
    text(json, "ID", &t.id);
    text(json, "Service", &t.service);
    unless_zero(json, "ServiceSubset", &t.subset);
    text(json, "Namespace", t.tenancy.namespace());
    text(json, "Partition", t.tenancy.partition());
    unless_zero(json, "Datacenter", &t.datacenter);
    unless_zero(json, "Peer", &t.peer);
    json.key("MeshGateway");
    json.begin_object();
    unless_zero(json, "Mode", &t.mesh_gateway);
    json.end_object();
    json.key("Subset");
    t.instances.show(json);
    json.key("TransparentProxy");
    json.begin_object();
    unless_zero(json, "DialedDirectly", &t.dialed_directly);
    json.end_object();
    json.key("ConnectTimeout");
    json.span(t.connect_timeout_ns);
    if t.policy != DestinationPolicy::default() {
        json.key("Policy");
        t.policy.show(json);
    }
    unless_zero(json, "PrioritizeByLocality", &t.locality);
    unless_zero(json, "External", &t.external);
    unless_zero(json, "SNI", &t.sni);
    unless_zero(json, "Name", &t.name);
    json.end_object();
}
