//! Request and response bodies of `/v1/discovery-chain`.

use crate::{decode, duration, entry::JsonSink};
use serde_json::Value as Json;
use service_config::chain::{Chain, Node, Overrides, Resolver, Target};
use types::{
    Str,
    entry::{DestinationPolicy, Sink},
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
    json.text("ServiceName", &chain.service);
    json.text("Namespace", chain.tenancy.namespace());
    json.text("Partition", chain.tenancy.partition());
    json.text("Datacenter", &chain.datacenter);
    json.unless_zero("CustomizationHash", &chain.customized);
    json.unless_zero("Default", &chain.default);
    json.text("Protocol", &chain.protocol);
    json.unless_zero("ServiceMeta", &chain.meta);
    json.unless_zero("EnvoyExtensions", &chain.extensions);
    json.unless_zero("RouteDefaults", &chain.route_defaults);
    json.text("StartNode", &chain.start);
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

fn node(json: &mut JsonSink<'_>, key: &str, node: &Node) {
    let (kind, name) = key.split_once(':').unwrap_or(("", key));
    json.begin_object();
    json.text("Type", kind);
    json.text("Name", name);
    match node {
        Node::Router(routes) => {
            json.key("Routes");
            json.begin_list();
            for r in routes {
                json.begin_object();
                json.field("Definition", &r.route);
                json.text("NextNode", &r.next);
                json.unless_zero("MirrorNodes", &r.mirrors);
                json.end_object();
            }
            json.end_list();
        }
        Node::Splitter { splits, load_balancer } => {
            json.key("Splits");
            json.begin_list();
            for s in splits {
                json.begin_object();
                json.field("Definition", &s.split);
                json.field("Weight", &s.weight);
                json.text("NextNode", &s.next);
                json.end_object();
            }
            json.end_list();
            json.unless_zero("LoadBalancer", load_balancer);
        }
        Node::Resolver(r) => {
            json.key("Resolver");
            resolver(json, r);
            json.unless_zero("LoadBalancer", &r.load_balancer);
        }
    }
    json.end_object();
}

fn resolver(json: &mut JsonSink<'_>, r: &Resolver) {
    json.begin_object();
    json.unless_zero("Default", &r.default);
    json.key("ConnectTimeout");
    json.span(r.connect_timeout_ns);
    json.unless_zero("RequestTimeout", &r.request_timeout_ns);
    json.text("Target", &r.target);
    if !r.failover.is_empty() {
        json.key("Failover");
        json.begin_object();
        json.field("Targets", &r.failover);
        json.unless_zero("Policy", &r.failover_policy);
        json.end_object();
    }
    json.end_object();
}

fn target(json: &mut JsonSink<'_>, t: &Target) {
    json.begin_object();
    json.text("ID", &t.id);
    json.text("Service", &t.service);
    json.unless_zero("ServiceSubset", &t.subset);
    json.text("Namespace", t.tenancy.namespace());
    json.text("Partition", t.tenancy.partition());
    json.unless_zero("Datacenter", &t.datacenter);
    json.unless_zero("Peer", &t.peer);
    json.key("MeshGateway");
    json.begin_object();
    json.unless_zero("Mode", &t.mesh_gateway);
    json.end_object();
    json.field("Subset", &t.instances);
    json.key("TransparentProxy");
    json.begin_object();
    json.unless_zero("DialedDirectly", &t.dialed_directly);
    json.end_object();
    json.key("ConnectTimeout");
    json.span(t.connect_timeout_ns);
    if t.policy != DestinationPolicy::default() {
        json.field("Policy", &t.policy);
    }
    json.unless_zero("PrioritizeByLocality", &t.locality);
    json.unless_zero("External", &t.external);
    json.unless_zero("SNI", &t.sni);
    json.unless_zero("Name", &t.name);
    json.end_object();
}
